//! The recent batches of a partition: in memory until they are in segments and, if there is room,
//! longer.

use bytes::Bytes;

use crate::{
    collections::paged::PagedDeque,
    format::{
        batch::{Batch, BatchHeader},
        layout::BLOCK,
    },
    host::COPIED_PAYLOAD_BYTES_MAX,
    log::{SegmentMeta, Truncation},
    types::Offset,
};

/// Bytes that a recent batch takes beside its payload.
const OVERHEAD: usize = 256;

struct RecentBatch {
    batch: Batch,
    /// In its segment, durably, or not needed there any more.
    is_written: bool,
    /// A running count of the payloads' bytes, without this one. Only differences mean something.
    bytes_before: u64,
}

impl RecentBatch {
    fn header(&self) -> &BatchHeader {
        &self.batch.header
    }

    fn bytes_after(&self) -> u64 {
        self.bytes_before + u64::from(self.header().payload_len)
    }
}

/// Batches with contiguous offsets that end at the log end. All below the first of them are in
/// segments.
#[derive(Default)]
pub(crate) struct RecentBatches(PagedDeque<RecentBatch>);

/// What became of the wish to free a batch's memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eviction {
    Freed,
    /// It is not in its segment yet.
    Unwritten,
    /// It had been freed before.
    Gone,
}

impl RecentBatches {
    /// Memory that a batch takes here.
    pub(crate) fn size_of(batch: &Batch) -> usize {
        Self::size_for(batch.payload.len())
    }

    /// Memory that a batch with a payload of this length takes here. A large one has whole blocks.
    pub(crate) fn size_for(payload_len: usize) -> usize {
        match payload_len {
            len @ ..=COPIED_PAYLOAD_BYTES_MAX => len + OVERHEAD,
            len => len.next_multiple_of(BLOCK as usize) + OVERHEAD,
        }
    }

    /// Number of batches.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Takes in a batch that was just appended.
    pub(crate) fn push(&mut self, batch: Batch) {
        let end = self.0.back().map(|last| last.header().last_offset + 1);
        assert!(
            end.is_none_or(|end| end == batch.header.base_offset),
            "{}: recent batches end at {end:?}, the next begins at {}",
            batch.header.key,
            batch.header.base_offset
        );
        self.0.push_back(RecentBatch {
            batch,
            is_written: false,
            bytes_before: self.0.back().map_or(0, RecentBatch::bytes_after),
        });
    }

    /// First offset in memory.
    pub(crate) fn start(&self) -> Option<Offset> {
        self.0.front().map(|first| first.header().base_offset)
    }

    /// Batches from the one that holds `offset` on, or from the first.
    pub(crate) fn batches_from(&self, offset: Offset) -> impl Iterator<Item = &Batch> {
        let first = self.0.partition_point(|e| e.header().last_offset < offset);
        self.0.iter_from(first).map(|e| &e.batch)
    }

    /// Bytes of the payloads of [`batches_from`](Self::batches_from).
    pub(crate) fn bytes_from(&self, offset: Offset) -> u64 {
        let Some(last) = self.0.back().filter(|last| last.header().last_offset >= offset) else {
            return 0;
        };
        let first = self.0.partition_point(|e| e.header().last_offset < offset);
        last.bytes_after() - self.0.iter_from(first).next().unwrap_or(last).bytes_before
    }

    /// Batches from the one that begins at `offset` or behind it on which are not in their segment
    /// yet.
    pub(crate) fn unwritten_from(&self, offset: Offset) -> impl Iterator<Item = &Batch> {
        let first = self.0.partition_point(|e| e.header().base_offset < offset);
        let unwritten = self.0.iter_from(first).filter(|e| !e.is_written);
        unwritten.map(|e| &e.batch)
    }

    /// Headers of the batches of one segment. They are its last ones, and may not be in the segment
    /// yet.
    pub(crate) fn of_segment(&self, base: Offset) -> impl Iterator<Item = &BatchHeader> {
        let first = self.0.partition_point(|e| e.header().segment_base < base);
        let headers = self.0.iter_from(first).map(RecentBatch::header);
        headers.take_while(move |h| h.segment_base == base)
    }

    /// The last batch that begins before `offset`.
    pub(crate) fn last_before(&self, offset: Offset) -> Option<&BatchHeader> {
        let next = self.0.partition_point(|e| e.header().base_offset < offset);
        self.0.iter_from(next.checked_sub(1)?).next().map(RecentBatch::header)
    }

    /// Notes that batches, in the order of their offsets, are in their segments.
    pub(crate) fn mark_written(&mut self, batches: &[Batch]) {
        let Some(first) = batches.first() else { return };
        let from = (self.0).partition_point(|e| e.header().base_offset < first.header.base_offset);
        // Both are in the order of offsets: one walk, however many there are.
        let mut batches = batches.iter().peekable();
        for entry in self.0.iter_mut_from(from) {
            let offset = entry.header().base_offset;
            while batches.next_if(|b| b.header.base_offset < offset).is_some() {}
            match batches.peek() {
                None => break,
                Some(batch) => entry.is_written |= batch.header.base_offset == offset,
            }
        }
    }

    /// Notes that the batches of removed segments need not be written any more; returns the headers
    /// of those that were not.
    pub(crate) fn segments_removed(&mut self, removed: &[SegmentMeta]) -> Vec<BatchHeader> {
        let mut unwritten = Vec::new();
        for entry in self.0.iter_mut_from(0) {
            if !entry.is_written && removed.iter().any(|s| s.base == entry.header().segment_base) {
                entry.is_written = true;
                unwritten.push(*entry.header());
            }
        }
        unwritten
    }

    /// Drops what a truncation removes.
    pub(crate) fn truncate(&mut self, truncation: &Truncation) {
        while (self.0.back()).is_some_and(|last| truncation.removes(last.header().base_offset)) {
            self.0.pop_back();
        }
    }

    /// Frees the first batch if it begins at `offset` and is in its segment.
    pub(crate) fn evict(&mut self, offset: Offset) -> Eviction {
        match self.0.front() {
            Some(first) if first.header().base_offset != offset => Eviction::Gone,
            Some(first) if !first.is_written => Eviction::Unwritten,
            Some(_) => {
                self.0.pop_front();
                Eviction::Freed
            }
            None => Eviction::Gone,
        }
    }

    /// Gives the batch at `offset` memory of its own, if it lies in a chunk that later batches share.
    pub(crate) fn leave_chunk(&mut self, offset: Offset) {
        let at = self.0.partition_point(|e| e.header().base_offset < offset);
        if let Some(RecentBatch { batch, .. }) = self.0.iter_mut_from(at).next()
            && batch.payload.len() <= COPIED_PAYLOAD_BYTES_MAX
        {
            batch.payload = Bytes::copy_from_slice(&batch.payload);
        }
    }

    /// Frees the batches below `until`, whether they are in their segments or not, until they are `enough` bytes.
    /// Returns the bytes freed.
    pub(crate) fn evict_below(&mut self, until: Offset, enough: usize) -> usize {
        let mut freed = 0;
        while freed < enough && self.start().is_some_and(|start| start < until) {
            freed += self.0.pop_front().map_or(0, |first| Self::size_of(&first.batch));
        }
        freed
    }
}
