//! Counts the records that each group has given up at its delivery limit. The counts outlast the share partitions, so
//! that an operator finds them after the workers have stopped.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use millrace_cluster::share::partition::Counts;
use millrace_engine::PartitionKey;

use crate::log_rate_limiter::LogRateLimiter;

/// A count is forgotten when it has not grown for this long.
const KEPT_MS: i64 = 24 * 3_600_000;
/// Memory of one shard's counts. Beyond it, the older half is forgotten.
const BYTES_MAX: usize = 1 << 20;
/// Memory of a count without its group id.
const ENTRY_BYTES: usize = 100;

#[derive(Clone, Copy, Default)]
pub(super) struct Count {
    pub(super) records: u64,
    pub(super) last_ms: i64,
}

#[derive(Default)]
pub(super) struct GivenUp {
    /// The counts of all the shard's share partitions.
    totals: Rc<RefCell<Counts>>,
    /// The part of [`Counts::exhausted`] that is attributed to a group.
    attributed: Cell<u64>,
    counts: RefCell<BTreeMap<(Arc<str>, PartitionKey), Count>>,
    warnings: LogRateLimiter,
}

impl GivenUp {
    pub(super) fn new(totals: &Rc<RefCell<Counts>>) -> Self {
        Self {
            totals: Rc::clone(totals),
            ..Self::default()
        }
    }

    /// Call this after each change of a share partition.
    pub(super) fn attribute(&self, group: &Arc<str>, key: PartitionKey, now_ms: impl FnOnce() -> i64) {
        let total = self.totals.borrow().exhausted;
        let records = total - self.attributed.replace(total);
        if records == 0 {
            return;
        }
        if let Some(before) = self.warnings.note() {
            tracing::warn!(
                ?group, partition = %key, records, before,
                "a share group gives up records at share.delivery.count.limit: check its workers, and set \
                 share.retry.backoff.ms if they need time to recover"
            );
        }
        let id = (Arc::clone(group), key);
        if !self.counts.borrow().contains_key(&id) {
            self.make_room();
        }
        let last_ms = now_ms();
        let mut counts = self.counts.borrow_mut();
        let count = counts.entry(id).or_default();
        let earlier = if last_ms - count.last_ms < KEPT_MS {
            count.records
        } else {
            0
        };
        *count = Count {
            records: earlier + records,
            last_ms,
        };
    }

    fn make_room(&self) {
        let mut counts = self.counts.borrow_mut();
        if counts.keys().map(|(group, _)| ENTRY_BYTES + group.len()).sum::<usize>() > BYTES_MAX {
            let mut times = Vec::from_iter(counts.values().map(|count| count.last_ms));
            times.sort_unstable();
            counts.retain(|_, count| count.last_ms > times[times.len() / 2]);
            tracing::warn!(
                "too many share partitions have given up records, so the older half of their counts is forgotten"
            );
        }
    }

    pub(super) fn forget(&self, group: &str, key: PartitionKey) {
        self.counts.borrow_mut().remove(&(group.into(), key));
    }

    pub(super) fn for_each(&self, now_ms: i64, mut visit: impl FnMut(&Arc<str>, PartitionKey, Count)) {
        let mut counts = self.counts.borrow_mut();
        counts.retain(|_, count| now_ms - count.last_ms < KEPT_MS);
        counts
            .iter()
            .for_each(|((group, key), count)| visit(group, *key, *count));
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn counts_are_bounded_and_last_for_a_day() {
        let given_up = GivenUp::default();
        let group = Arc::from("g".repeat(30_000));
        for partition in 0..100 {
            given_up.totals.borrow_mut().exhausted += 2;
            given_up.attribute(
                &group,
                PartitionKey {
                    topic: Uuid::nil(),
                    partition,
                },
                || partition.into(),
            );
            assert!(given_up.counts.borrow().len() <= 35);
        }
        let mut kept = BTreeMap::new();
        given_up.for_each(KEPT_MS + 97, |_, key, count| {
            _ = kept.insert(key.partition, count.records)
        });
        assert_eq!(kept, [(98, 2), (99, 2)].into());
    }
}
