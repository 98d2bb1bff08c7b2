//! Keeps a broker whose wall clock differs from the quorum's (`cluster::clocks`) out of the cluster. It refuses
//! to start, or stops. A start waits while no majority is known, because the other clock may be the wrong one.
//!
//! A single broker compares its clock with a stored time instead. It serves whatever it finds, but a large step
//! forward adds nothing to any age.

use std::{collections::BTreeSet, io, path::Path, rc::Rc, time::Duration};

use millrace_cluster::clocks::TrustedTime;
use millrace_engine::{
    host::{Host, OpenMode},
    late_writes,
};
use millrace_settings::units::time_text;

use super::{
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::shard::context::Context;

/// How long a clock may be wrong, or unconfirmed without a warning. Messages that waited during a pause
/// have old times.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a clock that has jumped may go unconfirmed. Retention follows a jump after an hour.
const JUMP_PATIENCE: Duration = Duration::from_secs(120);
/// Time between two checks of a running broker.
const PAUSE: Duration = Duration::from_secs(1);
/// A skew is logged from this part of the limit on.
const WARNING_DIVISOR: u64 = 10;
/// The folder of a single broker's [`TrustedTime`]. That is in the names of empty files, because a rename needs no free
/// space, and leaves the old time or the new one after a power cut.
const TRUSTED_DIR: &str = "clock";
/// Time between two updates of the stored time. A stop can appear longer than it is by at most this pause.
const STORE_PAUSE: Duration = Duration::from_mins(1);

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
    if quorum.with(|q| q.is_alone()) {
        return Ok(0);
    }
    let skew_ms = quorum.skew_ms().ok_or(ClockError::Unconfirmed)?;
    match skew_ms.unsigned_abs() <= node.context.settings().broker_clock_skew_max_ms.unsigned_abs() {
        true => Ok(skew_ms),
        false => Err(ClockError::Skewed { skew_ms }),
    }
}

/// Fails unless the time at which this shard started fits `expected_ms`, the present time. Transactions, sessions and
/// retention count from that start.
pub(crate) fn check_not_set<P: NodePlatform>(node: &Node<P>, expected_ms: i64) -> Result<(), ClockError> {
    let skew_max_ms = node.context.settings().broker_clock_skew_max_ms.unsigned_abs();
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
                let may_start = node.context.settings().broker_clock_unconfirmed_start_enable;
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
        let has_jumped = by_ms.abs() > context.settings().broker_clock_skew_max_ms;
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
    let warning_ms = context.settings().broker_clock_skew_max_ms.unsigned_abs() / WARNING_DIVISOR;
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

/// Has a single broker count ages only while it runs, from now on. Call it before any partition is opened.
pub(crate) fn watch_alone<P: NodePlatform>(node: &Rc<Node<P>>) {
    if !is_alone(node) {
        return;
    }
    let mut watch = StepWatch::load(&node.context);
    watch.update(&node.context);
    let node = Rc::clone(node);
    node.context.host.clone().spawn(async move { watch.run(&node).await });
}

fn is_alone<P: NodePlatform>(node: &Node<P>) -> bool {
    node.coordinator().controller.quorum.with(|quorum| quorum.is_alone())
}

/// Drives the [`TrustedTime`] of a single broker.
struct StepWatch {
    trusted: TrustedTime,
    /// The monotonic time of the last update, ms.
    updated_ms: i64,
}

impl StepWatch {
    fn load(context: &Context<impl Host>) -> Self {
        let dir = context.shared.data_dir.join(TRUSTED_DIR);
        let names = context.host.list(&dir).unwrap_or_else(|error| {
            tracing::warn!(folder = %dir.display(), %error, "the stored time cannot be read: ages count from now");
            Vec::new()
        });
        let trusted = TrustedTime::parse(&names).unwrap_or_else(|| {
            let mut trusted = TrustedTime::new(context.host.now_ms());
            // Nothing tells for how long the broker has run since it stored its records.
            if context.start > 1 {
                trusted.steps.add(0..trusted.time_ms);
            }
            trusted
        });
        Self {
            trusted,
            updated_ms: context.monotonic_ms(),
        }
    }

    /// Runs until the broker stops, or other nodes confirm its clock.
    async fn run<P: NodePlatform>(mut self, node: &Node<P>) {
        let context = &node.context;
        let dir = context.shared.data_dir.join(TRUSTED_DIR);
        let mut store_at = Duration::ZERO;
        let mut has_failed = false;
        while !context.is_stopping() {
            if !is_alone(node) && check(node).is_ok() {
                self.trusted = TrustedTime::new(context.host.now_ms());
                self.publish(context);
                return;
            }
            let has_changed = self.update(context);
            if has_changed || context.host.uptime() >= store_at {
                store_at = context.host.uptime() + STORE_PAUSE;
                let stored = store(&context.host, &dir, &self.trusted).await;
                if let Err(error) = &stored
                    && !has_failed
                {
                    tracing::warn!(
                        folder = %dir.display(), %error,
                        "the time cannot be stored: after the next start, records stay longer than their retention"
                    );
                }
                has_failed = stored.is_err();
            }
            context.sleep(PAUSE).await;
        }
    }

    /// Reads the clocks. Returns whether the wall clock has stepped.
    fn update(&mut self, context: &Context<impl Host>) -> bool {
        let now_ms = context.monotonic_ms();
        let elapsed_ms = now_ms - std::mem::replace(&mut self.updated_ms, now_ms);
        let wall_ms = context.host.now_ms();
        let skew_max_ms = context.settings().broker_clock_skew_max_ms;
        let expected_ms = self.trusted.handle_time(elapsed_ms, wall_ms, skew_max_ms);
        self.publish(context);
        let Some(expected_ms) = expected_ms else {
            return false;
        };
        let clock = time_text(wall_ms);
        let last_known = time_text(expected_ms);
        if wall_ms > expected_ms {
            tracing::warn!(
                %clock, %last_known,
                "the clock of this host is far ahead of the last known time: the broker was stopped for that long, or \
                 the clock is wrong. That time does not count for retention. If the clock is wrong, set it right"
            );
        } else {
            tracing::warn!(
                %clock, %last_known,
                "the clock of this host is far behind the last known time. If it is wrong, set it right"
            );
        }
        true
    }

    /// Tells the shards.
    fn publish(&self, context: &Context<impl Host>) {
        context.shared.pools.clock_steps.set(&self.trusted.steps);
    }
}

/// Leaves the files in `dir` that stand for `trusted`. The time moves on only once the steps before it are stored.
async fn store(host: &impl Host, dir: &Path, trusted: &TrustedTime) -> io::Result<()> {
    let names = BTreeSet::from_iter(host.list(dir)?);
    let steps = BTreeSet::from_iter(trusted.step_names());
    let time = trusted.time_name();
    let old_times = Vec::from_iter(names.iter().filter(|name| TrustedTime::time_in(name).is_some()));
    let missing = Vec::from_iter(steps.difference(&names).chain(old_times.is_empty().then_some(&time)));
    if !missing.is_empty() {
        host.create_dir(dir).await?;
        for name in missing {
            late_writes::open(host, &dir.join(name), OpenMode::Create).await?;
            host.sync_dir(dir).await?;
        }
        host.sync_dir(dir.parent().expect("it is in the data folder")).await?;
    }
    for old in old_times.into_iter().filter(|old| **old != time) {
        host.replace(&dir.join(old), &dir.join(&time)).await?;
    }
    for undone in names
        .difference(&steps)
        .filter(|name| TrustedTime::step_in(name).is_some())
    {
        host.remove_file(&dir.join(undone)).await?;
    }
    Ok(())
}
