//! The partitions of a link of which something may have to be sent. Topics share the link by bytes.
//!
//! While one write takes all that is due, the order does not matter. The partitions then skip the fair queue, which would
//! cost a flood of small batches several percent of its CPU time.
//!
//! Invariant: a partition waits at most once.

use std::collections::VecDeque;

use millrace_engine::{PartitionKey, PartitionSet};
use millrace_load::{FairQueue, is_light};
use uuid::Uuid;

/// About the bytes of a request without batches.
const REQUEST_BYTES: u64 = 64;

pub(super) struct DuePartitions {
    /// The partitions that are not in `queue` yet, in the order in which they came.
    arrived: VecDeque<DuePartition>,
    arrived_bytes: u64,
    queue: FairQueue<Uuid, PartitionKey>,
    keys: PartitionSet,
}

/// A partition whose turn it is.
pub(super) struct DuePartition {
    pub(super) key: PartitionKey,
    expected_bytes: u64,
}

impl Default for DuePartitions {
    fn default() -> Self {
        Self {
            arrived: VecDeque::new(),
            arrived_bytes: 0,
            // Topics that have waited for the follower's window become due together.
            queue: FairQueue::default().without_savings(),
            keys: PartitionSet::default(),
        }
    }
}

impl DuePartitions {
    /// Adds a partition that may have about `expected_bytes` to send. Returns false if it waits already.
    pub(super) fn push(&mut self, key: PartitionKey, expected_bytes: usize) -> bool {
        let is_new = self.keys.insert(key);
        if is_new {
            let expected_bytes = expected_bytes as u64;
            self.arrived.push_back(DuePartition { key, expected_bytes });
            self.arrived_bytes += REQUEST_BYTES + expected_bytes;
        }
        is_new
    }

    /// The next partition. One write takes `write_bytes`.
    pub(super) fn pop(&mut self, write_bytes: usize) -> Option<DuePartition> {
        assert_eq!(self.arrived.len() + self.queue.len(), self.keys.len());
        let next = if self.queue.is_empty() && self.arrived_bytes <= write_bytes as u64 {
            self.pop_oldest()
        } else {
            self.pop_fairly()
        }?;
        self.keys.remove(&next.key);
        Some(next)
    }

    fn pop_oldest(&mut self) -> Option<DuePartition> {
        let next = self.arrived.pop_front()?;
        self.arrived_bytes -= REQUEST_BYTES + next.expected_bytes;
        Some(next)
    }

    fn pop_fairly(&mut self) -> Option<DuePartition> {
        while let Some(due) = self.pop_oldest() {
            self.queue.push(due.key.topic, due.expected_bytes, due.key);
        }
        let next = self.queue.pop()?;
        Some(DuePartition {
            key: next.item,
            expected_bytes: next.cost,
        })
    }

    /// Charges a topic for the bytes that its partition has sent while others wait. Small ones are not worth the time.
    pub(super) fn note_sent(&mut self, partition: &DuePartition, bytes: usize) {
        let bytes = bytes as u64;
        if !self.queue.is_empty() && !is_light(bytes.max(partition.expected_bytes)) {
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
        std::iter::from_fn(|| self.pop(usize::MAX)).map(|due| due.key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE_BYTES: usize = 1 << 20;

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
            let bulk = due.pop(WRITE_BYTES).expect("bulk waits");
            assert_eq!(bulk.key, key(1, turn % 100));
            due.note_sent(&bulk, 500_000);
            due.push(bulk.key, 500_000);
            due.push(key(2, 0), 200);
            let next = due.pop(WRITE_BYTES).expect("two topics wait");
            assert_eq!(next.key, key(2, 0), "at turn {turn}");
        }
    }

    #[test]
    fn a_light_topic_passes_bulk_topics_that_were_idle() {
        let mut due = DuePartitions::default();
        let mut first_of = |topics: &[(u128, usize)]| {
            topics
                .iter()
                .for_each(|(topic, bytes)| _ = due.push(key(*topic, 0), *bytes));
            Vec::from_iter(std::iter::from_fn(|| due.pop(0)))[0].key
        };
        first_of(&[(1, 100_000), (2, 100_000)]);
        first_of(&[(3, 500_000)]);
        assert_eq!(first_of(&[(1, 100_000), (2, 100_000), (4, 200)]), key(4, 0));
    }

    #[test]
    fn partitions_keep_their_order_only_while_one_write_takes_them_all() {
        for (write_bytes, topics) in [(WRITE_BYTES, [1, 2]), (100_000, [2, 1])] {
            let mut due = DuePartitions::default();
            due.push(key(1, 0), 100_000);
            due.push(key(2, 0), 200);
            let order = std::iter::from_fn(|| due.pop(write_bytes)).map(|next| next.key);
            assert_eq!(Vec::from_iter(order), topics.map(|topic| key(topic, 0)));
            assert_eq!(due.arrived_bytes, 0);
        }
    }
}
