//! Unclean elections. An image notes the last one of each partition: a follower needs it to tell a loss of
//! records that the operator has accepted from a leader whose disk has lost them.

use super::record::PartitionImage;

/// Whether the leader of `after` was neither in sync nor eligible.
pub(crate) fn is_election(before: &PartitionImage, after: &PartitionImage) -> bool {
    after.leader != before.leader
        && (after.leader).is_some_and(|leader| !before.isr.contains(&leader) && !before.elr.contains(&leader))
}
