//! Which segments are known to be damaged.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use crate::{
    error::StorageError,
    host::Host,
    log::SegmentMeta,
    scrub::DamagedSegment,
    segment::SegmentName,
    shard::{Shard, partition::Partition},
    sync::WaitList,
    types::{Offset, PartitionKey},
};

/// The partitions of a shard that may have marks.
#[derive(Default)]
pub(in crate::shard) struct DamageMarks {
    partitions: RefCell<BTreeSet<PartitionKey>>,
    /// Segments that were marked so far.
    count: Cell<u64>,
    marked: WaitList,
    pub(in crate::shard) are_repaired: Cell<bool>,
}

impl Partition {
    /// Its damaged segments, in order.
    #[must_use]
    pub fn damage(&self) -> Vec<DamagedSegment> {
        self.forget_replaced_marks();
        self.marks.borrow().values().cloned().collect()
    }

    /// The offsets from the log start on that cannot be read, in order, as far as they are known.
    #[must_use]
    pub fn damaged_offsets(&self) -> Vec<Range<Offset>> {
        let log_start = self.status().log_start;
        let all = self
            .damage()
            .into_iter()
            .filter_map(|damaged| damaged.offsets)
            .flatten();
        let kept = all.map(|range| range.start.max(log_start)..range.end);
        kept.filter(|range| !range.is_empty()).collect()
    }

    /// Whether it has a damaged segment.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.forget_replaced_marks();
        !self.marks.borrow().is_empty()
    }

    /// Whether records from the log start to `until` are known to be damaged, or are in a damaged segment
    /// that is not verified yet.
    #[must_use]
    pub fn is_damaged_below(&self, until: Offset) -> bool {
        let is_unverified = |mark: &DamagedSegment| mark.offsets.is_none() && mark.base < until;
        self.damage().iter().any(is_unverified) || self.damaged_offsets().iter().any(|range| range.start < until)
    }

    /// The mark of the segment that begins at `base`.
    #[must_use]
    pub fn damaged_segment(&self, base: Offset) -> Option<DamagedSegment> {
        self.segment(base)?;
        self.marks.borrow().get(&self.name_of(base)).cloned()
    }

    /// When a read last met damage ([`Host::uptime`]). Reads for repairs and the console do not count.
    #[must_use]
    pub fn read_failed_at(&self) -> Option<Duration> {
        self.read_failed_at.get()
    }

    /// Runs a read that does not count for [`read_failed_at`](Self::read_failed_at).
    pub(in crate::shard) async fn read_untracked<T>(&self, read: impl Future<Output = T>) -> T {
        let failed_at = self.read_failed_at.get();
        let read = read.await;
        self.read_failed_at.set(failed_at);
        read
    }

    /// The first offset of its first damaged segment.
    pub(in crate::shard) fn damaged_from(&self) -> Option<Offset> {
        self.forget_replaced_marks();
        self.marks.borrow().keys().next().map(|name| name.base)
    }

    /// A truncation has removed segments, whose names new ones may take, and shortened the one that
    /// begins at `last`.
    pub(in crate::shard) fn truncate_marks(&self, removed: &[SegmentMeta], last: Option<Offset>) {
        self.marks.borrow_mut().retain(|name, mark| {
            if Some(name.base) == last {
                (mark.offsets, mark.lacking, mark.awaited) = (None, None, None);
            }
            removed.binary_search_by_key(&name.base, |s| s.base).is_err()
        });
    }

    fn forget_replaced_marks(&self) {
        let counts = |name: SegmentName| self.segment(name.base).is_some() && self.name_of(name.base) == name;
        self.marks.borrow_mut().retain(|name, _| counts(*name));
    }

    /// Removes a segment's mark, unless reads of the segment have failed. The cause may then be its
    /// index, or a block that is only sometimes readable.
    pub(in crate::shard) fn note_sound(&self, name: SegmentName) {
        let mut marks = self.marks.borrow_mut();
        match marks.get_mut(&name) {
            Some(mark) if mark.has_failed_reads => {
                (mark.offsets, mark.lacking, mark.awaited) = (Some(Vec::new()), None, None);
            }
            _ => _ = marks.remove(&name),
        }
    }
}

impl<H: Host> Shard<H> {
    /// Says whether somebody [repairs](Self::repair) marked segments. If so, a partition that has other
    /// replicas stays online when a reader finds damage. Offline it would be emptied and copied from its
    /// leader, which may be damaged elsewhere.
    pub fn set_repairing(&self, is_repairing: bool) {
        self.0.damage.are_repaired.set(is_repairing);
    }

    /// The partitions that have [damaged segments](Partition::damage), in order.
    #[must_use]
    pub fn damaged_partitions(&self) -> Vec<Rc<Partition>> {
        let mut keys = self.0.damage.partitions.borrow_mut();
        keys.retain(|key| self.partition(key).is_some_and(|partition| partition.is_damaged()));
        keys.iter().filter_map(|key| self.partition(key)).collect()
    }

    /// Segments that were found damaged or suspected since the shard was opened.
    #[must_use]
    pub fn damage_count(&self) -> u64 {
        self.0.damage.count.get()
    }

    /// Waits until [`damage_count`](Self::damage_count) is above `seen`.
    pub async fn wait_damage(&self, seen: u64) {
        (self.0.damage.marked.wait(|| (self.damage_count() > seen).then_some(()))).await;
    }

    /// Marks the segment that begins at `base`, if there is one with records, because it was damaged
    /// before this start. It counts as damaged until it is [verified](Self::verify).
    pub fn suspect_damage(&self, partition: &Partition, base: Offset) {
        if partition.segment(base).is_some() && base < partition.status().log_end {
            self.mark(partition, partition.name_of(base), |_| ());
        }
    }

    /// Closes the active segment if it is damaged, so that it can be deleted without later appends.
    pub fn close_damaged_segment(&self, partition: &Partition) {
        let active = partition.with_state(|state| state.segments().last().map(|segment| segment.base));
        if active.is_some_and(|base| partition.damaged_segment(base).is_some()) {
            partition.state.borrow_mut().roll(self.timestamp_ms());
        }
    }

    /// Marks a segment, or adds to its mark.
    pub(in crate::shard) fn mark_damaged(
        &self,
        partition: &Partition,
        name: SegmentName,
        error: &StorageError,
        add: impl FnOnce(&mut DamagedSegment),
    ) {
        self.mark(partition, name, |mark| {
            if std::mem::take(&mut mark.is_suspected) {
                mark.reason = error.to_string();
            }
            add(mark);
        });
    }

    /// Changes a segment's mark. A new mark starts as suspected.
    fn mark(&self, partition: &Partition, name: SegmentName, change: impl FnOnce(&mut DamagedSegment)) {
        let damage = &self.0.damage;
        change(partition.marks.borrow_mut().entry(name).or_insert_with(|| {
            damage.count.set(damage.count.get() + 1);
            DamagedSegment {
                base: name.base,
                reason: format!("segment {} was damaged before this start", name.base),
                offsets: None,
                is_suspected: true,
                has_failed_reads: false,
                lacking: None,
                awaited: None,
            }
        }));
        damage.partitions.borrow_mut().insert(partition.key);
        damage.marked.wake_all();
    }
}
