//! Reads past the read cache. Where a chunk is not cached, a reader reads only the blocks of the
//! batches that it is likely to take: the cache may not keep the rest until the reader returns.
//!
//! A window lasts for one visit of batches that were in their segment before the visit began, so no
//! write can outdate it.

use std::ops::Range;

use bytes::Bytes;

use crate::{
    format::{
        batch::{BATCH_ALIGN, HEADER_LEN},
        layout::BLOCK,
    },
    host::Host,
    segment::cache::{CHUNK, ChunkKey},
    shard::{Shard, partition::SegmentSnapshot},
    types::{Offset, PartitionKey, align_up},
};

/// The blocks that a reader of one segment has read last.
#[derive(Default)]
pub(super) struct Window {
    /// Position of `bytes` in the segment.
    start: u64,
    bytes: Bytes,
    /// Position up to which the reader is likely to need the segment.
    likely_end: u64,
}

impl Window {
    /// Notes a batch at `position`, for a reader that has room for `room` bytes of payload. The batches
    /// after it are taken to be of the same size, and the header after the last one is needed too.
    pub(super) fn expect_batches(&mut self, position: u64, payload_len: u32, room: usize) {
        let stored_len = align_up(HEADER_LEN as u64 + u64::from(payload_len), BATCH_ALIGN);
        let count = (room as u64 / u64::from(payload_len.max(1))).clamp(1, CHUNK);
        self.likely_end = position + count * stored_len + HEADER_LEN as u64;
    }

    /// Frees the blocks. No budget counts them, so a reader does this before it waits for memory.
    pub(super) fn clear(&mut self) {
        self.bytes = Bytes::new();
    }

    /// The first bytes of `wanted`, if the window has any.
    fn get(&self, wanted: &Range<u64>) -> Option<Bytes> {
        let from = wanted.start.checked_sub(self.start)? as usize;
        let until = self.bytes.len().min((wanted.end - self.start) as usize);
        (from < until).then(|| self.bytes.slice(from..until))
    }
}

impl<H: Host> Shard<H> {
    /// Bytes of a segment around `position` that are in memory already, and the position at which they begin.
    pub(super) fn bytes_at_hand(
        &self,
        window: &Window,
        key: PartitionKey,
        base: Offset,
        position: u64,
    ) -> Option<(Bytes, u64)> {
        if (window.start..window.start + window.bytes.len() as u64).contains(&position) {
            return Some((window.bytes.clone(), window.start));
        }
        let index = position / CHUNK;
        let chunk = self.0.read_cache.get(ChunkKey { key, base, index }, 0)?;
        Some((chunk, index * CHUNK))
    }

    /// The first bytes of `wanted`, which are positions within `chunk`. `None` if the chunk is to be taken from
    /// the cache, and after any failure: the read of the whole chunk then finds out what is damaged.
    pub(super) async fn read_window(
        &self,
        window: &mut Window,
        (segment, chunk): (&SegmentSnapshot, ChunkKey),
        wanted: Range<u64>,
    ) -> Option<Bytes> {
        if let Some(bytes) = window.get(&wanted) {
            return Some(bytes);
        }
        window.clear();
        if self.0.read_cache.has(chunk) {
            return None;
        }
        window.start = wanted.start / BLOCK * BLOCK;
        let likely_end = window.likely_end.min(segment.meta.end).min((chunk.index + 1) * CHUNK);
        let len = (align_up(likely_end.max(wanted.end), BLOCK) - window.start) as usize;
        let _memory = self.0.read_memory.for_load().await;
        let read = self.read_paced(chunk.key, self.name_of(chunk), &[], window.start, len);
        window.bytes = read.await.ok()?;
        window.get(&wanted)
    }
}
