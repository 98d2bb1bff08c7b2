//! Offsets that open transactions have written for one group (KIP-447).
//!
//! Of two records for a partition the later one wins, whichever transaction ends first. So an
//! offset is dropped as soon as a later one is committed: it could never be read.

use std::collections::BTreeMap;

use super::offsets::{COMMITTED_BYTES, Committed, Offsets};
use crate::is_fully_checked;

/// Id and epoch of a transaction's producer.
pub type Producer = (i64, i16);

/// Memory of a transaction without its offsets, bytes: its entry here, and in the coordinator's
/// index.
pub(super) const TRANSACTION_BYTES: usize = 2 * (size_of::<(i64, Transaction)>() + size_of::<(i64, String)>());

#[derive(Clone, Default, Debug)]
struct Transaction {
    producer_epoch: i16,
    offsets: Offsets,
}

/// The pending offsets of a group.
///
/// Invariant: `writers` names a producer for a partition exactly if its transaction has an offset
/// of that partition, and has no empty map or list.
#[derive(Clone, Default, Debug)]
pub struct PendingOffsets {
    /// By producer id. A transaction stays until its marker, also if its offsets are dropped.
    transactions: BTreeMap<i64, Transaction>,
    /// Producer ids by topic and partition, in the order of their records in the log.
    writers: BTreeMap<String, BTreeMap<i32, Vec<i64>>>,
    /// Sum of [`Offsets::bytes`] of all transactions.
    offsets_bytes: usize,
}

impl PendingOffsets {
    /// Whether the group has no pending offsets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writers.is_empty()
    }

    /// Whether the end of a transaction may still change the committed offset of a partition.
    #[must_use]
    pub fn contains(&self, topic: &str, partition: i32) -> bool {
        !self.writers_of(topic, partition).is_empty()
    }

    /// The offset that a producer's transaction has for a partition.
    #[must_use]
    pub fn get(&self, producer_id: i64, topic: &str, partition: i32) -> Option<&Committed> {
        self.transactions.get(&producer_id)?.offsets.get(topic, partition)
    }

    /// The offsets of a partition, in the order of the log.
    pub(crate) fn of_partition(&self, topic: &str, partition: i32) -> impl Iterator<Item = (Producer, &Committed)> {
        self.writers_of(topic, partition).iter().filter_map(move |id| {
            let transaction = self.transactions.get(id)?;
            let offset = transaction.offsets.get(topic, partition)?;
            Some(((*id, transaction.producer_epoch), offset))
        })
    }

    /// The partitions that have pending offsets, with their topics, in their order.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32)> {
        self.writers
            .iter()
            .flat_map(|(topic, partitions)| partitions.keys().map(move |p| (topic.as_str(), *p)))
    }

    /// All offsets with topic and partition.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i32, &Committed)> {
        self.transactions.values().flat_map(|t| t.offsets.iter())
    }

    pub(super) fn producer_ids(&self) -> impl Iterator<Item = i64> {
        self.transactions.keys().copied()
    }

    /// Memory of all, bytes, in a group with this id. An entry of `writers` is smaller than its
    /// offset.
    pub(super) fn bytes(&self, group: &str) -> usize {
        self.transactions.len() * (TRANSACTION_BYTES + group.len()) + 2 * self.offsets_bytes
    }

    fn writers_of(&self, topic: &str, partition: i32) -> &[i64] {
        let writers = self.writers.get(topic).and_then(|topic| topic.get(&partition));
        writers.map_or(&[], Vec::as_slice)
    }

    /// Stores an offset as the latest of its partition. An offset that a snapshot `repeats` keeps
    /// its position.
    pub(super) fn put(&mut self, producer: Producer, topic: &str, partition: i32, offset: Committed, repeats: bool) {
        let (id, epoch) = producer;
        let transaction = self.transactions.entry(id).or_default();
        transaction.producer_epoch = epoch;
        self.offsets_bytes -= transaction.offsets.bytes();
        transaction.offsets.put(topic, partition, offset);
        self.offsets_bytes += transaction.offsets.bytes();
        let partitions = self.writers.entry(topic.to_owned()).or_default();
        let writers = partitions.entry(partition).or_default();
        if !(repeats && writers.contains(&id)) {
            writers.retain(|writer| *writer != id);
            writers.push(id);
        }
        self.assert_consistent();
    }

    /// Drops all offsets of a partition. Returns whether there were any.
    pub(super) fn remove(&mut self, topic: &str, partition: i32) -> bool {
        let count = self.writers_of(topic, partition).len();
        self.drop_writers(topic, partition, 0..count);
        self.assert_consistent();
        count > 0
    }

    /// Ends a producer's transaction, and returns its offsets if it is committed.
    pub(super) fn end(&mut self, producer_id: i64, is_committed: bool) -> Option<Offsets> {
        let offsets = self.transactions.remove(&producer_id)?.offsets;
        self.offsets_bytes -= offsets.bytes();
        for (topic, partition, _) in offsets.iter() {
            let writers = self.writers_of(topic, partition);
            let place = (writers.iter().position(|id| *id == producer_id)).expect("it has an offset there");
            let first = if is_committed { 0 } else { place };
            self.drop_writers(topic, partition, first..place + 1);
        }
        self.assert_consistent();
        is_committed.then_some(offsets)
    }

    fn assert_consistent(&self) {
        assert_eq!(self.is_empty(), self.offsets_bytes == 0, "miscounted {self:?}");
        if is_fully_checked(self.transactions.len() + self.offsets_bytes / COMMITTED_BYTES) {
            let indexed: usize = self.partitions().map(|(t, p)| self.writers_of(t, p).len()).sum();
            let found: usize = self.partitions().map(|(t, p)| self.of_partition(t, p).count()).sum();
            assert!(
                indexed == found && found == self.iter().count(),
                "the writers are wrong in {self:?}"
            );
        }
    }

    fn drop_writers(&mut self, topic: &str, partition: i32, places: std::ops::Range<usize>) {
        let Some(partitions) = self.writers.get_mut(topic) else {
            return;
        };
        let Some(writers) = partitions.get_mut(&partition) else {
            return;
        };
        for id in writers.drain(places) {
            if let Some(transaction) = self.transactions.get_mut(&id) {
                self.offsets_bytes -= transaction.offsets.bytes();
                transaction.offsets.remove(topic, partition);
                self.offsets_bytes += transaction.offsets.bytes();
            }
        }
        if writers.is_empty() {
            partitions.remove(&partition);
        }
        if partitions.is_empty() {
            self.writers.remove(topic);
        }
    }
}
