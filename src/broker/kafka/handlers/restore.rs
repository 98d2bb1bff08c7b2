//! The steps of a restore. Like the commands of mirrors (`src/broker/mirror/api.rs`), each travels in a
//! DescribeConfigs request for a resource type that Kafka does not have.

use std::rc::Rc;

use millrace_cluster::access::acl::{Acls, CLUSTER, Operation, ResourceType};
use millrace_net::kafka::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, describe_configs::DescribeConfigsResource,
};
use serde_json::Value;

use crate::{
    config::object_store::URL,
    kafka::{
        access::Ask,
        service::{Peer, Service},
    },
    mirror::api::{Refusal, to_response},
    node::services::NodePlatform,
    tiering::restore::{self, api::Command},
};

const RESOURCE_TYPE: i8 = 101;

/// The JSON of the command is the resource's name.
pub fn request(command: &Command) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: RESOURCE_TYPE,
        resource_name: serde_json::to_string(command).expect("commands are JSON").into(),
        ..Default::default()
    };
    DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    }
}

/// Whether a request carries a step.
pub(crate) fn is_in(request: &DescribeConfigsRequest) -> bool {
    matches!(&request.resources[..], [resource] if resource.resource_type == RESOURCE_TYPE)
}

/// Checks the client's rights, and runs the step of a request that [has one](is_in).
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    to_response(&run(service, peer, &request.resources[0].resource_name).await)
}

async fn run(service: &Rc<Service<impl NodePlatform>>, peer: &Peer, json: &str) -> Result<Value, Refusal> {
    // The client's URL is not logged: one that is wrong may have a password.
    let store = service.context.shared.static_settings.get(URL).to_owned();
    if !Ask::new(service, peer).part_of_cluster(Operation::Alter, "RESTORE", [store]) {
        return Err(Refusal::lasting(
            "Cluster authorization failed: an ACL must allow Alter on the cluster, see `millrace acl add --help`",
        ));
    }
    let command = serde_json::from_str(json);
    let command = command.map_err(|error| Refusal::lasting(format!("this broker cannot read the command: {error}")))?;
    let rules = &service.clients.authorizer;
    let may_alter = |acls: &Acls| (peer.access).judge(rules, acls, Operation::Alter, ResourceType::Cluster, CLUSTER);
    let outcome = Box::pin(restore::run(service.tiering(), command, &may_alter)).await;
    outcome.map_err(|error| Refusal {
        reason: error.to_string(),
        is_passing: error.is_passing(),
    })
}
