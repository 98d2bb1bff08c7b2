//! Buffers from the pool of the calling thread, or else from the heap.

use std::{
    cell::RefCell,
    ops::{Deref, DerefMut},
};

use bytes::{Bytes, BytesMut};

use super::{
    BLOCK_BYTES,
    pool::{self, CHUNK_BYTES, PoolBlocks},
};

/// The longest payload that shares a chunk with others. The unused end of a chunk is shorter than this. Longer ones are
/// copied before they go to their shard, and must not hold a chunk that another shard counts.
const PACKED_BYTES_MAX: usize = 12 << 10;
/// The longest payload that stays on the heap. Each payload in a pool has a handle of its own, whose allocation and
/// cache misses cost more than small pages do (kernel-notes.md#allocations).
const TINY_BYTES_MAX: usize = 512;

thread_local! {
    /// The unused end of this thread's last chunk on the heap.
    static HEAP_CHUNK: RefCell<BytesMut> = RefCell::default();
}

enum BufferMemory {
    Pool(PoolBlocks),
    Heap { bytes: Vec<u8>, start: usize },
}

/// Memory that is aligned for direct I/O. A new buffer holds zeros or what an earlier one of this thread held, which
/// may be another client's records. So its user must overwrite all that it passes on.
pub struct AlignedBuffer {
    memory: BufferMemory,
    len: usize,
}

impl AlignedBuffer {
    /// Makes a buffer of `len` bytes.
    ///
    /// # Panics
    /// `len` is 0 or larger than an allocation may be.
    #[must_use]
    pub fn new(len: usize) -> Self {
        assert!(len > 0, "a buffer has bytes");
        let on_heap = || {
            let bytes = vec![0; len.saturating_add(BLOCK_BYTES)];
            let start = bytes.as_ptr().align_offset(BLOCK_BYTES);
            BufferMemory::Heap { bytes, start }
        };
        let memory = PoolBlocks::take(len, len).map_or_else(on_heap, BufferMemory::Pool);
        Self { memory, len }
    }

    /// Makes a buffer of `len` bytes that begins with `start`.
    ///
    /// # Panics
    /// As [`new`](Self::new), or `start` is longer than `len`.
    #[must_use]
    pub fn starting_with(start: &[u8], len: usize) -> Self {
        let mut buffer = Self::new(len);
        buffer[..start.len()].copy_from_slice(start);
        buffer
    }

    /// Shares the bytes without a copy. The whole buffer stays in use until the last slice of it is dropped.
    #[must_use]
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.memory {
            BufferMemory::Pool(blocks) => &blocks[..self.len],
            BufferMemory::Heap { bytes, start } => &bytes[*start..][..self.len],
        }
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.memory {
            BufferMemory::Pool(blocks) => &mut blocks[..self.len],
            BufferMemory::Heap { bytes, start } => &mut bytes[*start..][..self.len],
        }
    }
}

impl AsRef<[u8]> for AlignedBuffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// Copies a batch into this thread's pool, unless the batch is tiny. One of up to 12 KiB keeps a chunk of 256 KiB in use,
/// so its holder must count the batches before and after it too.
#[must_use]
pub fn copy_to_pool(payload: &[u8]) -> Bytes {
    match payload.len() {
        0 => Bytes::new(),
        1..=TINY_BYTES_MAX => pack_on_heap(payload),
        len if len <= PACKED_BYTES_MAX => pool::pack(payload).unwrap_or_else(|| pack_on_heap(payload)),
        len => AlignedBuffer::starting_with(payload, len).freeze(),
    }
}

fn pack_on_heap(payload: &[u8]) -> Bytes {
    HEAP_CHUNK.with_borrow_mut(|chunk| {
        if chunk.capacity() < payload.len() {
            *chunk = BytesMut::with_capacity(CHUNK_BYTES);
        }
        chunk.extend_from_slice(payload);
        chunk.split().freeze()
    })
}
