//! Decompressors of a shard, and the memory that batches take in them.
//!
//! It is taken by what a batch states: the window of zstd, blocks of LZ4, pieces of snappy. A batch
//! of some kilobytes can state 128 MiB. Those that state more than usual clients do have a budget
//! of their own, so that others do not wait for them.

use std::{
    mem,
    ops::{Deref, DerefMut},
    rc::Rc,
};

use bytes::Bytes;
use millrace_engine::sync::{Budget, Permit};
use millrace_net::kafka::compression::{self, USUAL_MEMORY, Unpacker, Unpackers};

/// Bytes of each budget, as many as the largest window of zstd has.
const BUDGET: u64 = 128 << 20;

/// Decompressors, and memory for them.
pub struct UnpackingMemory {
    unpackers: Unpackers,
    usual: Rc<Budget>,
    large: Rc<Budget>,
}

impl Default for UnpackingMemory {
    fn default() -> Self {
        Self {
            unpackers: Unpackers::default(),
            usual: Budget::new(BUDGET),
            large: Budget::new(BUDGET),
        }
    }
}

impl UnpackingMemory {
    /// Waits for the memory to unpack records to at most `limit` bytes.
    pub async fn take(&self, codec: i16, packed: &Bytes, limit: usize) -> BorrowedUnpacker<'_> {
        let memory = compression::memory(codec, packed, limit);
        let budget = if memory > USUAL_MEMORY {
            &self.large
        } else {
            &self.usual
        };
        let held = budget.acquire(memory.min(BUDGET)).await;
        BorrowedUnpacker {
            unpacker: self.unpackers.take(),
            from: &self.unpackers,
            memory,
            _held: held,
        }
    }
}

/// A decompressor for one batch, which goes back when this is dropped.
pub struct BorrowedUnpacker<'a> {
    unpacker: Unpacker,
    from: &'a Unpackers,
    /// Bytes that the batch takes.
    memory: u64,
    _held: Permit,
}

impl Deref for BorrowedUnpacker<'_> {
    type Target = Unpacker;

    fn deref(&self) -> &Unpacker {
        &self.unpacker
    }
}

impl DerefMut for BorrowedUnpacker<'_> {
    fn deref_mut(&mut self) -> &mut Unpacker {
        &mut self.unpacker
    }
}

impl Drop for BorrowedUnpacker<'_> {
    fn drop(&mut self) {
        self.from.give_back(mem::take(&mut self.unpacker), self.memory);
    }
}
