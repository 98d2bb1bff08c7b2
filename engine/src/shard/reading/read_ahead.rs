//! Reads the next chunks of a sequential reader into the cache, as far as the cache can keep them until
//! the reader returns.

use crate::{
    host::Host,
    segment::cache::{CHUNK, ChunkKey},
    shard::{
        Shard,
        partition::{Partition, ReadPosition},
    },
};

/// Chunks read ahead of a sequential reader: enough to keep the device busy while one is served.
const READ_AHEAD: u64 = 2;
/// A chunk is not read ahead if its reader has passed more than this of it, because those bytes would be
/// read a second time.
const PASSED_BYTES_MAX: u64 = CHUNK / 16;

fn chunk_at(partition: &Partition, at: ReadPosition) -> ChunkKey {
    ChunkKey {
        key: partition.key,
        base: at.base,
        index: at.position / CHUNK,
    }
}

impl<H: Host> Shard<H> {
    /// Moves the reservations of a reader that has read from `began` to `reached`, and reads the chunks that
    /// it will need next.
    pub(super) fn read_ahead(&self, partition: &Partition, began: ReadPosition, reached: ReadPosition) {
        let (cache, first) = (&self.0.read_cache, chunk_at(partition, reached));
        let passed = chunk_at(partition, began)..first;
        if partition.has_reader_behind(reached) {
            cache.release(passed);
        } else {
            cache.spend(passed);
        }
        let Some(segment) = partition.segment(reached.base) else {
            return;
        };
        let now = self.0.host.uptime();
        for index in (first.index..=first.index + READ_AHEAD).filter(|index| index * CHUNK < segment.end) {
            let chunk = ChunkKey { index, ..first };
            if cache.has(chunk) {
                cache.reserve(chunk, now);
            } else if reached.position <= index * CHUNK + PASSED_BYTES_MAX {
                let memory = self.0.read_memory.for_read_ahead();
                let Some(memory) = memory.filter(|_| cache.reserve(chunk, now)) else {
                    return;
                };
                let shard = self.clone();
                self.0.host.spawn_background(async move {
                    // The read itself meets the same failure, and reports it.
                    let _ = shard.load_chunk(chunk, 1, Some(memory)).await;
                });
            }
        }
    }

    /// Ends the reservations of a reader that needs no more of the segments.
    pub(super) fn end_read_ahead(&self, partition: &Partition, began: ReadPosition, reached: ReadPosition) {
        let last = chunk_at(partition, reached);
        let index = last.index + READ_AHEAD + 1;
        (self.0.read_cache).release(chunk_at(partition, began)..ChunkKey { index, ..last });
    }
}
