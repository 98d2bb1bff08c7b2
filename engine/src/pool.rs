//! Limits that the shards of a node share, so that one busy shard can use what the others do not.
//!
//! A shard may always use its equal part of a limit. Beyond that part, it borrows what the other
//! shards leave unused. Nothing is taken back from a borrower, so a node whose other shards then fill
//! their own parts can reach up to twice the limit. In return, no shard ever waits for another.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// A coarse allowance reports its use in steps of at most this fraction of its own part.
const COARSE_STEPS: u64 = 8;

/// What all shards of a node use of one limit. Clones are the same pool.
#[derive(Clone, Debug)]
pub struct Pool {
    shards: u64,
    used: Arc<AtomicU64>,
}

impl Pool {
    /// An unused pool for this number of shards.
    #[must_use]
    pub fn new(shards: usize) -> Self {
        Self {
            shards: shards.max(1) as u64,
            used: Arc::default(),
        }
    }

    /// Number of shards, at least 1.
    #[must_use]
    pub fn shards(&self) -> u64 {
        self.shards
    }

    /// One shard's allowance of the node's limit `total`.
    #[must_use]
    pub fn allowance(&self, total: u64) -> Allowance {
        Allowance {
            pool: (self.shards > 1).then(|| Arc::clone(&self.used)),
            total,
            own: total.div_ceil(self.shards),
            mask: u64::MAX,
            reported: Cell::new(0),
        }
    }

    /// As [`allowance`](Self::allowance), for a use that changes with every request. It is reported in
    /// steps, so that shards seldom write to the pool's cache line. The other shards overlook less than
    /// an eighth of `total`.
    #[must_use]
    pub fn coarse_allowance(&self, total: u64) -> Allowance {
        let mut allowance = self.allowance(total);
        allowance.mask <<= (allowance.own / COARSE_STEPS).max(1).ilog2();
        allowance
    }
}

/// What one shard may use of a limit. Its use ends when it is dropped.
#[derive(Debug)]
pub struct Allowance {
    /// `None` if there is no other shard.
    pool: Option<Arc<AtomicU64>>,
    total: u64,
    /// The equal part, which does not depend on the other shards.
    own: u64,
    /// Rounds a use down to the step in which it is reported.
    mask: u64,
    /// This allowance's part of the pool's count.
    reported: Cell<u64>,
}

impl Allowance {
    /// A limit that is not shared.
    #[must_use]
    pub fn fixed(limit: u64) -> Self {
        Self {
            pool: None,
            total: limit,
            own: limit,
            mask: u64::MAX,
            reported: Cell::new(0),
        }
    }

    /// Whether the limit depends on other shards.
    #[must_use]
    pub(crate) fn is_shared(&self) -> bool {
        self.pool.is_some()
    }

    /// Whether the limit is shared, and all shards together use more than half of it.
    #[must_use]
    pub fn is_scarce(&self) -> bool {
        (self.pool.as_ref()).is_some_and(|pool| pool.load(Ordering::Relaxed) > self.total / 2)
    }

    /// What this shard may use now, including what it uses. The limit falls, also below the shard's
    /// use, as other shards fill their own parts.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.scaled_limit(|limit| limit)
    }

    /// As [`limit`](Self::limit), if the node's limit and the shard's own part were both scaled: for a
    /// threshold such as twice or half the limit.
    #[must_use]
    pub fn scaled_limit(&self, scale: impl Fn(u64) -> u64) -> u64 {
        let Some(pool) = &self.pool else {
            return scale(self.total);
        };
        let others = pool.load(Ordering::Relaxed) - self.reported.get();
        scale(self.total).saturating_sub(others).max(scale(self.own))
    }

    /// Tells the other shards what this one uses. The use may exceed the limit.
    pub fn set_used(&self, used: u64) {
        let now = used & self.mask;
        let before = self.reported.replace(now);
        if let Some(pool) = &self.pool
            && now != before
        {
            // The addition wraps, which subtracts if the use has fallen.
            pool.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// Sets the use to `wanted` or to the limit, whichever is less, and returns it. Shards that call
    /// this at the same time do not borrow the same amount.
    pub fn use_up_to(&self, wanted: u64) -> u64 {
        let wanted = wanted.min(self.total);
        // Each shard reports what it wants before it reads the pool, so of two shards at least one
        // sees the other's claim.
        self.set_used(wanted);
        let granted = wanted.min(self.limit());
        self.set_used(granted);
        granted
    }

    /// Uses `more` on top of the present use, unless that exceeds the limit. Not for coarse allowances,
    /// which do not know their exact use.
    #[must_use]
    pub fn try_use_more(&self, more: u64) -> bool {
        let used = self.reported.get().saturating_add(more);
        let fits = used <= self.limit();
        if fits {
            self.set_used(used);
        }
        fits
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.set_used(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_borrows_what_the_others_leave_and_always_has_its_own_part() {
        let pool = Pool::new(4);
        let [busy, other] = [(); 2].map(|()| pool.allowance(1_000));
        assert_eq!((busy.limit(), other.limit()), (1_000, 1_000));
        other.set_used(100);
        assert_eq!(busy.use_up_to(u64::MAX), 900);
        assert_eq!(other.use_up_to(400), 250);
        assert_eq!((busy.limit(), busy.scaled_limit(|limit| 2 * limit)), (750, 1_750));
        drop(busy);
        assert!(other.try_use_more(750) && !other.try_use_more(1));
    }

    #[test]
    fn the_only_shard_has_the_whole_limit() {
        let only = Pool::new(1).allowance(1_000);
        assert_eq!((only.use_up_to(600), only.limit()), (600, 1_000));
        assert!(only.try_use_more(400) && !only.try_use_more(1));
    }

    #[test]
    fn a_coarse_allowance_reports_whole_steps() {
        let pool = Pool::new(4);
        let [busy, other] = [(); 2].map(|()| pool.coarse_allowance(4_096));
        for (used, left) in [(127, 4_096), (128, 3_968), (1_100, 3_072), (0, 4_096)] {
            busy.set_used(used);
            assert_eq!(other.limit(), left);
        }
    }

    #[test]
    fn shards_that_ask_at_once_do_not_borrow_the_same() {
        const SHARDS: usize = 8;
        let (pool, together) = (Pool::new(SHARDS), std::sync::Barrier::new(SHARDS));
        let ask = || {
            let allowance = pool.allowance(800);
            together.wait();
            let granted = allowance.use_up_to(800);
            together.wait();
            granted
        };
        let granted = std::thread::scope(|scope| {
            let threads = [(); SHARDS].map(|()| scope.spawn(ask));
            threads.map(|thread| thread.join().expect("no panic"))
        });
        assert!(granted.iter().all(|each| *each >= 100), "{granted:?}");
        assert!(granted.iter().sum::<u64>() < 2 * 800, "{granted:?}");
    }
}
