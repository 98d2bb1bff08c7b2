//! The indexes of segments: in memory while appends go on, then in files; made from the segment
//! where neither knows enough.
//!
//! The active segment's index is written to its file as the segment grows, so that after a crash
//! only the rest has to be read again. It never names batches that the last checkpoint does not:
//! those may be lost in a crash, and others stand there afterwards.

use std::rc::Rc;

use crate::{
    device::Share,
    error::ReadError,
    format::{
        batch::{self, BatchHeader},
        layout::BLOCK,
    },
    host::Host,
    segment::{
        SegmentFileKind,
        cursor::{Expected, SegmentCursor},
        index::{INTERVAL, IndexEntry, SegmentIndex},
        index_path,
    },
    shard::{
        Shard,
        partition::{Partition, SegmentSnapshot},
    },
    types::Offset,
};

/// Entries from which on the index of an active segment is stored; a shorter one is quickly
/// rebuilt.
const ACTIVE_INDEX_MIN: usize = 8;
/// How often the index of a segment is stored, about, while the segment fills.
const STORED_PER_SEGMENT: u64 = 16;
/// Indexes of active segments stored by one pass of write-back; others wait for the next.
const STORED_AT_ONCE: usize = 64;

impl<H: Host> Shard<H> {
    /// Asks the index of a segment; loads or makes it if it is not in memory.
    pub(in crate::shard) async fn with_index<T>(
        &self,
        partition: &Rc<Partition>,
        segment: &SegmentSnapshot,
        query: impl Fn(&SegmentIndex) -> T,
    ) -> Result<T, ReadError> {
        // An index begun after a restart lacks the front of its segment. Only that is read from the
        // segment: the batches after it may not be there yet.
        let start_of = |index: &mut SegmentIndex| (index.complete_from, index.first().map(|entry| entry.offset));
        let start = partition.indexes.borrow_mut().get_mut(segment.meta.base).map(start_of);
        let end = partition.offset_after(&segment.meta);
        if let Some((from, first_offset)) = start {
            let front = match from > BLOCK {
                true => Some(self.index_below(partition, segment, from, first_offset).await?),
                false => None,
            };
            // It may have been stored meanwhile.
            if let Some(index) = partition.indexes.borrow_mut().get_mut(segment.meta.base) {
                if let Some(front) = front.filter(|_| index.complete_from == from) {
                    index.prepend(front);
                }
                return Ok(query(index));
            }
        }
        // An index that was built before the segment's last appends may lack aborted transactions.
        if let Some(index) = self.0.index_cache.get(partition.key, segment.meta.base)
            && index.made_until >= segment.meta.end
        {
            return Ok(query(&index));
        }
        let mut index = self.index_below(partition, segment, segment.meta.end, end).await?;
        index.made_until = segment.meta.end;
        let index = Rc::new(index);
        // After a truncation it may name batches that are gone.
        if partition.truncations() == segment.truncations && !partition.is_removed() {
            (self.0.index_cache).insert(partition.key, segment.meta.base, Rc::clone(&index));
        }
        Ok(query(&index))
    }

    /// The index of a segment's batches below position `until`: from its file, from the segment
    /// behind that, and from batches in memory that may not be in the segment yet.
    ///
    /// `end` is the offset after those batches. Without it zeroed ones at the end would pass for unused
    /// blocks, and an index that lacks an abort marker has aborted records served as committed.
    async fn index_below(
        &self,
        partition: &Rc<Partition>,
        segment: &SegmentSnapshot,
        until: u64,
        end: Option<Offset>,
    ) -> Result<SegmentIndex, ReadError> {
        let (mut index, mut start) = (SegmentIndex::new(BLOCK), (BLOCK, segment.meta.base));
        let name = partition.name_of(segment.meta.base);
        let path = name.path(self.0.files.logs(), &partition.key, SegmentFileKind::Index);
        let memory = self.0.read_memory.for_load().await;
        let share = Share::Segments(&self.0.disk, self.0.disk.flow_of(partition.key.topic));
        let stored = SegmentIndex::load_within(&self.0.host, share, &path).await;
        drop(memory);
        if let Some(mut stored) = stored {
            stored.forget_from(until);
            if let Some(last) = stored.last().copied() {
                let is_closed = partition.closed_end(segment.meta.base) == Some(until);
                // The batches from the last entry on add no index entry, but may be abort markers.
                let next_abort = partition.with_state(|s| s.transactions.next_abort(last.offset, Offset::MAX));
                if is_closed && until <= last.position + INTERVAL && next_abort.is_none() {
                    return Ok(stored);
                }
                if self.has_batch_at(partition, segment, last).await? {
                    (index, start) = (stored, (last.position, last.offset));
                }
            }
        }
        let note = |header: &BatchHeader| index.note(header);
        (self.visit_contiguous(partition, &segment.until(until), start, end, note)).await?;
        Ok(index)
    }

    /// Whether a batch stands where an entry says. A power cut may have brought back an index from
    /// before a truncation.
    async fn has_batch_at(
        &self,
        partition: &Rc<Partition>,
        segment: &SegmentSnapshot,
        entry: IndexEntry,
    ) -> Result<bool, ReadError> {
        let base = segment.meta.base;
        let is_it = |h: &BatchHeader| (h.segment_position, h.base_offset) == (entry.position, entry.offset);
        {
            let recent = partition.recent.borrow();
            let first = recent.of_segment(base).next();
            if first.is_some_and(|first| first.segment_position <= entry.position) {
                return Ok(recent.of_segment(base).any(is_it));
            }
        }
        if entry.position + batch::HEADER_LEN as u64 > segment.meta.end {
            return Ok(false);
        }
        let bytes = self
            .read_bytes(partition, segment, entry.position, batch::HEADER_LEN, None)
            .await?;
        let mut cursor = SegmentCursor::new(partition.key, &segment.meta, entry.position, Expected::At(entry.offset));
        Ok(matches!(cursor.parse(&bytes), Ok(Some(_))))
    }

    /// Stores the indexes of closed segments, and of active ones that have grown by much, as of the
    /// checkpoint that was just stored. One that cannot be stored is rebuilt when it is needed.
    pub(in crate::shard) async fn store_indexes(&self, partitions: &[Rc<Partition>]) {
        let mut active_left = STORED_AT_ONCE;
        for partition in partitions {
            let Some((active_base, end)) = partition.unpersisted.borrow().in_segments().active_end() else {
                continue;
            };
            let closed = partition.indexes.borrow_mut().take_closed_below(active_base);
            for (base, index) in closed {
                self.store_index(partition, base, &index).await;
            }
            if active_left > 0 {
                active_left -= usize::from(self.store_active_index(partition, active_base, end).await);
            }
        }
    }

    /// Stores the index of the active segment as far as position `end`, if it has grown by much
    /// since the last time; returns whether it did.
    async fn store_active_index(&self, partition: &Rc<Partition>, base: Offset, end: u64) -> bool {
        let grown = end.saturating_sub(partition.indexes.borrow().stored_end());
        let much = (partition.config().segment_bytes / STORED_PER_SEGMENT).max(ACTIVE_INDEX_MIN as u64 * INTERVAL);
        if grown < much {
            return false;
        }
        let mut index = match partition.indexes.borrow().active() {
            Some((b, index)) if *b == base => index.clone(),
            // Another segment takes appends by now.
            _ => return false,
        };
        if index.complete_from > BLOCK {
            self.complete_index(partition, base);
            return false;
        }
        index.forget_from(end);
        partition.indexes.borrow_mut().set_stored_end(end);
        self.store_index(partition, base, &index).await;
        true
    }

    /// Has the front of an active segment's index made, for one partition at a time; the next pass
    /// finds it whole.
    fn complete_index(&self, partition: &Rc<Partition>, base: Offset) {
        let segment = partition.state.borrow().segments().last().copied();
        let Some(segment) = segment.filter(|s| s.base == base).map(|s| partition.snapshot(s)) else {
            return;
        };
        if self.0.is_completing_index.replace(true) {
            return;
        }
        let (shard, partition) = (self.clone(), Rc::clone(partition));
        self.0.host.spawn_background(async move {
            // A read meets the same failure, and reports it.
            let _ = shard.with_index(&partition, &segment, |_| ()).await;
            shard.0.is_completing_index.set(false);
        });
    }

    async fn store_index(&self, partition: &Partition, base: Offset, index: &SegmentIndex) {
        let path = index_path(self.0.files.logs(), &partition.key, base);
        let truncations = partition.truncations();
        let stored = index
            .store(&self.0.host, self.0.pace.share(), &path, partition.key, base)
            .await;
        // One that a reader made before may lack the last batches.
        self.0.index_cache.forget(partition.key, base);
        if let Err(error) = stored
            && !partition.is_removed()
        {
            tracing::warn!(
                partition = %partition.key,
                %error,
                "an index could not be stored; it is made anew when it is needed"
            );
        }
        if partition.is_removed() || partition.truncations() != truncations || partition.segment(base).is_none() {
            // Its batches were removed while it was written.
            self.0.reaper.remove_file(&path);
        }
    }

    /// Called at a clean stop: stores the indexes of active segments for the next start.
    pub(in crate::shard) async fn store_active_indexes(&self) {
        for partition in self.partitions() {
            let active = partition.indexes.borrow().active().cloned();
            let checkpointed = partition.unpersisted.borrow().in_segments().active_end();
            // Thousands of small files would only delay the stop.
            if let Some((base, mut index)) = active
                && index.len() >= ACTIVE_INDEX_MIN
                && index.complete_from <= BLOCK
                && let Some((_, end)) = checkpointed.filter(|(b, _)| *b == base)
            {
                index.forget_from(end);
                self.store_index(&partition, base, &index).await;
            }
        }
    }
}
