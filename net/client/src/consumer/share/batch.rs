//! The acquired records of one partition, lent one by one with their leases.

use std::{
    collections::VecDeque,
    fmt,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use super::lease::{Claim, Lease, Verdict};
use crate::{
    consumer::{batch::Batch, position::TopicPartition, record::Record},
    error::{ConsumeError, Error},
    typed::{FINGERPRINT_HEADER, Raw, Readable},
};

/// Acquired offsets with the same delivery count.
#[derive(Clone)]
pub(super) struct Run {
    pub(super) offsets: Range<i64>,
    pub(super) delivery_count: u16,
}

/// Acquired records of one partition, in order. It owns its bytes and can be sent to another
/// thread.
///
/// A drop releases the records that were not taken. Until then their locks are renewed while the
/// application is working. If they expire anyway, the batch ends early.
#[must_use = "a batch that is dropped releases its records"]
pub struct ShareBatch<T = Raw> {
    /// The record batches, which may also have records that other members hold.
    records: Batch<T>,
    waiting: UndecidedOffsets,
}

/// The acquired offsets that have neither a lease nor a verdict.
struct UndecidedOffsets {
    claim: Arc<Claim>,
    runs: VecDeque<Run>,
}

impl UndecidedOffsets {
    /// Gives a verdict on the offsets before `end`.
    fn settle_before(&mut self, end: i64, verdict: Verdict) {
        while let Some(run) = self.runs.front().filter(|run| run.offsets.start < end) {
            let offsets = run.offsets.start..run.offsets.end.min(end);
            self.pass(offsets.end);
            self.claim.post(offsets, verdict);
        }
    }

    /// Releases the offsets before `end`, for which the application gets this error.
    #[cold]
    fn release_unread(&mut self, end: i64, error: &Error) {
        if !is_of_other_type(error) {
            return self.settle_before(end, Verdict::Return);
        }
        self.claim.refusal.get_or_init(|| error.clone());
        self.settle_before(end, Verdict::Refuse);
    }

    /// Moves on within the first run.
    #[inline]
    fn pass(&mut self, end: i64) {
        self.claim.waiting_from.store(end, Relaxed);
        self.runs[0].offsets.start = end;
        self.runs.pop_front_if(|run| run.offsets.is_empty());
    }
}

impl Drop for UndecidedOffsets {
    fn drop(&mut self) {
        self.settle_before(i64::MAX, Verdict::Return);
    }
}

impl ShareBatch {
    /// The runs must be in order, and end within the record batches.
    pub(super) fn new(records: Batch, claim: Arc<Claim>, runs: VecDeque<Run>) -> Self {
        let waiting = UndecidedOffsets { claim, runs };
        Self { records, waiting }
    }
}

impl<T> ShareBatch<T> {
    /// The partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.waiting.claim.partition
    }

    /// The same batch, with its remaining values validated and lent as another type.
    pub fn typed<U>(self) -> ShareBatch<U> {
        ShareBatch {
            records: self.records.typed(),
            waiting: self.waiting,
        }
    }

    pub(super) fn is_lapsed(&self) -> bool {
        self.waiting.claim.is_lapsed()
    }

    pub(super) fn offset_count(&self) -> u64 {
        self.waiting.runs.iter().map(|run| count(&run.offsets)).sum()
    }

    /// Whether a record, or an error in place of records, is left. This may decompress.
    #[inline]
    pub fn has_next(&mut self) -> bool {
        while let Some(first) = (self.waiting.runs.front().filter(|_| !self.is_lapsed())).map(|run| run.offsets.start) {
            match self.records.find_from(first) {
                Some(offset) if offset == first => return true,
                // Compaction has removed the records before it, or they are transaction markers.
                found => self.waiting.settle_before(found.unwrap_or(i64::MAX), Verdict::Gap),
            }
        }
        false
    }
}

impl<T: Readable> ShareBatch<T> {
    /// Lends the next record; `None` after the last.
    ///
    /// An error stands in for the records that it names. They are released, and the next call
    /// continues after them. A record of another type also
    /// [stops the consumer](super::ShareConsumer#records-of-another-type).
    #[inline]
    pub fn next_record(&mut self) -> Option<Result<(Record<'_, T>, Lease), Error>> {
        self.has_next().then(|| self.take())
    }

    /// Lends the record that [`Self::has_next`] found.
    #[inline]
    pub(super) fn take(&mut self) -> Result<(Record<'_, T>, Lease), Error> {
        let mut end = 0;
        let taken = self.records.take(|next_offset, _| end = next_offset);
        let record = taken.inspect_err(|error| self.waiting.release_unread(end, error))?;
        let delivery_count = self.waiting.runs[0].delivery_count;
        self.waiting.pass(end);
        let lease = Lease::new(Arc::clone(&self.waiting.claim), record.offset(), delivery_count);
        Ok((record, lease))
    }
}

impl<T> fmt::Debug for ShareBatch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ShareBatch({} offsets of {})", self.offset_count(), self.partition())
    }
}

/// Whether the record states a type, so that a worker of that type can read it. One that states
/// none must not stop every worker: it runs into the delivery limit, like one that is invalid.
fn is_of_other_type(error: &Error) -> bool {
    match error {
        Error::Consume(ConsumeError::OtherLayout(record)) => {
            (record.headers.iter()).any(|(name, _)| name == FINGERPRINT_HEADER.as_bytes())
        }
        Error::Consume(ConsumeError::WrongType { .. }) => true,
        _ => false,
    }
}

pub(super) fn count(offsets: &Range<i64>) -> u64 {
    offsets.end.abs_diff(offsets.start)
}
