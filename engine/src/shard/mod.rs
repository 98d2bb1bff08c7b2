//! One shard: its partitions, its journal, its caches, and the tasks that keep them going.
//!
//! | module | contents |
//! |---|---|
//! | [`writing`] | appends, the group commit, write-back, truncations |
//! | [`reading`] | reads from memory and from segments, lookups by time |
//! | [`upkeep`] | retention, compaction, verification and repair, removal, core transfers |
//! | [`state`], [`partition`] | the state of the shard and of each partition, which all three share |
//!
//! This file opens and closes the shard, and starts its background tasks.
//!
//! Runs on one thread; every borrow of a cell ends before the next await.

mod partition;
mod reading;
mod state;
mod upkeep;
mod writing;

use std::{
    cell::{Cell, RefCell},
    collections::hash_map::Entry,
    rc::Rc,
    time::Duration,
};

use self::state::{
    AppendLine, CleanerTurn, DamageMarks, DiskSpace, FileReaper, FlushTimer, Inner, OutstandingBytes, ProducerShares,
    ReadMemory, RecentMemory, ReplicaRemoval, SmallSegments, Staging, WriteBack,
};
pub use self::{
    partition::{BytesBehind, Partition, PartitionStatus, Traffic, Waits},
    reading::{
        read::Records,
        served::Served,
        time_lookup::{FoundTime, RecordTimes},
    },
    state::{Counters, Shard},
    writing::{
        append::{Appended, Sender},
        mirrored::FetchedBatch,
    },
};
pub use crate::config::ShardConfig;
use crate::{
    device::{Device, DeviceUser, Flow, JournalPlace, Lane, Share},
    error::StorageError,
    format::layout,
    host::{Host, HostFile},
    journal::{Grown, Journal, JournalConfig, Position},
    log::{LogConfig, LogState, retention::ExpiryClock},
    segment::{FileCache, Pace, cache::ReadCache, index_cache::IndexCache},
    sync::{Budget, Permit, Usage, WaitList},
    types::PartitionKey,
};

/// Pause before the journal tries again to get the rest of its files.
const GROW_RETRY: Duration = Duration::from_secs(1);
/// One part in so many of the read cache's bytes is for indexes.
const INDEX_SHARE: usize = 8;

impl<H: Host> Shard<H> {
    /// Opens a shard without partitions ([`add_partition`](Self::add_partition)), and starts its
    /// background tasks. The journal's files are overwritten: what they hold must have been
    /// recovered. It shares `device` with the other shards of its node.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn open(host: H, config: ShardConfig, device: Device) -> Result<Self, StorageError> {
        let journal = Journal::open(
            host.clone(),
            JournalConfig {
                dir: config.journal_dir(),
                shard: config.shard,
                incarnation: config.incarnation,
                slot_bytes: config.journal_slot_bytes,
                slots: config.journal_slots,
                group_bytes_max: crate::journal::group_bytes_max(config.journal_slot_bytes),
            },
        )
        .await?;
        let removed = layout::removed_dir(&config.dir);
        let reaper = FileReaper::open(host.clone(), removed, config.shard, config.incarnation).await?;
        let index_bytes = config.read_cache_bytes / INDEX_SHARE;
        let disk = DeviceUser::new(device);
        let queue = Budget::new(config.queue_bytes);
        let shard = Self(Rc::new(Inner {
            partitions: RefCell::default(),
            recent: RecentMemory::new(queue.nothing()),
            queue,
            append_line: AppendLine::default(),
            outstanding: OutstandingBytes::default(),
            journal,
            oldest_write: Cell::default(),
            staging: Staging::default(),
            write_back: WriteBack::default(),
            small_segments: SmallSegments::default(),
            pace: Pace::on(Rc::clone(&disk)),
            disk_space: DiskSpace::new(&config, &host),
            expiry_clock: Cell::new(ExpiryClock::new(host.now_ms(), host.uptime())),
            clock_stepped: Cell::new(false),
            clock_steps: RefCell::default(),
            notes_append_times: Cell::new(false),
            files: FileCache::new(host.clone(), config.logs_dir(), config.open_files).on(Rc::clone(&disk)),
            disk,
            reaper,
            cleaner: CleanerTurn::default(),
            damage: DamageMarks::default(),
            replica_removal: ReplicaRemoval::default(),
            read_cache: ReadCache::new(config.read_cache_bytes - index_bytes),
            read_memory: ReadMemory::new(config.read_cache_bytes),
            index_cache: IndexCache::new(index_bytes),
            direct_until: Cell::default(),
            is_completing_index: Cell::new(false),
            producers: RefCell::new(ProducerShares::new(config.producers_max, host.uptime())),
            flush_timer: FlushTimer::default(),
            offline_cause: RefCell::default(),
            went_offline: WaitList::default(),
            is_closing: Cell::new(false),
            truncations: Cell::new(i64::from(config.shard.0) << 32),
            counters: Counters::default(),
            host,
            config,
        }));
        shard.start_tasks();
        Ok(shard)
    }

    fn start_tasks(&self) {
        let host = &self.0.host;
        let shard = self.clone();
        host.spawn_background(async move { shard.write_back_loop().await });
        let shard = self.clone();
        host.spawn_background(async move {
            let is_closing = || shard.0.is_closing.get();
            while !is_closing() {
                shard.0.reaper.remove_next(is_closing).await;
                shard.0.check_disk_space();
            }
        });
        let shard = self.clone();
        host.spawn_background(async move { shard.grow_journal().await });
    }

    /// Allocates the journal's files but the first, which [`open`](Self::open) has made.
    async fn grow_journal(&self) {
        let inner = &self.0;
        let mut is_logged = false;
        while !inner.is_closing.get() {
            // With one file the journal stops when that is full, and so do metadata and deletions.
            let room = match inner.journal.files() {
                // No space is kept free on a file system without segments. If its free space is
                // unknown, the write finds out.
                _ if inner.disk.device.journal_place() != JournalPlace::SameFileSystem => {
                    inner.host.free_space(&inner.config.journal_dir()).unwrap_or(u64::MAX)
                }
                ..2 => inner.disk_space.free(),
                _ => inner.disk_space.for_clients(),
            };
            // A journal that lacks files is soon full, as one whose write-back lags.
            let share = Share::Journals(&inner.disk, Flow::WriteBack);
            let reason = match inner.journal.grow(share, room).await {
                Ok(Grown::Complete) => return,
                Ok(Grown::Partly) => continue,
                Ok(Grown::DiskFull) => "the disk has no room for more".to_owned(),
                Err(error) => error.to_string(),
            };
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    shard = %inner.config.shard,
                    reason,
                    "the journal stays smaller than configured; it is tried again every second"
                );
            }
            inner.host.sleep(GROW_RETRY).await;
        }
    }

    /// The task that writes the journal, to be run with the priority of the foreground. Ends when
    /// the journal has failed.
    pub async fn run_commits(&self) {
        self.commit_loop().await;
    }

    /// Takes in a partition: a new one, or one that recovery brought back.
    pub fn add_partition(&self, state: LogState, config: LogConfig) {
        let key = state.key;
        if let Entry::Vacant(vacant) = self.0.partitions.borrow_mut().entry(key) {
            let partition = vacant.insert(Rc::new(Partition::new(state, config)));
            if let Some(cause) = &*self.0.offline_cause.borrow() {
                partition.take_offline(cause);
            }
            self.limit_producers(partition, None);
        }
    }

    /// A partition of this shard.
    #[must_use]
    pub fn partition(&self, key: &PartitionKey) -> Option<Rc<Partition>> {
        self.0.partitions.borrow().get(key).cloned()
    }

    /// All partitions of this shard.
    #[must_use]
    pub fn partitions(&self) -> Vec<Rc<Partition>> {
        self.0.partitions.borrow().values().cloned().collect()
    }

    /// Waits for room in the queue of appends, in the order of the calls.
    pub async fn admit(&self, bytes: usize) -> Permit {
        self.0.queue.acquire(bytes as u64).await
    }

    /// Counters since the shard was opened.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.0.counters
    }

    /// Bytes of the journal in use, and its size.
    #[must_use]
    pub fn journal_usage(&self) -> (u64, u64) {
        self.0.journal.usage()
    }

    /// The parts of the shard's memory: appends that wait for the disk, recent batches, the read
    /// cache.
    #[must_use]
    pub fn memory(&self) -> [Usage; 3] {
        let config = &self.0.config;
        let usage = |used: usize, limit: usize| Usage {
            used: used as u64,
            limit: limit as u64,
        };
        [
            self.0.queue.usage(),
            usage(self.0.recent.bytes(), config.recent_bytes),
            usage(self.0.read_cache.held(), config.read_cache_bytes),
        ]
    }

    /// The failure that took the whole shard offline, if one did.
    #[must_use]
    pub fn offline_cause(&self) -> Option<String> {
        self.0.offline_cause.borrow().clone()
    }

    /// Waits until the whole shard is offline.
    pub async fn wait_offline(&self) {
        let is_offline = || self.check_healthy().is_err().then_some(());
        self.0.went_offline.wait(is_offline).await;
    }

    /// # Errors
    /// [`StorageError::Offline`] once the journal has failed.
    fn check_healthy(&self) -> Result<(), StorageError> {
        match &*self.0.offline_cause.borrow() {
            Some(cause) => Err(StorageError::Offline { cause: cause.clone() }),
            None => Ok(()),
        }
    }

    /// The first cause stays.
    fn take_offline(&self, cause: &StorageError) {
        if self.check_healthy().is_err() {
            return;
        }
        tracing::error!(
            shard = %self.0.config.shard,
            error = %cause,
            "the shard is offline: its journal failed; restart the broker after the disk is repaired"
        );
        *self.0.offline_cause.borrow_mut() = Some(cause.to_string());
        for partition in self.partitions() {
            partition.take_offline(&cause.to_string());
        }
        self.abandon_staging();
        // Appends that wait for room in the queue are refused instead of waiting for ever.
        self.0.journal.give_up(|_| true);
        self.0.write_back.wake();
        self.0.small_segments.wake();
        self.0.replica_removal.wake();
        self.0.went_offline.wake_all();
    }

    /// Writes to a file of the caller's within the disk's budget. `position` is at the start of a block, and the last
    /// block is padded with zeros.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn write_file(&self, file: &H::File, mut position: u64, mut bytes: &[u8]) -> std::io::Result<()> {
        let host = &self.0.host;
        while !bytes.is_empty() {
            let piece = self
                .0
                .disk
                .for_upkeep()
                .piece(host, Lane::Bulk, bytes.len() as u64)
                .await;
            let (first, rest) = bytes.split_at(piece.bytes as usize);
            let mut buffer = host.buffer(first.len().next_multiple_of(layout::BLOCK as usize));
            buffer[..first.len()].copy_from_slice(first);
            buffer[first.len()..].fill(0);
            piece.run(file.write_at(buffer, position)).await?;
            position += first.len() as u64;
            bytes = rest;
        }
        Ok(())
    }

    /// Writes everything to segments and a checkpoint, so that the next start has nothing to
    /// replay but what is appended meanwhile.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn close(&self) -> Result<(), StorageError> {
        self.0.cleaner.stop();
        self.stop_staging();
        self.wait_all_purged().await;
        match self.flush_all().await {
            Err(error) if error.is_disk_full() => {
                // A full journal leaves staged batches in the memory journal, for the next start.
                let has_all_staged = self.0.staging.is_empty();
                self.0.journal.flush().await?;
                if has_all_staged {
                    self.remove_memory_journal().await?;
                }
                tracing::warn!(
                    shard = %self.0.config.shard,
                    %error,
                    "the disk is full: what is not in segments stays in the journal, and is written at the next start"
                );
            }
            Err(error) => return Err(error),
            Ok(()) => self.remove_memory_journal().await?,
        }
        self.store_active_indexes().await;
        self.shorten_active_segments().await;
        self.remove_deleted().await;
        self.0.is_closing.set(true);
        self.0.write_back.wake();
        self.0.small_segments.wake();
        self.0.reaper.wake();
        Ok(())
    }

    /// Once a second, for as long as the shard lives: free space, expiry of producers and retention.
    pub async fn run_housekeeping(&self) {
        let inner = &self.0;
        let retention_check = (inner.config.retention_check.as_millis() as u64).div_ceil(1_000).max(1);
        let mut round = 0_u64;
        while !inner.is_closing.get() {
            inner.host.sleep(Duration::from_secs(1)).await;
            inner.check_disk_space();
            inner.write_back.want_for_large(inner.is_journal_apart());
            // Notices when the clock steps, however seldom retention runs.
            self.settled_ms();
            // The next start gives each partition to the shard whose checkpoint names it: there has
            // to be one soon.
            if round == 0
                && inner.write_back.replay_from() == Position::START
                && let Err(error) = self.checkpoint_again().await
            {
                tracing::warn!(shard = %inner.config.shard, %error, "no checkpoint could be stored");
            }
            round += 1;
            if round.is_multiple_of(retention_check) {
                self.apply_retention().await;
            }
        }
    }
}
