//! The state of a shard, which reading, writing and upkeep share. Each part is in a file of its
//! own, with the methods that concern only that part.

mod append_line;
mod cleaner_turn;
mod clock;
mod completion;
mod damage_marks;
mod disk_space;
mod file_reaper;
mod flush_timer;
mod outstanding;
mod producer_shares;
mod read_memory;
mod recent_memory;
mod replica_removal;
mod small_segments;
mod staging;
mod write_back_schedule;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

pub(super) use self::{
    append_line::AppendLine, cleaner_turn::CleanerTurn, completion::Completion, damage_marks::DamageMarks,
    disk_space::DiskSpace, file_reaper::FileReaper, flush_timer::FlushTimer, outstanding::OutstandingBytes,
    producer_shares::ProducerShares, read_memory::ReadMemory, recent_memory::RecentMemory,
    replica_removal::ReplicaRemoval, small_segments::SmallSegments, staging::Staging, write_back_schedule::WriteBack,
};
use crate::{
    config::ShardConfig,
    delays::Delays,
    device::{DeviceUser, DiskTurn, Flow, JournalPlace, Lane},
    error::StorageError,
    host::Host,
    journal::Journal,
    latencies::Latencies,
    log::{SharedClockSteps, retention::ExpiryClock},
    segment::{FileCache, Pace, cache::ReadCache, index_cache::IndexCache},
    shard::partition::Partition,
    sync::{Budget, WaitList},
    types::PartitionMap,
};

/// How long background work that never waits leaves the thread to others, now and then.
pub(super) const PAUSE: Duration = Duration::from_millis(1);
/// Bytes of memory given back before other tasks have their turn: the kernel takes 80 us for a MiB.
pub(super) const FREED_AT_ONCE: usize = 1 << 20;

/// Counters of a shard since it was opened.
#[derive(Default, Debug)]
pub struct Counters {
    /// Groups written to the journal.
    pub groups: Cell<u64>,
    /// Batches appended.
    pub batches: Cell<u64>,
    /// Bytes of payload appended.
    pub bytes_in: Cell<u64>,
    /// Bytes of batches that producers have appended.
    pub produced_bytes: Cell<u64>,
    /// Records that producers have appended.
    pub produced_records: Cell<u64>,
    /// Bytes of batches that were read for consumers.
    pub read_bytes: Cell<u64>,
    /// Batches that went straight to segments.
    pub direct_batches: Cell<u64>,
    /// Batches that were copied to the memory journal.
    pub staged_batches: Cell<u64>,
    /// Passes of write-back.
    pub writebacks: Cell<u64>,
    /// Reads served from memory.
    pub memory_reads: Cell<u64>,
    /// Reads served from segments.
    pub segment_reads: Cell<u64>,
    /// Time that the journal takes to write a group, and to flush it if it must.
    pub journal_writes: Latencies,
    /// The last of these that took long.
    pub journal_delays: Delays,
}

pub(super) struct Inner<H: Host> {
    pub host: H,
    pub config: ShardConfig,
    pub partitions: RefCell<PartitionMap<Rc<Partition>>>,
    /// Appends that wait for the disk, in bytes.
    pub queue: Rc<Budget>,
    pub append_line: AppendLine,
    pub outstanding: OutstandingBytes,
    pub journal: Journal<H, Completion>,
    /// When the oldest journal write in flight was submitted ([`Host::uptime`]).
    pub oldest_write: Cell<Option<Duration>>,
    pub disk: Rc<DeviceUser>,
    pub staging: Staging,
    pub recent: RecentMemory,
    pub write_back: WriteBack,
    pub small_segments: SmallSegments,
    /// Of write-back's writes.
    pub pace: Pace,
    pub disk_space: DiskSpace,
    pub expiry_clock: Cell<ExpiryClock>,
    /// The wall clock was set forward, and does not count yet.
    pub clock_stepped: Cell<bool>,
    /// The times that add nothing to an age. The shards of a node share them.
    pub clock_steps: RefCell<Arc<SharedClockSteps>>,
    /// Producers' batches get the time of their append.
    pub notes_append_times: Cell<bool>,
    pub files: FileCache<H>,
    pub reaper: FileReaper<H>,
    pub cleaner: CleanerTurn,
    pub damage: DamageMarks,
    pub replica_removal: ReplicaRemoval,
    pub read_cache: ReadCache,
    pub read_memory: ReadMemory,
    pub index_cache: IndexCache,
    /// Until then large batches go straight to their segments ([`Host::uptime`]).
    pub direct_until: Cell<Duration>,
    /// The front of some active segment's index is being made.
    pub is_completing_index: Cell<bool>,
    pub producers: RefCell<ProducerShares>,
    pub flush_timer: FlushTimer,
    /// The journal has failed, and with it the shard.
    pub offline_cause: RefCell<Option<String>>,
    pub went_offline: WaitList,
    pub is_closing: Cell<bool>,
    /// Number of the next truncation ([`number`](crate::log::Truncation::number)).
    pub truncations: Cell<i64>,
    pub counters: Counters,
}

impl<H: Host> Inner<H> {
    /// Whether the journal has a file system of its own, which can be restored without the segments.
    pub(super) fn is_journal_apart(&self) -> bool {
        self.disk.device.journal_place() != JournalPlace::SameFileSystem
    }

    pub(super) async fn read_turn(&self, flow: Flow, bytes: usize) -> DiskTurn<'_, H> {
        self.disk.turn(&self.host, Lane::Read, flow, bytes as u64).await
    }

    /// Flushes the groups of the journal that were written without a flush.
    pub(super) async fn flush_journal(&self) -> Result<(), StorageError> {
        self.disk
            .for_journal_upkeep()
            .flush(&self.host, self.journal.flush())
            .await
    }

    pub(super) fn check_disk_space(&self) {
        let (own, of_all) = (self.journal.needed_bytes(), &self.config.unwritten);
        if let Some(of_this) = of_all.get(self.config.shard.index()) {
            of_this.store(own, Ordering::Relaxed);
        }
        let all = of_all.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum();
        let in_pass = if self.write_back.is_writing.get() { own } else { 0 };
        self.disk_space.check(&self.host, own.max(all), in_pass);
    }
}

/// A handle to a shard; clones are the same shard.
pub struct Shard<H: Host>(pub(super) Rc<Inner<H>>);

impl<H: Host> Clone for Shard<H> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}
