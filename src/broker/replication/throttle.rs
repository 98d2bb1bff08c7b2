//! Bounds the rate at which followers out of sync are sent batches
//! (`leader.replication.throttled.rate`).

use std::time::Duration;

use millrace_engine::{host::Host, pacer::Pacer};

use crate::shard::context::Context;

/// Longest time until the rate is looked at again, which may have been changed meanwhile.
const LOOK: Duration = Duration::from_secs(1);

/// One shard's use of the broker's rate limit. Times are by [`Host::uptime`].
#[derive(Debug, Default)]
pub(super) struct Throttle(Pacer);

impl Throttle {
    pub(super) fn new<H: Host>(context: &Context<H>) -> Self {
        Self(Pacer::new(
            &context.shared.pools.replication_rate,
            &context.host,
            Duration::ZERO,
        ))
    }

    /// Time to wait before it is asked again; `None` if more may be sent. `rate` is in bytes a
    /// second.
    #[must_use]
    pub(super) fn wait(&self, now: Duration, rate: u64) -> Option<Duration> {
        self.0.wait(now, rate).map(|time| time.min(LOOK))
    }

    /// Notes `bytes` that are sent now.
    pub(super) fn sent(&self, now: Duration, bytes: usize, rate: u64) {
        self.0.charge(now, bytes as u64, rate);
    }
}

/// The rate limit of all shards together, bytes a second; `None` for no limit.
#[must_use]
pub(crate) fn rate<H: Host>(context: &Context<H>) -> Option<u64> {
    let rate = context.settings().leader_replication_throttled_rate;
    (rate < i64::MAX as u64).then_some(rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sent_says_when_more_may_be() {
        let (throttle, seconds) = (Throttle::default(), Duration::from_secs);
        let ask = |at, rate| throttle.wait(seconds(at), rate);
        assert_eq!(ask(100, 100), None);
        throttle.sent(seconds(100), 50, 100);
        assert_eq!(ask(100, 100), Some(Duration::from_millis(500)));
        throttle.sent(seconds(100), 950, 100);
        assert_eq!(ask(109, 100), Some(seconds(1)));
        assert_eq!(ask(110, 100), None);
    }

    #[test]
    fn a_raised_rate_counts_at_once() {
        let (throttle, now) = (Throttle::default(), Duration::from_secs(100));
        throttle.sent(now, 1_000_000, 1);
        let wait = throttle.wait(now, 1);
        assert_eq!(wait, Some(LOOK), "a million seconds are left");
        assert_eq!(throttle.wait(now + LOOK, 1_000_000), None);
    }
}
