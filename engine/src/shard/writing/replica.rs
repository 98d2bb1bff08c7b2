//! What replication needs of a log: batches as they are sent to followers, appends at the offsets
//! that a leader gave, and truncations where a follower's log differs from its leader's.
//!
//! Invariants:
//!
//! - A truncation is durable before the next append.
//! - A log is never truncated below its high watermark, below the end of a cleaned or repaired
//!   segment, or below records that replaced those that compaction removed. The partition goes
//!   offline instead, and the replica is copied again.

use std::{cell::RefCell, path::Path, rc::Rc, time::Duration};

use bytes::Bytes;

use crate::{
    compaction::plan::ClosedSegment,
    error::{AppendError, BatchError, ReadError, StorageError},
    format::{
        batch::{Batch, BatchHeader, HEADER_LEN},
        layout::BLOCK,
    },
    host::Host,
    log::{LogState, SegmentMeta, Truncation},
    recovery::{
        checkpoint::OFFSET_MAX,
        high_watermark_checkpoint::{self, HighWatermarkCheckpoint},
    },
    segment::{Missing, SegmentName, index_path, segment_path},
    shard::{
        Shard,
        partition::{Partition, RecentBatches, SegmentSnapshot},
        reading::{
            read::Room,
            segment_walk::{Walk, WalkItem},
        },
        state::Completion,
        writing::append::AppendSource,
    },
    sync::Permit,
    types::{LeaderEpoch, Offset, PartitionKey, PartitionMap, align_up},
};

/// Payloads from segments are copied below this length, bytes.
const COPIED_MAX: usize = 64 << 10;
/// How long a truncation may fail to read the batches before it until the partition goes offline.
const UNREADABLE_PATIENCE: Duration = Duration::from_secs(60);

impl<H: Host> Shard<H> {
    /// Says whether other nodes have replicas of a partition: then only
    /// [`advance_high_watermark`](Self::advance_high_watermark) moves its high watermark, else that
    /// follows the durable end.
    pub fn set_replicated(&self, partition: &Partition, is_replicated: bool) {
        partition.set_replicated(is_replicated);
        if !is_replicated {
            let end = partition.state.borrow().durable_end();
            self.advance_high_watermark(partition, end);
        }
    }

    /// Moves the high watermark to `to`, or to the durable end if that is lower; it never goes
    /// back.
    pub fn advance_high_watermark(&self, partition: &Partition, to: Offset) {
        let durable_end = partition.state.borrow().durable_end();
        self.commit_up_to(partition, to.min(durable_end));
    }

    /// Moves a leader's high watermark to `to`, which may be past the durable end because other
    /// replicas have made the records durable. Until the journal has them, they are read from memory.
    pub fn commit_up_to(&self, partition: &Partition, to: Offset) {
        let to = to.min(partition.state.borrow().log_end());
        let has_moved = partition.state.borrow_mut().commit_up_to(to);
        if has_moved {
            partition.state.borrow_mut().settle_transactions();
            partition.waits.high_watermark_moved(to);
        }
    }

    /// As [`high_watermark_checkpoint::store`], within the disk's budget.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn store_high_watermarks(
        &self,
        dir: &Path,
        checkpoints: &PartitionMap<HighWatermarkCheckpoint>,
    ) -> Result<(), StorageError> {
        let inner = &self.0;
        let share = inner.disk.for_upkeep();
        high_watermark_checkpoint::store(&inner.host, share, dir, inner.config.shard, checkpoints).await
    }

    /// Batches from the one that holds `offset` to the log end, durable or not, until they are
    /// `max_bytes`; at least one if there is any. Gaps are among them, and none begins before `offset`.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn batches_from(
        &self,
        key: PartitionKey,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Batch>, ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let mut batches = Vec::new();
        let (mut bytes, room) = (0, Room::new(max_bytes, true));
        let visited = self
            .visit_below(key, offset, LogState::log_end, &room, &mut |batch: &Batch| {
                bytes += if batch.header.is_gap() {
                    HEADER_LEN
                } else {
                    batch.payload.len()
                };
                if batches.is_empty() || bytes <= max_bytes {
                    let mut batch = batch.clone();
                    // The follower may have the first of the batches that a gap stands for.
                    if batch.header.is_gap() {
                        batch.header.base_offset = batch.header.base_offset.max(offset);
                    }
                    // A small one would keep the whole chunk in memory until the follower has it.
                    if batch.payload.len() < COPIED_MAX && !partition.is_in_memory(batch.header.base_offset) {
                        batch.payload = Bytes::copy_from_slice(&batch.payload);
                    }
                    batches.push(batch);
                }
                room.taken.set(bytes);
                bytes < max_bytes
            })
            .await;
        match visited {
            // Damage further on is reported to the call that begins there.
            Err(ReadError::Storage(_)) if !batches.is_empty() => {}
            other => other?,
        }
        Ok(batches)
    }

    /// Takes as many of the first batches as fit the queue of appends, and at least one. An empty queue admits an
    /// append of any size, and tiny batches take several times their length in memory.
    #[must_use]
    pub fn take_fitting(&self, batches: &mut Vec<Batch>) -> Vec<Batch> {
        let mut memory = 0;
        let fitting = batches.iter().take_while(|batch| {
            memory += RecentBatches::size_of(batch) as u64;
            memory <= self.0.config.queue_bytes
        });
        let count = fitting.count().max(1);
        match count < batches.len() {
            true => batches.drain(..count).collect(),
            false => std::mem::take(batches),
        }
    }

    /// Appends a leader's batches under its offsets and epochs; the first must begin at the log
    /// end. Returns the new log end. They are durable after [`Partition::wait_durable`] of it.
    ///
    /// # Errors
    /// [`AppendError`]; nothing is appended then.
    pub fn append_replicated(
        &self,
        key: PartitionKey,
        batches: Vec<Batch>,
        permit: Permit,
    ) -> Result<Offset, AppendError> {
        let partition = self.partition(&key).ok_or(AppendError::UnknownPartition(key))?;
        self.check_appendable(&partition, &batches)?;
        let (mut next, mut epoch) =
            partition.with_state(|s| (s.log_end(), s.epochs.latest().unwrap_or(LeaderEpoch::NONE)));
        for Batch { header, payload } in &batches {
            let span = header.last_offset.0.checked_sub(header.base_offset.0);
            let is_next = header.key == key
                && header.base_offset == next
                && header.leader_epoch >= epoch
                && span.is_some_and(|s| (0..=i64::from(i32::MAX)).contains(&s))
                && header.payload_len as usize == payload.len()
                && (!header.is_gap() || payload.is_empty() && header.record_count == 0 && header.producer_id < 0);
            if !is_next {
                return Err(BatchError::Invalid {
                    reason: "a leader's batch does not follow the end of this log",
                }
                .into());
            }
            let actual = crc32c::crc32c(payload);
            if actual != header.payload_crc {
                return Err(BatchError::Crc {
                    stated: header.payload_crc,
                    actual,
                }
                .into());
            }
            (next, epoch) = (header.last_offset + 1, header.leader_epoch);
        }
        Ok(self
            .append_to_log(&partition, batches, permit, AppendSource::Leader)
            .end_offset)
    }

    /// Removes all batches from offset `to` on, where one begins. Nothing may be appended
    /// meanwhile.
    ///
    /// # Errors
    /// [`StorageError::Offline`] if `to` is below the high watermark: all replicas in sync have
    /// acknowledged what would go. The same below a marker that was once below the high watermark,
    /// or below records in favour of which compaction has removed others; only an unclean election can
    /// ask for that. Also [`StorageError::Removed`] and any failure of the disk.
    pub async fn truncate(&self, partition: &Rc<Partition>, to: Offset) -> Result<(), ReadError> {
        partition.check_writable()?;
        let _truncating = partition.begin_truncation();
        // Only committed segments are cleaned or repaired.
        let known = |s: &LogState| s.known_committed_end().max(s.rewritten_end());
        let (high_watermark, log_end) = partition.with_state(|s| (known(s), s.log_end()));
        if to < high_watermark {
            let cause = format!("asked to truncate the log at {to}, below its high watermark {high_watermark}");
            tracing::error!(
                partition = %partition.key,
                "{cause}: refused, the partition is offline"
            );
            partition.take_offline(&cause);
            return Err(StorageError::Offline { cause }.into());
        }
        if to >= log_end {
            return Ok(());
        }
        let last = partition.with_state(|s| s.segments().iter().rfind(|s| s.base < to).copied());
        // A cleaned segment stays whole, and its positions must not be applied to an earlier generation.
        let last = match last.filter(|s| partition.name_of(s.base).generation == 0) {
            Some(segment) => Some(match self.truncated_segment(partition, segment, to).await {
                // A repair would wait for ever until the records from `to` on are committed.
                Err(ReadError::Storage(error))
                    if !error.is_shortage() && partition.damaged_segment(segment.base).is_some() =>
                {
                    self.truncated_behind_damage(partition, segment, to).await?
                }
                kept => kept?,
            }),
            None => None,
        };
        Ok(self
            .append_truncation(partition, Truncation::Truncate { to, last })
            .await?)
    }

    /// Empties the log, which continues at offset `at`: for a follower whose log ends before its
    /// leader's begins, or is empty and is to begin with an earlier batch. Nothing may be appended
    /// meanwhile.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn restart_at(&self, partition: &Rc<Partition>, at: Offset) -> Result<(), StorageError> {
        partition.check_writable()?;
        // A leader chooses the offset, and the next start would refuse a checkpoint with this one.
        if !(Offset(0)..=OFFSET_MAX).contains(&at) {
            let cause = format!("asked to continue the log at {at}, which is no offset");
            partition.take_offline(&cause);
            return Err(StorageError::Offline { cause });
        }
        let _truncating = partition.begin_truncation();
        let cleaned = partition.with_state(|s| s.cleaning.generations().to_vec());
        self.append_truncation(partition, Truncation::Restart { at }).await?;
        for (base, generation) in cleaned {
            self.remove_segment_files(partition.key, SegmentName { base, generation });
        }
        Ok(())
    }

    /// What a segment is without its batches from offset `to` on.
    async fn truncated_segment(
        &self,
        partition: &Rc<Partition>,
        segment: SegmentMeta,
        to: Offset,
    ) -> Result<SegmentMeta, ReadError> {
        if let Some(header) = partition.recent.borrow().last_before(to)
            && header.segment_base == segment.base
            && segment.max_timestamp_offset < to
        {
            return Ok(segment.until(header.segment_end()));
        }
        let snapshot = partition.snapshot(segment);
        // The batches before `to` since the last index entry are enough if the largest timestamp is
        // among them.
        let near = (self.with_index(partition, &snapshot, |index| index.entry_of(to - 1).copied())).await?;
        if let Some(near) = near {
            let kept = self
                .summarize(partition, &snapshot, (near.position, near.offset), to)
                .await?;
            if kept.max_timestamp > near.max_timestamp_before {
                return Ok(kept);
            }
        }
        self.summarize(partition, &snapshot, (BLOCK, segment.base), to).await
    }

    /// As [`truncated_segment`](Self::truncated_segment), for a damaged one. It ends with the last sound
    /// header before `to`: behind that, truncated batches cannot be told from others. If a read error
    /// may be hiding later ones, this fails: they may be the last sound copy. After
    /// [`UNREADABLE_PATIENCE`] the partition goes offline, to be rebuilt from a leader that has them.
    async fn truncated_behind_damage(
        &self,
        partition: &Partition,
        meta: SegmentMeta,
        to: Offset,
    ) -> Result<SegmentMeta, StorageError> {
        // A walk does not see batches in memory.
        self.flush_all().await?;
        partition.check_writable()?;
        let began = self.0.host.uptime();
        let mut walk = Walk::begin(self, partition, ClosedSegment { meta, until: to }, async |_| true).await?;
        let (mut kept, mut lacks_header, mut lacks_end) = (meta.emptied(), false, false);
        while let Some(item) = walk.next(false).await? {
            let header = match item {
                WalkItem::Batch(batch) => Some(batch.header),
                WalkItem::Hole(hole) => hole.header,
            };
            if let Some(header) = header {
                kept.note(&header);
            }
            lacks_end = header.is_none();
            lacks_header |= lacks_end;
        }
        let earlier = partition.unreadable_during.take();
        if let Some(error) = walk.damage.filter(|_| lacks_end && walk.has_failed_io) {
            let now = self.0.host.uptime();
            let earlier = earlier.filter(|(_, last)| began.saturating_sub(*last) < UNREADABLE_PATIENCE);
            let first = earlier.map_or(now, |(first, _)| first);
            if began < first + UNREADABLE_PATIENCE {
                partition.unreadable_during.set(Some((first, now)));
            } else {
                tracing::error!(
                    partition = %partition.key, %to, %error,
                    "the batches before a truncation stay unreadable: the partition is offline; check the disk"
                );
                partition.take_offline(&error.to_string());
            }
            return Err(error);
        }
        // The newest record may be in a hole, and retention must not delete it early.
        if lacks_header && meta.max_timestamp > kept.max_timestamp {
            kept.max_timestamp = meta.max_timestamp;
            kept.max_timestamp_offset = meta.max_timestamp_offset.min(to - 1);
        }
        Ok(kept)
    }

    /// End and largest timestamp of a segment by its batches that stand before offset `to`, from the one
    /// at `start` (position and first offset) on.
    async fn summarize(
        &self,
        partition: &Rc<Partition>,
        segment: &SegmentSnapshot,
        start: (u64, Offset),
        to: Offset,
    ) -> Result<SegmentMeta, ReadError> {
        let mut kept = segment.meta.emptied();
        let note = |header: &BatchHeader| kept.note(header);
        (self.visit_contiguous(partition, segment, start, Some(to), note)).await?;
        Ok(kept)
    }

    /// A number for the next truncation ([`Truncation::number`]).
    pub(in crate::shard) fn number_truncation(&self) -> i64 {
        let number = self.0.truncations.get();
        self.0.truncations.set(number + 1);
        number
    }

    async fn append_truncation(&self, partition: &Rc<Partition>, truncation: Truncation) -> Result<(), StorageError> {
        let removed: Rc<RefCell<Option<Vec<SegmentMeta>>>> = Rc::default();
        let context = Completion::Truncation {
            partition: Rc::clone(partition),
            truncation,
            removed: Rc::clone(&removed),
        };
        let header = truncation.header(partition.key, self.number_truncation());
        // Later batches take the place of truncated ones.
        self.wait_written_directly(partition).await;
        let removed = (self.append_journal_record(partition, header, context, || removed.take())).await?;
        // A pass of write-back that began before may still be writing what was truncated.
        self.0.write_back.wait_pass().await;
        partition.check_here()?;
        (partition.unpersisted.borrow_mut()).written_before_truncation(truncation.log_end());
        self.remove_segments(partition, removed);
        if let Truncation::Truncate { last: Some(last), .. } = truncation {
            self.shorten(partition, last).await?;
        }
        Ok(())
    }

    /// Takes truncated batches off the end of a segment's file. Those in its last block stay: the
    /// base of the next segment tells that they are void.
    async fn shorten(&self, partition: &Partition, segment: SegmentMeta) -> Result<(), StorageError> {
        let files = &self.0.files;
        let path = segment_path(files.logs(), &partition.key, segment.base);
        let file = match files.get(partition.key, segment.base, Missing::Refuse).await {
            Ok(file) => file,
            // Nothing of it was written yet.
            Err(StorageError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        partition.check_here()?;
        file.shorten(align_up(segment.end, BLOCK))
            .await
            .map_err(StorageError::io("truncate", &path))
    }

    /// Truncates the log in memory, once the journal holds the truncation. Returns the segments
    /// that hold nothing any more.
    pub(super) fn apply_truncation(&self, partition: &Rc<Partition>, truncation: &Truncation) -> Vec<SegmentMeta> {
        let removed = partition.state.borrow_mut().truncate(truncation, self.timestamp_ms());
        (self.0.producers.borrow_mut()).count(partition, &partition.state.borrow().producers);
        partition.recent.borrow_mut().truncate(truncation);
        partition.unpersisted.borrow_mut().truncate(truncation);
        partition.direct_writes.borrow_mut().truncated(truncation.log_end());
        partition.truncate_staged(truncation.log_end());
        // Indexes, read positions and cached chunks may name batches that are gone.
        let last = match truncation {
            Truncation::Truncate { last, .. } => last.map(|l| l.base),
            Truncation::Restart { .. } => None,
        };
        let is_unchanged = |base: Offset| removed.iter().all(|s| s.base != base) && Some(base) != last;
        partition.note_truncation();
        partition.truncate_marks(&removed, last);
        partition.indexes.borrow_mut().retain(is_unchanged);
        self.0.index_cache.forget_all(partition.key);
        self.0.read_cache.forget(partition.key);
        if let Some(base) = last {
            let path = index_path(self.0.files.logs(), &partition.key, base);
            self.0.reaper.remove_file(&path);
        }
        self.0.write_back.add(partition);
        removed
    }
}
