//! The read cache: chunks of segments, under a limit of their own, so that a reader of old records
//! does not displace recent batches.
//!
//! A chunk that is read ahead is *reserved* until its reader has passed it, and other chunks are
//! evicted first. Without room for a reservation nothing is read ahead. So readers do not evict each
//! other's unread chunks, however many there are.
//!
//! A chunk that its last reader has passed is *spent*, and only a few of those are kept. So the reader of a backlog uses
//! the same memory again and again: the kernel would take longer to clear new pages than the shard to serve them.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, HashMap, VecDeque},
    ops::{Range, RangeBounds},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;

use crate::{
    collections::lru::Lru,
    sync::WaitList,
    types::{Offset, PartitionKey},
};

/// Bytes of a chunk: large enough for the device's sequential rate, small enough to waste little.
pub const CHUNK: u64 = 512 << 10;

/// Time after which the reservations of a reader that has not returned go to other readers. So at most
/// one cache of bytes is read ahead in vain in this time.
const RESERVATION_TIME: Duration = Duration::from_secs(30);

/// Spent chunks that are kept, for a reader that repeats a fetch or begins just after another.
const SPENT_MAX: usize = 8;

/// A chunk of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct ChunkKey {
    /// Partition.
    pub key: PartitionKey,
    /// Base offset of the segment.
    pub base: Offset,
    /// Its position in the segment / [`CHUNK`].
    pub index: u64,
}

/// A read of a chunk that is under way.
#[derive(Default)]
struct ChunkRead {
    ended: Cell<bool>,
    /// The chunk was written meanwhile: what is being read must not be cached.
    stale: Cell<bool>,
    others: WaitList,
}

/// Ends a load when it is dropped, also if its task was.
struct Loading<'a> {
    cache: &'a ReadCache,
    key: ChunkKey,
    load: Rc<ChunkRead>,
}

impl Drop for Loading<'_> {
    fn drop(&mut self) {
        self.cache.loading.borrow_mut().remove(&self.key);
        self.load.ended.set(true);
        self.load.others.wake_all();
    }
}

/// The cache of a shard.
pub struct ReadCache {
    chunks: RefCell<Lru<ChunkKey, Bytes>>,
    loading: RefCell<HashMap<ChunkKey, Rc<ChunkRead>>>,
    /// Reserved chunks, each with the [uptime](crate::host::Host::uptime) of its last reservation.
    reserved: RefCell<BTreeMap<ChunkKey, Duration>>,
    reserved_max: usize,
    /// The oldest first.
    spent: RefCell<VecDeque<ChunkKey>>,
}

impl ReadCache {
    /// A cache of at most `budget` bytes.
    #[must_use]
    pub fn new(budget: usize) -> Self {
        Self {
            chunks: RefCell::new(Lru::new(budget)),
            loading: RefCell::default(),
            reserved: RefCell::default(),
            // A quarter keeps passed chunks for other readers of the same records.
            reserved_max: budget / 4 * 3 / CHUNK as usize,
            spent: RefCell::default(),
        }
    }

    /// A cached chunk with at least its first `until` bytes.
    pub fn get(&self, key: ChunkKey, until: usize) -> Option<Bytes> {
        let mut chunks = self.chunks.borrow_mut();
        chunks.get(&key).filter(|bytes| bytes.len() >= until).cloned()
    }

    /// A chunk with at least its first `until` bytes: from the cache, or by `read`. Two tasks never
    /// read the same chunk at once.
    ///
    /// # Errors
    /// Those of `read`.
    pub async fn load<E>(
        &self,
        key: ChunkKey,
        until: usize,
        read: impl Future<Output = Result<Bytes, E>>,
    ) -> Result<Bytes, E> {
        loop {
            if let Some(bytes) = self.get(key, until) {
                return Ok(bytes);
            }
            let other = self.loading.borrow().get(&key).cloned();
            let Some(other) = other else { break };
            // For the end of this load, not for none to be under way: before this task runs the
            // next may have begun.
            other.others.wait(|| other.ended.get().then_some(())).await;
        }
        let load = Rc::new(ChunkRead::default());
        self.loading.borrow_mut().insert(key, Rc::clone(&load));
        let loading = Loading { cache: self, key, load };
        let bytes = read.await?;
        if !loading.load.stale.get() {
            let is_reserved = |key: &ChunkKey| self.reserved.borrow().contains_key(key);
            (self.chunks.borrow_mut()).insert_sparing(key, bytes.clone(), bytes.len(), is_reserved);
        }
        Ok(bytes)
    }

    /// Whether a chunk is being read.
    #[must_use]
    pub(crate) fn is_loading(&self, key: ChunkKey) -> bool {
        self.loading.borrow().contains_key(&key)
    }

    /// Whether a chunk is cached, being read, or about to be read.
    pub(crate) fn has(&self, key: ChunkKey) -> bool {
        self.chunks.borrow().peek(&key).is_some() || self.is_loading(key) || self.reserved.borrow().contains_key(&key)
    }

    /// Reserves a chunk for a reader that will return for it. Returns false if there is no room.
    pub(crate) fn reserve(&self, key: ChunkKey, now: Duration) -> bool {
        let mut reserved = self.reserved.borrow_mut();
        let has_room = |reserved: &BTreeMap<_, _>| reserved.len() < self.reserved_max || reserved.contains_key(&key);
        if !has_room(&reserved) {
            reserved.retain(|_, since| now < *since + RESERVATION_TIME);
        }
        has_room(&reserved).then(|| reserved.insert(key, now)).is_some()
    }

    /// Ends the reservations of chunks that a reader has passed. The chunks stay cached.
    pub(crate) fn release(&self, passed: Range<ChunkKey>) {
        if !passed.is_empty() {
            self.unreserve(passed);
        }
    }

    /// As [`release`](Self::release), for chunks that no other reader is on its way to.
    pub(crate) fn spend(&self, passed: Range<ChunkKey>) {
        if passed.is_empty() {
            return;
        }
        let mut reserved = self.reserved.borrow_mut();
        let mut spent = self.spent.borrow_mut();
        spent.extend(reserved.extract_if(passed, |_, _| true).map(|(key, _)| key));
        let excess = spent.len().saturating_sub(SPENT_MAX);
        for key in spent.drain(..excess).filter(|key| !reserved.contains_key(key)) {
            self.chunks.borrow_mut().remove(&key);
        }
    }

    fn unreserve(&self, keys: impl RangeBounds<ChunkKey>) {
        self.reserved.borrow_mut().extract_if(keys, |_, _| true).for_each(drop);
    }

    /// Drops the chunks of a segment that overlap positions `[from, to)`, which were just written.
    pub(crate) fn invalidate(&self, key: PartitionKey, base: Offset, from: u64, to: u64) {
        let chunk = |index| ChunkKey { key, base, index };
        self.remove(&(chunk(from / CHUNK)..chunk(to.div_ceil(CHUNK))));
    }

    /// Drops all chunks of a partition.
    pub fn forget(&self, key: PartitionKey) {
        let chunk = |base, index| ChunkKey { key, base, index };
        self.remove(&(chunk(Offset::MIN, 0)..=chunk(Offset::MAX, u64::MAX)));
    }

    fn remove(&self, keys: &(impl RangeBounds<ChunkKey> + Clone)) {
        for (key, load) in &*self.loading.borrow() {
            load.stale.set(load.stale.get() || keys.contains(key));
        }
        self.chunks.borrow_mut().remove_range(keys.clone());
        self.unreserve(keys.clone());
    }

    /// Bytes held.
    #[must_use]
    pub(crate) fn held(&self) -> usize {
        self.chunks.borrow().held()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        pin::{Pin, pin},
        sync::{
            Arc,
            atomic::{AtomicBool, Ordering},
        },
        task::{Context, Poll, Wake, Waker},
    };

    use uuid::Uuid;

    use super::*;

    /// A waker that notes that it was called.
    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    type Loaded = Result<Bytes, Infallible>;

    fn poll(future: Pin<&mut impl Future<Output = Loaded>>, woken: &Arc<Woken>) -> Poll<Loaded> {
        woken.0.store(false, Ordering::Relaxed);
        future.poll(&mut Context::from_waker(&Waker::from(Arc::clone(woken))))
    }

    fn key() -> ChunkKey {
        ChunkKey {
            key: PartitionKey {
                topic: Uuid::from_u128(1),
                partition: 0,
            },
            base: Offset(0),
            index: 0,
        }
    }

    /// A read that ends once `open` is set.
    async fn read(open: &Cell<bool>, list: &WaitList) -> Loaded {
        list.wait(|| open.get().then_some(())).await;
        Ok(Bytes::from_static(b"bytes"))
    }

    #[test]
    fn a_task_that_waits_for_a_load_is_woken_although_the_next_has_begun() {
        let cache = ReadCache::new(1 << 20);
        let (first, second, list) = (Cell::new(false), Cell::new(false), WaitList::default());
        let woken = [(); 3].map(|()| Arc::new(Woken::default()));
        let mut a = pin!(cache.load(key(), 1, read(&first, &list)));
        let mut b = pin!(cache.load(key(), 1, async { unreachable!("the second read is kept") }));
        let mut c = pin!(cache.load(key(), 1, read(&second, &list)));
        assert!(poll(a.as_mut(), &woken[0]).is_pending() && poll(b.as_mut(), &woken[1]).is_pending());
        // What the first reads is not kept, so the next to come reads it again.
        cache.invalidate(key().key, Offset(0), 0, 1);
        first.set(true);
        assert!(poll(a.as_mut(), &woken[0]).is_ready() && woken[1].0.load(Ordering::Relaxed));
        assert!(poll(c.as_mut(), &woken[2]).is_pending() && poll(b.as_mut(), &woken[1]).is_pending());
        second.set(true);
        assert!(poll(c.as_mut(), &woken[2]).is_ready());
        assert!(woken[1].0.load(Ordering::Relaxed), "nobody wakes it any more");
        assert!(poll(b.as_mut(), &woken[1]).is_ready());
    }

    #[test]
    fn a_load_that_is_given_up_is_done_by_another() {
        let cache = ReadCache::new(1 << 20);
        let (never, now, list) = (Cell::new(false), Cell::new(true), WaitList::default());
        let woken = [(); 2].map(|()| Arc::new(Woken::default()));
        let mut a = Box::pin(cache.load(key(), 1, read(&never, &list)));
        let mut b = pin!(cache.load(key(), 1, read(&now, &list)));
        assert!(poll(a.as_mut(), &woken[0]).is_pending() && poll(b.as_mut(), &woken[1]).is_pending());
        drop(a);
        assert!(woken[1].0.load(Ordering::Relaxed) && poll(b.as_mut(), &woken[1]).is_ready());
    }

    #[test]
    fn writes_elsewhere_do_not_keep_a_read_out() {
        let cache = ReadCache::new(1 << 20);
        let (open, list, woken) = (Cell::new(false), WaitList::default(), Arc::new(Woken::default()));
        let mut a = pin!(cache.load(key(), 1, read(&open, &list)));
        assert!(poll(a.as_mut(), &woken).is_pending());
        cache.invalidate(key().key, Offset(0), CHUNK, 2 * CHUNK);
        open.set(true);
        assert!(poll(a.as_mut(), &woken).is_ready() && cache.get(key(), 5).is_some());
    }
}
