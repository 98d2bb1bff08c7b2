//! The partitions that span fewer racks than they could, for `millrace cluster status`.

use std::{collections::BTreeSet, fmt};

use millrace_client::requests::Connection;
use millrace_cluster::planner::{placement::Place, racks::Racks};
use serde::Serialize;

use super::{
    placement,
    snapshot::{Snapshot, ids, nodes},
};

#[derive(Serialize)]
pub(super) struct NarrowPartition {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    /// A node of a rack that the partition lacks, if all nodes of such racks are down.
    #[serde(skip)]
    waits_for: Option<i32>,
    #[serde(skip)]
    is_fixed: bool,
}

/// `staying` are the nodes that are not being drained.
pub(super) fn find(client: &mut Connection, snapshot: &Snapshot, staying: &[Place]) -> Vec<NarrowPartition> {
    let racks = Racks::of(staying);
    let mut found = Vec::new();
    for (topic, partition) in snapshot.partitions() {
        let replicas = nodes(&partition.replica_nodes);
        if !racks.are_too_few(&replicas) {
            continue;
        }
        let is_elsewhere = |place: &&Place| !replicas.iter().any(|node| racks.are_together(*node, place.node));
        let best = staying.iter().filter(is_elsewhere).min_by_key(|place| !place.active);
        found.push(NarrowPartition {
            topic: topic.to_owned(),
            partition: partition.partition_index,
            replicas: partition.replica_nodes.clone(),
            waits_for: best.filter(|place| !place.active).map(|place| place.node.0),
            is_fixed: false,
        });
    }
    let topics = BTreeSet::from_iter(found.iter().map(|narrow| &*narrow.topic));
    // Who may not see settings sees the rest.
    let fixed = placement::fixed(client, Vec::from_iter(topics)).unwrap_or_default();
    let fixed = BTreeSet::from_iter(fixed.into_iter().map(str::to_owned));
    for narrow in &mut found {
        narrow.is_fixed = fixed.contains(&narrow.topic);
    }
    found
}

impl fmt::Display for NarrowPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let on = ids(&self.replicas);
        write!(f, "in too few racks: {}-{} on nodes {on}; ", self.topic, self.partition)?;
        match self.waits_for {
            _ if self.is_fixed => write!(f, "its placement is fixed"),
            Some(node) => write!(f, "the rack of node {node} is down"),
            None => write!(f, "`millrace cluster rebalance` spreads it"),
        }
    }
}
