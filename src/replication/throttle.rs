//! Bounds the rate at which followers out of sync are sent batches
//! (`leader.replication.throttled.rate`).

use std::{cell::Cell, time::Duration};

use millrace_engine::host::Host;

use crate::shard::context::Context;

/// Longest time until the rate is looked at again, which may have been changed meanwhile.
const LOOK: Duration = Duration::from_secs(1);

/// The rate limit of one shard.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// Bytes sent ahead of the rate, as of `since`. While there are any nothing is sent.
    ahead: Cell<f64>,
    /// As all times here by [`Host::uptime`].
    since: Cell<Duration>,
}

impl Throttle {
    fn ahead(&self, now: Duration, rate: u64) -> f64 {
        let elapsed = now.saturating_sub(self.since.get());
        (self.ahead.get() - elapsed.as_secs_f64() * rate as f64).max(0.0)
    }

    /// Time to wait before it is asked again; `None` if more may be sent. `rate` is in bytes a
    /// second.
    #[must_use]
    pub(super) fn wait(&self, now: Duration, rate: u64) -> Option<Duration> {
        let seconds = self.ahead(now, rate) / rate as f64;
        (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.min(LOOK.as_secs_f64())))
    }

    /// Notes `bytes` that are sent now.
    pub(super) fn sent(&self, now: Duration, bytes: usize, rate: u64) {
        self.ahead.set(self.ahead(now, rate) + bytes as f64);
        self.since.set(now);
    }
}

/// This shard's part of the broker's rate limit, bytes a second; `None` for no limit.
#[must_use]
pub(super) fn rate<H: Host>(context: &Context<H>) -> Option<u64> {
    let rate = context.settings().leader_replication_throttled_rate;
    (rate < i64::MAX as u64).then(|| (rate / context.shared.shards as u64).max(1))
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
