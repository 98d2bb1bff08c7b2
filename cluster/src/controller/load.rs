//! Any node may plan new partitions, so each node publishes its own [`NodeLoad`] in the metadata.

use crate::{
    metadata::{
        Image, MetadataRecord, NodeId,
        load::NodeLoad,
        rows::{CROWDED, LOAD},
    },
    planner::{
        new_partitions::{CROWDED_BELOW, NewPartitions, PERCENT_STEP},
        placement::Place,
        scale::QUIET_RATE,
    },
};

/// The records that publish a node's load. There are none for a small change, so a steady cluster writes no metadata.
#[must_use]
pub fn publish(image: &Image, node: NodeId, load: NodeLoad) -> Vec<MetadataRecord> {
    let known = load_of(image, node);
    let is_due = load.free_percent.abs_diff(known.free_percent) >= PERCENT_STEP
        || load.free_percent < CROWDED_BELOW && known.free_percent >= CROWDED_BELOW
        || load.rate.abs_diff(known.rate) > QUIET_RATE.max(known.rate / 4);
    Vec::from_iter(is_due.then(|| LOAD.at(node).set(load)))
}

/// The records that remove the load of a node that leaves the cluster.
pub(super) fn forget(image: &Image, node: NodeId) -> impl Iterator<Item = MetadataRecord> {
    let load = LOAD.at(node);
    let crowded = CROWDED.at(node);
    let load = image.has_row(&load).then(|| load.remove());
    load.into_iter()
        .chain(image.has_row(&crowded).then(|| crowded.remove()))
}

fn load_of(image: &Image, node: NodeId) -> NodeLoad {
    image.row(&LOAD.at(node)).unwrap_or(NodeLoad::NONE)
}

/// The planner for new partitions with `factor` replicas, by the published loads.
pub(super) fn planner(image: &Image, places: &[Place], factor: usize) -> NewPartitions {
    NewPartitions::new(places, |node| load_of(image, node), factor)
}
