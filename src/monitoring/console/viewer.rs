//! The console's viewer, and what the ACLs let that viewer see.
//!
//! Invariant: the console names only the topics and groups that ACLs let the viewer list, and counts
//! no others. A viewer without a password is `User:ANONYMOUS`, and sees those names even where clients
//! must log in, as in the metrics. A node's rates and latencies include all traffic.
//!
//! Any user can log in, so each route checks what it shows. The node that serves the page does that: a node of the
//! release before answers for any visitor as if that one might describe the cluster.

use std::{net::IpAddr, sync::Arc};

use millrace_broker::{
    kafka::{
        auth::authorizer::{ANONYMOUS, Access},
        common::health::Sight,
        service::Clients,
    },
    shard::view::View,
    tiering::reads::HIDDEN_PROBLEM,
};
use millrace_cluster::{
    access::acl::{CLUSTER, Operation, ResourceType},
    metadata::{NodeId, TopicImage},
};
use millrace_engine::PartitionKey;
use serde::{Deserialize, Serialize};

use super::{context::Console, http::reply::RequestFailure};

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Visitor {
    /// The authenticated user, if `admin.listen` requires a password.
    pub user: Option<String>,
    pub host: IpAddr,
    /// Whether the visitor gave no password, and could not connect as a client without one.
    pub is_locked_out: bool,
}

/// A visitor with the metadata that one request uses.
pub(super) struct Viewer {
    pub user: Option<String>,
    pub host: IpAddr,
    pub view: Arc<View>,
    is_locked_out: bool,
    access: Access,
    clients: Arc<Clients>,
}

impl Viewer {
    pub(super) fn new(console: &Console, visitor: Visitor, view: Arc<View>) -> Self {
        let principal = (visitor.user.as_ref()).map_or_else(|| ANONYMOUS.to_owned(), |user| format!("User:{user}"));
        Self {
            access: Access::new(&principal, visitor.host),
            user: visitor.user,
            host: visitor.host,
            is_locked_out: visitor.is_locked_out,
            view,
            clients: Arc::clone(&console.monitor.clients),
        }
    }

    /// A visitor of the console of `node`, who is locked out unless this node would serve them too.
    pub(super) fn through(console: &Console, mut visitor: Visitor, node: NodeId, view: Arc<View>) -> Self {
        visitor.is_locked_out |= visitor.user.is_none() && !serves_stranger(console, &view, node, visitor.host);
        Self::new(console, visitor, view)
    }

    /// The visitor, for another node to check against its own metadata.
    pub(super) fn visitor(&self) -> Visitor {
        Visitor {
            user: self.user.clone(),
            host: self.host,
            is_locked_out: self.is_locked_out,
        }
    }

    /// The viewer as a client of the schema registry.
    pub(super) fn client(&self) -> Access {
        self.access.copy()
    }

    /// `User:NAME`.
    pub(super) fn principal(&self) -> Arc<str> {
        self.access.principal()
    }

    /// Whether ACLs apply to this viewer.
    pub(super) fn is_restricted(&self) -> bool {
        let rules = &self.clients.authorizer;
        rules.is_on && !rules.super_users.contains(&*self.principal())
    }

    /// Checks an ACL without auditing, so that lists can check each row.
    pub(super) fn may(&self, wanted: Operation, resource: ResourceType, name: &str) -> bool {
        (self.access).judge(&self.clients.authorizer, self.view.image.acls(), wanted, resource, name)
    }

    /// Checks an ACL, audits the decision, and fails on a denial.
    pub(super) fn require(&self, wanted: Operation, resource: ResourceType, name: &str) -> Result<(), RequestFailure> {
        let may = self.may(wanted, resource, name);
        self.access.note(wanted, resource.name(), name, may);
        if may {
            Ok(())
        } else {
            Err(self.denial(wanted, resource, name))
        }
    }

    /// Says which ACL the viewer lacks.
    pub(super) fn denial(&self, wanted: Operation, resource: ResourceType, name: &str) -> RequestFailure {
        let what = match resource {
            ResourceType::Cluster => "the cluster".to_owned(),
            _ => format!("{} {name:?}", resource.name().to_lowercase().replace('_', " ")),
        };
        let action = match wanted {
            Operation::DescribeConfigs => "describe the settings of".to_owned(),
            _ => wanted.name().to_lowercase(),
        };
        RequestFailure::forbidden(format!("an ACL must allow {} to {action} {what}", self.principal()))
    }

    /// Fails for a viewer without a password where clients must log in.
    pub(super) fn require_login(&self) -> Result<(), RequestFailure> {
        match self.is_locked_out {
            true => Err(RequestFailure::forbidden(
                "clients must log in to see this, and so must you: set admin.security.protocol=SASL_SSL",
            )),
            false => Ok(()),
        }
    }

    /// Whether the viewer may see how the nodes are doing: their load, addresses, limits and faults, and the quorum.
    /// Who reaches a port without logins is trusted with that.
    pub(super) fn sees_nodes(&self) -> bool {
        self.user.is_none() || self.describes_cluster()
    }

    /// Fails unless the viewer [sees the nodes](Self::sees_nodes).
    pub(super) fn require_nodes(&self) -> Result<(), RequestFailure> {
        match self.user {
            Some(_) => self.require(Operation::Describe, ResourceType::Cluster, CLUSTER),
            None => Ok(()),
        }
    }

    /// Whether the viewer may see the settings that a node was started with.
    pub(super) fn sees_node_settings(&self) -> bool {
        self.sees_cluster(Operation::DescribeConfigs)
    }

    pub(super) fn describes_cluster(&self) -> bool {
        self.sees_cluster(Operation::Describe)
    }

    /// A problem of the object store, or a text that stands for it.
    pub(super) fn store_problem<'a>(&self, problem: &'a str) -> &'a str {
        match self.describes_cluster() {
            true => problem,
            false => HIDDEN_PROBLEM,
        }
    }

    /// The topics that the viewer may describe, by name.
    pub(super) fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        (self.view.image.topics()).filter(|topic| self.may(Operation::Describe, ResourceType::Topic, &topic.name))
    }

    /// Whether the viewer may describe the topic of a partition.
    pub(super) fn sees(&self, key: &PartitionKey) -> bool {
        let may_describe = |topic: &Arc<TopicImage>| self.may(Operation::Describe, ResourceType::Topic, &topic.name);
        !self.is_restricted() || self.view.image.topic_by_id(&key.topic).is_some_and(may_describe)
    }
}

impl Sight for Viewer {
    fn allows(&self, wanted: Operation, resource: ResourceType, name: &str) -> bool {
        (resource == ResourceType::Topic || !self.is_locked_out) && self.may(wanted, resource, name)
    }
}

/// Whether this node would serve an unauthenticated client at `host` that uses the console of
/// `node`. Listeners are settings of each node.
pub(super) fn serves_stranger(console: &Console, view: &View, node: NodeId, host: IpAddr) -> bool {
    let is_on_this_host = host.to_canonical().is_loopback() && shares_host(view, node);
    let is_reachable = |listener: &IpAddr| is_on_this_host || !listener.is_loopback();
    node == view.me || console.monitor.clients.open_at.iter().any(is_reachable)
}

/// Whether another node runs on this host, as far as their addresses tell.
fn shares_host(view: &View, node: NodeId) -> bool {
    let host = |node| Some(&view.image.broker(node)?.registration.peers.first()?.host);
    let is_loopback = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    host(node).is_some_and(|other| host(view.me) == Some(other) || is_loopback(other))
}
