//! Write-back: moves batches from memory to segments, so that the journal's files can be used again
//! and memory given back.
//!
//! A pass writes every partition that has batches only in the journal, flushes each segment
//! touched, stores a checkpoint, and only then releases the journal's files behind it. It never
//! waits for room in the journal, which may be waiting for the pass.

mod carry_forward;
mod spread;

use std::{hint, mem::MaybeUninit, rc::Rc, sync::Arc, time::Duration};

use futures_lite::future;

use crate::{
    error::StorageError,
    format::batch::Batch,
    host::Host,
    journal::Position,
    log::LogState,
    recovery::checkpoint::{self, Captured, Name},
    segment::{Writer, segment_path},
    shard::{Shard, partition::Partition, writing::segment_writes::segment_failed},
    sync::concurrently,
    types::Offset,
};

/// Pause after a pass that failed, or carried batches forward.
const RETRY: Duration = Duration::from_secs(1);
/// Partitions written side by side while appends go on: each may have a flush in the disk's queue,
/// and the journal's own waits behind them.
const PARTITIONS_AT_ONCE: usize = 2;
/// The same where one [`Host::sync_all`] flushes them later: only their writes are in the disk's
/// queue.
const PARTITIONS_AT_ONCE_UNFLUSHED: usize = 8;
/// The same where nothing else is left to do, or appends wait for room in the journal.
const PARTITIONS_AT_ONCE_HURRIED: usize = 16;
/// Partitions made durable by one [`Host::sync_all`]: the file system's own writes for them go out
/// at once, and the journal's next write queues behind them.
const SYNC_ALL_MAX: usize = 64;
/// Unwritten batches of a partition whose list takes some twenty pages.
const TOUCHED_BATCHES_MIN: usize = 512;

/// What a pass wrote of one partition.
struct WrittenPartition {
    batches: Vec<Batch>,
    /// Everything below is in segments.
    end: Offset,
    /// The log as of then.
    captured: Captured,
    /// How many of the partition's markers that includes.
    markers: usize,
}

impl<H: Host> Shard<H> {
    /// Runs passes as they are wanted, until the shard closes or is offline.
    pub(in crate::shard) async fn write_back_loop(&self) {
        let inner = &self.0;
        let mut last_began = inner.host.uptime();
        loop {
            inner.write_back.wait_wanted(|| inner.is_closing.get()).await;
            if inner.is_closing.get() || self.check_healthy().is_err() {
                // No append may wait for a pass any more.
                return self.trim_recent();
            }
            let now = inner.host.uptime();
            let since_last = now - std::mem::replace(&mut last_began, now);
            let is_hurried = inner.journal.is_tight() || inner.recent.is_overflowing();
            let result = self.spread(self.run_pass(is_hurried), since_last).await;
            // What was appended meanwhile may have filled the journal or the memory; then no append
            // will come that would ask again.
            let is_wanted = inner.journal.wants_write_back(inner.write_back.len()) || inner.small_segments.wants_pass();
            inner.write_back.set_wanted(is_wanted || inner.recent.is_overflowing());
            match result {
                Ok(false) => {}
                // What failed partitions have may alone be enough to ask for the next pass, and for
                // one after that. That pass needs room in the journal for it once more.
                Ok(true) => future::or(inner.host.sleep(RETRY), inner.journal.wait_half_full()).await,
                Err(error) => {
                    if error.is_disk_full() {
                        inner.disk_space.set_blocked(true);
                        self.trim_recent();
                        tracing::error!(
                            shard = %inner.config.shard,
                            %error,
                            "write-back waits for free space on the disk"
                        );
                    } else {
                        tracing::error!(
                            shard = %inner.config.shard,
                            %error,
                            "write-back failed and is tried again in a second"
                        );
                    }
                    inner.host.sleep(RETRY).await;
                    inner.check_disk_space();
                    inner.write_back.set_wanted(true);
                }
            }
        }
    }

    /// Everything appended before the call is in segments, with a checkpoint, when it returns.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn flush_all(&self) -> Result<(), StorageError> {
        self.check_healthy()?;
        self.run_pass(true).await.map(|_| ())
    }

    /// Stores a checkpoint with a partition's state as it is now. Callers that wait together share a pass.
    pub(in crate::shard) async fn checkpoint_partition(&self, partition: &Rc<Partition>) -> Result<(), StorageError> {
        self.0.write_back.add(partition);
        let pass = async {
            if partition.unpersisted.borrow().is_listed() {
                self.0.small_segments.after(self.pass(false)).await?;
            }
            Ok(())
        };
        self.0.write_back.alone(pass).await
    }

    /// Runs a pass, alone. Returns whether it, or passes before it that failed, carried something
    /// forward.
    pub(in crate::shard) async fn run_pass(&self, is_hurried: bool) -> Result<bool, StorageError> {
        let pass = self.0.small_segments.after(self.pass(is_hurried));
        self.0.write_back.alone(pass).await
    }

    /// Stores the last pass's checkpoint again, with the partitions that are here now.
    pub(in crate::shard) async fn checkpoint_again(&self) -> Result<(), StorageError> {
        let write_back = &self.0.write_back;
        let store = async { self.store_checkpoint(write_back.replay_from()).await };
        write_back.alone(store).await
    }

    async fn pass(&self, is_hurried: bool) -> Result<bool, StorageError> {
        let inner = &self.0;
        self.check_healthy()?;
        inner.counters.writebacks.set(inner.counters.writebacks.get() + 1);
        let began = inner.journal.written();
        inner.write_back.is_writing.set(true);
        let partitions = inner.write_back.take();
        let mut failed = None;
        // These first, while the journal has room for them.
        let is_offline = |partition: &&Rc<Partition>| !partition.is_removed() && partition.check_healthy().is_err();
        let (offline, healthy): (Vec<_>, Vec<_>) = partitions.iter().partition(is_offline);
        for partition in offline {
            partition.unpersisted.borrow_mut().unlist();
            self.carry_forward(partition, began);
        }
        for some in healthy.chunks(SYNC_ALL_MAX) {
            failed = self.write_partitions(some, is_hurried, began).await.or(failed);
        }
        if let Some(error) = failed {
            return Err(error);
        }
        let carried_from = self.wait_carried().await?;
        let replay_from = inner.journal.group_after(carried_from.unwrap_or(began));
        if inner.is_journal_apart() {
            // Then only an older snapshot of the journal ends before the checkpoint's position.
            (inner.flush_journal().await).inspect_err(|error| self.take_offline(error))?;
        }
        self.store_checkpoint(replay_from).await?;
        inner.write_back.carried.from.set(None);
        // The next pass needs as much once more.
        inner.journal.reserve(inner.write_back.carried.bytes.take());
        inner.journal.release(replay_from);
        inner.write_back.is_writing.set(false);
        inner.disk_space.set_blocked(false);
        inner.check_disk_space();
        self.trim_recent();
        self.store_indexes(&partitions).await;
        Ok(carried_from.is_some())
    }

    /// Writes partitions and makes them durable; what cannot be written is carried forward, behind
    /// `began`. Returns the error if the disk is full or there were no file descriptors: then the
    /// pass is tried again.
    async fn write_partitions(
        &self,
        some: &[&Rc<Partition>],
        is_hurried: bool,
        began: Position,
    ) -> Option<StorageError> {
        let sync_all = some.len() >= self.0.config.sync_all_min;
        // One partition's files are flushed while another's are written: many small ones would
        // otherwise take a flush each, one after the other.
        let results = concurrently(
            match (is_hurried, sync_all) {
                (true, _) => PARTITIONS_AT_ONCE_HURRIED,
                (false, true) => PARTITIONS_AT_ONCE_UNFLUSHED,
                (false, false) => PARTITIONS_AT_ONCE,
            },
            some.iter().map(|partition| async move {
                partition.unpersisted.borrow_mut().unlist();
                partition.check_here()?;
                let written = self.write_partition(partition, sync_all).await;
                self.0.host.yield_now().await;
                written
            }),
        )
        .await;
        let journal = &self.0.journal;
        let flushed = journal.flushed();
        if sync_all && let Err(source) = self.0.disk.sync_all(&self.0.host, journal.is_tight()).await {
            let error = StorageError::io("sync", self.0.files.logs())(source);
            // Large batches of other partitions may be among the writes that it has lost.
            let all = self.partitions();
            let others = (all.iter()).filter(|p| p.direct_writes.borrow().is_writing_below(Offset::MAX));
            for partition in some.iter().copied().chain(others) {
                segment_failed(partition, &error);
            }
            if let Err(lost) = journal.sync_all_failed(flushed, &error) {
                self.take_offline(&lost);
            }
        }
        let mut failed = None;
        for (partition, result) in some.iter().zip(results) {
            if partition.is_removed() {
                continue;
            }
            // Also if it was written: the failed flush of a large batch may have lost that.
            if partition.check_healthy().is_err() {
                self.carry_forward(partition, began);
                continue;
            }
            match result {
                Ok(written) => self.finish_partition(partition, written),
                Err(error) => {
                    self.0.write_back.add(partition);
                    failed = Some(error);
                }
            }
        }
        failed
    }

    /// Writes what a partition has in memory; it counts as written once it is flushed and
    /// [`finish_partition`](Self::finish_partition) was called.
    async fn write_partition(
        &self,
        partition: &Rc<Partition>,
        flush_later: bool,
    ) -> Result<WrittenPartition, StorageError> {
        let mut batches = self.room_for_unwritten(partition).await;
        partition.check_here()?;
        partition.check_healthy()?;
        // Later appends begin in a block of their own, so that no block is written twice.
        let (end, captured) = {
            let mut state = partition.state.borrow_mut();
            state.close_block();
            (state.log_end(), Captured::of(&state))
        };
        let markers = partition.unpersisted.borrow().markers().len();
        self.wait_written_unless_full(partition, end).await?;
        partition.check_healthy()?;
        // Batches that the journal has not seen yet are written, too: being durable early does no
        // harm.
        {
            let recent = partition.recent.borrow();
            let unwritten = recent.unwritten_from(partition.unpersisted.borrow().written_end());
            batches.extend(unwritten.take_while(|b| b.header.base_offset < end).cloned());
        }
        self.write_to_segments(partition, &batches, Writer::of_write_back(&self.0.pace), flush_later)
            .await?;
        Ok(WrittenPartition {
            batches,
            end,
            captured,
            markers,
        })
    }

    /// An empty list with room for a partition's unwritten batches. A helper thread touches a long list
    /// first, because its page faults would stall the shard (kernel-notes.md#page-faults).
    async fn room_for_unwritten(&self, partition: &Partition) -> Vec<Batch> {
        let written_end = partition.unpersisted.borrow().written_end();
        let count = partition.recent.borrow().unwritten_from(written_end).count();
        if count < TOUCHED_BATCHES_MIN {
            return Vec::with_capacity(count);
        }
        let touched = move || {
            // The eighth is for appends that arrive meanwhile.
            let mut room = hint::black_box(Vec::with_capacity(count + count / 8));
            room.spare_capacity_mut().fill_with(MaybeUninit::zeroed);
            room
        };
        self.0.host.spawn_blocking(touched).await
    }

    fn finish_partition(&self, partition: &Partition, written: WrittenPartition) {
        self.mark_written(partition, &written.batches);
        let mut unpersisted = partition.unpersisted.borrow_mut();
        unpersisted.persisted(written.captured, written.end, written.markers);
    }

    pub(in crate::shard) async fn store_checkpoint(&self, replay_from: Position) -> Result<(), StorageError> {
        let inner = &self.0;
        // After a failure of the journal passes did not write what this checkpoint would give up.
        self.check_healthy()?;
        let mut partitions: Vec<Arc<Captured>> = (self.partitions().iter())
            .map(|p| Arc::clone(p.unpersisted.borrow().in_segments()))
            .collect();
        let removed = inner.replica_removal.purged_without(&inner.partitions.borrow());
        partitions.extend(
            removed
                .into_iter()
                .map(|key| Arc::new(Captured::of(&LogState::new(key)))),
        );
        let name = Name::Shard {
            incarnation: inner.config.incarnation,
            shard: inner.config.shard,
        };
        let dir = inner.config.checkpoint_dir();
        // The names of these files are durable, so recovery may insist on them.
        let journal_files = inner.journal.files() as u32;
        let share = inner.pace.share();
        checkpoint::store(&inner.host, share, &dir, name, replay_from, journal_files, partitions).await?;
        inner.write_back.set_replay_from(replay_from);
        Ok(())
    }

    /// Called at a clean stop: takes off what segments were lengthened ahead of writes that never
    /// came. Appends may go on; a segment that large batches are being written to stays longer.
    pub(in crate::shard) async fn shorten_active_segments(&self) {
        // Nothing may be written behind the end of a segment while its file is cut off there.
        let shortened = async {
            for partition in self.partitions() {
                let active = partition.state.borrow().segments().last().copied();
                if let Some(segment) = active
                    && !partition.is_removed()
                    && let Some(file) = self.0.files.opened(partition.key, segment.base)
                    && file.has_room_beyond(segment.end)
                    && partition.direct_writes.borrow_mut().pause()
                {
                    let path = segment_path(self.0.files.logs(), &partition.key, segment.base);
                    self.give_back_room(&file, &path, segment.end).await;
                    self.start_direct_writes(&partition);
                }
            }
        };
        self.0.write_back.alone(shortened).await;
    }
}
