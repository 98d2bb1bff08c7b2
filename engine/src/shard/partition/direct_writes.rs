//! Large batches and runs on their way straight to their segments, while the journal gets their headers.
//! They are durable when both have them, and later batches of the partition not before.

use std::{cell::Cell, collections::VecDeque, rc::Rc, time::Duration};

use crate::{
    format::batch::Batch,
    sync::Permit,
    types::{BLOCK, Offset},
};

/// Small batches that go to their segment together, without gaps.
#[derive(Default)]
pub(crate) struct Run {
    /// The bytes of the run that the next batch may join; 0 if there is none.
    pub(crate) bytes: Cell<u64>,
    /// Until then a batch is likely to be joined by others ([`Host::uptime`](crate::host::Host::uptime)).
    pub(crate) likely_until: Cell<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Segment,
    /// The disk had no room for it in the segment. The journal has space of its own.
    Journal,
}

struct Write {
    batch: Batch,
    target: Target,
    /// Room in the shard's queue of appends, given back when the batch is durable.
    permit: Option<Rc<Permit>>,
}

#[derive(Default)]
pub(crate) struct DirectWrites {
    /// Batches that are not durable yet, in the order of their offsets.
    writes: VecDeque<Write>,
    /// The journal has everything below, large batches as headers.
    journaled_end: Offset,
    /// The first batch that was given up.
    given_up: Option<Offset>,
    /// The task that writes them runs.
    is_running: bool,
    last_group_bytes: u64,
    /// The next group has met a full disk, and is too long for the journal.
    pub(crate) lacks_space: bool,
}

impl DirectWrites {
    /// Queues a large batch. Returns whether the task that writes them has to be started.
    pub(crate) fn queue(&mut self, batch: Batch, permit: Option<Rc<Permit>>) -> bool {
        self.writes.push_back(Write {
            batch,
            target: Target::Segment,
            permit,
        });
        self.pause()
    }

    /// Has large batches wait until the task that writes them is started, unless it runs; returns
    /// whether they do. Whoever calls this has to start it.
    pub(crate) fn pause(&mut self) -> bool {
        !std::mem::replace(&mut self.is_running, true)
    }

    /// Whether a batch below `end` is still on its way to its segment.
    pub(crate) fn is_writing_below(&self, end: Offset) -> bool {
        self.to_segments().any(|b| b.header.base_offset < end)
    }

    /// At least one batch, and whole runs.
    fn next_batches(&self, bytes_max: u64) -> impl Iterator<Item = &Batch> {
        let mut bytes = 0;
        self.to_segments().take_while(move |batch| {
            let is_first = bytes == 0;
            bytes += batch.header.stored_len();
            is_first || bytes <= bytes_max || !batch.header.segment_position.is_multiple_of(BLOCK)
        })
    }

    /// The bytes that the [next group](Self::next_group) is likely to have; `None` if no batch waits.
    pub(crate) fn likely_bytes(&self) -> Option<u64> {
        let first = self.to_segments().next()?;
        Some(first.header.stored_len().max(self.last_group_bytes))
    }

    /// The next batches to write with one flush. Without any the task ends.
    pub(crate) fn next_group(&mut self, bytes_max: u64) -> Vec<Batch> {
        let group: Vec<Batch> = self.next_batches(bytes_max).cloned().collect();
        if !group.is_empty() {
            self.last_group_bytes = group.iter().map(|batch| batch.header.stored_len()).sum();
        }
        self.is_running = !group.is_empty();
        group
    }

    /// The batches of a group are in their segments. Returns the durable end.
    pub(crate) fn written(&mut self, group: &[Batch]) -> Offset {
        self.lacks_space = false;
        let last = group.last().map(|b| b.header.base_offset);
        (self.writes).retain(|w| w.target == Target::Journal || Some(w.batch.header.base_offset) > last);
        self.durable_end()
    }

    /// The journal gets a batch, too, with what is returned.
    pub(crate) fn redirect(&mut self, batch: &Batch) -> Option<Rc<Permit>> {
        self.lacks_space = false;
        let is_it = |w: &&mut Write| w.batch.header.base_offset == batch.header.base_offset;
        let write = self.writes.iter_mut().find(is_it)?;
        write.target = Target::Journal;
        write.permit.take()
    }

    /// The journal has a [redirected](Self::redirect) batch that ends at `end`. Returns the durable
    /// end.
    pub(crate) fn redirected(&mut self, end: Offset) -> Offset {
        self.writes.retain(|w| w.batch.header.last_offset + 1 != end);
        self.durable_end()
    }

    /// The journal has the partition's batches up to `end`, large ones as headers. Returns the
    /// durable end.
    pub(crate) fn journaled(&mut self, end: Offset) -> Offset {
        self.journaled_end = end;
        self.durable_end()
    }

    /// The log was truncated, and ends at `end`. Nothing may be on its way to a segment.
    pub(crate) fn truncated(&mut self, end: Offset) {
        self.journaled_end = end;
    }

    /// Gives up what is on its way to a segment, and the task: it never becomes durable.
    pub(crate) fn abandon(&mut self) {
        let first = self.to_segments().next().map(|b| b.header.base_offset);
        self.given_up = self.given_up.or(first);
        self.writes.retain(|w| w.target == Target::Journal);
        self.is_running = false;
        self.lacks_space = false;
    }

    /// The first batch below `end` that is not durable yet, or never will be; else `end`.
    pub(crate) fn written_below(&self, end: Offset) -> Offset {
        let first = self.writes.front().map(|w| w.batch.header.base_offset);
        [first, self.given_up].into_iter().flatten().fold(end, Offset::min)
    }

    fn durable_end(&self) -> Offset {
        self.written_below(self.journaled_end)
    }

    /// Where the log ends for good if the journal also has headers of batches that were given up.
    /// Everything below `written_end` is in segments.
    pub(crate) fn lost_from(&self, written_end: Offset) -> Option<Offset> {
        Some(self.durable_end().max(written_end)).filter(|end| *end < self.journaled_end)
    }

    fn to_segments(&self) -> impl Iterator<Item = &Batch> {
        let writes = self.writes.iter().filter(|w| w.target == Target::Segment);
        writes.map(|w| &w.batch)
    }
}
