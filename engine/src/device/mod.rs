//! The budget of the disk that a node's shards share.
//!
//! Each shard has its own journal, so sixteen shards would send sixteen small writes where one sends
//! a large one. On a disk that does not keep up, shards therefore take [`turns`], and a shard that
//! waits for its turn gathers a larger group. Write-back and reads beside the journal take turns too.
//! The number of turns follows the disk's latency ([`depth`]).
//!
//! Invariants:
//!
//! - While the disk keeps up, a write takes no lock and wakes no other shard. A node with one shard
//!   has no budget.
//! - Turns only delay requests. No record's safety depends on them.

mod depth;
mod turns;

use std::{
    cell::Cell,
    future::poll_fn,
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{
            AtomicBool, AtomicI64, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Poll, Waker},
    time::Duration,
};

use futures_lite::future;

pub(crate) use self::turns::Lane;
use self::{depth::Sample, turns::Turns};
use crate::host::Host;

/// A journal counts as in use for so long after a group.
pub(crate) const IN_USE_MS: u64 = 50;
/// The time of the last journal write is shared in such steps, so that shards seldom write to its
/// cache line.
const USE_STEP_MS: u64 = 5;
/// Slow journal writes in a row after which a shard doubts that the disk keeps up.
const SLOW_WRITES: u32 = 4;

/// Where the journals are, compared with the segments.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum JournalPlace {
    /// On the same file system.
    #[default]
    SameFileSystem,
    /// On another file system of the same disk.
    SameDisk,
    /// On another disk, so that no request for a segment delays a journal write.
    OtherDisk,
}

/// The storage of a node. Clones are the same budget. The default is that of a node with one shard
/// and one file system.
#[derive(Clone, Default, Debug)]
pub struct Device {
    place: JournalPlace,
    /// `None` if there is no other shard.
    shared: Option<Arc<Shared>>,
}

#[derive(Debug)]
struct Shared {
    turns: Mutex<Turns>,
    /// Copies of [`depth::Depth::is_open`] and [`depth::Depth::is_short`], to be read without the lock.
    is_open: AtomicBool,
    is_short: AtomicBool,
    /// When any shard last wrote its journal, ms.
    used_ms: AtomicI64,
    /// Flushes of the file system that have begun, and that have failed.
    syncs_begun: AtomicU64,
    syncs_failed: AtomicU64,
    /// The number of the latest one that has succeeded, counted from 1.
    synced: AtomicU64,
}

impl Shared {
    /// Changes the turns, and wakes the tasks that may go on.
    fn change<T>(&self, host: &impl Host, change: impl FnOnce(&mut Turns, Duration) -> T) -> T {
        let now = host.time_since_boot();
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = change(&mut turns, now);
        let woken = turns.grant(now);
        self.is_open.store(turns.depth.is_open(), Relaxed);
        self.is_short.store(turns.depth.is_short(), Relaxed);
        drop(turns);
        woken.into_iter().for_each(Waker::wake);
        changed
    }

    fn ask<H: Host>(self: &Arc<Self>, host: &H, lane: Lane) -> Turn<H> {
        Turn {
            id: self.change(host, |turns, now| turns.ask(lane, now)),
            shared: Arc::clone(self),
            host: host.clone(),
            lane,
            sample: None,
        }
    }
}

impl Device {
    /// The budget for so many shards.
    #[must_use]
    pub fn new(shards: usize, place: JournalPlace) -> Self {
        let shared = (shards > 1).then(|| Shared {
            turns: Mutex::new(Turns::new(shards)),
            is_open: AtomicBool::new(true),
            is_short: AtomicBool::new(false),
            used_ms: AtomicI64::new(i64::MIN),
            syncs_begun: AtomicU64::new(0),
            syncs_failed: AtomicU64::new(0),
            synced: AtomicU64::new(0),
        });
        let shared = shared.map(Arc::new);
        Self { place, shared }
    }

    pub(crate) fn journal_place(&self) -> JournalPlace {
        self.place
    }

    /// Whether the disk takes fewer requests than the shards could send, so that each should be large.
    pub(crate) fn is_short(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.is_short.load(Relaxed))
    }

    /// The budget, if shards take turns now.
    fn with_turns(&self) -> Option<&Arc<Shared>> {
        self.shared.as_ref().filter(|shared| !shared.is_open.load(Relaxed))
    }

    /// Whether there are several shards, and one has just written its journal to the segments' disk.
    pub(crate) fn is_in_use(&self, host: &impl Host) -> bool {
        let shared = self.shared.as_ref().filter(|_| self.place != JournalPlace::OtherDisk);
        shared.is_some_and(|shared| host.now_ms().abs_diff(shared.used_ms.load(Relaxed)) < IN_USE_MS)
    }

    /// Waits for the turn of a request for a segment; `None` if the request needs no turn.
    pub(crate) async fn beside_journal<H: Host>(&self, host: &H, lane: Lane) -> Option<Turn<H>> {
        let turn = self.with_turns().filter(|_| self.is_in_use(host))?.ask(host, lane);
        turn.wait().await;
        Some(turn)
    }
}

/// A place in the queue for the disk, and then the turn itself. Both are given up on drop.
pub(crate) struct Turn<H: Host> {
    shared: Arc<Shared>,
    host: H,
    lane: Lane,
    id: u64,
    sample: Option<Sample>,
}

impl<H: Host> Turn<H> {
    /// Waits until the request may begin. May be dropped and called again.
    pub(crate) async fn wait(&self) {
        let granted = poll_fn(|cx| {
            let mut turns = self.shared.turns.lock().unwrap_or_else(PoisonError::into_inner);
            match turns.may_begin(self.lane, self.id, cx.waker()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // The shards that hold the turns may be stalled, and then no other call passes the turns on.
        let check = async {
            loop {
                self.host.sleep(turns::HOLD_MIN).await;
                self.shared.change(&self.host, |_, _| ());
            }
        };
        future::or(granted, check).await;
    }
}

impl<H: Host> Drop for Turn<H> {
    fn drop(&mut self) {
        (self.shared).change(&self.host, |turns, now| turns.end(self.lane, self.id, now, self.sample));
    }
}

/// One shard's use of a [`Device`].
#[derive(Debug)]
pub(crate) struct DeviceUser {
    pub(crate) device: Device,
    pub(crate) is_urgent: Cell<bool>,
    /// Time that journal writes have waited for their turns.
    pub(crate) waited: Cell<Duration>,
    slow_writes: Cell<u32>,
    /// [`Shared::syncs_failed`] when this shard's last own flush of the file system began.
    syncs_failed: Cell<u64>,
}

impl DeviceUser {
    pub(crate) fn new(device: Device) -> Self {
        Self {
            device,
            is_urgent: Cell::new(false),
            waited: Cell::default(),
            slow_writes: Cell::new(0),
            syncs_failed: Cell::new(0),
        }
    }

    /// Queues for the turn of a journal write; `None` if the write needs no turn.
    pub(crate) fn ask_to_write<H: Host>(&self, host: &H) -> Option<Turn<H>> {
        let lane = match self.is_urgent.get() {
            true => Lane::Urgent,
            false => Lane::Journal,
        };
        Some(self.device.with_turns()?.ask(host, lane))
    }

    /// Tells the other shards that this one began a journal write at `now_ms`.
    pub(crate) fn note_use(&self, now_ms: i64) {
        if let Some(shared) = &self.device.shared
            && now_ms.abs_diff(shared.used_ms.load(Relaxed)) >= USE_STEP_MS
        {
            shared.used_ms.store(now_ms, Relaxed);
        }
    }

    /// Ends a journal write of so many bytes, and its turn.
    pub(crate) fn end_write<H: Host>(&self, host: &H, turn: Option<Turn<H>>, took: Duration, bytes: u64) {
        let Some(shared) = &self.device.shared else {
            return;
        };
        let sample = Sample { took, bytes };
        let may_have_stalled = turn.is_none() && sample.may_have_stalled();
        let slow_writes = match turn {
            Some(mut turn) => {
                turn.sample = Some(sample);
                0
            }
            None if sample.is_fast() => 0,
            None => (self.slow_writes.get() + 1).min(SLOW_WRITES),
        };
        self.slow_writes.set(slow_writes);
        if slow_writes == SLOW_WRITES || may_have_stalled {
            shared.change(host, |turns, now| turns.depth.doubt(now, may_have_stalled));
        }
    }

    /// As [`Host::sync_all`]. Another shard's call serves as well, if it began after this one.
    ///
    /// Linux reports a failed write once to each shard's descriptor. After any shard's call has
    /// failed, the next one of that shard succeeds, so each shard must ask its own descriptor once.
    ///
    /// A shard that `is_hurried`, because its journal is nearly full, waits for no other.
    pub(crate) async fn sync_all(&self, host: &impl Host, is_hurried: bool) -> io::Result<()> {
        let Some(shared) = &self.device.shared else {
            return host.sync_all().await;
        };
        let begun_before = shared.syncs_begun.load(SeqCst);
        let turn = shared.ask(host, Lane::Sync);
        if !is_hurried {
            turn.wait().await;
        }
        // In this order: a shard counts its failure before its next success.
        let is_covered = shared.synced.load(SeqCst) > begun_before;
        let failed = shared.syncs_failed.load(SeqCst);
        if self.syncs_failed.replace(failed) == failed && is_covered {
            return Ok(());
        }
        let number = shared.syncs_begun.fetch_add(1, SeqCst) + 1;
        let synced = host.sync_all().await;
        match synced {
            Ok(()) => shared.synced.fetch_max(number, SeqCst),
            Err(_) => shared.syncs_failed.fetch_add(1, SeqCst),
        };
        synced
    }
}
