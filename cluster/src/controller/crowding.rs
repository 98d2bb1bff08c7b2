//! Keeps new partitions off disks that are nearly full. Any node may place them, so each node marks its own disk in
//! the metadata.

use super::{placement::Place, racks::Racks};
use crate::metadata::{
    Image, MetadataRecord, NodeId, UPKEEP_LEVEL,
    rows::{CROWDED, True},
};

/// The percentages of free space below which a mark begins, and below which it stays.
const BEGINS_BELOW: u64 = 15;
const STAYS_BELOW: u64 = 20;

/// The record that sets or clears a node's mark, if that is due.
#[must_use]
pub fn mark(image: &Image, node: NodeId, free_bytes: u64, total_bytes: u64) -> Option<MetadataRecord> {
    let row = CROWDED.at(node);
    let is_marked = image.has_row(&row);
    let is_crowded = free_bytes < total_bytes / 100 * if is_marked { STAYS_BELOW } else { BEGINS_BELOW };
    (image.feature_level >= UPKEEP_LEVEL && is_crowded != is_marked)
        .then(|| row.set_or_remove(is_crowded.then_some(True)))
}

/// Leaves out the marked brokers that partitions with `factor` replicas need neither for their number nor for racks.
pub(super) fn with_room(image: &Image, places: &[Place], factor: usize) -> Vec<Place> {
    let is_marked = |place: &Place| image.has_row(&CROWDED.at(place.node));
    let (mut marked, mut chosen): (Vec<_>, Vec<_>) = places.iter().cloned().partition(is_marked);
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
        let helping = Vec::from_iter(marked.extract_if(.., helps));
        chosen.extend(helping);
    }
    chosen
}
