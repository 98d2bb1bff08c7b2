//! The limits on the rate of replication that are in force. They outlast the moves that they were set for.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::Conditions;
use crate::metadata::{ConfigResource, Image, NodeId};

pub(super) const RATE: &str = "leader.replication.throttled.rate";

/// One value of [`RATE`]. Commands of other versions read this, so fields are only added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Throttle {
    pub nodes: Vec<i32>,
    /// Bytes per second.
    pub rate: u64,
    /// What lifts the limit.
    pub remedy: String,
}

impl fmt::Display for Throttle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = Vec::from_iter(self.nodes.iter().map(i32::to_string)).join(",");
        write!(
            f,
            "replicas that move or catch up are throttled to {} bytes/s by node {nodes}. To lift that limit, {}",
            self.rate, self.remedy
        )
    }
}

/// The throttles of the running nodes. Nodes that have theirs from the same source share an entry.
pub(super) fn find(image: &Image, conditions: &Conditions) -> Vec<Throttle> {
    let mut found: BTreeMap<String, Throttle> = BTreeMap::new();
    for throttle in image.active().filter_map(|node| of_node(image, conditions, node)) {
        found
            .entry(throttle.remedy.clone())
            .and_modify(|same| same.nodes.extend(&throttle.nodes))
            .or_insert(throttle);
    }
    found.into_values().collect()
}

fn of_node(image: &Image, conditions: &Conditions, node: NodeId) -> Option<Throttle> {
    let stored = |of: Option<NodeId>| image.config(&ConfigResource::Broker(of), RATE)?.parse::<u64>().ok();
    let own = stored(Some(node));
    let default = stored(None);
    let reported = || conditions.get(&node)?.as_ref()?.throttled_rate;
    let rate = own.or(default).or_else(reported)?;
    let remedy = if own.is_some() {
        format!("run `millrace config unset broker {node} {RATE}`")
    } else if default.is_some() {
        format!("run `millrace config unset broker default {RATE}`")
    } else {
        format!("restart node {node} without {RATE}")
    };
    let nodes = vec![node.0];
    (rate < i64::MAX.cast_unsigned()).then_some(Throttle { nodes, rate, remedy })
}
