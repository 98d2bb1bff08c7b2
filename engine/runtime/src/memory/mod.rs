//! The memory of payloads: requests, recent batches, the read cache and the buffers of direct I/O.
//!
//! Each shard has a [`pool`] of huge pages. A thread beside the shard, the [`mapper`], maps pages before the shard
//! needs them, and returns those that stay unused (kernel-notes.md#page-faults). The pool's [`stock`] decides when.
//! [`buffer`]s come from the pool of the calling thread, and any thread may drop them. Only [`raw`] has unsafe code.
//!
//! Invariants:
//!
//! - A pool hands out only resident memory, and never waits for the kernel. If it has none, the buffer comes from the
//!   heap.
//! - The pools of a node together stay within the limit of their [`NodeMemory`].
#![deny(unsafe_code)]

mod buffer;
mod free_spans;
mod mapper;
mod node;
mod pool;
#[expect(unsafe_code, reason = "the kernel's mappings have no safe interface")]
mod raw;
mod stock;
mod transparent;

pub use self::{
    buffer::{AlignedBuffer, copy_to_pool},
    mapper::{PoolThread, probe},
    node::{NodeMemory, PageKind},
    pool::{PoolUsage, usage},
    transparent::keep_heap_on_small_pages,
};

/// Pools grow and shrink by pages of this size.
const PAGE_BYTES: usize = 2 << 20;
/// Buffers are made of blocks of this size, whose alignment every disk accepts.
const BLOCK_BYTES: usize = 4 << 10;
