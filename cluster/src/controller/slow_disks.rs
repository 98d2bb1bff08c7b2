//! A broker whose disk is slow says so in the metadata, and hands its partitions to healthy brokers.
//!
//! Invariant: this never takes an ISR below `min.insync.replicas`, and elects only in-sync replicas.

use super::{brokers::changes_of, size};
use crate::metadata::{Image, MetadataRecord, NodeId, NodeState};

/// The broker setting that is `true` while the broker's disk is slow.
pub const SLOW_DISK: &str = NodeState::SlowDisk.setting();

/// Whether a broker has reported its disk as slow.
#[must_use]
pub fn is_slow(image: &Image, node: NodeId) -> bool {
    NodeState::SlowDisk.holds(image, node)
}

/// The active brokers that have reported a slow disk.
#[must_use]
pub fn brokers(image: &Image) -> Vec<NodeId> {
    image.active().filter(|node| is_slow(image, *node)).collect()
}

/// Whether a broker is active, and has not reported a slow disk.
#[must_use]
pub fn is_healthy(image: &Image, node: NodeId) -> bool {
    image.is_active(node) && !is_slow(image, node)
}

/// Records the state of a broker's disk, if that has changed.
#[must_use]
pub fn report(image: &Image, node: NodeId, is_slow_now: bool) -> Vec<MetadataRecord> {
    Vec::from_iter(NodeState::SlowDisk.change(image, node, is_slow_now))
}

/// Healthy replicas take over what a slow broker leads, and it leaves each ISR that can do without it.
/// The broker must serve no reads as a leader until it has installed the result.
#[must_use]
pub fn hand_over(image: &Image, node: NodeId) -> Vec<MetadataRecord> {
    if !is_slow(image, node) {
        return Vec::new();
    }
    let healthy: Vec<NodeId> = image.active().filter(|n| !is_slow(image, *n)).collect();
    let may_lead = |n: NodeId| healthy.contains(&n);
    let held = image.partitions().filter(|(_, _, p)| p.isr.contains(&node));
    let changes = changes_of(image, held, may_lead, |change| {
        let p = &change.next;
        let (others, leads) = (p.isr.iter().filter(|n| may_lead(**n)).count(), p.leader == Some(node));
        // A follower is not worth an ISR of less than a majority: its leader removes it if it stops.
        if others >= change.min_insync() && (leads || others > p.replicas.len() / 2) {
            change.leave(node);
        } else if leads && others > 0 {
            change.elect();
        }
    });
    // The change is made in parts, and each part is decided again.
    changes.take(size::RECORDS_MAX + 1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::brokers::{
        elect_preferred,
        tests::{at_least_two, cluster, nodes, partition},
    };

    fn with_slow(image: &Image, slow: &[i32]) -> Image {
        (slow.iter()).fold(image.clone(), |image, node| {
            image.apply(&report(&image, NodeId(*node), true))
        })
    }

    #[test]
    fn a_slow_broker_hands_over_and_leaves_only_an_isr_that_can_do_without_it() {
        let (all, two) = (cluster(&[1, 2, 3]), cluster(&[1, 2]));
        for (image, slow, leader, isr) in [
            (&all, &[1][..], 2, &nodes([2, 3])),
            (&all, &[2], 1, &nodes([1, 3])),
            (&all, &[1, 2], 3, &nodes([2, 3])),
            (&all, &[2, 3], 1, &nodes([1, 2, 3])),
            (&all, &[1, 2, 3], 1, &nodes([1, 2, 3])),
            (&at_least_two(&all), &[1, 2], 3, &nodes([1, 2, 3])),
            (&two, &[1], 2, &nodes([2])),
            (&at_least_two(&two), &[1], 2, &nodes([1, 2])),
            (&cluster(&[1]), &[1], 1, &nodes([1])),
        ] {
            let (image, node) = (with_slow(image, slow), NodeId(slow[0]));
            let after = image.apply(&hand_over(&image, node));
            let p = partition(&after);
            assert_eq!((p.leader, &p.isr), (Some(NodeId(leader)), isr), "{slow:?}");
            assert!(hand_over(&after, node).is_empty(), "once");
            assert!(elect_preferred(&after, after.partitions()).is_empty());
        }
    }
}
