//! What the metadata keeps of a deleted topic while its name is held (`controller/held_names.rs`).

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{NodeId, PartitionImage, TopicImage};

/// Names that are held at once. A further deletion leaves its name free.
pub(crate) const NAMES_MAX: usize = 10_000;
/// Different sets of candidates of one name. Beyond this limit, each of their brokers is a set of its own.
const SETS_MAX: usize = 1_000;

/// The brokers that may still serve a deleted topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HeldName {
    /// The id of the deleted topic.
    pub(crate) topic: Uuid,
    /// Some group coordinator may not know of the deletion.
    pub(crate) awaits_coordinators: bool,
    /// The [`candidates`] of each partition that may still be served. No set is empty.
    pub(crate) candidate_sets: BTreeSet<Vec<NodeId>>,
}

impl HeldName {
    /// The state at the moment of the deletion.
    pub(super) fn of(topic: &TopicImage) -> Self {
        let sets = topic.partitions.iter().map(candidates);
        let mut candidate_sets = BTreeSet::from_iter(sets.filter(|set| !set.is_empty()));
        if candidate_sets.len() > SETS_MAX {
            candidate_sets = candidate_sets.into_iter().flatten().map(|node| vec![node]).collect();
        }
        Self {
            topic: topic.id,
            awaits_coordinators: true,
            candidate_sets,
        }
    }
}

/// The replicas that are in sync or eligible, in ascending order. A leader without a lease serves only if each of them
/// is that leader, or keeps giving promises.
pub(crate) fn candidates(partition: &PartitionImage) -> Vec<NodeId> {
    let mut nodes = [&partition.isr[..], &partition.elr].concat();
    nodes.sort_unstable();
    nodes
}
