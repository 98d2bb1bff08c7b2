//! The last unclean election of each partition. A follower needs it to tell a loss of records that
//! the operator has accepted from a leader whose disk has lost them.
//!
//! An image derives it from the partition's records. It is kept among the configuration entries,
//! under a name that no topic can have, so that snapshots need no record of another kind.

use millrace_engine::{LeaderEpoch, PartitionKey};
use uuid::Uuid;

use super::{ConfigResource, Image, PartitionImage};

/// The resource whose entries map a topic's partition indexes to leader epochs.
pub(super) fn resource(topic: &Uuid) -> ConfigResource {
    ConfigResource::Topic(format!("unclean/{topic}"))
}

/// Whether the leader of `after` was neither in sync nor eligible.
pub(crate) fn is_election(before: &PartitionImage, after: &PartitionImage) -> bool {
    after.leader != before.leader
        && (after.leader).is_some_and(|leader| !before.isr.contains(&leader) && !before.elr.contains(&leader))
}

impl Image {
    /// The leader epoch that a partition's last unclean election began. Elections below
    /// [`RECOVERY_LEVEL`](super::RECOVERY_LEVEL) are not recorded.
    #[must_use]
    pub fn last_unclean_election(&self, key: &PartitionKey) -> Option<LeaderEpoch> {
        let epoch = self.config(&resource(&key.topic), &key.partition.to_string())?;
        epoch.parse().ok().map(LeaderEpoch)
    }

    /// The last leader epoch whose leader may have lacked committed records: that of an unclean election, or of
    /// one without [proof](super::Facts::unproven). A record of an earlier epoch that the leader lacks may have been
    /// acknowledged.
    #[must_use]
    pub fn last_unproven_election(&self, key: &PartitionKey) -> Option<LeaderEpoch> {
        self.last_unclean_election(key).max(self.facts(key).unproven)
    }
}
