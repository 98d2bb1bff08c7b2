//! Chunks on the heap for small payloads that are dropped in about the order in which they came.
//!
//! This module stays for programs that were written against it. Shards keep their payloads in the runtime's pools.

use std::{cell::RefCell, collections::VecDeque, mem::MaybeUninit};

use bytes::{Bytes, BytesMut};

use crate::sync::WaitList;

/// Bytes of a chunk.
pub const CHUNK: usize = 256 << 10;
/// Longest payload that is copied here; the unused end of a chunk is shorter than this.
pub const PLACED_MAX: usize = CHUNK / 16;
/// Touched chunks kept ready.
const READY: usize = 2;
/// Oldest chunks examined for a free one. The oldest is free first, unless a reader still holds
/// part of it.
const LOOKS: usize = 4;

/// Free chunks that are kept when no small payloads come any more.
const SPARE: usize = 16;
/// Chunks given back to the allocator in one call.
const GIVEN_BACK_AT_ONCE: usize = 256;

/// Makes a buffer's capacity resident; returns it empty.
#[must_use]
pub fn touched(mut memory: BytesMut) -> BytesMut {
    memory.clear();
    if !populate(memory.spare_capacity_mut()) {
        memory.resize(memory.capacity(), 0);
        memory.clear();
    }
    memory
}

/// Has the kernel map the whole pages of a buffer with one call, instead of a fault for each. Linux 5.14 and later can.
#[cfg(feature = "runtime")]
fn populate(memory: &mut [MaybeUninit<u8>]) -> bool {
    let page = rustix::param::page_size();
    let pages = memory.get_mut(memory.as_ptr().align_offset(page)..).unwrap_or_default();
    // SAFETY: the pages lie within `memory`, and the call does not change their content.
    unsafe {
        libc::madvise(
            pages.as_mut_ptr().cast(),
            pages.len() / page * page,
            libc::MADV_POPULATE_WRITE,
        ) == 0
    }
}

#[cfg(not(feature = "runtime"))]
fn populate(_: &mut [MaybeUninit<u8>]) -> bool {
    false
}

/// The chunks of one shard.
pub struct Arena {
    open: RefCell<BytesMut>,
    ready: RefCell<VecDeque<BytesMut>>,
    /// Handles of filled chunks, oldest first; a handle can reclaim its chunk once no payload in it
    /// is held.
    filled: RefCell<VecDeque<BytesMut>>,
    /// Most filled chunks remembered; the memory of others goes back to the allocator with their
    /// last payload.
    filled_max: usize,
    taken: WaitList,
}

impl Arena {
    /// An arena for about `bytes` of payloads held at a time. Allocates nothing yet.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self {
            open: RefCell::default(),
            ready: RefCell::default(),
            filled: RefCell::default(),
            // The end of each chunk may be unused.
            filled_max: bytes / (CHUNK - PLACED_MAX) + READY + LOOKS,
            taken: WaitList::default(),
        }
    }

    /// Copies a payload of at most [`PLACED_MAX`] bytes into a chunk.
    pub fn place(&self, payload: &[u8]) -> Bytes {
        let mut open = self.open.borrow_mut();
        if open.capacity() < payload.len() {
            let next = self.ready.borrow_mut().pop_front();
            let next = next.unwrap_or_else(|| self.free_chunk().unwrap_or_else(|| BytesMut::with_capacity(CHUNK)));
            let full = std::mem::replace(&mut *open, next);
            let mut filled = self.filled.borrow_mut();
            filled.push_back(full);
            if filled.len() > self.filled_max {
                filled.pop_front();
            }
            self.taken.wake_all();
        }
        open.extend_from_slice(payload);
        open.split().freeze()
    }

    fn free_chunk(&self) -> Option<BytesMut> {
        let mut filled = self.filled.borrow_mut();
        // The others keep their order, so that the next to be free is examined next.
        let free = filled
            .iter_mut()
            .take(LOOKS)
            .position(|chunk| chunk.try_reclaim(CHUNK))?;
        filled.remove(free)
    }

    /// Gives free chunks back to the allocator, up to 256 per call, if there are more than 16.
    /// There are so many only when few small payloads come any more.
    pub fn give_back(&self) {
        let mut filled = self.filled.borrow_mut();
        for _ in 0..GIVEN_BACK_AT_ONCE {
            if filled.get_mut(SPARE).is_none_or(|chunk| !chunk.try_reclaim(CHUNK)) {
                return;
            }
            filled.pop_front();
        }
    }

    /// Waits until new memory is needed, and returns it, to be [`touched`] and passed to
    /// [`add`](Self::add).
    pub async fn next_wanted(&self) -> BytesMut {
        loop {
            self.taken
                .wait(|| (self.ready.borrow().len() < READY).then_some(()))
                .await;
            match self.free_chunk() {
                Some(chunk) => self.ready.borrow_mut().push_back(chunk),
                None => return BytesMut::with_capacity(CHUNK),
            }
        }
    }

    /// Adds a chunk that has been touched.
    pub fn add(&self, chunk: BytesMut) {
        self.ready.borrow_mut().push_back(chunk);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_filled_again_when_their_payloads_are_gone() {
        let arena = Arena::new(4 * CHUNK);
        let payload = vec![7; PLACED_MAX];
        let mut held = VecDeque::new();
        let mut places = std::collections::HashSet::new();
        for n in 0..1000_u32 {
            let mut payload = payload.clone();
            payload[..4].copy_from_slice(&n.to_le_bytes());
            let placed = arena.place(&payload);
            places.insert(placed.as_ptr());
            held.push_back((n, placed));
            if held.len() > 40 {
                let (n, placed) = held.pop_front().expect("not empty");
                assert_eq!(
                    placed[..4],
                    n.to_le_bytes(),
                    "a chunk was filled again while it was in use"
                );
            }
        }
        // 41 payloads of a sixteenth of a chunk are held at a time: a handful of chunks, not sixty.
        assert!(places.len() < 8 * 16, "{} places", places.len());
    }

    #[test]
    fn recent_batches_of_the_stated_size_need_no_new_memory() {
        // Three of these leave the largest end of a chunk unused that there can be.
        const LENGTHS: [usize; 3] = [PLACED_MAX, PLACED_MAX - 40, PLACED_MAX / 2 + 1];
        let arena = Arena::new(64 * CHUNK);
        let mut held = VecDeque::new();
        let (mut bytes, mut made) = (0, 0);
        for n in 0..40_000 {
            let placed = arena.place(&vec![0; LENGTHS[n % LENGTHS.len()]]);
            bytes += placed.len();
            held.push_back(placed);
            while bytes > 64 * CHUNK {
                bytes -= held.pop_front().map_or(0, |gone: Bytes| gone.len());
            }
            while let Some(chunk) = futures_lite::future::block_on(futures_lite::future::poll_once(arena.next_wanted()))
            {
                arena.add(chunk);
                made += 1;
            }
            if n == 20_000 {
                made = 0;
            }
        }
        assert_eq!(made, 0, "new chunks are needed although payloads are dropped in order");
    }

    #[test]
    fn free_chunks_that_are_not_needed_are_given_back() {
        let arena = Arena::new(600 * CHUNK);
        let held: Vec<Bytes> = (0..600 * 16).map(|_| arena.place(&[0; PLACED_MAX])).collect();
        arena.give_back();
        assert_eq!(arena.filled.borrow().len(), 600, "all are in use");
        drop(held);
        for _ in 0..600_usize.div_ceil(GIVEN_BACK_AT_ONCE) {
            arena.give_back();
        }
        assert_eq!(arena.filled.borrow().len(), SPARE);
    }

    #[test]
    fn a_payload_held_for_long_keeps_only_its_own_chunk() {
        let arena = Arena::new(2 * CHUNK);
        let kept = arena.place(b"kept");
        for _ in 0..500 {
            let _ = arena.place(&[0; PLACED_MAX]);
        }
        assert_eq!(&kept[..], b"kept");
        assert!(arena.filled.borrow().len() <= arena.filled_max);
    }
}
