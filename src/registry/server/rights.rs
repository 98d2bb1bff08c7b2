//! The cluster's ACLs as a client's rights in the registry, and the audit log.

use std::sync::Arc;

use millrace_broker::{
    kafka::{
        auth::{
            audit::{self, Deed},
            authorizer::Access as Client,
        },
        service::Clients,
    },
    shard::view::View,
};
use millrace_cluster::access::acl::{self, CLUSTER, ResourceType};
use millrace_schemas::{Access, Operation, Response};

const FORBIDDEN: u16 = 403;

/// A client, and the ACLs at the time of its request.
pub(crate) struct Rights {
    pub(crate) client: Client,
    pub(crate) clients: Arc<Clients>,
    pub(crate) view: Arc<View>,
}

impl Rights {
    fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let rules = &self.clients.authorizer;
        self.client
            .judge(rules, self.view.image.acls(), of_kafka(operation), resource, name)
    }
}

impl Access for Rights {
    fn allows_on_topic(&self, operation: Operation, topic: &str) -> bool {
        self.allows(operation, ResourceType::Topic, topic)
    }

    fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER)
    }
}

/// The rights of the console while it decodes the records of a topic.
pub(crate) struct ConsoleRights {
    /// `None` on a cluster without ACLs.
    pub(crate) only_topic: Option<String>,
}

impl Access for ConsoleRights {
    fn allows_on_topic(&self, operation: Operation, topic: &str) -> bool {
        operation == Operation::Describe && self.only_topic.as_ref().is_none_or(|only| only == topic)
    }

    fn allows_on_cluster(&self, _: Operation) -> bool {
        false
    }
}

fn of_kafka(operation: Operation) -> acl::Operation {
    match operation {
        Operation::Describe => acl::Operation::Describe,
        Operation::Write => acl::Operation::Write,
        Operation::Delete => acl::Operation::Delete,
        Operation::AlterConfigs => acl::Operation::AlterConfigs,
    }
}

/// Writes a request to the audit log. `target` is its path and query.
pub(crate) fn audit(client: &Client, operation: Operation, target: &str, response: &Response) {
    audit::note(Deed {
        principal: &client.principal(),
        host: client.host(),
        client_id: "",
        operation: of_kafka(operation).name(),
        resource: Some(("REGISTRY", target)),
        is_change: operation != Operation::Describe,
        refused: (response.status == FORBIDDEN).then_some("no ACL allows it"),
    });
}
