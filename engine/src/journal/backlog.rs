//! The entries of topics that write in bulk, while the disk does not keep up. They wait here for their share of the disk,
//! and the entries of light topics pass them.
//!
//! Invariant: the entries of one topic leave in the order in which they came.

use std::collections::VecDeque;

use millrace_load::FairQueue;
use uuid::Uuid;

use super::JournalEntry;
use crate::format::batch::RecordKind;

pub(super) struct Backlog<C> {
    entries: FairQueue<Uuid, JournalEntry<C>>,
    /// All entries are headers of batches whose own writes have not begun.
    pub(super) is_early: bool,
}

impl<C> Default for Backlog<C> {
    fn default() -> Self {
        Self {
            entries: FairQueue::default(),
            is_early: false,
        }
    }
}

impl<C> Backlog<C> {
    pub(super) fn has(&self, topic: &Uuid) -> bool {
        self.entries.has(*topic)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn next_topic(&self) -> Option<Uuid> {
        self.entries.next_flow()
    }

    pub(super) fn push(&mut self, entry: JournalEntry<C>) {
        let is_header = entry.batch.header.kind == RecordKind::PendingExtent;
        self.is_early = is_header && (self.is_early || self.entries.is_empty());
        let header = &entry.batch.header;
        self.entries.push(header.key.topic, header.journal_len(), entry);
    }

    /// Moves entries of at most `bytes_max` to `queue`, but at least one. They begin with those of the topic that has
    /// `paid` for the disk's turn, even if another topic has become due since.
    pub(super) fn release(&mut self, mut paid: Option<Uuid>, bytes_max: u64, queue: &mut VecDeque<JournalEntry<C>>) {
        let mut bytes = 0;
        while let Some(topic) = paid.take().or_else(|| self.next_topic()) {
            let fits = |length| {
                let fits = bytes == 0 || bytes + length <= bytes_max;
                bytes += length;
                fits
            };
            self.entries.pop_while(topic, fits, |entry| queue.push_back(entry));
            if self.entries.has(topic) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        format::batch::{Batch, BatchHeader},
        types::{Offset, PartitionKey},
    };

    #[test]
    fn the_topic_that_has_paid_goes_first_although_another_has_become_due() {
        let topic = Uuid::from_u128;
        for (paid, released) in [(None, 1), (Some(topic(2)), 2)] {
            let mut backlog = Backlog::default();
            for id in [1, 2] {
                let key = PartitionKey {
                    topic: topic(id),
                    partition: 0,
                };
                backlog.push(JournalEntry {
                    batch: Batch {
                        header: BatchHeader::marker(RecordKind::Batch, key, Offset(0)),
                        payload: Bytes::new(),
                    },
                    must_flush: true,
                    context: id,
                    permit: None,
                });
            }
            let mut queue = VecDeque::new();
            backlog.release(paid, 1, &mut queue);
            assert_eq!(Vec::from_iter(queue.iter().map(|entry| entry.context)), [released]);
        }
    }
}
