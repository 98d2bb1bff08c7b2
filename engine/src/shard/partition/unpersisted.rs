//! What a partition's journal records say and no checkpoint does yet: what write-back has still to
//! do, and what must be said again in the journal if it cannot.

use std::sync::Arc;

use crate::{
    format::batch::BatchHeader,
    journal::Position,
    log::{
        LogConfig, LogState, Truncation,
        cleaning::{CleaningProgress, Swap},
    },
    recovery::checkpoint::Captured,
    types::Offset,
};

pub(crate) struct Unpersisted {
    /// The log as of when all of it was last in segments: what a checkpoint says.
    in_segments: Arc<Captured>,
    /// Everything below is in segments; some batches above may be, too.
    written_end: Offset,
    /// Batches that `in_segments` lacks and that need not be written: large ones that went straight
    /// to their segments, and those of segments that were removed.
    extents: Vec<BatchHeader>,
    /// Log starts and truncations that `in_segments` lacks.
    markers: Vec<BatchHeader>,
    /// Records appended since the last one that asked for a flush.
    unflushed_records: i64,
    /// The shard's write-back knows that there is something to do.
    is_listed: bool,
    /// Position in the journal behind which it holds all this once more.
    carried_from: Option<Position>,
}

impl Unpersisted {
    pub(super) fn new(state: &LogState) -> Self {
        Self {
            in_segments: Arc::new(Captured::of(state)),
            written_end: Offset(0),
            extents: Vec::new(),
            markers: Vec::new(),
            unflushed_records: 0,
            is_listed: false,
            carried_from: None,
        }
    }

    pub(crate) fn in_segments(&self) -> &Arc<Captured> {
        &self.in_segments
    }

    pub(crate) fn written_end(&self) -> Offset {
        self.written_end
    }

    /// The offset below which all batches are in their segments, also after a restart. `None` after a
    /// truncation, until the next pass.
    pub(crate) fn checkpointed_end(&self) -> Option<Offset> {
        let is_truncated = self.markers.iter().any(|marker| Truncation::of(marker).is_some());
        (!is_truncated).then(|| self.in_segments.log_end())
    }

    /// Returns whether it was not listed before.
    pub(crate) fn list(&mut self) -> bool {
        !std::mem::replace(&mut self.is_listed, true)
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub(crate) fn unlist(&mut self) {
        self.is_listed = false;
    }

    /// Notes that the journal gets all this once more, behind a position; returns the one that was
    /// noted before.
    pub(crate) fn carry_from(&mut self, position: Position) -> Option<Position> {
        self.carried_from.replace(position)
    }

    /// Counts appended records; returns whether they are to be flushed now.
    pub(crate) fn count_records(&mut self, records: i32, config: &LogConfig) -> bool {
        self.unflushed_records += i64::from(records);
        let is_due = self.unflushed_records >= config.flush_messages || config.flush_ms == 0;
        if is_due {
            self.unflushed_records = 0;
        }
        is_due
    }

    pub(crate) fn add_extents(&mut self, headers: impl IntoIterator<Item = BatchHeader>) {
        self.extents.extend(headers);
    }

    pub(crate) fn add_marker(&mut self, header: BatchHeader) {
        self.markers.push(header);
    }

    pub(crate) fn extents(&self) -> &[BatchHeader] {
        &self.extents
    }

    pub(crate) fn markers(&self) -> &[BatchHeader] {
        &self.markers
    }

    pub(crate) fn truncate(&mut self, truncation: &Truncation) {
        self.extents.retain(|e| !truncation.removes(e.base_offset));
    }

    /// The log ends at `end` now, and what follows is yet to be written. To be called once no pass
    /// of write-back runs that began before the truncation.
    pub(crate) fn written_before_truncation(&mut self, end: Offset) {
        self.written_end = self.written_end.min(end);
    }

    /// Has the next checkpoint name a cleaned segment, and how far the log is cleaned.
    pub(crate) fn cleaned(&mut self, swap: Option<&Swap>, progress: CleaningProgress) {
        Arc::make_mut(&mut self.in_segments).cleaned(swap, progress);
    }

    /// All of the log as of `captured` is in segments, with the first `markers` markers.
    pub(crate) fn persisted(&mut self, captured: Captured, end: Offset, markers: usize) {
        self.in_segments = Arc::new(captured);
        self.written_end = end;
        self.markers.drain(..markers);
        self.extents.retain(|e| e.base_offset >= end);
    }
}
