//! Finds followers that are far behind the other replicas, and keeps them out of the ISR for a while.
//!
//! A leader times one offset at a time. *Enough* replicas have that offset once it is durable on the
//! leader, and on as many in-sync replicas as `min.insync.replicas` and a majority need. An in-sync
//! follower that lacks it for long after that is a *straggler*. So replicas that are slow together
//! have no straggler.
//!
//! Invariant: no follower becomes a straggler while it says that it is busy. A follower that has stopped says
//! nothing, and a busy leader waits at most a second longer for it.
//!
//! A follower cannot see a queue in the network. So one that acknowledges many bytes while it is late is taken to
//! work off a *backlog*, and gets up to [`BACKLOG_MS`] longer.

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
/// A follower is fast if it acknowledges so many of this shard's bytes within a straggler's least delay.
const FAST_BYTES: usize = 128 << 10;
/// The longest delay that a backlog explains, ms. The leader takes fewer appends meanwhile.
const BACKLOG_MS: i64 = 3_000;

/// How fast a follower acknowledges the batches of all partitions.
#[derive(Default, Debug)]
struct Pace {
    /// The bytes since `began_ms`.
    bytes: usize,
    began_ms: i64,
    /// When `bytes` last reached [`FAST_BYTES`].
    fast_ms: Option<i64>,
    /// When `bytes` last grew to at least half of [`FAST_BYTES`].
    half_ms: Option<i64>,
    /// The last `fast_ms` at which the follower was late.
    backlog_ms: Option<i64>,
}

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
    paces: BTreeMap<NodeId, Pace>,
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
            paces: BTreeMap::new(),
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

    /// Notes that a follower is busy.
    #[doc(hidden)]
    pub fn excuse(&mut self, node: NodeId, now_ms: i64) {
        self.excused_until_ms.insert(node, now_ms + EXCUSE_MS);
    }

    /// Notes that a follower has made batches of so many bytes durable.
    #[doc(hidden)]
    pub fn note_acknowledged(&mut self, node: NodeId, bytes: usize, now_ms: i64) {
        let pace = self.paces.entry(node).or_default();
        if pace.bytes >= FAST_BYTES || now_ms - pace.began_ms > self.floor_ms {
            pace.bytes = 0;
            pace.began_ms = now_ms;
        }
        pace.bytes += bytes;
        if bytes > 0 && pace.bytes >= FAST_BYTES / 2 {
            pace.half_ms = Some(now_ms);
        }
        if pace.bytes >= FAST_BYTES {
            pace.fast_ms = Some(now_ms);
        }
    }

    /// Decides whether a follower that has missed `deadline_ms` works off a backlog, and so is no straggler yet.
    #[doc(hidden)]
    pub fn excuse_backlog(&mut self, node: NodeId, deadline_ms: i64, now_ms: i64) -> bool {
        assert!(deadline_ms <= now_ms, "{node:?} is not late");
        let pace = self.paces.entry(node).or_default();
        // The last responses of a follower that has stopped arrive at the beginning of the wait.
        let goes_on = pace.half_ms > Some(deadline_ms - self.floor_ms / 2);
        if goes_on && pace.fast_ms > Some(deadline_ms - self.floor_ms) {
            pace.backlog_ms = pace.fast_ms;
        }
        pace.backlog_ms > Some(now_ms - EXCUSE_MS) && now_ms < deadline_ms + BACKLOG_MS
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

#[cfg(test)]
mod tests {
    use super::*;

    /// When a follower becomes a straggler that lacks a record from 1,000 ms on, and acknowledges others until `stop_ms`.
    fn accused_ms(bytes_per_ms: usize, stop_ms: i64) -> Option<i64> {
        let mut stragglers = Stragglers::new(150);
        (0..10_000).find(|&now_ms| {
            if now_ms <= stop_ms {
                stragglers.note_acknowledged(NodeId(1), bytes_per_ms, now_ms);
            }
            now_ms >= 1_150 && !stragglers.excuse_backlog(NodeId(1), 1_150, now_ms)
        })
    }

    #[test]
    fn only_a_follower_that_is_fast_while_it_is_late_gets_more_time() {
        assert_eq!(accused_ms(FAST_BYTES, 1_010), Some(1_150), "it has stopped");
        assert_eq!(accused_ms(500, i64::MAX), Some(1_150), "it crawls");
        assert_eq!(accused_ms(FAST_BYTES, 1_500), Some(2_500), "it stops with a backlog");
        assert_eq!(accused_ms(2_000, i64::MAX), Some(4_150), "one partition is stuck");
    }

    #[test]
    fn two_megabytes_a_second_are_fast_at_any_moment_and_in_large_responses() {
        for deadline_ms in 150..500 {
            let mut stragglers = Stragglers::new(150);
            for now_ms in (30..=deadline_ms).step_by(30) {
                stragglers.note_acknowledged(NodeId(1), 60_000, now_ms);
            }
            let is_excused = stragglers.excuse_backlog(NodeId(1), deadline_ms, deadline_ms);
            assert!(is_excused, "at {deadline_ms} ms");
        }
    }
}
