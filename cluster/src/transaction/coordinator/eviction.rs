//! Evicts finished ids before they expire, to make room for new ones. An id that may be evicted is
//! called *spare*.
//!
//! Flink's Kafka sink takes a new id for each subtask and checkpoint. It may initialize an id long
//! before the first record, or never write with it, and after a restart it repeats the commits of
//! its last checkpoint. So the oldest ids are evicted first, and only when the memory is needed.
//!
//! After an eviction the coordinator no longer knows the id's newest producer. So an id is always
//! removed in one batch with a record of the eviction. Until the evicted id would have expired,
//! that record fences every producer that returns with an unknown id.

use std::sync::Arc;

use millrace_engine::{kafka_batch::Outcome, sync::Usage};

use super::{Complete, Coordinator, Empty, TransactionConfig, TransactionError, TransactionRequest, TransactionSlot};

/// Time for which an id is kept after its only commit, so that a retry of EndTxn finds it, ms.
const COMMITTED_KEPT_MS: i64 = 10_000;
/// Time for which an id is kept if it has had several producers or transactions, ms.
const REUSED_KEPT_MS: i64 = 24 * 60 * 60 * 1_000;

impl TransactionSlot {
    /// The time from which the id may be evicted, if it has no transaction and no record is due.
    pub(super) fn spare_from_ms(&self, config: &TransactionConfig) -> Option<i64> {
        let current = self
            .current
            .as_ref()
            .filter(|_| self.writing.is_none() && !self.has_unwritten_complete)?;
        let is_reused = self.is_reused || current.producer.epoch > i16::from(current.bumps_epoch);
        let kept_ms = match current.state {
            Empty | Complete(_) if is_reused => REUSED_KEPT_MS.max(config.timeout_max_ms.into()),
            Complete(Outcome::Commit) => COMMITTED_KEPT_MS,
            // The producer has yet to write, or to try again.
            Empty | Complete(Outcome::Abort) => config.timeout_max_ms.into(),
            _ => return None,
        };
        Some(current.updated_ms.saturating_add(kept_ms))
    }
}

/// Call order: [`spare_ids`](Self::spare_ids) of any sibling, then [`evict`](Self::evict) of the
/// coordinator that has each id.
impl Coordinator {
    /// The spare ids of all siblings that `user` may evict and that `wanted` accepts, oldest first.
    /// They free at least `bytes` if there are enough, and at least one is returned if any is
    /// spare.
    #[must_use]
    pub fn spare_ids(&self, user: &Arc<str>, now: i64, bytes: usize, wanted: impl Fn(&str) -> bool) -> Vec<String> {
        self.accounts
            .borrow()
            .spare_ids(&Some(Arc::clone(user)), now, bytes, &wanted)
    }

    /// Whether an id becomes spare for `user` so soon that the client should retry.
    #[must_use]
    pub fn has_spare_id_soon(&self, user: &Arc<str>, now: i64) -> bool {
        !(self.spare_ids(user, now.saturating_add(COMMITTED_KEPT_MS), 0, |_| true)).is_empty()
    }

    /// Begins to remove an id, unless it is in use again. The driver appends the record of
    /// [`evicted_ms`](Self::evicted_ms) and then one without a value for the id, and continues as
    /// after a [`TransactionStep::Write`](super::TransactionStep::Write).
    pub fn evict(&mut self, id: &str, now: i64) -> bool {
        let from_ms = self.entries.get(id).and_then(|entry| entry.spare_from_ms(&self.config));
        let is_spare = from_ms.is_some_and(|from_ms| from_ms <= now);
        if is_spare {
            self.evicted_ms = Some(now);
            self.set_in_flight(id, None);
        }
        is_spare
    }

    /// When an id of this coordinator was last evicted, for
    /// [`records::evictions_value`](crate::transaction::records::evictions_value).
    #[must_use]
    pub fn evicted_ms(&self) -> Option<i64> {
        self.evicted_ms
    }

    /// The memory of the ids of all siblings that cannot be evicted, and the amount of it from
    /// which new ids may be refused.
    #[must_use]
    pub fn id_usage(&self, now: i64) -> Usage {
        self.accounts.borrow_mut().id_usage(now)
    }

    /// Fences a producer that resumes an id which may have been evicted.
    pub(super) fn check_not_evicted(
        &self,
        id: &str,
        request: &TransactionRequest,
        now: i64,
    ) -> Result<(), TransactionError> {
        let resumes = matches!(request, TransactionRequest::Init { expected: Some(_), .. });
        let has_evicted = self
            .evicted_ms
            .is_some_and(|ms| now < ms.saturating_add(self.config.expiration_ms));
        match resumes && has_evicted && self.get(id).is_none() {
            true => Err(TransactionError::Fenced),
            false => Ok(()),
        }
    }
}
