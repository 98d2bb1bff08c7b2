//! Decompressors of a shard, and the memory that batches take in them.
//!
//! It is taken by what the headers of a batch state: the window of zstd, blocks of LZ4, pieces of snappy. Usual
//! batches take it from the shard's own budget, so they wait for no other shard and for no large batch. The others
//! take it from the [node's](crate::shard::decompression).

use std::{
    mem,
    ops::{Deref, DerefMut},
    rc::Rc,
};

use bytes::Bytes;
use millrace_engine::{
    host::Host,
    sync::{Budget, Permit},
};
use millrace_net::kafka::compression::{self, USUAL_MEMORY, Unpacker, Unpackers};

use crate::{
    host::cgroup::MEMORY_DEFAULT,
    shard::{
        context::Context,
        decompression::{DecompressionMemory, Reservation},
    },
};

/// The part of a shard's memory for usual batches.
const MEMORY_DIVISOR: u64 = 16;
/// The least budget of a shard. A batch of some hundred KiB fits in any codec.
const BUDGET_MIN: u64 = 2 << 20;
/// The part of the budget that one idle decompressor may keep. [`Unpackers`] has four.
const KEPT_DIVISOR: u64 = 4;

/// Decompressors, and memory for them.
pub struct UnpackingMemory {
    unpackers: Unpackers,
    usual: Rc<Budget>,
    usual_bytes: u64,
    large: DecompressionMemory,
    /// One turn, so that a shard reserves no memory for work that it cannot begin yet.
    repacking: Rc<Budget>,
}

impl Default for UnpackingMemory {
    /// That of a node with one shard.
    fn default() -> Self {
        Self::within(MEMORY_DEFAULT, DecompressionMemory::new(MEMORY_DEFAULT))
    }
}

impl UnpackingMemory {
    pub(crate) fn new(context: &Context<impl Host>) -> Self {
        let of_shard = context.settings().memory.0 / context.shared.shards as u64;
        Self::within(of_shard, context.shared.pools.decompression.clone())
    }

    fn within(of_shard: u64, large: DecompressionMemory) -> Self {
        let usual_bytes = (of_shard / MEMORY_DIVISOR).max(BUDGET_MIN);
        Self {
            unpackers: Unpackers::default(),
            usual: Budget::new(usual_bytes),
            usual_bytes,
            large,
            repacking: Budget::new(1),
        }
    }

    /// Waits for the node's memory to change the codec of one batch. Without any need it waits for nobody.
    pub(crate) async fn reserve_for_repacking(&self, bytes: u64) -> Option<(Permit, Reservation)> {
        if bytes == 0 {
            return None;
        }
        let turn = self.repacking.acquire(1).await;
        Some((turn, self.large.reserve(bytes).await))
    }

    /// Waits for the memory to unpack records to at most `limit` bytes.
    pub async fn take(&self, codec: i16, packed: &Bytes, limit: usize) -> BorrowedUnpacker<'_> {
        let memory = compression::memory(codec, packed, limit);
        let mut borrowed = BorrowedUnpacker {
            unpacker: Unpacker::default(),
            back_to: None,
            memory,
            _of_shard: None,
            _of_node: None,
        };
        if memory > USUAL_MEMORY.min(self.usual_bytes) {
            borrowed._of_node = Some(self.large.reserve(memory).await);
            return borrowed;
        }
        let mut permit = self.usual.acquire(memory).await;
        if memory <= self.usual_bytes / KEPT_DIVISOR {
            borrowed.unpacker = self.unpackers.take();
            borrowed.back_to = Some(&self.unpackers);
            permit.resize(memory.max(borrowed.kept_bytes()));
        }
        borrowed._of_shard = Some(permit);
        borrowed
    }
}

/// A decompressor for one batch, which goes back when this is dropped.
pub struct BorrowedUnpacker<'a> {
    unpacker: Unpacker,
    /// `None` if it is not worth its memory afterwards.
    back_to: Option<&'a Unpackers>,
    /// Bytes that the batch takes.
    memory: u64,
    _of_shard: Option<Permit>,
    _of_node: Option<Reservation>,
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
        if let Some(unpackers) = self.back_to {
            unpackers.give_back(mem::take(&mut self.unpacker), self.memory);
        }
    }
}
