//! Who waits for what of a partition.

use std::cell::Cell;

use crate::{
    sync::{ThresholdList, WaitList},
    types::Offset,
    watch::{Mark, Marks},
};

/// Tasks that wait for a partition, by what they wait for: with thousands of fetches and producers
/// waiting on one partition an append wakes those that it concerns, and no others.
///
/// What happens rarely and may end or change any wait goes to all lists
/// ([`wake_all`](Self::wake_all)): another role, log start or lifecycle, a truncation, a failure.
#[derive(Default)]
pub struct Waits {
    /// The log end or the durable end has moved. Woken while the partition is replicated only: its
    /// leader waits here.
    pub log_ends: WaitList,
    /// Until the durable end reaches an offset.
    pub durable_end: ThresholdList<Offset>,
    /// Until the high watermark reaches an offset.
    pub high_watermark: ThresholdList<Offset>,
    /// Until the high watermark moves while so many bytes have been
    /// [appended](Self::bytes_appended).
    pub readable_bytes: ThresholdList<u64>,
    /// For everything else: a role, a low watermark, the end of a large write, a marker of the
    /// journal.
    pub events: WaitList,
    /// Of readers that have reached the high watermark, and need not wait now.
    marks: Marks,
    bytes_appended: Cell<u64>,
}

impl Waits {
    /// Bytes of batches appended since the partition is on this shard: what thresholds of
    /// [`readable_bytes`](Self::readable_bytes) count from.
    #[must_use]
    pub fn bytes_appended(&self) -> u64 {
        self.bytes_appended.get()
    }

    pub(crate) fn note_appended(&self, bytes: usize) {
        self.bytes_appended.set(self.bytes_appended.get() + bytes as u64);
    }

    /// Has a mark triggered by the next move of the high watermark, or by [`wake_all`](Self::wake_all).
    pub fn add_mark(&self, mark: Mark) {
        self.marks.add(mark);
    }

    /// Wakes all who wait for anything.
    pub fn wake_all(&self) {
        self.log_ends.wake_all();
        self.durable_end.wake_all();
        self.high_watermark.wake_all();
        self.readable_bytes.wake_all();
        self.events.wake_all();
        self.marks.trigger_all();
    }

    pub(crate) fn high_watermark_moved(&self, to: Offset) {
        self.high_watermark.reach(to);
        self.readable_bytes.reach(self.bytes_appended.get());
        self.marks.trigger_all();
    }
}
