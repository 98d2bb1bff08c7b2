//! Memory of the reads from segments that are under way. It is in no cache yet, and would otherwise
//! grow with the number of readers.
//!
//! A task that holds memory for a batch may wait for that of a load, never the other way round.

use std::rc::Rc;

use crate::{
    segment::cache::CHUNK,
    sync::{Budget, Permit},
};

/// Loads and batches may each take the size of the read cache divided by this.
const SHARE: u64 = 8;
/// Chunks that may be loaded at once however small the cache is: one sequential reader has three
/// read ahead.
const LOADS_MIN: u64 = 4;

pub(in crate::shard) struct ReadMemory {
    /// Chunks and index files that are being read, by count.
    loads: Rc<Budget>,
    /// Batches that are being put together from several chunks, bytes.
    batches: Rc<Budget>,
}

impl ReadMemory {
    pub(in crate::shard) fn new(read_cache_bytes: usize) -> Self {
        let loads = (read_cache_bytes as u64 / SHARE / CHUNK).max(LOADS_MIN);
        Self {
            loads: Budget::new(loads),
            batches: Budget::new(loads * CHUNK),
        }
    }

    /// Waits for the memory of a chunk or an index file.
    pub(in crate::shard) async fn for_load(&self) -> Permit {
        self.loads.acquire(1).await
    }

    /// The memory for a chunk that is read ahead, unless readers may need it. The last permit is
    /// always left to readers, because read-ahead may wait for a reader that loads the same chunk.
    pub(in crate::shard) fn for_read_ahead(&self) -> Option<Permit> {
        (self.loads.free() > 1 && !self.loads.is_waited_for()).then(|| {
            let mut permit = self.loads.nothing();
            permit.resize(1);
            permit
        })
    }

    /// Whether [`for_batch`](Self::for_batch) would not wait.
    pub(in crate::shard) fn has_room_for_batch(&self, bytes: usize) -> bool {
        self.batches.used() == 0 || self.batches.free() >= bytes as u64 && !self.batches.is_waited_for()
    }

    /// Waits for the memory of a batch. One that is larger than the limit gets all of it.
    pub(in crate::shard) async fn for_batch(&self, bytes: usize) -> Permit {
        self.batches.acquire(bytes as u64).await
    }
}
