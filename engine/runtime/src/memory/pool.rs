//! One shard's pool, as the shard, its mapper and the holders of its buffers share it.
//!
//! Invariant: no page is mapped or returned while the pool is locked.

use std::{
    cell::RefCell,
    ops::{Deref, DerefMut},
    sync::{Arc, Condvar, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;

use super::{
    BLOCK_BYTES, PAGE_BYTES,
    node::PageKind,
    raw::ByteSpan,
    stock::{Headroom, Stock},
};

/// Small payloads lie side by side in chunks of this size. They are dropped in about the order in which they came, so
/// whole chunks become free.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

thread_local! {
    static CURRENT: RefCell<Option<Arc<ShardPool>>> = const { RefCell::new(None) };
    /// The unused end of this thread's last chunk.
    static CHUNK: RefCell<Option<ByteSpan>> = const { RefCell::new(None) };
}

/// The memory of one pool.
#[derive(Clone, Copy, Default, Debug)]
pub struct PoolUsage {
    /// The bytes that buffers hold.
    pub used_bytes: usize,
    /// The bytes of all buffers that have come from the heap instead.
    pub missed_bytes: u64,
    pages: [usize; PageKind::ALL.len()],
}

impl PoolUsage {
    /// The resident bytes of each kind of page.
    pub fn mapped_bytes(&self) -> impl Iterator<Item = (PageKind, usize)> + use<> {
        (PageKind::ALL.into_iter()).zip(self.pages.map(|count| count * PAGE_BYTES))
    }
}

pub(super) struct PoolState {
    pub(super) stock: Stock,
    /// The number of resident pages, by [`PageKind`].
    pub(super) pages: [usize; PageKind::ALL.len()],
    missed_bytes: u64,
    /// The mapper sleeps until the stock wants a page.
    is_mapper_waiting: bool,
    pub(super) is_closed: bool,
}

pub(super) struct ShardPool {
    state: Mutex<PoolState>,
    mapper_needed: Condvar,
}

impl ShardPool {
    pub(super) fn new(headroom: Headroom) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(PoolState {
                stock: Stock::new(headroom),
                pages: Default::default(),
                missed_bytes: 0,
                is_mapper_waiting: false,
                is_closed: false,
            }),
            mapper_needed: Condvar::new(),
        })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().expect("nothing panics with the pool locked")
    }

    /// Makes this the pool of the calling thread.
    pub(super) fn install(self: Arc<Self>) {
        assert!(CURRENT.replace(Some(self)).is_none(), "a thread has one pool");
    }

    /// Ends the mapper, and takes the pool from the calling thread. Its buffers stay valid.
    pub(super) fn close(&self) {
        CURRENT.take();
        CHUNK.take();
        self.lock().is_closed = true;
        self.mapper_needed.notify_one();
    }

    /// Lets the mapper sleep for up to `time`. If it `can_grow`, it wakes when the stock wants a page.
    pub(super) fn wait(&self, time: Duration, can_grow: bool) {
        let mut state = self.lock();
        let has_work = state.is_closed || can_grow && state.stock.wants_page();
        if !has_work {
            state.is_mapper_waiting = can_grow;
            drop(self.mapper_needed.wait_timeout(state, time));
        }
    }
}

/// Whole blocks that return to their pool when they are dropped.
pub(super) struct PoolBlocks {
    /// `None` only during the drop.
    span: Option<ByteSpan>,
    pool: Arc<ShardPool>,
}

impl PoolBlocks {
    /// At least `len` bytes from this thread's pool. Without them, the caller takes `heap_bytes` from the heap.
    pub(super) fn take(len: usize, heap_bytes: usize) -> Option<Self> {
        let pool = CURRENT.with_borrow(Clone::clone)?;
        let mut state = pool.lock();
        let span = if len <= PAGE_BYTES {
            state.stock.lend(len.next_multiple_of(BLOCK_BYTES))
        } else {
            None
        };
        if span.is_none() {
            state.missed_bytes += heap_bytes as u64;
        }
        let wakes_mapper = state.stock.wants_page() && std::mem::take(&mut state.is_mapper_waiting);
        drop(state);
        if wakes_mapper {
            pool.mapper_needed.notify_one();
        }
        span.is_some().then(|| Self { span, pool })
    }
}

impl Deref for PoolBlocks {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.span.as_deref().unwrap_or_default()
    }
}

impl DerefMut for PoolBlocks {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.span.as_deref_mut().unwrap_or_default()
    }
}

impl Drop for PoolBlocks {
    fn drop(&mut self) {
        if let Some(span) = self.span.take() {
            self.pool.lock().stock.take_back(span);
        }
    }
}

/// Copies a small payload into this thread's chunk. Returns `None` if the pool has no chunk.
pub(super) fn pack(payload: &[u8]) -> Option<Bytes> {
    CHUNK.with_borrow_mut(|chunk| {
        if chunk.as_ref().is_none_or(|rest| rest.len() < payload.len()) {
            *chunk = PoolBlocks::take(CHUNK_BYTES, payload.len()).map(ByteSpan::of);
        }
        let mut copy = chunk.as_mut()?.split_to(payload.len());
        copy.copy_from_slice(payload);
        Some(Bytes::from_owner(copy))
    })
}

/// The memory of this thread's pool; zero without one.
#[must_use]
pub fn usage() -> PoolUsage {
    let Some(pool) = CURRENT.with_borrow(Clone::clone) else {
        return PoolUsage::default();
    };
    let state = pool.lock();
    PoolUsage {
        used_bytes: state.stock.used_bytes(),
        missed_bytes: state.missed_bytes,
        pages: state.pages,
    }
}
