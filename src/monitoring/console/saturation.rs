//! The cores of a node that hold clients back, for the overview's list of problems.

use std::{collections::BTreeSet, rc::Rc, time::Instant};

use millrace_broker::kafka::service::Service;
use millrace_cluster::metadata::NodeId;
use serde::{Deserialize, Serialize};

use super::{context::Console, viewer::Viewer};

/// Clients that are named for one node.
const CLIENTS_MAX: usize = 3;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Saturation {
    cores: usize,
    apis: BTreeSet<String>,
    /// What the requests wait for.
    causes: BTreeSet<String>,
    /// Client ids with their hosts, if the viewer may see them.
    clients: BTreeSet<String>,
}

impl Saturation {
    /// `None` unless a request has waited for long in the last seconds.
    pub(super) async fn of(console: &Console, viewer: &Viewer) -> Option<Self> {
        let of_shard = |service: Rc<Service>| async move { service.admission.long_waits(Instant::now()) };
        let mut found = Self::default();
        for waits in console.on_shards(of_shard).await.into_iter().flatten() {
            found.cores += usize::from(!waits.is_empty());
            for wait in waits {
                found.apis.insert(format!("{:?}", wait.api));
                found.causes.insert(wait.cause.to_owned());
                if viewer.describes_cluster() && found.clients.len() < CLIENTS_MAX {
                    found.clients.insert(format!("{:?} at {}", wait.client_id, wait.host));
                }
            }
        }
        (found.cores > 0).then_some(found)
    }

    pub(super) fn problem(&self, node: NodeId) -> String {
        let list = |all: &BTreeSet<String>| Vec::from_iter(all.iter().map(String::as_str)).join(", ");
        let mut text = format!(
            "node {node} is saturated on {} of its cores: {} requests wait over a second for {}",
            self.cores,
            list(&self.apis),
            list(&self.causes)
        );
        if !self.clients.is_empty() {
            text += &format!(", such as those of {}", list(&self.clients));
        }
        text
    }
}
