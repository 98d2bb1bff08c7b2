//! Counts the jobs that have ended without being accepted, for each group. The counts outlast the share partitions, so
//! that an operator finds them after the workers have stopped.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use millrace_cluster::share::partition::Counts;
use millrace_engine::{Offset, PartitionKey};

use crate::log_rate_limiter::LogRateLimiter;

/// A count is forgotten when it has not grown for this long.
const KEPT_MS: i64 = 24 * 3_600_000;
/// Memory of one shard's counts. Beyond it, the older half is forgotten.
const BYTES_MAX: usize = 1 << 20;
/// Memory of a count without its group id.
const ENTRY_BYTES: usize = 160;

/// The jobs that have ended in one way.
#[derive(Clone, Copy, Default)]
pub(super) struct Count {
    pub(super) records: u64,
    last_ms: i64,
}

impl Count {
    pub(super) fn has_grown_within(self, span_ms: i64, now_ms: i64) -> bool {
        self.records > 0 && now_ms - self.last_ms < span_ms
    }

    fn add(&mut self, records: u64, now_ms: i64) {
        if !self.has_grown_within(KEPT_MS, now_ms) {
            self.records = 0;
        }
        if records > 0 {
            self.records = self.records.saturating_add(records);
            self.last_ms = now_ms;
        }
    }
}

/// Of one share partition.
#[derive(Clone, Copy, Default)]
pub(super) struct Failures {
    /// At the delivery limit.
    pub(super) given_up: Count,
    pub(super) rejected: Count,
    /// Deleted from the log.
    pub(super) expired: Count,
}

impl Failures {
    fn last_ms(&self) -> i64 {
        self.given_up
            .last_ms
            .max(self.rejected.last_ms)
            .max(self.expired.last_ms)
    }
}

/// What one change of a share partition means for its jobs.
pub(super) struct FailureContext<'a> {
    pub(super) group: &'a Arc<str>,
    pub(super) key: PartitionKey,
    /// Offsets that the log has deleted before they were finished.
    pub(super) expired: u64,
    pub(super) log_start: Offset,
    pub(super) names_letter_topic: bool,
}

#[derive(Default)]
pub(super) struct FailedJobs {
    /// The counts of all the shard's share partitions.
    totals: Rc<RefCell<Counts>>,
    /// The part of [`Counts::exhausted`] that is attributed to a group.
    attributed_given_up: Cell<u64>,
    /// The same for [`Counts::rejected`].
    attributed_rejected: Cell<u64>,
    expired_total: Cell<u64>,
    /// Rejected jobs of groups that name no dead-letter topic, so that probably nobody reads their letters.
    discarded_total: Cell<u64>,
    counts: RefCell<BTreeMap<(Arc<str>, PartitionKey), Failures>>,
    given_up_warnings: LogRateLimiter,
    rejected_warnings: LogRateLimiter,
    expired_warnings: LogRateLimiter,
}

impl FailedJobs {
    pub(super) fn new(totals: &Rc<RefCell<Counts>>) -> Self {
        Self {
            totals: Rc::clone(totals),
            ..Self::default()
        }
    }

    pub(super) fn expired_total(&self) -> u64 {
        self.expired_total.get()
    }

    pub(super) fn discarded_total(&self) -> u64 {
        self.discarded_total.get()
    }

    /// Call this after each change of a share partition.
    pub(super) fn attribute(&self, change: &FailureContext<'_>, now_ms: impl FnOnce() -> i64) {
        let totals = *self.totals.borrow();
        let given_up = totals.exhausted - self.attributed_given_up.replace(totals.exhausted);
        let rejected = totals.rejected - self.attributed_rejected.replace(totals.rejected);
        if given_up == 0 && rejected == 0 && change.expired == 0 {
            return;
        }
        let discarded = if change.names_letter_topic { 0 } else { rejected };
        self.discarded_total.update(|total| total + discarded);
        self.expired_total.update(|total| total.saturating_add(change.expired));
        self.warn(change, given_up, discarded);
        let id = (Arc::clone(change.group), change.key);
        if !self.counts.borrow().contains_key(&id) {
            self.make_room();
        }
        let now_ms = now_ms();
        let mut counts = self.counts.borrow_mut();
        let failures = counts.entry(id).or_default();
        failures.given_up.add(given_up, now_ms);
        failures.rejected.add(rejected, now_ms);
        failures.expired.add(change.expired, now_ms);
    }

    fn warn(&self, change: &FailureContext<'_>, given_up: u64, discarded: u64) {
        let FailureContext {
            group,
            key,
            expired,
            log_start,
            ..
        } = change;
        if given_up > 0
            && let Some(before) = self.given_up_warnings.note()
        {
            tracing::warn!(
                ?group, partition = %key, records = given_up, before,
                "a share group gives up records at share.delivery.count.limit: check its workers, and set \
                 share.retry.backoff.ms if they need time to recover. `millrace group resend` sends the records again"
            );
        }
        if discarded > 0
            && let Some(before) = self.rejected_warnings.note()
        {
            tracing::warn!(
                ?group, partition = %key, records = discarded, before,
                "workers reject records: have them release those that deserve a retry. `millrace group resend` sends \
                 the records again"
            );
        }
        if *expired > 0
            && let Some(before) = self.expired_warnings.note()
        {
            tracing::warn!(
                ?group, partition = %key, records = expired, %log_start, before,
                "records were deleted before a share group had finished them: raise the topic's retention.ms or \
                 retention.bytes, or add workers"
            );
        }
    }

    fn make_room(&self) {
        let mut counts = self.counts.borrow_mut();
        if counts.keys().map(|(group, _)| ENTRY_BYTES + group.len()).sum::<usize>() > BYTES_MAX {
            let mut times = Vec::from_iter(counts.values().map(Failures::last_ms));
            times.sort_unstable();
            counts.retain(|_, failures| failures.last_ms() > times[times.len() / 2]);
            tracing::warn!(
                "too many share partitions have failed jobs, so the older half of their counts is forgotten"
            );
        }
    }

    pub(super) fn forget(&self, group: &str, key: PartitionKey) {
        self.counts.borrow_mut().remove(&(group.into(), key));
    }

    pub(super) fn for_each(&self, now_ms: i64, mut visit: impl FnMut(&Arc<str>, PartitionKey, Failures)) {
        let mut counts = self.counts.borrow_mut();
        counts.retain(|_, failures| now_ms - failures.last_ms() < KEPT_MS);
        for ((group, key), failures) in counts.iter_mut() {
            for count in [&mut failures.given_up, &mut failures.rejected, &mut failures.expired] {
                count.add(0, now_ms);
            }
            visit(group, *key, *failures);
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn counts_are_bounded_and_last_for_a_day() {
        let given_up = FailedJobs::default();
        let group = Arc::from("g".repeat(30_000));
        for partition in 0..100 {
            given_up.totals.borrow_mut().exhausted += 2;
            let change = FailureContext {
                group: &group,
                key: PartitionKey {
                    topic: Uuid::nil(),
                    partition,
                },
                expired: 0,
                log_start: Offset(0),
                names_letter_topic: false,
            };
            given_up.attribute(&change, || partition.into());
            assert!(given_up.counts.borrow().len() <= 35);
        }
        let mut kept = BTreeMap::new();
        given_up.for_each(KEPT_MS + 97, |_, key, failures| {
            _ = kept.insert(key.partition, failures.given_up.records)
        });
        assert_eq!(kept, [(98, 2), (99, 2)].into());
    }
}
