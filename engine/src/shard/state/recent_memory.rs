//! Memory of the recent batches of all partitions: the oldest batches are dropped first, once they
//! are in segments.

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

#[derive(Default)]
pub(in crate::shard) struct RecentMemory {
    /// Partition and base offset of each batch, in the order of the appends. Some are gone already:
    /// truncated, cleaned, or with their partition.
    order: RefCell<PagedDeque<(Rc<Partition>, Offset)>>,
    /// About how many of them were cleaned, or belong to partitions that were removed.
    removed: Cell<usize>,
    bytes: Cell<usize>,
}

impl RecentMemory {
    /// Bytes held.
    pub(in crate::shard) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(in crate::shard) fn add(&self, partition: &Rc<Partition>, batch: Batch) {
        self.bytes.set(self.bytes.get() + RecentBatches::size_of(&batch));
        (self.order.borrow_mut()).push_back((Rc::clone(partition), batch.header.base_offset));
        partition.recent.borrow_mut().push(batch);
    }

    /// Counts memory that was given back.
    pub(in crate::shard) fn freed(&self, bytes: usize) {
        self.bytes.set(self.bytes.get().saturating_sub(bytes));
    }

    /// Notes that so many recent batches were cleaned, or removed with their partition. Their entries
    /// are dropped once they are more than half of all.
    pub(in crate::shard) fn removed(&self, batches: usize) {
        let mut order = self.order.borrow_mut();
        self.removed.set(self.removed.get() + batches);
        if self.removed.get() <= order.len() / 2 {
            return;
        }
        let mut kept = PagedDeque::default();
        while let Some(entry) = order.pop_front() {
            if entry.0.is_in_memory(entry.1) {
                kept.push_back(entry);
            }
        }
        *order = kept;
        self.removed.set(0);
    }
}

impl<H: Host> Shard<H> {
    /// Drops a partition's batches below `until`, which are in segments, until they are `enough` bytes.
    /// Returns the bytes freed.
    pub(in crate::shard) fn evict_recent(&self, partition: &Partition, until: Offset, enough: usize) -> usize {
        let before = partition.recent.borrow().len();
        let freed = partition.recent.borrow_mut().evict_below(until, enough);
        self.0.recent.freed(freed);
        // Memory may never reach its limit, at which their entries would be dropped.
        self.0.recent.removed(before - partition.recent.borrow().len());
        freed
    }

    /// Drops the oldest batches while memory is over its limit; asks for write-back where the
    /// oldest is not in its segment yet.
    pub(in crate::shard) fn trim_recent(&self) {
        let memory = &self.0.recent;
        let mut order = memory.order.borrow_mut();
        while memory.bytes() > self.0.config.recent_bytes {
            let Some((partition, offset)) = order.front() else {
                break;
            };
            match partition.recent.borrow_mut().evict(*offset) {
                Eviction::Freed(bytes) => memory.freed(bytes),
                Eviction::Gone => {}
                // It stays until the partition goes, and must not keep those of others here.
                Eviction::Unwritten if partition.check_healthy().is_err() => {}
                Eviction::Unwritten => {
                    self.0.write_back.want();
                    break;
                }
            }
            if order.pop_front().is_some_and(|(partition, _)| partition.is_removed()) {
                memory.removed.set(memory.removed.get().saturating_sub(1));
            }
        }
    }
}
