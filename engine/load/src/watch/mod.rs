//! Judges a follower, a disk, a broker, a shard or a link as healthy, busy or stopped.
//!
//! A plain timeout takes three other things for a failure: a subject that works off a queue, an observer that is too
//! busy to read the response, and an observer that was paused. Under overload it then moves work to nodes that are as
//! busy, which adds to the load.
//!
//! A *subject* owes something: a response, a write, a heartbeat. At each *look* the driver says how old the oldest
//! debt is, and the watch decides in three steps.
//!
//! 1. Only the time for which the watch has been looking counts, so a pause of the observer accuses nobody.
//! 2. Progress on other work shortens the wait, by a millisecond for every [`WatchLimits::bytes_per_ms`].
//! 3. A subject that is late all the same is *busy* while it has an [`Excuse`], and otherwise *stopped*. A stopped
//!    subject is not trusted for a [quiet period](quiet_period).
//!
//! An accrual detector (Hayashibara et al.) was rejected: it learns from past delays, and overload comes at once. One
//! clock for all watches of a shard was rejected too. A full queue stops ordinary tasks while urgent ones run, and a
//! driver may wait for the quorum while its shard is idle, so only a watch's own looks show that it could see.
//!
//! # Invariants
//!
//! - The wait that counts is never longer than the real one. So a verdict never comes early, on which leases rely.
//! - A subject is stopped only after its timeout, or if it crawls.
//! - Excuses do not add up: a subject is stopped once it has waited for the timeout and the longest of them.

mod clock;
mod limits;
mod quiet_period;
#[cfg(test)]
mod tests;

pub use self::limits::WatchLimits;
use self::{clock::LookClock, quiet_period::QuietPeriod};
use crate::pressure::BUSY_MS;

/// A wait is *long* from this fraction of the timeout on.
const LONG_WAIT_DIVISOR: i64 = 4;
/// A subject *crawls* if it has had a long wait in each of this many timeouts in a row.
const CRAWL_TIMEOUTS: i64 = 5;

/// The verdict of one look.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// The subject is not late.
    Healthy,
    /// The subject is late because of load.
    Busy(Excuse),
    /// The subject has stopped, or crawls.
    Stopped,
}

/// Why a subject is late.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Excuse {
    /// The subject has said in the last second that it is busy.
    Report,
    /// In the last second the subject was late, and completed much other work.
    Backlog,
    /// The observer is under pressure, so the response may be waiting to be read.
    OwnLoad,
}

/// Long waits of which each came within a timeout of the one before.
#[derive(Clone, Copy, Debug)]
struct LongWaits {
    first_ms: i64,
    last_ms: i64,
}

/// The health of one subject.
#[derive(Clone, Debug)]
pub struct Watch {
    limits: WatchLimits,
    clock: LookClock,
    /// When the oldest debt began, by `clock`.
    owed_since_ms: i64,
    /// As `owed_since_ms`, and later by the time that progress explains.
    unexplained_since_ms: i64,
    /// Progress that is too little to explain a millisecond.
    spare_bytes: u64,
    /// The real times at which [`Excuse::Report`] and [`Excuse::Backlog`] expire.
    report_until_ms: i64,
    backlog_until_ms: i64,
    long_waits: Option<LongWaits>,
    quiet: QuietPeriod,
}

impl Watch {
    /// A subject that owes nothing yet.
    #[must_use]
    pub fn new(limits: WatchLimits, now_ms: i64) -> Self {
        Self {
            limits,
            clock: LookClock::new(limits.look_ms, now_ms),
            owed_since_ms: 0,
            unexplained_since_ms: 0,
            spare_bytes: 0,
            report_until_ms: i64::MIN,
            backlog_until_ms: i64::MIN,
            long_waits: None,
            quiet: QuietPeriod::new(limits.quiet_ms),
        }
    }

    /// Notes that the subject has completed `bytes` of any work.
    pub fn note_progress(&mut self, bytes: u64, now_ms: i64) {
        let bytes = self.spare_bytes.saturating_add(bytes);
        self.spare_bytes = bytes % self.limits.bytes_per_ms;
        let explained_ms = i64::try_from(bytes / self.limits.bytes_per_ms).unwrap_or(i64::MAX);
        // Progress cannot be saved for later waits.
        let explained_until_ms = self.unexplained_since_ms.saturating_add(explained_ms);
        self.unexplained_since_ms = explained_until_ms.min(self.clock.read(now_ms));
    }

    /// Notes that the subject says that it is busy.
    pub fn note_report(&mut self, now_ms: i64) {
        self.report_until_ms = now_ms + BUSY_MS;
    }

    /// Judges the subject. `age_ms` is the real age of its oldest debt, or 0. Call it every [`WatchLimits::look_ms`].
    pub fn look(&mut self, age_ms: i64, is_observer_busy: bool, now_ms: i64) -> Health {
        let age_ms = age_ms.max(0);
        let counted_ms = self.clock.look(now_ms);
        self.owed_since_ms = self.owed_since_ms.max(counted_ms - age_ms);
        self.unexplained_since_ms = self.unexplained_since_ms.clamp(self.owed_since_ms, counted_ms);
        let owed_ms = counted_ms - self.owed_since_ms;
        let unexplained_ms = counted_ms - self.unexplained_since_ms;

        // The last responses of a subject that has stopped arrive at the beginning of its wait.
        if owed_ms >= self.limits.timeout_ms && unexplained_ms < self.limits.timeout_ms / 2 {
            self.backlog_until_ms = now_ms + BUSY_MS;
        }
        let crawls = self.note_wait(unexplained_ms, now_ms);
        let health = if crawls {
            Health::Stopped
        } else {
            self.judge(owed_ms, unexplained_ms, is_observer_busy, now_ms)
        };
        if health == Health::Stopped {
            self.distrust(now_ms);
        }

        assert!(owed_ms <= age_ms, "{self:?} counts more than {age_ms} ms");
        if health == Health::Stopped {
            assert!(crawls || owed_ms >= self.limits.timeout_ms, "{self:?} accuses early");
        } else {
            assert!(owed_ms < self.limits.longest_wait_ms(), "{self:?} excuses for too long");
        }
        health
    }

    fn judge(&self, owed_ms: i64, unexplained_ms: i64, is_observer_busy: bool, now_ms: i64) -> Health {
        let late_ms = owed_ms - self.limits.timeout_ms;
        if late_ms < 0 {
            Health::Healthy
        } else if now_ms < self.report_until_ms && late_ms < self.limits.report_ms {
            Health::Busy(Excuse::Report)
        } else if now_ms < self.backlog_until_ms && late_ms < self.limits.backlog_ms {
            Health::Busy(Excuse::Backlog)
        } else if unexplained_ms < self.limits.timeout_ms && late_ms < self.limits.backlog_ms {
            Health::Healthy
        } else if is_observer_busy && late_ms < self.limits.own_load_ms {
            Health::Busy(Excuse::OwnLoad)
        } else {
            Health::Stopped
        }
    }

    /// Returns whether the subject crawls. In a quiet period, one long wait shows that.
    fn note_wait(&mut self, unexplained_ms: i64, now_ms: i64) -> bool {
        let timeout_ms = self.limits.timeout_ms;
        if !self.limits.may_crawl || unexplained_ms < timeout_ms / LONG_WAIT_DIVISOR {
            return false;
        }
        let series = self.long_waits.filter(|waits| now_ms - waits.last_ms <= timeout_ms);
        let first_ms = series.map_or(now_ms, |waits| waits.first_ms);
        self.long_waits = Some(LongWaits {
            first_ms,
            last_ms: now_ms,
        });
        now_ms - first_ms >= timeout_ms.saturating_mul(CRAWL_TIMEOUTS) || self.quiet.is_running(now_ms)
    }

    /// The time until the subject needs an excuse, if its wait goes on; `None` if it needs one already.
    #[must_use]
    pub fn time_left_ms(&self, now_ms: i64) -> Option<i64> {
        let unexplained_ms = self.clock.read(now_ms) - self.unexplained_since_ms;
        Some(self.limits.timeout_ms - unexplained_ms).filter(|left_ms| *left_ms > 0)
    }

    /// Begins the quiet period again, as the verdict [`Health::Stopped`] does.
    pub(crate) fn distrust(&mut self, now_ms: i64) {
        self.quiet.restart(now_ms);
    }

    /// Whether the subject's quiet period runs.
    #[must_use]
    pub fn is_distrusted(&self, now_ms: i64) -> bool {
        self.quiet.is_running(now_ms)
    }

    /// The length of the latest quiet period.
    #[must_use]
    pub fn quiet_ms(&self) -> i64 {
        self.quiet.length_ms()
    }
}
