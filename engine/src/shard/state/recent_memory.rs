//! Memory of the recent batches of all partitions: the oldest batches are dropped first, once they
//! are in segments.
//!
//! Batches that were appended at about the same time share a chunk or a frame, which is free only
//! when the last of them is dropped. Cleaning, a truncation or a removal drops the batches of one
//! partition out of turn, and may free nothing.
//!
//! A batch that waits for write-back keeps all later ones, also large ones that went straight to their
//! segments and so wait for nothing. That *overflow* takes room in the queue of appends.
//!
//! Invariants:
//!
//! - The bytes of a dropped batch count for as long as an older batch may hold them.
//! - The count is the sum of the entries.
//! - No sweep runs while the batches of a removed partition are being freed.
//! - While there is an overflow, a pass of write-back runs or is wanted.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use crate::{
    collections::paged::PagedDeque,
    format::batch::Batch,
    host::Host,
    shard::{
        Shard,
        partition::{Eviction, Partition, RecentBatches},
        state::{FREED_AT_ONCE, PAUSE},
    },
    sync::Permit,
    types::Offset,
};

/// The most that other batches hold of a series of dropped ones. Each end of the series may lie in a
/// chunk of the pool and in one of the heap, of 256 KiB each. The chunks in between are free.
const GAP_BYTES_MAX: usize = 2 * 2 * (256 << 10);
/// A large batch stays in its request, whose length is at most this multiple of the batch's.
const REQUEST_FACTOR: usize = 4;

/// A batch's place in the order of the appends.
struct AppendedBatch {
    partition: Rc<Partition>,
    base_offset: Offset,
    bytes: usize,
    /// What may be held of the dropped batches between this entry and the next.
    gap_bytes: usize,
}

impl AppendedBatch {
    fn held_bytes(&self) -> usize {
        self.bytes + self.gap_bytes
    }

    fn is_in_memory(&self) -> bool {
        self.partition.is_in_memory(self.base_offset)
    }

    /// Takes over what may be held of the next entry, whose batch was dropped. Returns those bytes.
    fn absorb(&mut self, dropped: &Self) -> usize {
        let room = GAP_BYTES_MAX + REQUEST_FACTOR * self.bytes - self.gap_bytes;
        let absorbed = dropped.held_bytes().min(room);
        self.gap_bytes += absorbed;
        assert!(
            self.gap_bytes >= dropped.held_bytes().min(GAP_BYTES_MAX),
            "{}: the batch at {} may hold more than the {} bytes that count behind it",
            self.partition.key,
            self.base_offset,
            self.gap_bytes
        );
        absorbed
    }
}

pub(in crate::shard) struct RecentMemory {
    /// In the order of the appends. Some batches are gone already: truncated, cleaned, or with their
    /// partition.
    order: RefCell<PagedDeque<AppendedBatch>>,
    /// Batches of offline partitions whose turn has come, but which are in no segment.
    stranded: RefCell<PagedDeque<AppendedBatch>>,
    /// What all entries hold.
    bytes: Cell<usize>,
    /// The part of that which the stranded ones hold.
    stranded_bytes: Cell<usize>,
    /// The room that the overflow takes in the queue of appends.
    overflow: RefCell<Permit>,
    /// The batches that were cleaned or removed with their partition since the last sweep.
    dropped_count: Cell<usize>,
    dropped_bytes: Cell<usize>,
    /// Removed partitions whose batches are still being freed. A sweep would take those for gone.
    freeing: Cell<usize>,
    /// Whether an offline partition was removed since the last sweep of the stranded batches.
    has_dropped_stranded: Cell<bool>,
}

impl RecentMemory {
    /// `overflow` is an empty permit of the queue of appends.
    pub(in crate::shard) fn new(overflow: Permit) -> Self {
        Self {
            order: RefCell::default(),
            stranded: RefCell::default(),
            bytes: Cell::new(0),
            stranded_bytes: Cell::new(0),
            overflow: RefCell::new(overflow),
            dropped_count: Cell::new(0),
            dropped_bytes: Cell::new(0),
            freeing: Cell::new(0),
            has_dropped_stranded: Cell::new(false),
        }
    }

    /// Whether appends have less room until write-back has caught up.
    pub(in crate::shard) fn is_overflowing(&self) -> bool {
        self.overflow.borrow().bytes() > 0
    }

    /// Bytes held, with those of dropped batches that may share their memory with others.
    pub(in crate::shard) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(in crate::shard) fn add(&self, partition: &Rc<Partition>, batch: Batch) {
        let entry = AppendedBatch {
            partition: Rc::clone(partition),
            base_offset: batch.header.base_offset,
            bytes: RecentBatches::size_of(&batch),
            gap_bytes: 0,
        };
        self.bytes.update(|bytes| bytes + entry.bytes);
        self.order.borrow_mut().push_back(entry);
        partition.recent.borrow_mut().push(batch);
    }

    /// Notes that recent batches were cleaned, or removed with their partition. Their entries are
    /// swept once they are more than half of all, by number or by bytes.
    fn note_dropped(&self, count: usize, bytes: usize) {
        self.dropped_count.update(|sum| sum + count);
        self.dropped_bytes.update(|sum| sum + bytes);
        if self.freeing.get() > 0 {
            return;
        }
        if self.has_dropped_stranded.take() {
            self.stranded_bytes.set(self.sweep(&mut self.stranded.borrow_mut()));
        }
        let mut order = self.order.borrow_mut();
        if self.dropped_count.get() > order.len() / 2 || self.dropped_bytes.get() > self.bytes() / 2 {
            let kept_bytes = self.sweep(&mut order);
            assert_eq!(kept_bytes + self.stranded_bytes.get(), self.bytes());
            self.dropped_count.set(0);
            self.dropped_bytes.set(0);
        }
    }

    /// Removes the entries of dropped batches, and counts only what the others may hold of them.
    /// Returns what the others hold.
    fn sweep(&self, entries: &mut PagedDeque<AppendedBatch>) -> usize {
        assert_eq!(self.freeing.get(), 0, "batches that are being freed still count");
        let mut kept = PagedDeque::<AppendedBatch>::default();
        let mut kept_bytes = 0;
        while let Some(entry) = entries.pop_front() {
            if entry.is_in_memory() {
                kept_bytes += entry.held_bytes();
                kept.push_back(entry);
                continue;
            }
            let absorbed = kept.back_mut().map_or(0, |older| older.absorb(&entry));
            self.bytes.update(|bytes| bytes - entry.held_bytes() + absorbed);
            kept_bytes += absorbed;
        }
        *entries = kept;
        kept_bytes
    }
}

impl<H: Host> Shard<H> {
    /// Drops a partition's batches below `until`, which are in segments, until they are `enough` bytes.
    /// Returns their bytes.
    pub(in crate::shard) fn evict_recent(&self, partition: &Partition, until: Offset, enough: usize) -> usize {
        let before = partition.recent.borrow().len();
        let bytes = partition.recent.borrow_mut().evict_below(until, enough);
        let count = before - partition.recent.borrow().len();
        // Memory may never reach its limit, at which their entries would be dropped.
        self.0.recent.note_dropped(count, bytes);
        bytes
    }

    /// Takes the batches of a partition that is about to be removed, and frees them a few at a time.
    pub(in crate::shard) fn free_recent(&self, partition: &Partition) {
        let mut batches = partition.recent.take();
        let count = batches.len();
        if count == 0 {
            return;
        }
        let memory = &self.0.recent;
        memory.freeing.update(|partitions| partitions + 1);
        if partition.check_healthy().is_err() {
            memory.has_dropped_stranded.set(true);
        }
        let shard = self.clone();
        self.0.host.spawn_background(async move {
            let mut bytes = batches.evict_below(Offset::MAX, FREED_AT_ONCE);
            while batches.len() > 0 {
                shard.0.host.sleep(PAUSE).await;
                bytes += batches.evict_below(Offset::MAX, FREED_AT_ONCE);
            }
            shard.0.recent.freeing.update(|partitions| partitions - 1);
            shard.0.recent.note_dropped(count, bytes);
        });
    }

    /// Drops the oldest batches while memory is over its limit; asks for write-back where the
    /// oldest is not in its segment yet.
    pub(in crate::shard) fn trim_recent(&self) {
        let memory = &self.0.recent;
        let mut order = memory.order.borrow_mut();
        while memory.bytes() > self.0.config.recent_bytes {
            let Some(oldest) = order.front() else {
                assert_eq!(memory.bytes(), memory.stranded_bytes.get());
                break;
            };
            let eviction = oldest.partition.recent.borrow_mut().evict(oldest.base_offset);
            let stays = eviction != Eviction::Freed && oldest.is_in_memory();
            // It stays until the partition goes, and must not keep those of others here.
            let is_stranded = stays && oldest.partition.check_healthy().is_err();
            if eviction == Eviction::Unwritten && !is_stranded {
                self.0.write_back.want();
                break;
            }
            let oldest = order.pop_front().expect("it was just looked at");
            if is_stranded {
                oldest.partition.recent.borrow_mut().leave_chunk(oldest.base_offset);
                memory.stranded_bytes.update(|bytes| bytes + oldest.held_bytes());
                memory.stranded.borrow_mut().push_back(oldest);
                continue;
            }
            memory.bytes.update(|bytes| bytes - oldest.held_bytes());
            if eviction == Eviction::Gone {
                memory.dropped_count.update(|sum| sum.saturating_sub(1));
                memory.dropped_bytes.update(|sum| sum.saturating_sub(oldest.bytes));
            }
        }
        if memory.bytes() > self.0.config.recent_bytes || memory.is_overflowing() {
            self.count_overflow();
        }
    }

    /// Follows a trim. Appends that will be refused do not wait, and none waits for an offline partition.
    fn count_overflow(&self) {
        let inner = &self.0;
        let memory = &inner.recent;
        // A limit below what the journal and its queue hold would leave a part of them unused.
        let (_, journal_bytes) = inner.journal.usage();
        let bytes_max = (inner.config.recent_bytes as u64).max(journal_bytes + inner.config.queue_bytes);
        let mut bytes = ((memory.bytes() - memory.stranded_bytes.get()) as u64).saturating_sub(bytes_max);
        if inner.is_closing.get() || inner.disk_space.is_blocked() || self.check_healthy().is_err() {
            bytes = 0;
        }
        assert!(
            bytes == 0 || inner.write_back.is_wanted(),
            "only write-back ends an overflow of {bytes} bytes"
        );
        memory.overflow.borrow_mut().resize(bytes);
    }
}
