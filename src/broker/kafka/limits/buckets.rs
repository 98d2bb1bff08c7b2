//! Token buckets, which measure the rates of clients over all shards.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use millrace_cluster::access::quota::{QuotaEntity, QuotaKey};

/// By how much a client may differ from its rate, as the time in which the rate makes up for it.
pub struct Tolerance {
    /// What it may be ahead.
    pub burst: Duration,
    /// What counts at most of what it has exceeded the rate by.
    pub debt_max: Duration,
}

/// The rate of all clients that share a quota, on all shards: when they will have been within it
/// again, µs on the shards' monotonic clock.
#[derive(Default, Debug)]
pub struct Bucket(AtomicU64);

pub(in crate::kafka) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl Bucket {
    /// Counts something of which `limit` are allowed a second. Returns the time until the rate is
    /// within the limit.
    pub fn take(&self, now: Duration, amount: u64, limit: u64, tolerance: &Tolerance) -> Duration {
        let cost = amount.saturating_mul(1_000_000) / limit.max(1);
        let least = micros(now.saturating_sub(tolerance.burst));
        let most = micros(now.saturating_add(tolerance.debt_max));
        let paid = |due: u64| due.max(least).saturating_add(cost).min(most);
        let before = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |due| Some(paid(due)));
        let due = before.map_or(0, paid);
        Duration::from_micros(due.saturating_sub(micros(now)))
    }

    /// The time until the rate is within the limit.
    pub(in crate::kafka) fn debt(&self, now: Duration) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed)).saturating_sub(now)
    }

    /// Whether the rate is within the limit.
    #[must_use]
    pub(crate) fn is_paid(&self, now: Duration) -> bool {
        self.0.load(Ordering::Relaxed) <= micros(now)
    }
}

/// Buckets that are kept in any case.
const SWEEP_MIN: usize = 64;
/// Debts of clients without a connection that a sweep keeps: the largest ones.
const ABSENT_MAX: usize = 10_000;

/// Buckets by quota type, entity and rate.
type BucketMap = HashMap<(QuotaKey, QuotaEntity, u64), Arc<Bucket>>;

/// The buckets, on the first shard: those in use, and those of clients that have left without
/// having kept to their rates. Another rate has another bucket: what a client owes at the old one
/// does not count there.
#[derive(Default, Debug)]
pub struct Buckets {
    all: RefCell<BucketMap>,
    /// With so many, those that are not needed any more are removed.
    sweep_at: Cell<usize>,
}

impl Buckets {
    pub(in crate::kafka) fn get(&self, now: Duration, key: QuotaKey, entity: QuotaEntity, rate: u64) -> Arc<Bucket> {
        let mut all = self.all.borrow_mut();
        if let Some(known) = all.get(&(key, entity.clone(), rate)) {
            return Arc::clone(known);
        }
        if all.len() >= self.sweep_at.get() {
            all.retain(|_, bucket| Arc::strong_count(bucket) > 1 || !bucket.is_paid(now));
            forget_smallest_debts(&mut all, now);
            // A look at all of them for each new client would cost more with each.
            self.sweep_at.set(all.len() * 2 + SWEEP_MIN);
        }
        let bucket = Arc::default();
        all.insert((key, entity, rate), Arc::clone(&bucket));
        bucket
    }
}

/// Enforces [`ABSENT_MAX`]: under a default quota, each new client id may leave a debt behind.
fn forget_smallest_debts(all: &mut BucketMap, now: Duration) {
    let is_absent = |bucket: &Arc<Bucket>| Arc::strong_count(bucket) == 1;
    let mut debts: Vec<_> = all.values().filter(|b| is_absent(b)).map(|b| b.debt(now)).collect();
    let Some(last) = debts.len().checked_sub(ABSENT_MAX + 1) else {
        return;
    };
    let (largest, before) = (*debts.select_nth_unstable(last).1, all.len());
    all.retain(|_, bucket| !is_absent(bucket) || bucket.debt(now) > largest);
    tracing::warn!(
        forgotten = before - all.len(),
        largest_debt_s = largest.as_secs(),
        "more than {ABSENT_MAX} clients have left with a used-up quota, and the smallest debts are forgotten: \
         set quotas for users instead of client ids"
    );
}

#[cfg(test)]
mod tests {
    use millrace_cluster::access::quota::QuotaName;

    use super::*;

    const STRICT: Tolerance = Tolerance {
        burst: Duration::ZERO,
        debt_max: Duration::MAX,
    };

    #[test]
    fn the_largest_debts_of_absent_clients_are_kept() {
        let (buckets, now) = (Buckets::default(), Duration::from_secs(5));
        let of = |client: u64| {
            let entity = QuotaEntity {
                client_id: Some(QuotaName::Is(client.to_string())),
                ..QuotaEntity::default()
            };
            buckets.get(now, QuotaKey::ProducerByteRate, entity, 1)
        };
        let connected = of(0);
        for client in 1..50_000 {
            of(client).take(now, 100_000 - client, 1, &STRICT);
        }
        assert!(buckets.all.borrow().len() <= 2 * (ABSENT_MAX + 1) + SWEEP_MIN);
        assert!(!of(1).is_paid(now) && !of(ABSENT_MAX as u64).is_paid(now));
        assert!(Arc::ptr_eq(&connected, &of(0)));
    }
}
