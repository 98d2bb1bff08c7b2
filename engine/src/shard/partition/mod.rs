//! A partition as its shard holds it. Each part of its state is in a file of its own, and changes
//! through that file's methods only.

mod direct_writes;
mod indexes;
mod lifecycle;
mod read_positions;
mod recent;
mod shares;
mod unpersisted;
mod waits;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::{ControlFlow, Range},
    time::Duration,
};

use self::shares::{Counted, Rolls};
pub use self::waits::Waits;
use self::{
    direct_writes::{DirectWrites, Run},
    indexes::UnstoredIndexes,
    lifecycle::Lifecycle,
    read_positions::ReadPositions,
    unpersisted::Unpersisted,
};
pub(super) use self::{
    read_positions::ReadPosition,
    recent::{Eviction, RecentBatches},
};
use crate::{
    error::StorageError,
    log::{LogConfig, LogState, SegmentMeta},
    scrub::DamagedSegment,
    segment::SegmentName,
    types::{LeaderEpoch, Offset, PartitionKey},
};

/// Bytes whose handling takes a core about as long as the work that comes with every request,
/// however small.
const REQUEST_WORK: u64 = 16 << 10;

/// One partition of a shard.
pub struct Partition {
    /// Topic id and number.
    pub key: PartitionKey,
    /// Tasks that wait for it.
    pub waits: Waits,
    pub(super) state: RefCell<LogState>,
    pub(super) recent: RefCell<RecentBatches>,
    pub(super) direct_writes: RefCell<DirectWrites>,
    pub(super) run: Run,
    pub(super) unpersisted: RefCell<Unpersisted>,
    pub(super) indexes: RefCell<UnstoredIndexes>,
    /// Marks of damaged segments, including some that have since been removed or replaced.
    pub(super) marks: RefCell<BTreeMap<SegmentName, DamagedSegment>>,
    pub(super) read_failed_at: Cell<Option<Duration>>,
    /// When truncations began to fail because the disk cannot read their segment, and when the last did.
    pub(super) unreadable_during: Cell<Option<(Duration, Duration)>>,
    read_positions: RefCell<ReadPositions>,
    lifecycle: RefCell<Lifecycle>,
    config: Cell<LogConfig>,
    is_replicated: Cell<bool>,
    is_following: Cell<bool>,
    is_staging: Cell<bool>,
    /// First offset and end of the last unbroken run of staged batches.
    staged: Cell<Option<(Offset, Offset)>>,
    truncations: Cell<u64>,
    /// Truncations that have begun and not ended.
    truncating: Cell<u32>,
    traffic: Cell<Traffic>,
    /// Producers that the shard counts as remembered here.
    pub(super) counted_producers: Counted,
    /// How many of the counted producers have an open transaction.
    pub(super) counted_held: Cell<usize>,
    pub(super) rolls: Rolls,
    /// The log has a line that says that records of the future hold up retention.
    is_future_logged: Cell<bool>,
}

/// Offsets of a log at one time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionStatus {
    /// First offset that can be read.
    pub log_start: Offset,
    /// Offset after the last one consumers may see.
    pub high_watermark: Offset,
    /// Offset after the last one that is durable here.
    pub durable_end: Offset,
    /// Next offset to be assigned.
    pub log_end: Offset,
    /// The last leader epoch that wrote, -1 for none.
    pub latest_epoch: LeaderEpoch,
}

/// What producers and consumers did with a partition since it is on this shard.
#[derive(Clone, Copy, Default, Debug)]
pub struct Traffic {
    /// Bytes of batches that were appended, on a follower those that its leader has sent.
    pub appended_bytes: u64,
    /// Bytes of batches that producers have appended.
    pub produced_bytes: u64,
    /// Records that producers have appended.
    pub produced_records: u64,
    /// Bytes of batches that were read.
    pub read_bytes: u64,
    requests: u64,
}

impl Traffic {
    /// How much a core had to do for it: the bytes, and 16 KiB more for each request.
    #[must_use]
    pub fn work(&self) -> u64 {
        self.appended_bytes + self.read_bytes + self.requests * REQUEST_WORK
    }
}

/// How much of a log stands behind an offset.
#[derive(Clone, Copy, Default, Debug)]
pub struct BytesBehind {
    /// Bytes below the reader's limit: a lower bound of what a read would give.
    pub readable: u64,
    /// Bytes up to the log end.
    pub appended: u64,
}

/// Keeps the cleaner from swapping segments while a truncation is under way.
pub(super) struct Truncating<'a>(&'a Cell<u32>);

impl Drop for Truncating<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// A segment as it was when a reader began with it. What it says of batches holds while the log is
/// not [truncated](Partition::truncations).
#[derive(Clone, Copy)]
pub(super) struct SegmentSnapshot {
    pub meta: SegmentMeta,
    /// [`Partition::truncations`] at that time.
    pub truncations: u64,
}

impl SegmentSnapshot {
    /// The same segment up to a position.
    pub(super) fn until(self, end: u64) -> Self {
        Self {
            meta: self.meta.until(end),
            ..self
        }
    }
}

impl Partition {
    pub(super) fn new(mut state: LogState, config: LogConfig) -> Self {
        // A replica that has yet to learn its high watermark starts with it at the log start.
        state.settle_transactions();
        Self {
            key: state.key,
            waits: Waits::default(),
            unpersisted: RefCell::new(Unpersisted::new(&state)),
            state: RefCell::new(state),
            recent: RefCell::default(),
            direct_writes: RefCell::default(),
            run: Run::default(),
            indexes: RefCell::default(),
            marks: RefCell::default(),
            read_failed_at: Cell::new(None),
            unreadable_during: Cell::new(None),
            read_positions: RefCell::default(),
            lifecycle: RefCell::new(Lifecycle::Serving),
            config: Cell::new(config),
            is_replicated: Cell::new(false),
            is_following: Cell::new(false),
            is_staging: Cell::new(false),
            staged: Cell::new(None),
            truncations: Cell::new(0),
            truncating: Cell::new(0),
            traffic: Cell::default(),
            counted_producers: Counted::default(),
            counted_held: Cell::new(0),
            rolls: Rolls::default(),
            is_future_logged: Cell::new(false),
        }
    }

    /// Lets no further batch join the open run.
    pub(super) fn end_run(&self) {
        if self.run.bytes.take() > 0 {
            self.state.borrow_mut().close_block();
        }
    }

    /// Offsets now.
    #[must_use]
    pub fn status(&self) -> PartitionStatus {
        let state = self.state.borrow();
        PartitionStatus {
            log_start: state.log_start(),
            high_watermark: state.high_watermark(),
            durable_end: state.durable_end(),
            log_end: state.log_end(),
            latest_epoch: state.epochs.latest().unwrap_or(LeaderEpoch::NONE),
        }
    }

    /// Bytes of its segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.state.borrow().size_bytes()
    }

    /// Shows the log's state.
    pub fn with_state<T>(&self, look: impl FnOnce(&LogState) -> T) -> T {
        look(&self.state.borrow())
    }

    /// Settings in force.
    #[must_use]
    pub fn config(&self) -> LogConfig {
        self.config.get()
    }

    /// Changes the settings; they hold from the next append.
    pub fn set_config(&self, config: LogConfig) {
        self.config.set(config);
    }
}

/// Load.
impl Partition {
    /// Bytes and requests since it is on this shard.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.traffic.get()
    }

    pub(super) fn note_appended(&self, bytes: usize) {
        let mut traffic = self.traffic.get();
        traffic.appended_bytes += bytes as u64;
        traffic.requests += 1;
        self.traffic.set(traffic);
    }

    pub(super) fn note_produced(&self, bytes: usize, records: u64) {
        let mut traffic = self.traffic.get();
        traffic.produced_bytes += bytes as u64;
        traffic.produced_records += records;
        self.traffic.set(traffic);
    }

    pub(super) fn note_read(&self, bytes: usize) {
        let mut traffic = self.traffic.get();
        traffic.read_bytes += bytes as u64;
        traffic.requests += 1;
        self.traffic.set(traffic);
    }

    /// Notes whether records of the future hold up retention; returns whether that is to be logged.
    pub(super) fn note_future_records(&self, has_any: bool) -> bool {
        !self.is_future_logged.replace(has_any) && has_any
    }
}

/// Lifecycle.
impl Partition {
    /// Whether it was deleted, or released to another shard.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        matches!(*self.lifecycle.borrow(), Lifecycle::Removed)
    }

    /// Whether it is held for a core transfer, or was when it went offline.
    #[must_use]
    pub fn is_held(&self) -> bool {
        matches!(
            *self.lifecycle.borrow(),
            Lifecycle::Held | Lifecycle::Offline { was_held: true, .. }
        )
    }

    /// Fails if the log is offline.
    ///
    /// # Errors
    /// [`StorageError::Offline`] after a failure of the disk, or damage that no repair will fix.
    pub fn check_healthy(&self) -> Result<(), StorageError> {
        match &*self.lifecycle.borrow() {
            Lifecycle::Offline { cause, .. } => Err(StorageError::Offline { cause: cause.clone() }),
            _ => Ok(()),
        }
    }

    /// Fails if it was removed.
    ///
    /// # Errors
    /// [`StorageError::Removed`].
    pub(super) fn check_here(&self) -> Result<(), StorageError> {
        match self.is_removed() {
            true => Err(StorageError::Removed),
            false => Ok(()),
        }
    }

    /// Fails if nothing that is under way will be completed any more.
    ///
    /// # Errors
    /// [`StorageError::Offline`], [`StorageError::Removed`].
    pub(super) fn check_lasting(&self) -> Result<(), StorageError> {
        self.lifecycle.borrow().check_lasting()
    }

    /// Fails unless the log may change.
    ///
    /// # Errors
    /// [`StorageError::Offline`], [`StorageError::Removed`], and [`StorageError::InTransfer`] while
    /// another shard takes it over.
    pub fn check_writable(&self) -> Result<(), StorageError> {
        self.lifecycle.borrow().check_writable()
    }

    /// Whether segments may be swapped now.
    pub(super) fn may_be_cleaned(&self) -> bool {
        *self.lifecycle.borrow() == Lifecycle::Serving && self.truncating.get() == 0
    }

    pub(super) fn begin_truncation(&self) -> Truncating<'_> {
        self.truncating.set(self.truncating.get() + 1);
        Truncating(&self.truncating)
    }

    pub(super) fn hold(&self) -> Result<(), StorageError> {
        self.lifecycle.borrow_mut().hold()
    }

    pub(super) fn resume(&self) {
        self.lifecycle.borrow_mut().resume();
        self.waits.wake_all();
    }

    pub(super) fn settle_transfer(&self) {
        self.lifecycle.borrow_mut().settle();
    }

    pub(super) fn take_offline(&self, cause: &str) {
        self.lifecycle.borrow_mut().take_offline(cause);
        self.waits.wake_all();
    }

    pub(super) fn set_removed(&self) {
        self.lifecycle.replace(Lifecycle::Removed);
        self.waits.wake_all();
    }
}

/// Replication.
impl Partition {
    /// Whether the high watermark is what the replicas agree on; else it follows the durable end.
    pub(super) fn is_replicated(&self) -> bool {
        self.is_replicated.get()
    }

    pub(super) fn set_replicated(&self, is_replicated: bool) {
        self.is_replicated.set(is_replicated);
    }

    /// Whether retention is left to the leader.
    pub(super) fn is_following(&self) -> bool {
        self.is_following.get()
    }

    /// Says whether this log is a follower's. Its log start follows the leader's, and retention
    /// leaves it alone: consumers that the leader sends here find what the leader has.
    pub fn set_following(&self, is_following: bool) {
        self.is_following.set(is_following);
    }

    /// Moves the durable end, also past staged batches that follow it, and, if no other node has a
    /// replica, the high watermark.
    pub(super) fn advance_durable_end(&self, to: Offset) {
        let mut state = self.state.borrow_mut();
        state.advance_durable_end(to);
        // An offline partition gives up the staged batches that are not durable yet.
        if let Some((first, end)) = self.staged.get()
            && (first..end).contains(&state.durable_end())
            && self.check_lasting().is_ok()
        {
            state.advance_durable_end(end);
        }
        if !self.is_replicated() {
            let end = state.durable_end();
            state.advance_high_watermark(end);
            state.settle_transactions();
        }
    }

    /// Wakes those who wait for what [`advance_durable_end`](Self::advance_durable_end) has moved.
    pub(super) fn announce_durable_end(&self) {
        let status = self.status();
        self.waits.durable_end.reach(status.durable_end);
        if self.is_replicated() {
            self.waits.log_ends.wake_all();
        } else {
            self.waits.high_watermark_moved(status.high_watermark);
        }
    }

    /// Waits until everything below `end` is as durable as the flush policy asks, on every replica
    /// in sync.
    ///
    /// # Errors
    /// [`StorageError::Offline`] if the disk failed before that, [`StorageError::Removed`].
    pub async fn wait_high_watermark(&self, end: Offset) -> Result<(), StorageError> {
        let reached = || self.state.borrow().high_watermark() >= end;
        self.waits.high_watermark.wait(|| self.look(end, reached())).await
    }

    /// Waits until everything below `end` is as durable here as the flush policy asks.
    ///
    /// # Errors
    /// [`StorageError::Offline`] if the disk failed before that, [`StorageError::Removed`],
    /// [`StorageError::Truncated`].
    pub async fn wait_durable(&self, end: Offset) -> Result<(), StorageError> {
        let look = || {
            let (durable_end, log_end) = self.with_state(|s| (s.durable_end(), s.log_end()));
            match self.look(end, durable_end >= end) {
                ControlFlow::Continue(_) if log_end < end => ControlFlow::Break(Err(StorageError::Truncated)),
                other => other,
            }
        };
        self.waits.durable_end.wait(look).await
    }

    /// What a wait until `end` comes to now.
    fn look(&self, end: Offset, is_reached: bool) -> ControlFlow<Result<(), StorageError>, Offset> {
        match self.check_lasting() {
            _ if is_reached => ControlFlow::Break(Ok(())),
            Ok(()) => ControlFlow::Continue(end),
            Err(error) => ControlFlow::Break(Err(error)),
        }
    }
}

/// Staging.
impl Partition {
    /// Whether its batches are to be acknowledged before they are written.
    pub(super) fn is_staging(&self) -> bool {
        self.is_staging.get()
    }

    pub(super) fn set_staging(&self, is_staging: bool) {
        self.is_staging.set(is_staging);
    }

    /// Whether any of its batches was staged on this shard.
    pub(super) fn has_staged(&self) -> bool {
        self.staged.get().is_some()
    }

    /// Notes that the memory journal has the batch with these offsets.
    pub(super) fn note_staged(&self, base: Offset, end: Offset) {
        let run = self.staged.get().filter(|(_, run_end)| *run_end == base);
        self.staged.set(Some((run.map_or(base, |(first, _)| first), end)));
    }

    /// The log was truncated, and ends at `end`: the journal has all of it.
    pub(super) fn truncate_staged(&self, end: Offset) {
        self.staged.set(self.staged.get().map(|_| (end, end)));
    }

    /// Moves the durable end as [`advance_durable_end`](Self::advance_durable_end) does, and wakes
    /// those who wait only if it has moved.
    pub(super) fn advance_and_announce(&self, to: Offset) {
        let before = self.state.borrow().durable_end();
        self.advance_durable_end(to);
        if self.state.borrow().durable_end() > before {
            self.announce_durable_end();
        }
    }
}

/// Reading.
impl Partition {
    /// Bytes of batches after `offset`.
    #[must_use]
    pub fn bytes_behind(&self, offset: Offset) -> BytesBehind {
        let high_watermark = self.state.borrow().high_watermark();
        self.bytes_behind_below(offset, high_watermark)
    }

    /// As [`bytes_behind`](Self::bytes_behind), for a reader that may read only below `limit`.
    #[must_use]
    pub fn bytes_behind_below(&self, offset: Offset, limit: Offset) -> BytesBehind {
        if offset >= self.state.borrow().log_end() {
            return BytesBehind::default();
        }
        let recent = self.recent.borrow();
        // What lies in segments is not counted batch by batch; it is there, and that is enough to
        // respond.
        let stored = if self.is_in_memory(offset) { 0 } else { 1 << 20 };
        let appended = stored + recent.bytes_from(offset);
        let readable = if offset < limit {
            appended - recent.bytes_from(limit)
        } else {
            0
        };
        BytesBehind { readable, appended }
    }

    /// Whether a read at `offset` is served from memory.
    #[must_use]
    pub fn is_in_memory(&self, offset: Offset) -> bool {
        self.recent.borrow().start().is_some_and(|start| start <= offset)
    }

    /// The segment that begins at `base`, unless the log has given it up.
    pub(super) fn segment(&self, base: Offset) -> Option<SegmentMeta> {
        let state = self.state.borrow();
        let at = state.segments().binary_search_by_key(&base, |s| s.base).ok()?;
        Some(state.segments()[at])
    }

    /// The last segment before the one that begins at `base`.
    pub(super) fn segment_before(&self, base: Offset) -> Option<SegmentMeta> {
        let state = self.state.borrow();
        let at = state.segments().partition_point(|s| s.base < base);
        state.segments()[..at].last().copied()
    }

    /// The first segment behind the one that begins at `base`.
    pub(super) fn segment_after(&self, base: Offset) -> Option<SegmentMeta> {
        let state = self.state.borrow();
        let next = state.segments().partition_point(|s| s.base <= base);
        state.segments().get(next).copied()
    }

    /// The offset after a segment's last batch; `None` if it has changed since `meta` was copied.
    pub(super) fn offset_after(&self, meta: &SegmentMeta) -> Option<Offset> {
        self.segment(meta.base).filter(|now| now.end == meta.end)?;
        let next = self.segment_after(meta.base);
        Some(next.map_or_else(|| self.state.borrow().log_end(), |next| next.base))
    }

    /// Where a closed segment ends; `None` for the one that takes appends.
    pub(super) fn closed_end(&self, base: Offset) -> Option<u64> {
        let state = self.state.borrow();
        let (_, closed) = state.segments().split_last()?;
        let at = closed.binary_search_by_key(&base, |s| s.base).ok()?;
        Some(closed[at].end)
    }

    /// The files of the segment that begins at `base`.
    pub(super) fn name_of(&self, base: Offset) -> SegmentName {
        let generation = self.state.borrow().cleaning.generation_of(base);
        SegmentName { base, generation }
    }

    /// Repeats a look-up until the log was neither truncated nor cleaned meanwhile.
    pub(super) async fn undisturbed<T>(&self, look_up: impl AsyncFn() -> T) -> T {
        loop {
            let truncations = self.truncations();
            let found = look_up().await;
            if self.truncations() == truncations {
                return found;
            }
        }
    }

    /// How often the log was truncated, or had a cleaned segment swapped in, since it is on this shard.
    pub(super) fn truncations(&self) -> u64 {
        self.truncations.get()
    }

    pub(super) fn snapshot(&self, meta: SegmentMeta) -> SegmentSnapshot {
        let truncations = self.truncations();
        SegmentSnapshot { meta, truncations }
    }

    /// Where a sequential reader left off that wants `offset` now.
    pub(super) fn take_read_position(&self, offset: Offset) -> Option<ReadPosition> {
        self.read_positions.borrow_mut().take(offset)
    }

    /// Whether a reader has left off within these bytes of the segment that begins at `base`.
    pub(super) fn has_read_position(&self, base: Offset, bytes: &Range<u64>) -> bool {
        self.read_positions.borrow().has_any(base, bytes)
    }

    /// Whether another sequential reader has yet to get to this position.
    pub(super) fn has_reader_behind(&self, position: ReadPosition) -> bool {
        self.read_positions.borrow().has_any_behind(position)
    }

    /// Remembers where a reader is, unless the log was truncated since that reader began; returns
    /// whether it did.
    pub(super) fn keep_read_position(&self, position: ReadPosition, truncations: u64) -> bool {
        let is_valid = self.truncations() == truncations;
        if is_valid {
            self.read_positions.borrow_mut().keep(position);
        }
        is_valid
    }

    /// Notes that the log was truncated or cleaned, which invalidates the positions that readers
    /// know.
    pub(super) fn note_truncation(&self) {
        self.truncations.set(self.truncations() + 1);
        self.read_positions.borrow_mut().clear();
    }
}
