//! The limits for each kind of subject. docs/guides/overload.md has the same table for operators.

/// An excuse that never runs out. Another timer has to bound the wait.
const UNLIMITED: i64 = i64::MAX;

/// When a [`Watch`](super::Watch) takes one kind of subject for stopped. All times are in ms.
#[derive(Clone, Copy, Debug)]
pub struct WatchLimits {
    /// The longest time that the driver sleeps between two looks.
    pub look_ms: i64,
    /// The wait after which the subject needs an excuse.
    pub timeout_ms: i64,
    /// The further time that each [`Excuse`](super::Excuse) gives.
    pub(super) own_load_ms: i64,
    pub(super) report_ms: i64,
    pub(super) backlog_ms: i64,
    /// The progress that explains a millisecond of waiting.
    pub(super) bytes_per_ms: u64,
    /// The first quiet period.
    pub(super) quiet_ms: i64,
    /// Whether a series of shorter waits counts as a stop.
    pub(super) may_crawl: bool,
}

impl WatchLimits {
    /// A subject without excuses, which is trusted again as soon as it responds.
    const fn strict(look_ms: i64, timeout_ms: i64) -> Self {
        Self {
            look_ms,
            // A subject that owes nothing is never late.
            timeout_ms: if timeout_ms > 0 { timeout_ms } else { 1 },
            own_load_ms: 0,
            report_ms: 0,
            backlog_ms: 0,
            bytes_per_ms: u64::MAX,
            quiet_ms: 0,
            may_crawl: false,
        }
    }

    /// An in-sync follower that lacks records which enough other replicas have. `timeout_ms` is
    /// `replica.straggler.time.min.ms`, and `replica.lag.time.max.ms` bounds the wait for a follower that reports load.
    #[must_use]
    pub const fn follower(timeout_ms: i64) -> Self {
        Self {
            own_load_ms: 1_000,
            report_ms: UNLIMITED,
            // A follower cannot see a queue in the network, and so cannot report it.
            backlog_ms: 3_000,
            bytes_per_ms: 1_000,
            quiet_ms: 2_000,
            ..Self::strict(100, timeout_ms)
        }
    }

    /// A disk that owes a write of the journal. `timeout_ms` is `broker.slow.disk.timeout.ms`.
    #[must_use]
    pub const fn disk(timeout_ms: i64) -> Self {
        Self {
            // No queue explains a write that takes ten timeouts.
            backlog_ms: timeout_ms.saturating_mul(9),
            bytes_per_ms: 2_000,
            quiet_ms: 10_000,
            may_crawl: true,
            ..Self::strict(100, timeout_ms)
        }
    }

    /// A broker that sends the quorum's leader nothing. The parameters are `broker.failover.timeout.ms` and
    /// `broker.session.timeout.ms`.
    #[must_use]
    pub const fn broker(failover_ms: i64, session_ms: i64) -> Self {
        Self {
            own_load_ms: session_ms - failover_ms,
            ..Self::strict(100, failover_ms)
        }
    }

    /// This broker, while it gets no lease. Its successors would be as overloaded as it is.
    #[must_use]
    pub const fn own_lease(look_ms: i64, session_ms: i64) -> Self {
        Self {
            own_load_ms: UNLIMITED,
            ..Self::strict(look_ms, session_ms)
        }
    }

    /// A shard of this broker that runs no urgent task. Load does not delay such tasks.
    #[must_use]
    pub const fn shard(look_ms: i64, session_ms: i64) -> Self {
        Self::strict(look_ms, session_ms)
    }

    /// A connection between nodes on which a datagram is due.
    pub const LINK: Self = Self::strict(1_000, 3_000);

    /// The wait that no excuse explains.
    pub(super) fn longest_wait_ms(&self) -> i64 {
        let excused_ms = self.own_load_ms.max(self.report_ms).max(self.backlog_ms);
        self.timeout_ms.saturating_add(excused_ms)
    }
}
