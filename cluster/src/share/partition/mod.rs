//! One partition as one share group sees it (KIP-932): which records are available, locked by a
//! worker, or finished.
//!
//! `runs.rs` stores that, `acquire.rs` locks records, `acknowledge.rs` unlocks them, `waits.rs`
//! holds them back, and `writes.rs` tracks what the share coordinator has committed. The broker's
//! `share` module drives it on the shard that leads the partition.
//!
//! # Invariants
//!
//! - All records below the start offset are finished, and the record at it is not.
//! - A finished record stays finished. A locked record has one holder, and each delivery counts
//!   once.
//! - A record that is given up is finished only once its dead letter is stored.
//! - A change is never rolled back, because a failed write may have been stored. The whole state is
//!   written again, and no new record is acquired until that succeeds.
//! - A new group's start offset is committed before its first record is delivered.
//! - Locks are not stored, and a share partition lives for one leader epoch. The next leader finds
//!   locked records available.

mod acknowledge;
mod acquire;
mod runs;
mod waits;
mod writes;

use std::{cell::RefCell, rc::Rc};

use millrace_engine::Offset;
use rkyv::{Archive, Deserialize, Serialize};

pub use self::{
    acknowledge::{AcknowledgeError, Acknowledgement, Verdict},
    acquire::{Acquired, Demand, Supply},
    waits::Waits,
    writes::{Version, Write},
};
use self::{
    runs::{Run, RunState, Runs},
    waits::Delay,
    writes::Writes,
};
use super::{
    dead_letters::{self, Cause, Undelivered},
    state::{BATCHES_MAX, DeliveryState, LARGE_BATCHES_MAX, StateBatch},
};

/// The highest [`ShareLimits::runs_max`] for a state that fits one call. A moving log start may add one more run.
pub const RUNS_MAX: usize = BATCHES_MAX - 1;
/// The highest [`ShareLimits::runs_max`] for a larger state. A waiting record between finished ones takes two runs.
pub const LARGE_RUNS_MAX: usize = 300_000;
// The stored state lags behind the leader's, and may have finished batches that the leader has joined.
const _: () = assert!(LARGE_RUNS_MAX < LARGE_BATCHES_MAX * 15 / 16);

/// The share session that holds a lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Holder(pub u64);

/// The state of the job at a share partition's start offset.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum FirstJob {
    Available,
    Locked,
    InBackoff,
    /// It has failed for good, and its dead letter is not stored yet.
    AwaitsLetter,
}

/// The settings that apply to a share partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareLimits {
    /// How long a lock lasts.
    pub lock_ms: i64,
    /// Deliveries of one record.
    pub deliveries_max: i16,
    /// No new batch is begun while this number of records is locked or waits for a dead letter.
    pub locks_max: usize,
    /// Bound of unfinished records plus runs of finished ones, at most [`RUNS_MAX`] or 300,000.
    pub runs_max: usize,
    /// Whether locks may be renewed.
    pub may_renew: bool,
}

/// Numbers of records, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Acquired, for the first time or again.
    pub delivered: u64,
    /// Acquired again.
    pub redelivered: u64,
    /// Accepted.
    pub accepted: u64,
    /// Released, by an acknowledgement or at the end of a session.
    pub released: u64,
    /// Rejected.
    pub rejected: u64,
    /// Records whose lock was renewed.
    pub renewed: u64,
    /// Records whose lock has expired.
    pub expired: u64,
    /// Given up at the delivery limit.
    pub exhausted: u64,
}

/// The delivery state of one partition for one group.
///
/// After any change, call [`take_write`](Self::take_write), and look at
/// [`next_expiry_ms`](Self::next_expiry_ms) and [`dead_letters`](Self::dead_letters).
#[derive(Debug)]
pub struct SharePartition {
    runs: Runs,
    writes: Writes,
    limits: ShareLimits,
    waits: Waits,
    delay: Delay,
    /// No lock or wait ends before this.
    next_expiry_ms: Option<i64>,
    /// The last delivery had retries, so the next read is of new records.
    is_turn_of_new: bool,
    /// Offsets that were skipped since [`take_deleted`](Self::take_deleted).
    deleted: u64,
    counts: Rc<RefCell<Counts>>,
}

impl SharePartition {
    /// A partition that the group has never used. Nothing is acquired until `start` is committed:
    /// the next leader might otherwise choose a later one.
    #[must_use]
    pub fn begin(start: Offset, limits: ShareLimits, counts: Rc<RefCell<Counts>>) -> Self {
        let mut partition = Self::load(start, &[], limits, counts);
        partition.write_all_again();
        partition
    }

    /// A partition with the stored state. Its deliveries and acknowledgements are counted in
    /// `counts`.
    #[must_use]
    pub fn load(start: Offset, batches: &[StateBatch], limits: ShareLimits, counts: Rc<RefCell<Counts>>) -> Self {
        let runs = batches.iter().map(|batch| {
            let state = match batch.state {
                DeliveryState::Available => RunState::Available,
                DeliveryState::Acknowledged => RunState::Acknowledged,
                DeliveryState::Archived => RunState::Archived,
                // The cause is not stored.
                DeliveryState::Archiving if batch.delivery_count < limits.deliveries_max => {
                    RunState::Archiving(Cause::Rejected)
                }
                DeliveryState::Archiving => RunState::Archiving(Cause::DeliveryLimit),
            };
            let offsets = Offset(batch.first_offset)..Offset(batch.last_offset.saturating_add(1));
            Run::stored(offsets, state, batch.delivery_count)
        });
        let mut partition = Self {
            runs: Runs::new(start, runs),
            writes: Writes::default(),
            limits,
            waits: Waits::default(),
            delay: Delay::default(),
            next_expiry_ms: None,
            is_turn_of_new: false,
            deleted: 0,
            counts,
        };
        partition.give_up_exhausted();
        partition
    }

    /// Applies changed settings. Locks keep their deadlines.
    pub fn set_limits(&mut self, limits: ShareLimits) {
        let before = std::mem::replace(&mut self.limits, limits);
        if limits.deliveries_max < before.deliveries_max {
            self.give_up_exhausted();
        }
    }

    /// The first offset that is not finished.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.runs.start()
    }

    /// The number of locked records.
    #[must_use]
    pub fn locked(&self) -> usize {
        self.runs.tally().locked
    }

    /// The state of the record at the start offset.
    #[must_use]
    pub fn first_job(&self) -> FirstJob {
        match self.runs.from(self.runs.start()).next().map(|run| run.state) {
            Some(RunState::Acquired { .. }) => FirstJob::Locked,
            Some(RunState::Waiting { .. }) => FirstJob::InBackoff,
            Some(RunState::Archiving(_)) => FirstJob::AwaitsLetter,
            Some(RunState::Available | RunState::Acknowledged | RunState::Archived) | None => FirstJob::Available,
        }
    }

    /// The `count` sessions that hold the oldest locks, in that order, each with its number of locked records.
    #[must_use]
    pub fn first_holders(&self, count: usize) -> Vec<(Holder, u64)> {
        let mut holders: Vec<(Holder, u64)> = Vec::new();
        for run in self.runs.search(|page| page.tally.locked > 0) {
            let RunState::Acquired { holder, .. } = run.state else {
                continue;
            };
            if let Some((_, records)) = holders.iter_mut().find(|(known, _)| *known == holder) {
                *records += run.len() as u64;
            } else if holders.len() < count {
                holders.push((holder, run.len() as u64));
            }
        }
        holders
    }

    /// Bytes of memory beyond the structure itself, including what retries of its records may need.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.runs.memory_bytes()
    }

    /// Whether loading the stored state would give the same partition.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        let tally = self.runs.tally();
        let is_delayed = self.delay.until_ms.is_some() || self.delay.untimed_end > self.runs.end();
        let has_waits = tally.waiting > 0 || is_delayed;
        !has_waits && tally.locked == 0 && tally.archiving == 0 && self.committed() >= self.version()
    }

    /// Archives the available records that the log no longer has. Locked ones may still be
    /// acknowledged; call this again after they were released.
    pub fn skip_below(&mut self, log_start: Offset) {
        let start = self.runs.start();
        if log_start <= start || self.in_backoff() == 0 && self.runs.available_from(start).first >= log_start {
            return;
        }
        self.runs.change(&[(start..log_start, ())], |run, ()| {
            if run.state.is_pending() {
                self.deleted += run.len() as u64;
                run.set(RunState::Archived);
            }
        });
    }

    /// The number of offsets that [`skip_below`](Self::skip_below) has archived since the last call.
    pub fn take_deleted(&mut self) -> u64 {
        std::mem::take(&mut self.deleted)
    }

    /// The first records for which a dead letter is due, at most `records_max`. Send them once the
    /// present [`version`](Self::version) is committed, and then [`archive`](Self::archive) them.
    #[must_use]
    pub fn dead_letters(&self, records_max: usize) -> Vec<Undelivered> {
        if self.letters_due() == 0 {
            return Vec::new();
        }
        let runs = self.runs.search(|page| page.tally.archiving > 0);
        let due = runs.filter_map(|run| match run.state {
            RunState::Archiving(cause) => Some(Undelivered {
                first_offset: run.first.0,
                last_offset: run.end.0 - 1,
                delivery_count: run.delivery_count,
                cause,
            }),
            _ => None,
        });
        dead_letters::first_of(due, records_max)
    }

    /// The number of records that wait for their dead letters.
    #[must_use]
    pub fn letters_due(&self) -> usize {
        self.runs.tally().archiving
    }

    /// Finishes records that [`dead_letters`](Self::dead_letters) has returned, and whose letters are stored.
    pub fn archive(&mut self, sent: &[Undelivered]) {
        let offsets = |sent: &Undelivered| (Offset(sent.first_offset)..Offset(sent.last_offset + 1), ());
        let sent: Vec<_> = sent.iter().map(offsets).collect();
        self.runs.change(&sent, |run, ()| run.set(RunState::Archived));
    }
}
