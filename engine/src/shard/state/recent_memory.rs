//! Memory of the recent batches of all partitions: the oldest batches are dropped first, once they
//! are in segments.
//!
//! Batches that were appended at about the same time share a chunk or a frame, which is free only
//! when the last of them is dropped. Cleaning, a truncation or a removal drops the batches of one
//! partition out of turn, and may free nothing.
//!
//! Invariant: the bytes of a dropped batch count for as long as an older batch may hold them.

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
    },
    types::Offset,
};

/// The most that other batches hold of a series of dropped ones. Each end of the series may lie in a
/// chunk of the pool and in one of the heap, of 256 KiB each. The chunks in between are free.
const GAP_BYTES_MAX: usize = 2 * 2 * (256 << 10);
/// A large batch stays in its request, whose length is at most this multiple of the batch's.
const REQUEST_FACTOR: usize = 4;

/// A batch's place in the order of the appends.
struct Entry {
    partition: Rc<Partition>,
    base_offset: Offset,
    bytes: usize,
    /// What may be held of the dropped batches between this entry and the next.
    gap_bytes: usize,
}

impl Entry {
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
        absorbed
    }
}

#[derive(Default)]
pub(in crate::shard) struct RecentMemory {
    /// In the order of the appends. Some batches are gone already: truncated, cleaned, or with their
    /// partition.
    order: RefCell<PagedDeque<Entry>>,
    /// Batches of offline partitions whose turn has come, but which are in no segment.
    stranded: RefCell<PagedDeque<Entry>>,
    /// What all entries hold.
    bytes: Cell<usize>,
    /// The batches that were cleaned or removed with their partition since the last sweep.
    dropped_count: Cell<usize>,
    dropped_bytes: Cell<usize>,
}

impl RecentMemory {
    /// Bytes held, with those of dropped batches that may share their memory with others.
    pub(in crate::shard) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(in crate::shard) fn add(&self, partition: &Rc<Partition>, batch: Batch) {
        let entry = Entry {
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
    pub(in crate::shard) fn note_dropped(&self, count: usize, bytes: usize) {
        self.dropped_count.update(|sum| sum + count);
        self.dropped_bytes.update(|sum| sum + bytes);
        let mut order = self.order.borrow_mut();
        if self.dropped_count.get() > order.len() / 2 || self.dropped_bytes.get() > self.bytes() / 2 {
            self.sweep(&mut order);
            self.dropped_count.set(0);
            self.dropped_bytes.set(0);
        }
    }

    /// Takes the batches of a partition that is about to be removed. Their bytes are to be
    /// [noted](Self::note_dropped) as they are dropped.
    pub(in crate::shard) fn take_all(&self, partition: &Partition) -> RecentBatches {
        let batches = partition.recent.take();
        if partition.check_healthy().is_err() {
            self.sweep(&mut self.stranded.borrow_mut());
        }
        self.note_dropped(batches.len(), 0);
        batches
    }

    /// Removes the entries of dropped batches, and counts only what the others may hold of them.
    fn sweep(&self, entries: &mut PagedDeque<Entry>) {
        let mut kept = PagedDeque::<Entry>::default();
        while let Some(entry) = entries.pop_front() {
            if entry.is_in_memory() {
                kept.push_back(entry);
                continue;
            }
            let absorbed = kept.back_mut().map_or(0, |older| older.absorb(&entry));
            self.bytes.update(|bytes| bytes - entry.held_bytes() + absorbed);
        }
        *entries = kept;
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

    /// Drops the oldest batches while memory is over its limit; asks for write-back where the
    /// oldest is not in its segment yet.
    pub(in crate::shard) fn trim_recent(&self) {
        let memory = &self.0.recent;
        let mut order = memory.order.borrow_mut();
        while memory.bytes() > self.0.config.recent_bytes {
            let Some(oldest) = order.front() else {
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
                memory.stranded.borrow_mut().push_back(oldest);
                continue;
            }
            memory.bytes.update(|bytes| bytes - oldest.held_bytes());
            if eviction == Eviction::Gone {
                memory.dropped_count.update(|sum| sum.saturating_sub(1));
                memory.dropped_bytes.update(|sum| sum.saturating_sub(oldest.bytes));
            }
        }
    }
}
