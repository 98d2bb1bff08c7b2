//! Finds followers that are far behind the other replicas, and keeps them out of the ISR for a while.
//!
//! A leader times one offset at a time. *Enough* replicas have that offset once it is durable on the
//! leader, and on as many in-sync replicas as `min.insync.replicas` and a majority need. An in-sync
//! follower that lacks it for long after that is a *straggler*. So replicas that are slow together
//! have no straggler.
//!
//! Invariant: no follower becomes a straggler while it says that it is busy. A follower that has stopped says
//! nothing, and a busy leader waits at most a second longer for it.

use std::collections::BTreeMap;

use millrace_engine::Offset;

use crate::{metadata::NodeId, quiet_period::QuietPeriod};

/// A straggler is behind the others by this multiple of their own recent latency, at least.
const LATENCY_FACTOR: i64 = 3;
/// Time for which the others' highest latency counts as recent, ms.
const RECENT_MS: i64 = 2_000;
/// A straggler's first quiet period, ms.
const QUIET_MS: i64 = 2_000;
/// Time for which a sign of load explains a delay, ms.
const EXCUSE_MS: i64 = 1_000;

/// The offset that is being timed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) end: Offset,
    pub(super) began_ms: i64,
    /// When enough replicas had it.
    enough_ms: Option<i64>,
}

/// The timing of one leadership.
#[derive(Clone, Default, Debug)]
pub(super) struct Stopwatch {
    pub(super) sample: Option<Sample>,
    /// The longest recent time until enough replicas had an offset, and when that was.
    latency: (i64, i64),
}

impl Stopwatch {
    /// Takes the offsets below which all replicas and enough replicas have the log, and the log end.
    pub(super) fn update(&mut self, all: Offset, enough: Offset, log_end: Offset, now_ms: i64) {
        if let Some(sample) = &mut self.sample
            && sample.enough_ms.is_none()
            && enough >= sample.end
        {
            sample.enough_ms = Some(now_ms);
            let ((highest, at_ms), latency) = (self.latency, now_ms - sample.began_ms);
            if latency >= highest || now_ms - at_ms > RECENT_MS {
                self.latency = (latency, now_ms);
            }
        }
        if self.sample.is_none_or(|sample| sample.end <= all) {
            self.sample = (all < log_end).then_some(Sample {
                end: log_end,
                began_ms: now_ms,
                enough_ms: (enough >= log_end).then_some(now_ms),
            });
        }
    }

    /// The time from which an in-sync follower that lacks the sample's offset is a straggler.
    pub(super) fn deadline_ms(&self, floor_ms: i64) -> Option<i64> {
        Some(self.sample?.enough_ms? + floor_ms.max(LATENCY_FACTOR * self.latency.0))
    }
}

/// What one shard's leaders know of slow nodes. The default finds no straggler.
#[derive(Debug)]
#[non_exhaustive]
pub struct Stragglers {
    pub(super) floor_ms: i64,
    /// Until when this shard counts as busy.
    busy_until_ms: i64,
    /// Until when each follower's delay has a known cause.
    excused_until_ms: BTreeMap<NodeId, i64>,
    quiet: BTreeMap<NodeId, QuietPeriod>,
    /// The stragglers of this round of proposals.
    pub(super) leaving: Vec<NodeId>,
    /// The brokers that have reported a slow disk.
    pub(super) slow_disks: Vec<NodeId>,
}

impl Default for Stragglers {
    fn default() -> Self {
        Self::new(i64::MAX / 2)
    }
}

impl Stragglers {
    /// A straggler is behind the others by `floor_ms` at least.
    #[must_use]
    pub fn new(floor_ms: i64) -> Self {
        Self {
            floor_ms,
            busy_until_ms: i64::MIN,
            excused_until_ms: BTreeMap::new(),
            quiet: BTreeMap::new(),
            leaving: Vec::new(),
            slow_disks: Vec::new(),
        }
    }

    /// Begins a round of proposals.
    pub fn begin_round(&mut self) {
        self.leaving.clear();
    }

    /// Notes that this shard's own tasks or requests wait. Its followers' responses may be waiting to be read.
    #[doc(hidden)]
    pub fn note_busy(&mut self, now_ms: i64) {
        self.busy_until_ms = now_ms + EXCUSE_MS;
    }

    /// Whether this shard has been busy in the last second.
    #[must_use]
    #[doc(hidden)]
    pub fn is_busy(&self, now_ms: i64) -> bool {
        now_ms < self.busy_until_ms
    }

    /// Notes that a follower is busy, or that the stream to it is being opened.
    #[doc(hidden)]
    pub fn excuse(&mut self, node: NodeId, now_ms: i64) {
        self.excused_until_ms.insert(node, now_ms + EXCUSE_MS);
    }

    /// The time from which a follower that is late at `deadline_ms` is a straggler.
    pub(super) fn extend(&self, node: NodeId, deadline_ms: i64) -> i64 {
        let by_leader = self.busy_until_ms.clamp(deadline_ms, deadline_ms + EXCUSE_MS);
        self.excused_until_ms
            .get(&node)
            .map_or(by_leader, |until_ms| by_leader.max(*until_ms))
    }

    /// Notes which brokers have a slow disk.
    pub fn set_slow_disks(&mut self, slow_disks: Vec<NodeId>) {
        self.slow_disks = slow_disks;
    }

    /// Notes a straggler. In this round it leaves every ISR that waits for it. Returns its quiet period in
    /// ms, unless it is noted already.
    pub fn add(&mut self, node: NodeId, now_ms: i64) -> Option<i64> {
        assert!(
            self.excused_until_ms.get(&node) <= Some(&now_ms),
            "{node:?} is excused: {self:?}"
        );
        if self.leaving.contains(&node) {
            return None;
        }
        self.leaving.push(node);
        let quiet = self.quiet.entry(node).or_insert_with(|| QuietPeriod::new(QUIET_MS));
        Some(quiet.restart(now_ms))
    }

    /// Forgets the past of a node that has restarted.
    pub fn forget(&mut self, node: NodeId) {
        self.quiet.remove(&node);
    }

    /// Whether a node may have to stay out of the ISRs although it has caught up. The next regular round
    /// decides that.
    #[must_use]
    pub fn is_suspect(&self, node: NodeId, now_ms: i64) -> bool {
        self.slow_disks.contains(&node) || self.is_quiet(node, now_ms)
    }

    pub(super) fn is_quiet(&self, node: NodeId, now_ms: i64) -> bool {
        self.quiet.get(&node).is_some_and(|quiet| quiet.is_running(now_ms))
    }
}
