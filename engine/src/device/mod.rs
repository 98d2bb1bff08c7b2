//! The budget of the disk that a node's shards share.
//!
//! A disk serves its queue in order. So the queue is kept in the broker, where a small write can pass large ones, and
//! where a journal that waits gathers a larger group. Each [`request`] asks the [`budget`] for its turn. The budget
//! admits a [`window`] of requests, and on a [throttled](throttle) disk also keeps a rate.
//!
//! Invariants:
//!
//! - While the disk keeps up, a journal write takes no lock and wakes no other shard.
//! - The budget only delays requests. No record's safety depends on it.

mod budget;
mod load;
mod request;
mod share;
mod shared;
mod throttle;
mod window;

use std::{
    cell::Cell,
    io,
    rc::Rc,
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use uuid::Uuid;

pub use self::share::Share;
use self::{
    request::{DiskRequest, Sample},
    shared::SharedBudget,
};
pub(crate) use self::{
    request::{Flow, Lane},
    shared::DiskTurn,
    window::{PIECE_MAX, PIECE_MIN},
};
use crate::{host::Host, sync::Budget};

/// A disk counts as in use for so long after a write.
pub(crate) const IN_USE_MS: u64 = 50;
const IN_USE: Duration = Duration::from_millis(IN_USE_MS);
/// The time of the last journal write is shared in such steps, so that shards seldom write to its
/// cache line.
const USE_STEP_MS: u64 = 5;
/// Slow journal writes in a row after which a shard doubts that the disk keeps up.
const SLOW_WRITES: u32 = 4;

/// Where the journals are, compared with the segments.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum JournalPlace {
    /// On the same file system.
    #[default]
    SameFileSystem,
    /// On another file system of the same disk.
    SameDisk,
    /// On another disk, so that no request for a segment delays a journal write.
    OtherDisk,
}

/// When the small batches that wait for one partition go straight to its segment, as one run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Runs {
    /// Builds that lack runs can replay the journal.
    #[default]
    Never,
    /// While the disk is saturated, and gains by them.
    UnderPressure,
    /// For tests of recovery.
    Always,
}

/// The storage of a node. Clones are the same budget. The default is that of a node with one shard
/// and one file system.
#[derive(Clone, Debug)]
pub struct Device(Arc<SharedDevice>);

#[derive(Debug)]
struct SharedDevice {
    place: JournalPlace,
    segments: SharedBudget,
    /// The budget of the journals, if they have a disk of their own.
    journals: Option<SharedBudget>,
    /// Flushes of the file system that have begun, and that have failed.
    syncs_begun: AtomicU64,
    syncs_failed: AtomicU64,
    /// The number of the latest one that has succeeded, counted from 1.
    synced: AtomicU64,
}

impl Default for Device {
    fn default() -> Self {
        Self::new(1, JournalPlace::default())
    }
}

impl Device {
    /// The budget for so many shards.
    #[must_use]
    pub fn new(shards: usize, place: JournalPlace) -> Self {
        Self(Arc::new(SharedDevice {
            place,
            segments: SharedBudget::new(shards),
            journals: (place == JournalPlace::OtherDisk).then(|| SharedBudget::new(shards)),
            syncs_begun: AtomicU64::new(0),
            syncs_failed: AtomicU64::new(0),
            synced: AtomicU64::new(0),
        }))
    }

    pub(crate) fn journal_place(&self) -> JournalPlace {
        self.0.place
    }

    fn journals(&self) -> &SharedBudget {
        self.0.journals.as_ref().unwrap_or(&self.0.segments)
    }

    /// Whether the journals' disk keeps up, so that their writes need no turns.
    pub(crate) fn is_open(&self) -> bool {
        self.journals().is_open.load(Relaxed)
    }

    /// The most bytes that a journal write should have now.
    pub(crate) fn journal_piece(&self) -> u64 {
        self.journals().piece.load(Relaxed)
    }

    pub(crate) fn is_saturated(&self, host: &impl Host) -> bool {
        self.0.segments.is_saturated(host) || self.0.journals.as_ref().is_some_and(|disk| disk.is_saturated(host))
    }

    /// The bytes of the writes with a turn that the journals' disk has completed.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.journals().lock().written_bytes
    }

    /// The time since the journals' disk last completed a write that had a turn.
    pub(crate) fn silence(&self, host: &impl Host) -> Duration {
        host.time_since_boot().saturating_sub(self.journals().lock().written_at)
    }
}

/// One shard's use of a [`Device`].
pub struct DeviceUser {
    pub(crate) device: Device,
    pub(crate) is_urgent: Cell<bool>,
    pub(crate) runs: Cell<Runs>,
    /// Time that journal writes have waited for their turns.
    pub(crate) waited: Cell<Duration>,
    /// When the next journal write began to wait for its turn ([`Host::uptime`]).
    pub(crate) waits_since: Cell<Option<Duration>>,
    segment_timer: Rc<Budget>,
    journal_timer: Rc<Budget>,
    slow_writes: Cell<u32>,
    /// [`SharedDevice::syncs_failed`] when this shard's last own flush of the file system began.
    syncs_failed: Cell<u64>,
}

impl DeviceUser {
    pub(crate) fn new(device: Device) -> Rc<Self> {
        Rc::new(Self {
            device,
            is_urgent: Cell::new(false),
            runs: Cell::default(),
            waited: Cell::default(),
            waits_since: Cell::default(),
            segment_timer: Budget::new(1),
            journal_timer: Budget::new(1),
            slow_writes: Cell::new(0),
            syncs_failed: Cell::new(0),
        })
    }

    /// Whether the disk gains if batches are written once, though with more requests.
    pub(crate) fn wants_direct_writes(&self) -> bool {
        self.device.0.journals.is_none() && self.device.0.segments.wants_runs.load(Relaxed)
    }

    pub(crate) fn wants_runs(&self) -> bool {
        match self.runs.get() {
            Runs::Never => false,
            Runs::UnderPressure => self.wants_direct_writes(),
            Runs::Always => true,
        }
    }

    /// The flow of a topic's requests on this shard.
    pub(crate) fn flow_of(&self, topic: Uuid) -> Flow {
        if self.is_urgent.get() {
            Flow::Pinned
        } else {
            Flow::Topic(topic)
        }
    }

    /// The share of work that belongs to no topic.
    pub(crate) fn for_upkeep(&self) -> Share<'_> {
        Share::Segments(self, Flow::Other)
    }

    /// The share of the files beside the journals, and of the flushes that no append waits for.
    pub(crate) fn for_journal_upkeep(&self) -> Share<'_> {
        Share::Journals(self, Flow::Other)
    }

    /// Waits for the turn of a request for the first piece of so many bytes of a segment.
    pub(crate) async fn turn<'a, H: Host>(
        &'a self,
        host: &'a H,
        lane: Lane,
        flow: Flow,
        bytes: u64,
    ) -> DiskTurn<'a, H> {
        let budget = &self.device.0.segments;
        let turn = budget.ask(host, &self.segment_timer, DiskRequest { lane, flow, bytes });
        turn.wait().await;
        turn
    }

    /// Queues for the turn of a write to a journal's file.
    pub(crate) fn ask_for_journal<'a, H: Host>(
        &'a self,
        host: &'a H,
        lane: Lane,
        flow: Flow,
        bytes: u64,
    ) -> DiskTurn<'a, H> {
        let budget = self.device.journals();
        budget.ask(host, &self.journal_timer, DiskRequest { lane, flow, bytes })
    }

    /// Tells the other shards that this one began a journal write at `now_ms`.
    pub(crate) fn note_use(&self, now_ms: i64) {
        let used_ms = &self.device.journals().journal_used_ms;
        if now_ms.abs_diff(used_ms.load(Relaxed)) >= USE_STEP_MS {
            used_ms.store(now_ms, Relaxed);
        }
    }

    /// Takes a journal write that has had no turn.
    pub(crate) fn note_write(&self, host: &impl Host, took: Duration, bytes: u64) {
        let sample = Sample {
            took,
            bytes,
            was_alone: false,
            watched: Duration::ZERO,
        };
        let is_slow = sample.delay() >= window::FAST;
        self.slow_writes.update(|count| if is_slow { count + 1 } else { 0 });
        if self.slow_writes.get() == SLOW_WRITES || sample.delay() >= throttle::STALL {
            self.slow_writes.set(0);
            self.device
                .journals()
                .change(host, |budget, now| budget.doubt(now, sample));
        }
    }

    /// As [`Host::sync_all`]. Another shard's call serves as well, if it began after this one.
    ///
    /// Linux reports a failed write once to each shard's descriptor. After any shard's call has
    /// failed, the next one of that shard succeeds, so each shard must ask its own descriptor once.
    ///
    /// A shard that `is_hurried`, because its journal is nearly full, waits for no other.
    pub(crate) async fn sync_all(&self, host: &impl Host, is_hurried: bool) -> io::Result<()> {
        let shared = &self.device.0;
        let begun_before = shared.syncs_begun.load(SeqCst);
        let request = DiskRequest {
            lane: Lane::Sync,
            flow: Flow::Other,
            bytes: 0,
        };
        let turn = shared.segments.ask(host, &self.segment_timer, request);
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
        // The result is counted before the next shard has its turn.
        let syncing = async {
            let synced = host.sync_all().await;
            match synced {
                Ok(()) => shared.synced.fetch_max(number, SeqCst),
                Err(_) => shared.syncs_failed.fetch_add(1, SeqCst),
            };
            synced
        };
        turn.run(0, syncing).await
    }
}
