//! Keeps a broker whose wall clock differs from the quorum's (`cluster::clocks`) out of the cluster. It refuses
//! to start, or stops. A start waits while no majority is known, because the other clock may be the wrong one.

use std::time::Duration;

use millrace_cluster::metadata::PROOF_LEVEL;
use millrace_engine::host::Host;

use super::{
    services::{NodePlatform, Surroundings},
    state::Node,
};

/// How long a clock may be wrong, or unconfirmed without a warning. Messages that waited during a pause
/// have old times.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a clock that has jumped may go unconfirmed. Retention follows a jump after an hour.
const JUMP_PATIENCE: Duration = Duration::from_secs(120);
/// Time between two checks of a running broker.
const PAUSE: Duration = Duration::from_secs(1);
/// A skew is logged from this part of the limit on.
const WARNING_DIVISOR: u64 = 10;

const REMEDY: &str =
    "A wrong clock would delete records on all replicas. Set it right, or raise broker.clock.skew.max.ms";

/// Why a broker may not serve.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClockError {
    #[error(
        "the clock of this host is {} s {} those of most nodes. {REMEDY}",
        .skew_ms.unsigned_abs() / 1_000,
        if *.skew_ms > 0 { "ahead of" } else { "behind" }
    )]
    Skewed { skew_ms: i64 },
    #[error(
        "the start waits until most running nodes, and at least one other, confirm the clock of this host. Start the \
         other nodes, and synchronize the clocks. If those nodes are lost and this clock is right, start once with \
         broker.clock.unconfirmed.start.enable=true"
    )]
    Unconfirmed,
    #[error("the clock of this host was set while the broker started: start it again")]
    SetMeanwhile,
    #[error("the clock of this host has jumped by {} s, and most nodes do not confirm it. {REMEDY}", .by_ms / 1_000)]
    Jumped { by_ms: i64 },
}

/// Fails unless the quorum confirms this node's clock, or cannot check clocks. The result is the skew, ms.
fn check<P: NodePlatform>(node: &Node<P>) -> Result<i64, ClockError> {
    let quorum = &node.coordinator().controller.quorum;
    if quorum.with(|q| q.is_alone() || q.image().feature_level < PROOF_LEVEL) {
        return Ok(0);
    }
    let skew_ms = quorum.skew_ms().ok_or(ClockError::Unconfirmed)?;
    match skew_ms.unsigned_abs() <= node.context.added_settings().broker_clock_skew_max_ms.unsigned_abs() {
        true => Ok(skew_ms),
        false => Err(ClockError::Skewed { skew_ms }),
    }
}

/// Fails unless the time at which this shard started fits `expected_ms`, the present time. Transactions, sessions and
/// retention count from that start.
pub(crate) fn check_not_set<P: NodePlatform>(node: &Node<P>, expected_ms: i64) -> Result<(), ClockError> {
    let skew_max_ms = node.context.added_settings().broker_clock_skew_max_ms.unsigned_abs();
    match node.peers.members().is_cluster() && node.context.monotonic_ms().abs_diff(expected_ms) > skew_max_ms {
        true => Err(ClockError::SetMeanwhile),
        false => Ok(()),
    }
}

/// For how long the checks of a clock have failed.
#[derive(Default)]
pub(super) struct Failures {
    skewed_since: Option<Duration>,
    /// When a waiting start began to wait, or last said so.
    unconfirmed_since: Option<Duration>,
}

impl Failures {
    /// Whether a starting broker that has caught up with the quorum may register; false if it must ask again.
    ///
    /// # Errors
    /// The clock has been wrong for too long, or was set after the start.
    pub(super) fn admit<P: NodePlatform>(&mut self, node: &Node<P>) -> Result<bool, ClockError> {
        check_not_set(node, node.context.host.now_ms())?;
        let now = node.context.host.uptime();
        match check(node) {
            Err(error @ ClockError::Unconfirmed) => {
                self.skewed_since = None;
                if now - *self.unconfirmed_since.get_or_insert(now) < PATIENCE {
                    return Ok(false);
                }
                let may_start = node.context.added_settings().broker_clock_unconfirmed_start_enable;
                if !may_start {
                    self.unconfirmed_since = None;
                    tracing::warn!("{error}");
                }
                Ok(may_start)
            }
            checked => self.note(checked.map(drop), now),
        }
    }

    fn note(&mut self, checked: Result<(), ClockError>, now: Duration) -> Result<bool, ClockError> {
        self.skewed_since = checked.is_err().then(|| self.skewed_since.unwrap_or(now));
        match checked {
            Err(error) if self.skewed_since.is_some_and(|since| now - since >= PATIENCE) => Err(error),
            checked => Ok(checked.is_ok()),
        }
    }
}

/// Compares the wall clock with the monotonic one. If two nodes disagree, that tells whose clock has jumped.
#[derive(Default)]
struct Jumps {
    /// How far the wall clock was ahead of the monotonic one when it was last confirmed.
    confirmed_lead_ms: i64,
    since: Option<Duration>,
}

impl Jumps {
    fn check<P: NodePlatform>(&mut self, node: &Node<P>, is_confirmed: bool) -> Result<(), ClockError> {
        let context = &node.context;
        let lead_ms = context.host.now_ms() - context.monotonic_ms();
        if is_confirmed {
            self.confirmed_lead_ms = lead_ms;
        }
        let by_ms = lead_ms - self.confirmed_lead_ms;
        let now = context.host.uptime();
        let has_jumped = by_ms.abs() > context.added_settings().broker_clock_skew_max_ms;
        self.since = has_jumped.then(|| self.since.unwrap_or(now));
        match self.since {
            Some(since) if now - since >= JUMP_PATIENCE => Err(ClockError::Jumped { by_ms }),
            _ => Ok(()),
        }
    }
}

/// Stops the broker once a majority of the nodes agrees on another time than its own, or does not confirm a jump.
pub(super) async fn watch<P: NodePlatform>(node: &Node<P>) {
    let context = &node.context;
    let warning_ms = context.added_settings().broker_clock_skew_max_ms.unsigned_abs() / WARNING_DIVISOR;
    let (mut failures, mut has_warned) = (Failures::default(), false);
    let mut jumps = Jumps::default();
    while node.coordinator().controller.quorum.failed().is_none() && !context.is_stopping() {
        let checked = check(node);
        let jump = jumps.check(node, checked.is_ok());
        let (skew_ms, checked) = match checked {
            Ok(skew_ms) => (skew_ms, Ok(())),
            Err(error @ ClockError::Skewed { skew_ms }) => (skew_ms, Err(error)),
            // The other clock may be the wrong one.
            Err(_) => (0, Ok(())),
        };
        let is_large = skew_ms.unsigned_abs() > warning_ms;
        if !std::mem::replace(&mut has_warned, is_large) && is_large {
            tracing::warn!(
                seconds_ahead = skew_ms / 1_000,
                "the clock of this host differs from those of most nodes: the broker stops beyond broker.clock.skew.max.ms"
            );
        }
        if let Err(error) = failures.note(checked, context.host.uptime()).and(jump) {
            node.coordinator().controller.quorum.end(error.to_string());
        }
        context.sleep(PAUSE).await;
    }
}
