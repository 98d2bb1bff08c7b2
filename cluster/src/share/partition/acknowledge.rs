//! Ends locks: by an acknowledgement, at the end of their session, or when they expire.

use std::ops::Range;

use millrace_engine::Offset;
use thiserror::Error;

use super::{
    Counts, Holder, ShareLimits, SharePartition, Waits,
    runs::{Run, RunState},
};
use crate::share::dead_letters::Cause;

/// The type of an acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// There is no record at this offset.
    Gap,
    /// It was processed.
    Accept,
    /// It is to be delivered again.
    Release,
    /// It cannot be processed.
    Reject,
    /// It is still being processed, and its lock begins again (KIP-1222).
    Renew,
}

impl Verdict {
    /// The verdict with this number in Kafka's protocol.
    #[must_use]
    pub fn of_code(code: i8) -> Option<Self> {
        let all = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
        all.get(usize::try_from(code).ok()?).copied()
    }
}

/// One verdict for neighbouring offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// The acknowledgement type of all these offsets.
    pub verdict: Verdict,
}

/// Why a request's acknowledgements are refused. None of them is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AcknowledgeError {
    /// The ranges are empty, descend or overlap.
    #[error("the acknowledgement at offset {offset} is empty, or does not follow the one before")]
    Unordered {
        /// The first offset of that range.
        offset: Offset,
    },
    /// The worker has no lock on the record.
    #[error(
        "this member has no lock on offset {offset}: the lock has expired (see share.record.lock.duration.ms), the \
         leader has changed, or the record was already acknowledged"
    )]
    NotHeld {
        /// The first such offset.
        offset: Offset,
    },
    /// The range goes beyond everything that was delivered.
    #[error("offset {offset} has not been delivered")]
    NotDelivered {
        /// The first such offset.
        offset: Offset,
    },
    /// The group does not allow [`Verdict::Renew`].
    #[error("locks cannot be renewed: the group has share.renew.acknowledge.enable=false")]
    RenewDisabled,
}

impl SharePartition {
    /// Applies a worker's acknowledgements. They are confirmed once the [`version`](Self::version)
    /// after this call is committed. As in Kafka, offsets below the start offset are ignored.
    ///
    /// # Errors
    /// The ranges do not ascend, name a record that `holder` has not locked, or renew a lock
    /// although the group forbids that.
    pub fn acknowledge(
        &mut self,
        now_ms: i64,
        holder: Holder,
        all: &[Acknowledgement],
    ) -> Result<(), AcknowledgeError> {
        self.acknowledge_with(now_ms, holder, all, self.waits)
    }

    /// As [`acknowledge`](Self::acknowledge), for the request that closes a session. Clients release there what they
    /// have fetched ahead, so those records get no backoff.
    ///
    /// # Errors
    /// As [`acknowledge`](Self::acknowledge).
    pub fn acknowledge_at_close(
        &mut self,
        now_ms: i64,
        holder: Holder,
        all: &[Acknowledgement],
    ) -> Result<(), AcknowledgeError> {
        self.acknowledge_with(now_ms, holder, all, Waits::default())
    }

    fn acknowledge_with(
        &mut self,
        now_ms: i64,
        holder: Holder,
        all: &[Acknowledgement],
        waits: Waits,
    ) -> Result<(), AcknowledgeError> {
        let mut previous_end = Offset(0);
        for Acknowledgement { offsets, verdict } in all {
            if offsets.is_empty() || offsets.start < std::mem::replace(&mut previous_end, offsets.end) {
                return Err(AcknowledgeError::Unordered { offset: offsets.start });
            }
            if *verdict == Verdict::Renew && !self.limits.may_renew {
                return Err(AcknowledgeError::RenewDisabled);
            }
            self.check_held(holder, offsets)?;
        }
        let ranges: Vec<_> = all.iter().map(|one| (one.offsets.clone(), one.verdict)).collect();
        let (limits, counts) = (&self.limits, &mut *self.counts.borrow_mut());
        let until_ms = now_ms + limits.lock_ms;
        self.runs.change(&ranges, |run, verdict| match verdict {
            Verdict::Gap => run.set(RunState::Archived),
            Verdict::Accept => {
                counts.accepted += run.len() as u64;
                run.set(RunState::Acknowledged);
            }
            Verdict::Release => {
                counts.released += run.len() as u64;
                unlock(run, waits.after_failure(now_ms, run.delivery_count), limits, counts);
                self.next_expiry_ms = self.next_expiry_ms.into_iter().chain(run.state.deadline_ms()).min();
            }
            Verdict::Reject => {
                counts.rejected += run.len() as u64;
                run.set(RunState::Archiving(Cause::Rejected));
            }
            Verdict::Renew => {
                counts.renewed += run.len() as u64;
                run.state = RunState::Acquired { holder, until_ms };
                // The lock duration may have been lowered.
                self.next_expiry_ms = self.next_expiry_ms.map(|next| next.min(until_ms));
            }
        });
        Ok(())
    }

    fn check_held(&self, holder: Holder, offsets: &Range<Offset>) -> Result<(), AcknowledgeError> {
        let end = self.runs.end();
        if offsets.end > end {
            let offset = offsets.start.max(end);
            // Kafka has a code for each of these cases.
            return Err(match end == self.runs.start() {
                true => AcknowledgeError::NotHeld { offset },
                false => AcknowledgeError::NotDelivered { offset },
            });
        }
        let mut within = self.runs.from(offsets.start).take_while(|run| run.first < offsets.end);
        match within.find(|run| !is_held_by(run, holder)) {
            Some(run) => Err(AcknowledgeError::NotHeld {
                offset: run.first.max(offsets.start),
            }),
            None => Ok(()),
        }
    }

    /// Releases all records of a session that has ended. The delivery still counts, because one of
    /// the records may have crashed the worker.
    pub fn release_at(&mut self, now_ms: i64, holder: Holder) {
        self.release_with(now_ms, holder, self.waits);
    }

    /// As [`release_at`](Self::release_at), without a backoff.
    pub fn release(&mut self, holder: Holder) {
        self.release_with(0, holder, Waits::default());
    }

    fn release_with(&mut self, now_ms: i64, holder: Holder, waits: Waits) {
        let (limits, counts) = (&self.limits, &mut *self.counts.borrow_mut());
        let release = |run: &mut Run| {
            counts.released += run.len() as u64;
            unlock(run, waits.after_failure(now_ms, run.delivery_count), limits, counts);
            self.next_expiry_ms = self.next_expiry_ms.into_iter().chain(run.state.deadline_ms()).min();
        };
        (self.runs).change_where(|page| page.tally.locked > 0, |run| is_held_by(run, holder), release);
    }

    /// When to call [`expire`](Self::expire). This may be earlier than the first lock expires.
    #[must_use]
    pub fn next_expiry_ms(&self) -> Option<i64> {
        self.next_expiry_ms
    }

    /// Releases the records whose locks have expired, and ends the waits that are over.
    pub fn expire(&mut self, now_ms: i64) {
        debug_assert!(
            (self.runs.next_deadline_ms()).is_none_or(|ms| self.next_expiry_ms.is_some_and(|next| next <= ms)),
            "a lock or a backoff ends before the timer in {self:?}"
        );
        self.end_backoffs(now_ms);
        self.delay.until_ms.take_if(|until_ms| *until_ms <= now_ms);
        let (limits, counts) = (&self.limits, &mut *self.counts.borrow_mut());
        let expire = |run: &mut Run| {
            counts.expired += run.len() as u64;
            unlock(
                run,
                self.waits.after_failure(now_ms, run.delivery_count),
                limits,
                counts,
            );
        };
        let is_due = |run: &Run| run.state.deadline_ms().is_some_and(|until_ms| until_ms <= now_ms);
        self.runs.change_where(|page| page.is_due(now_ms), is_due, expire);
        self.next_expiry_ms = self
            .runs
            .next_deadline_ms()
            .into_iter()
            .chain(self.delay.until_ms)
            .min();
    }

    /// Gives up available records that have reached the delivery limit, for example after the limit
    /// was lowered.
    pub(super) fn give_up_exhausted(&mut self) {
        let (limits, counts) = (&self.limits, &mut *self.counts.borrow_mut());
        let is_exhausted = |run: &Run| run.state.is_pending() && run.delivery_count >= limits.deliveries_max;
        self.runs.change_where(
            |_| true,
            is_exhausted,
            |run| unlock(run, RunState::Available, limits, counts),
        );
    }
}

fn is_held_by(run: &Run, by: Holder) -> bool {
    matches!(run.state, RunState::Acquired { holder, .. } if holder == by)
}

/// `retry` is the state of records that have deliveries left.
fn unlock(run: &mut Run, retry: RunState, limits: &ShareLimits, counts: &mut Counts) {
    if run.delivery_count < limits.deliveries_max {
        return run.set(retry);
    }
    counts.exhausted += run.len() as u64;
    run.set(RunState::Archiving(Cause::DeliveryLimit));
}
