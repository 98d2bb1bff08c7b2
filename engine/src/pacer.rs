//! A rate of background work that the shards of a node share. One shard alone gets all of it, and
//! several take turns.

use std::{
    cell::Cell,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use crate::host::Host;

/// The bytes that all shards have charged to one rate. Clones are the same rate.
#[derive(Clone, Debug, Default)]
pub struct SharedRate(Arc<Mutex<Account>>);

/// Counts bytes and not time, so that a new rate also applies to bytes that were charged before.
#[derive(Debug, Default)]
struct Account {
    charged: f64,
    /// Bytes that the rate had allowed at `since`.
    allowed: f64,
    /// By [`Host::time_since_boot`].
    since: Duration,
}

/// One shard's use of a [`SharedRate`]. Times are by the shard's [`Host::uptime`], and rates in bytes
/// per second.
#[derive(Debug, Default)]
pub struct Pacer {
    shared: SharedRate,
    /// The start of the shard's uptime, on a clock that all shards share.
    started: Duration,
    /// Longest unused time that is saved up for a burst.
    burst: Duration,
    /// [`Account::charged`] after this shard's last charge, which is its position in the queue of
    /// shards.
    place: Cell<f64>,
}

impl Pacer {
    /// The pacer of the shard that runs on `host`. Unused time is saved up for at most `burst`.
    #[must_use]
    pub fn new(shared: &SharedRate, host: &impl Host, burst: Duration) -> Self {
        Self {
            shared: shared.clone(),
            started: host.time_since_boot().saturating_sub(host.uptime()),
            burst,
            place: Cell::new(0.0),
        }
    }

    /// Charges bytes that were just read or written.
    pub fn charge(&self, now: Duration, bytes: u64, rate: u64) {
        self.with_account(now, rate, |account| {
            if self.place.get() == 0.0 {
                // Work that begins has saved up no time.
                account.allowed = account.allowed.min(account.charged);
            }
            account.charged += bytes as f64;
            self.place.set(account.charged);
        });
    }

    /// Time until the rate allows this shard's last charge and all earlier ones; `None` if it does.
    #[must_use]
    pub fn wait(&self, now: Duration, rate: u64) -> Option<Duration> {
        let ahead = self.with_account(now, rate, |account| self.place.get() - account.allowed);
        // The time is rounded up, so that a caller never sleeps for no time.
        (ahead > 0.0).then(|| Duration::from_micros((ahead * 1e6 / rate.max(1) as f64).ceil() as u64))
    }

    fn with_account<T>(&self, now: Duration, rate: u64, work: impl FnOnce(&mut Account) -> T) -> T {
        let mut account = self.shared.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, rate) = ((self.started + now).max(account.since), rate.max(1) as f64);
        let earned = (now - account.since).as_secs_f64() * rate;
        account.allowed = (account.allowed + earned).min(account.charged + self.burst.as_secs_f64() * rate);
        account.since = now;
        work(&mut account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: u64 = 1_000;
    const SECOND: Duration = Duration::from_secs(1);

    /// Bytes that each of so many busy shards moves in 100 s. The shards started a second apart.
    fn moved(shards: u32) -> Vec<u64> {
        let shared = SharedRate::default();
        let pacer = |shard| Pacer {
            shared: shared.clone(),
            started: SECOND * shard,
            ..Pacer::default()
        };
        let mut all: Vec<(Pacer, u64)> = (0..shards).map(|shard| (pacer(shard), 0)).collect();
        for tick in 0..800 {
            for (pacer, bytes) in &mut all {
                let now = SECOND * 60 + SECOND * tick / 8 - pacer.started;
                if pacer.wait(now, RATE).is_none() {
                    pacer.charge(now, 250, RATE);
                    *bytes += 250;
                }
            }
        }
        all.into_iter().map(|(_, bytes)| bytes).collect()
    }

    #[test]
    fn one_shard_gets_the_whole_rate_and_several_share_it_equally() {
        assert_eq!(moved(1), [100 * RATE]);
        let of_four = moved(4);
        let is_a_quarter = |bytes: &u64| bytes.abs_diff(25 * RATE) <= 250;
        assert!(of_four.iter().all(is_a_quarter), "{of_four:?}");
    }

    #[test]
    fn unused_time_is_saved_up_to_the_burst() {
        let pacer = Pacer {
            burst: SECOND,
            ..Pacer::default()
        };
        pacer.charge(SECOND * 10, RATE, RATE);
        assert_eq!(pacer.wait(SECOND * 10, RATE), Some(SECOND));
        pacer.charge(SECOND * 100, 3 * RATE, RATE);
        assert_eq!(pacer.wait(SECOND * 100, RATE), Some(SECOND * 2));
    }
}
