//! The partitions of a link of which something may have to be sent. Topics share the link by bytes.
//!
//! Invariant: a partition waits at most once.

use millrace_engine::{PartitionKey, PartitionSet};
use millrace_load::{FairQueue, is_light};
use uuid::Uuid;

#[derive(Default)]
pub(super) struct DuePartitions {
    queue: FairQueue<Uuid, PartitionKey>,
    keys: PartitionSet,
}

/// A partition whose turn it is.
pub(super) struct DuePartition {
    pub(super) key: PartitionKey,
    expected_bytes: u64,
}

impl DuePartitions {
    /// Adds a partition that may have about `expected_bytes` to send. Returns false if it waits already.
    pub(super) fn push(&mut self, key: PartitionKey, expected_bytes: usize) -> bool {
        let is_new = self.keys.insert(key);
        if is_new {
            self.queue.push(key.topic, expected_bytes as u64, key);
        }
        is_new
    }

    pub(super) fn pop(&mut self) -> Option<DuePartition> {
        assert_eq!(self.queue.len(), self.keys.len());
        let next = self.queue.pop()?;
        self.keys.remove(&next.item);
        Some(DuePartition {
            key: next.item,
            expected_bytes: next.cost,
        })
    }

    /// Charges a topic for the bytes that its partition has sent. Small ones are not worth the time.
    pub(super) fn note_sent(&mut self, partition: &DuePartition, bytes: usize) {
        let bytes = bytes as u64;
        if !is_light(bytes.max(partition.expected_bytes)) {
            let correction = bytes.cast_signed() - partition.expected_bytes.cast_signed();
            self.queue.charge(partition.key.topic, correction);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The partitions, in no order.
    pub(super) fn keys(&self) -> impl Iterator<Item = &PartitionKey> {
        self.keys.iter()
    }

    /// Takes all partitions out, in the order of their turns.
    pub(super) fn drain(&mut self) -> Vec<PartitionKey> {
        std::iter::from_fn(|| self.pop()).map(|due| due.key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(topic: u128, partition: u32) -> PartitionKey {
        let topic = Uuid::from_u128(topic);
        PartitionKey { topic, partition }
    }

    #[test]
    fn a_light_topic_passes_the_many_partitions_of_one_that_sends_bulk() {
        let mut due = DuePartitions::default();
        (0..100).for_each(|partition| assert!(due.push(key(1, partition), 100_000)));
        assert!(!due.push(key(1, 7), 0));
        for turn in 0..300 {
            let bulk = due.pop().expect("bulk waits");
            assert_eq!(bulk.key, key(1, turn % 100));
            due.note_sent(&bulk, 500_000);
            due.push(bulk.key, 500_000);
            due.push(key(2, 0), 200);
            let next = due.pop().expect("two topics wait");
            assert_eq!(next.key, key(2, 0), "at turn {turn}");
        }
    }
}
