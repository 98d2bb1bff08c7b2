//! Removal of old records: by retention, and by DeleteRecords.

use std::rc::Rc;

use crate::{
    error::StorageError,
    format::batch::{BatchHeader, RecordKind},
    host::Host,
    log::{
        SegmentMeta,
        retention::{self, SEGMENTS_AT_ONCE},
    },
    segment::{SegmentFileKind, SegmentName},
    shard::{Shard, partition::Partition, state::Completion},
    types::{Offset, PartitionKey},
};

/// Partitions that retention looks at before other tasks run.
const TURN: usize = 512;

impl<H: Host> Shard<H> {
    /// Moves the log start to `to` (not beyond the high watermark, never back), durably, and
    /// removes the segments wholly below; the active one, too, if `to` is the log end. Returns the
    /// log start then in force.
    ///
    /// # Errors
    /// Any failure of the disk, [`StorageError::InTransfer`] and [`StorageError::Removed`].
    pub async fn delete_records(&self, partition: &Rc<Partition>, to: Offset) -> Result<Offset, StorageError> {
        let status = partition.status();
        if status.durable_end < to && to <= status.high_watermark {
            partition.wait_durable(to).await?;
        }
        loop {
            // Each time: the partition may have moved to another core, or have another leader.
            partition.check_writable()?;
            let (current, log_end, can) = partition.with_state(|s| (s.log_start(), s.log_end(), s.can_start_at(to)));
            if to <= current || !can {
                return Ok(current);
            }
            if to == log_end {
                // The active segment has to be closed to be removed.
                partition.state.borrow_mut().roll(self.timestamp_ms());
            }
            let step = partition.with_state(|s| s.segments().get(SEGMENTS_AT_ONCE).map_or(to, |s| s.base.min(to)));
            let log_start = self.move_log_start(partition, step).await?;
            if log_start >= to {
                return Ok(log_start);
            }
            self.0.host.yield_now().await;
        }
    }

    /// Notes the log start in the journal, and waits until it holds.
    async fn move_log_start(&self, partition: &Rc<Partition>, to: Offset) -> Result<Offset, StorageError> {
        let header = BatchHeader::marker(RecordKind::LogStart, partition.key, to);
        let context = Completion::LogStart {
            partition: Rc::clone(partition),
            to,
        };
        self.append_journal_record(partition, header, context, || {
            let log_start = partition.status().log_start;
            (log_start >= to).then_some(log_start)
        })
        .await
    }

    /// Removes old segments of every partition by its retention settings, unless it
    /// [follows](Partition::set_following), and forgets idle producers.
    pub async fn apply_retention(&self) {
        let producers_now = self.expiry_time_ms(self.0.config.producer_expiration_ms);
        let wall_ms = self.timestamp_ms();
        for (n, partition) in self.partitions().into_iter().enumerate() {
            if n % TURN == TURN - 1 {
                self.0.host.yield_now().await;
            }
            if partition.check_writable().is_err() {
                continue;
            }
            if self.expire_producers(&partition, producers_now) {
                // Its next pass takes them out of checkpoints, too.
                self.0.write_back.add(&partition);
            }
            // Records that a restart has found were appended before now.
            partition.state.borrow_mut().wrote_by(wall_ms);
            if partition.is_following() {
                continue;
            }
            self.warn_of_future_records(&partition, wall_ms);
            while !partition.is_following() {
                let config = partition.config();
                let now = self.expiry_time_ms(config.retention_ms);
                let log_start = retention::new_log_start(&partition.state.borrow(), &config, now);
                let Some(log_start) = log_start else { break };
                match self.delete_records(&partition, log_start).await {
                    Ok(log_start) => {
                        tracing::info!(
                            partition = %partition.key, %log_start,
                            "retention moved the log start"
                        );
                    }
                    Err(StorageError::InTransfer | StorageError::Removed) => break,
                    Err(error) => {
                        tracing::error!(partition = %partition.key, %error, "retention failed");
                        break;
                    }
                }
                self.0.host.yield_now().await;
            }
        }
    }

    /// Logs once that records whose timestamps lie far ahead keep retention from deleting anything.
    fn warn_of_future_records(&self, partition: &Partition, now: i64) {
        let newest = retention::future_timestamp(&partition.state.borrow(), &partition.config(), now);
        let is_new = partition.note_future_records(newest.is_some());
        if let Some(newest) = newest.filter(|_| is_new) {
            tracing::warn!(
                partition = %partition.key, newest_timestamp_ms = newest,
                "a segment holds a record with a timestamp in the future: retention.ms deletes neither it nor what \
                 follows before that time has passed; DeleteRecords does, and message.timestamp.after.max.ms refuses \
                 such records"
            );
        }
    }

    /// Has the files of segments removed that the log has given up.
    pub(in crate::shard) fn remove_segments(&self, partition: &Partition, removed: Vec<SegmentMeta>) {
        let inner = &self.0;
        let unwritten = partition.recent.borrow_mut().segments_removed(&removed);
        partition.unpersisted.borrow_mut().add_extents(unwritten);
        for segment in &removed {
            inner.index_cache.forget(partition.key, segment.base);
            partition.indexes.borrow_mut().forget(segment.base);
            self.remove_segment_files(partition.key, partition.name_of(segment.base));
        }
        partition.state.borrow_mut().forget_removed_generations();
        inner.read_cache.forget(partition.key);
    }

    /// Closes a segment's file, and hands the file and its index to the file reaper.
    pub(in crate::shard) fn remove_segment_files(&self, key: PartitionKey, name: SegmentName) {
        let inner = &self.0;
        inner.files.forget(key, Some(name.base));
        for part in [SegmentFileKind::Segment, SegmentFileKind::Index] {
            inner.reaper.remove_file(&name.path(inner.files.logs(), &key, part));
        }
    }

    /// Whether clients' appends are refused because too little of the disk is free.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.0.disk_space.is_full()
    }

    /// Bytes that are free on the disk, its reserve included.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.0.disk_space.free()
    }

    /// Whether appends to a partition are refused because too little of the disk is free.
    #[must_use]
    pub fn lacks_room(&self, partition: &Partition) -> bool {
        self.0.disk_space.refuses(&partition.config())
    }
}
