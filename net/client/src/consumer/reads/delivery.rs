//! Hands out the queue, and keeps track of how far the application has come.

use std::{collections::VecDeque, sync::atomic::Ordering::Relaxed, time::Duration};

use super::{Ownership, Reads, partition::Cursor};
use crate::{
    consumer::{
        batch::Batch,
        event::{Cause, Event},
        position::{Offsets, Position, TopicPartition},
    },
    error::{ConsumeError, Error},
};

#[allow(
    clippy::large_enum_variant,
    reason = "most items are batches, and a box would be an allocation for each"
)]
pub(super) enum Item {
    Batch(Batch),
    /// `is_applied` if the partition had no position, and got this one at once.
    Moved {
        offset: i64,
        cause: Cause,
        is_applied: bool,
    },
    Error(Error),
}

impl Item {
    /// Whether the item only reports something that has already taken effect.
    pub(super) fn is_news_only(&self) -> bool {
        matches!(self, Self::Moved { is_applied: true, .. })
    }

    /// What it counts against `prefetch_bytes`.
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + if let Self::Batch(batch) = self {
                batch.fetched_bytes()
            } else {
                0
            }
    }
}

/// One queue for all partitions, so that responses are used up and freed in the order they came.
#[derive(Default)]
pub(super) struct DeliveryQueue {
    items: VecDeque<(TopicPartition, Item)>,
    bytes: usize,
}

impl DeliveryQueue {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn remove(&mut self, is_gone: impl Fn(&TopicPartition, &Item) -> bool) {
        self.items.retain(|(key, item)| !is_gone(key, item));
        self.bytes = self.items.iter().map(|(_, item)| item.bytes()).sum();
    }

    pub(super) fn remove_partition(&mut self, key: &TopicPartition, is_gone: impl Fn(&Item) -> bool) {
        self.remove(|other, item| other == key && is_gone(item));
    }
}

/// The batch that was handed out last. Its records count as processed only at the next poll.
pub(super) struct Loan {
    partition: TopicPartition,
    /// The offset before which the application is done with the records.
    processed: i64,
    /// For a batch that the handle hands out record by record: what `ConsumerShared::handed_out` last said.
    handed_out: Option<i64>,
    /// Whether the rest of the batch is no longer wanted.
    is_cut: bool,
}

impl Reads {
    pub(super) fn enqueue(&mut self, key: &TopicPartition, item: Item) {
        self.queue.bytes += item.bytes();
        self.queue.items.push_back((key.clone(), item));
        self.has_news = true;
    }

    /// Lets fetching continue at `offset`. The position follows when the queue gets there.
    pub(super) fn move_to(&mut self, key: &TopicPartition, offset: i64, cause: Cause) {
        let partition = self.renew(key);
        partition.cursor = Cursor::At(offset);
        let is_applied = partition.position.is_none();
        partition.position.get_or_insert(offset);
        partition.started_at.get_or_insert(offset);
        let moved = Item::Moved {
            offset,
            cause,
            is_applied,
        };
        self.enqueue(key, moved);
    }

    /// Queues an error after which only a seek makes the partition continue.
    pub(super) fn stop(&mut self, key: &TopicPartition, error: ConsumeError) {
        self.renew(key).cursor = Cursor::Stopped;
        self.enqueue(key, Item::Error(Error::Consume(error)));
    }

    /// Notes that the application has polled again, and takes back what is left of a borrowed
    /// batch.
    pub(crate) fn settle(&mut self, rest: Option<Batch>) {
        self.follow_loan();
        self.was_polled = true;
        self.shared.is_recalled.store(false, Relaxed);
        let (Some(loan), Some(rest)) = (self.loan.take(), rest) else {
            return;
        };
        if loan.is_cut {
            return;
        }
        let partition = self
            .partitions
            .get_mut(&loan.partition)
            .expect("a loan ends with its partition");
        partition.position = Some(rest.next_offset());
        if rest.next_offset() < rest.end().offset {
            let item = Item::Batch(rest);
            self.queue.bytes += item.bytes();
            self.queue.items.push_front((loan.partition, item));
        }
    }

    pub(crate) fn next_notice(&mut self) -> Option<Event<Batch>> {
        self.notices.pop_front()
    }

    /// The next item of the queue. With `by_record`, a batch counts as handed out only as far as
    /// `ConsumerShared::handed_out` says, and its rest must come back through [`Self::settle`].
    pub(crate) fn next_queued(&mut self, by_record: bool) -> Option<Result<Event<Batch>, Error>> {
        let (key, item) = self.queue.items.pop_front()?;
        self.queue.bytes -= item.bytes();
        let partition = self.partitions.get_mut(&key).expect("items go with their partition");
        Some(match item {
            Item::Batch(batch) => {
                let start = batch.next_offset();
                partition.position = Some(if by_record { start } else { batch.end().offset });
                self.shared.handed_out.store(start, Relaxed);
                self.loan = Some(Loan {
                    partition: key,
                    processed: start,
                    handed_out: by_record.then_some(start),
                    is_cut: false,
                });
                Ok(Event::Data(batch))
            }
            Item::Moved { offset, cause, .. } => {
                partition.position = Some(offset);
                if matches!(cause, Cause::OutOfRange { .. } | Cause::Truncated { .. }) {
                    self.reset_positions += 1;
                    tracing::warn!(partition = %key, offset, ?cause, "the log lacks the position, which is reset");
                }
                Ok(Event::Moved {
                    partition: key,
                    offset,
                    cause,
                })
            }
            Item::Error(error) => {
                partition.has_queued_error = false;
                self.revision += 1;
                Err(error)
            }
        })
    }

    /// The offset after what was handed out of a partition; `None` while it is looked up.
    pub(crate) fn position(&mut self, key: &TopicPartition) -> Option<i64> {
        self.follow_loan();
        self.partitions.get(key)?.position
    }

    /// One of the [`positions`](Self::positions).
    pub(crate) fn known_position(&mut self, key: &TopicPartition) -> Option<Position> {
        self.follow_loan();
        let partition = self
            .partitions
            .get(key)
            .filter(|p| p.ownership != Ownership::Released)?;
        Some(partition.position_at(partition.position?))
    }

    /// The positions after what was handed out.
    pub(crate) fn positions(&mut self) -> Offsets {
        self.follow_loan();
        let held = self
            .partitions
            .iter()
            .filter(|(_, p)| p.ownership != Ownership::Released);
        held.filter_map(|(key, partition)| Some((key.clone(), partition.position_at(partition.position?))))
            .collect()
    }

    /// The positions after what the application is done with, where they are not committed yet.
    pub(crate) fn uncommitted(&mut self) -> Offsets {
        self.follow_loan();
        let processed = self.partitions.iter().filter_map(|(key, partition)| {
            let loan = self.loan.as_ref().filter(|loan| loan.partition == *key);
            let offset = loan.map(|loan| loan.processed).or(partition.position)?;
            let is_due = partition.ownership != Ownership::Released && partition.committed != Some(offset);
            is_due.then(|| (key.clone(), partition.position_at(offset)))
        });
        processed.collect()
    }

    pub(crate) fn note_committed(&mut self, offsets: &Offsets) {
        for (key, position) in offsets {
            if let Some(partition) = self.partitions.get_mut(key).filter(|p| p.topic_id == position.topic_id) {
                partition.committed = Some(position.offset);
            }
        }
    }

    /// Takes over the handle's progress in the batch that it borrows.
    pub(super) fn follow_loan(&mut self) {
        let Some(loan) = &mut self.loan else { return };
        let handed_out = self.shared.handed_out.load(Relaxed);
        if loan.handed_out.is_some_and(|known| known != handed_out) {
            // The application may still be working on the last record.
            (loan.handed_out, loan.processed) = (Some(handed_out), handed_out - 1);
            let partition = self
                .partitions
                .get_mut(&loan.partition)
                .expect("a loan ends with its partition");
            partition.position = Some(handed_out);
            self.was_polled = true;
        }
    }

    /// Recalls the rest of the borrowed batch. What was handed out of it still counts.
    pub(super) fn cut_loan(&mut self, is_named: impl Fn(&TopicPartition) -> bool) {
        self.follow_loan();
        if let Some(loan) = self.loan.as_mut().filter(|loan| is_named(&loan.partition)) {
            loan.is_cut = true;
            self.shared.is_recalled.store(true, Relaxed);
        }
    }

    /// Ends the borrowed batch before `offset`, which is fetched again after `pause`. There is none to
    /// end after a seek.
    pub(crate) fn cut_loan_at(&mut self, offset: i64, pause: Duration) {
        self.cut_loan(|_| true);
        let Some(key) = self.loan.as_ref().map(|loan| loan.partition.clone()) else {
            return;
        };
        self.queue.remove_partition(&key, |_| true);
        let retry_at = (!pause.is_zero()).then(|| self.now + pause);
        let partition = self.renew(&key);
        (partition.cursor, partition.position) = (Cursor::At(offset), Some(offset));
        (partition.retry_at, partition.has_queued_error) = (retry_at, false);
        partition.epochs.truncate(offset);
    }

    /// Recalls the borrowed batch, because its offsets no longer say anything about the position.
    pub(super) fn end_loan(&mut self, is_named: impl Fn(&TopicPartition) -> bool) {
        if self.loan.take_if(|loan| is_named(&loan.partition)).is_some() {
            self.shared.is_recalled.store(true, Relaxed);
        }
    }
}
