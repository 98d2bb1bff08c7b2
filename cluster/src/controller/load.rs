//! Places new partitions by the free space and the traffic of nodes. Any node may place them, so each node publishes
//! its own [`Load`] in the metadata.

use uuid::Uuid;

use super::{
    placement::{Place, spread},
    racks::Racks,
};
use crate::metadata::{
    Image, MetadataRecord, NodeId, UPKEEP_LEVEL,
    load::Load,
    rows::{CROWDED, LOAD},
};
use crate::planner::scale::{QUIET_RATE, TOLERANCE};

/// A disk with a smaller percentage of free space is *crowded*.
const CROWDED_BELOW: u64 = 15;
/// Percentage points by which free space must change to be published again.
const PERCENT_STEP: u64 = 5;

/// The records that publish a node's load. There are none for a small change, so a steady cluster writes no metadata.
#[must_use]
pub fn publish(image: &Image, node: NodeId, load: Load) -> Vec<MetadataRecord> {
    let known = load_of(image, node);
    let is_due = load.free_percent.abs_diff(known.free_percent) >= PERCENT_STEP
        || load.free_percent < CROWDED_BELOW && known.free_percent >= CROWDED_BELOW
        || load.rate.abs_diff(known.rate) > QUIET_RATE.max(known.rate / 4);
    Vec::from_iter((is_due && image.feature_level >= UPKEEP_LEVEL).then(|| LOAD.at(node).set(load)))
}

/// The records that remove the load of a node that leaves the cluster.
pub(super) fn forget(image: &Image, node: NodeId) -> impl Iterator<Item = MetadataRecord> {
    let load = LOAD.at(node);
    let crowded = CROWDED.at(node);
    let load = image.has_row(&load).then(|| load.remove());
    load.into_iter()
        .chain(image.has_row(&crowded).then(|| crowded.remove()))
}

fn load_of(image: &Image, node: NodeId) -> Load {
    image.row(&LOAD.at(node)).unwrap_or(Load::NONE)
}

/// The replicas of `count` more partitions of a topic, which need not exist yet.
///
/// A topic's partitions take turns over the nodes, and the load decides where the turns begin. Only two random
/// beginnings compete: new topics have no load yet, so the best of all nodes would get every one of them.
pub(super) fn place(image: &Image, places: &[Place], topic: Uuid, count: usize, factor: usize) -> Vec<Vec<NodeId>> {
    let places = with_room(image, places, factor);
    let other_nodes = places.iter().filter(|place| place.active).count().max(2) - 1;
    let first = usize::from(topic.as_u128() as u16);
    let second = first + 1 + usize::from((topic.as_u128() >> 16) as u16) % other_nodes;
    let existing = image.topic_by_id(&topic);
    let takes_second = match existing {
        Some(topic) => spread(&places, second, 1, 1)[0].first() == topic.partitions[0].replicas.first(),
        None => {
            // Whole turns give all nodes the same, so only the remainder is compared.
            let load_from = |start| total_load(image, &spread(&places, start, count % (other_nodes + 1), factor));
            is_lighter(load_from(second), load_from(first))
        }
    };
    let start = if takes_second { second } else { first };
    let index = existing.map_or(0, |topic| topic.partitions.len());
    spread(&places, start + index, count, factor)
}

/// Sums up the free space of all replicas' nodes, and the traffic of the leaders' nodes.
fn total_load(image: &Image, partitions: &[Vec<NodeId>]) -> Load {
    let free = partitions
        .iter()
        .flatten()
        .map(|node| load_of(image, *node).free_percent);
    let rates = partitions.iter().map(|replicas| load_of(image, replicas[0]).rate);
    Load::new(free.fold(0, u64::saturating_add), rates.fold(0, u64::saturating_add))
}

/// Space comes before traffic, as in the planner.
fn is_lighter(load: Load, other: Load) -> bool {
    let exceeds = |more: u64, less: u64| more as f64 > less as f64 * (1.0 + TOLERANCE);
    exceeds(load.free_percent, other.free_percent)
        || !exceeds(other.free_percent, load.free_percent) && exceeds(other.rate, load.rate.max(QUIET_RATE))
}

/// Leaves out the crowded brokers that partitions with `factor` replicas need neither for their number nor for racks.
fn with_room(image: &Image, places: &[Place], factor: usize) -> Vec<Place> {
    let is_crowded = |place: &Place| load_of(image, place.node).free_percent < CROWDED_BELOW;
    let (mut crowded, mut chosen): (Vec<_>, Vec<_>) = places.iter().cloned().partition(is_crowded);
    let needs: [fn(&[Place]) -> usize; 3] = [
        |some| Racks::of(some).count(),
        |some| some.iter().filter(|place| place.active).count(),
        <[Place]>::len,
    ];
    for count in needs {
        // All that would help are taken, so that they share the new partitions.
        let helps = |place: &mut Place| {
            count(&[&chosen[..], std::slice::from_ref(place)].concat()).min(factor) > count(&chosen)
        };
        let helping = Vec::from_iter(crowded.extract_if(.., helps));
        chosen.extend(helping);
    }
    chosen
}
