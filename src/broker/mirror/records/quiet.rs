//! Leaves a lane's quiet partitions out of its rounds, so that a record costs the same beside many topics. Does no I/O.
//!
//! A partition that has all records rests: it stays in the source's session, as if its fetch were still in flight.
//! It wakes when a response names it. All wake when the first of their fetches would have ended.
//!
//! Invariant: no partition is both awake and resting.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use millrace_engine::PartitionKey;

use crate::mirror::client::session::{FetchedPartition, SourceKey};

pub(super) struct QuietPartitions<T> {
    awake: BTreeSet<PartitionKey>,
    resting: BTreeMap<SourceKey, (PartitionKey, T)>,
    /// When all wake, by the host's uptime.
    until: Duration,
}

impl<T> Default for QuietPartitions<T> {
    fn default() -> Self {
        Self {
            awake: BTreeSet::new(),
            resting: BTreeMap::new(),
            until: Duration::ZERO,
        }
    }
}

impl<T> QuietPartitions<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.resting.is_empty()
    }

    /// The partitions that a round must look at. `all` is called only while none rests.
    pub(super) fn awake(&mut self, all: impl FnOnce() -> BTreeSet<PartitionKey>) -> &BTreeSet<PartitionKey> {
        if self.is_empty() {
            self.awake = all();
        }
        &self.awake
    }

    /// For how long a fetch that begins now may wait, at most `longest`.
    pub(super) fn begin_fetch(&mut self, now: Duration, longest: Duration) -> Duration {
        if self.is_empty() {
            self.until = now + longest;
        }
        self.until.saturating_sub(now)
    }

    pub(super) fn may_rest(&self, now: Duration) -> bool {
        now < self.until
    }

    pub(super) fn rest(&mut self, entry: &FetchedPartition, key: PartitionKey, asked: T) {
        self.awake.remove(&key);
        let before = self.resting.insert(entry.key(), (key, asked));
        assert!(before.is_none(), "a resting partition is in no round");
    }

    pub(super) fn wake(&mut self, entry: &FetchedPartition) -> T {
        let (key, asked) = self.resting.remove(&entry.key()).expect("it rests in the session too");
        assert!(self.awake.insert(key), "it was not awake");
        asked
    }
}

#[cfg(test)]
mod tests {
    use millrace_net::kafka::messages::fetch::FetchPartition;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_round_looks_only_at_the_partitions_that_a_response_has_named() {
        let topic = Uuid::nil();
        let key = |partition| PartitionKey { topic, partition };
        let entry = |partition: u32| FetchedPartition {
            topic: "t".into(),
            topic_id: topic,
            partition: FetchPartition {
                partition: partition.cast_signed(),
                ..Default::default()
            },
        };
        let all = || (0..1_000).map(key).collect();
        let mut quiet = QuietPartitions::default();
        assert_eq!(quiet.awake(all).len(), 1_000);
        (1..1_000).for_each(|partition| quiet.rest(&entry(partition), key(partition), partition));
        assert_eq!(*quiet.awake(all), BTreeSet::from([key(0)]));
        assert_eq!(quiet.wake(&entry(7)), 7);
        assert_eq!(*quiet.awake(all), BTreeSet::from([key(0), key(7)]));
    }
}
