//! The producer's accounts: its memory, the buffers that it reuses, and what became of its records.
//! Every batch begins and ends here, so no failure goes uncounted.

use std::{collections::VecDeque, sync::Arc};

use bytes::BytesMut;

use super::{
    batch::Batch,
    delivery::{BatchOutcome, Receipt, Settled},
    failures::Failures,
};
use crate::error::Error;

/// Buffers and outcomes that are kept for reuse, each.
const SPARES_MAX: usize = 1024;

/// Invariant: `used_bytes` is the sum of the batches' `charged_bytes`.
#[derive(Debug, Default)]
pub(super) struct MemoryLedger {
    limit_bytes: usize,
    /// A buffer with a greater capacity held an unusual record, and is not kept.
    spare_bytes_max: usize,
    pub(super) used_bytes: usize,
    /// The one that was used last, and so is in the CPU's cache, is at the end.
    buffers: Vec<BytesMut>,
    spare_bytes: usize,
    /// The oldest, which deliveries are least likely to refer to, is at the front.
    outcomes: VecDeque<Arc<BatchOutcome>>,
    /// The number of the next batch.
    pub(super) next_number: u64,
    pub(super) pending_records: u64,
    pub(super) acknowledged_records: u64,
    pub(super) failed_records: u64,
    pub(super) requests: u64,
    pub(super) retries: u64,
    pub(super) failures: Failures,
    /// The first failure since the machine last took it.
    pub(super) new_failure: Option<Error>,
    /// Something has happened that a caller may wait for.
    pub(super) has_news: bool,
}

impl MemoryLedger {
    pub(super) fn new(limit_bytes: usize, batch_bytes: usize) -> Self {
        Self {
            limit_bytes,
            // A buffer grows by doubling.
            spare_bytes_max: 2 * batch_bytes.max(64 << 10),
            ..Self::default()
        }
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.used_bytes >= self.limit_bytes
    }

    /// A batch with room for `capacity` bytes of records.
    pub(super) fn open(&mut self, partition: i32, timestamp: i64, capacity: usize) -> Batch {
        // When memory gets short, large buffers are left to the batches that will fill them.
        let is_short = self.used_bytes > self.limit_bytes / 2;
        let spare = self
            .buffers
            .pop_if(|buffer| !is_short || buffer.capacity() / 4 <= capacity);
        self.spare_bytes -= spare.as_ref().map_or(0, BytesMut::capacity);
        let mut buffer = spare.unwrap_or_else(|| {
            let mut buffer = BytesMut::with_capacity(capacity);
            // Once it was split it has a reference count, and is frozen and thawed without allocating.
            drop(buffer.split());
            buffer
        });
        buffer.reserve(capacity);
        self.next_number += 1;
        Batch::new(self.next_number - 1, buffer, self.outcome(partition), timestamp)
    }

    fn outcome(&mut self, partition: i32) -> Arc<BatchOutcome> {
        let Some(unused) = self.outcomes.front_mut().and_then(Arc::get_mut) else {
            return Arc::new(BatchOutcome::new(partition));
        };
        *unused = BatchOutcome::new(partition);
        self.outcomes.pop_front().expect("it was just reset")
    }

    /// Counts the memory of a batch that may have changed.
    #[inline]
    pub(super) fn charge(&mut self, batch: &mut Batch) {
        let bytes = batch.memory_bytes();
        if bytes != batch.charged_bytes {
            self.used_bytes = self.used_bytes - batch.charged_bytes + bytes;
            batch.charged_bytes = bytes;
            self.trim_spares();
        }
    }

    fn trim_spares(&mut self) {
        while self.used_bytes + self.spare_bytes > self.limit_bytes
            && let Some(buffer) = self.buffers.pop()
        {
            self.spare_bytes -= buffer.capacity();
        }
    }

    pub(super) fn acknowledge(&mut self, batch: Batch, first: Receipt) {
        self.pending_records -= batch.count as u64;
        self.acknowledged_records += batch.count as u64;
        self.close(batch, Settled::Written(first));
    }

    pub(super) fn fail(&mut self, batch: Batch, error: Error) {
        self.pending_records -= batch.count as u64;
        self.failed_records += batch.count as u64;
        tracing::warn!(records = batch.count, %error, "records have failed");
        self.failures.add(batch.senders, batch.count as u64, &error);
        self.new_failure.get_or_insert_with(|| error.clone());
        self.close(batch, Settled::Failed(error));
    }

    pub(super) fn split(&mut self, mut batch: Batch, partition: i32) -> [Batch; 2] {
        let mut halves = batch.halves(partition);
        let settled = Settled::Split {
            at: halves[0].count,
            halves: halves.each_ref().map(|half| Arc::clone(&half.outcome)),
        };
        self.close(batch, settled);
        halves.iter_mut().for_each(|half| self.charge(half));
        halves
    }

    fn close(&mut self, batch: Batch, settled: Settled) {
        self.used_bytes -= batch.charged_bytes;
        self.has_news = true;
        let (outcome, buffer) = batch.into_parts();
        outcome.settle(settled);
        if self.outcomes.len() == SPARES_MAX {
            self.outcomes.pop_front();
        }
        self.outcomes.push_back(outcome);
        if let Some(mut buffer) = buffer
            && buffer.capacity() <= self.spare_bytes_max
            && self.buffers.len() < SPARES_MAX
        {
            buffer.clear();
            self.spare_bytes += buffer.capacity();
            self.buffers.push(buffer);
            self.trim_spares();
        }
    }
}
