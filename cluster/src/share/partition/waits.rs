//! Records that wait: for a growing *backoff* between two deliveries, or for a fixed *delay* before the first.
//!
//! Neither wait is stored. The next leader begins a backoff again from the stored delivery count, and computes the delay
//! from the records' timestamps. Delayed records stay in the log, so they cost one deadline however many they are.

use std::time::Duration;

use millrace_engine::Offset;
use millrace_wire::backoff::Backoff;

use super::{
    SharePartition, Supply,
    runs::{Run, RunState},
};

/// Waits end at multiples of this, so that neighbouring records share a run, a timer and a read.
const TICK_MS: i64 = 20;

/// A group's settings for waits. The default has none.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Waits {
    /// The age at which a record is first delivered.
    pub delay_ms: i64,
    /// The wait after the first failed delivery. It doubles with each further one.
    pub backoff_ms: i64,
    /// The backoff does not grow beyond this.
    pub backoff_max_ms: i64,
}

impl Waits {
    /// The sum of all waits of a record that fails in each of its deliveries.
    #[must_use]
    pub fn total_ms(&self, deliveries_max: i16) -> i64 {
        (1..deliveries_max)
            .map(|count| self.backoff_after(count))
            .fold(self.delay_ms, i64::saturating_add)
    }

    fn backoff_after(&self, delivery_count: i16) -> i64 {
        let duration = |ms: i64| Duration::from_millis(ms.try_into().unwrap_or(0));
        let shortest = duration(self.backoff_ms);
        let backoff = Backoff::new(shortest, duration(self.backoff_max_ms).max(shortest));
        let earlier_failures = u32::try_from(delivery_count - 1).unwrap_or(0);
        let pause_ms = backoff.pause(earlier_failures).as_millis();
        pause_ms.try_into().expect("it is at most one of the settings")
    }

    /// The state of a record whose delivery with this number has just failed.
    pub(super) fn after_failure(&self, now_ms: i64, delivery_count: i16) -> RunState {
        if self.backoff_ms == 0 {
            return RunState::Available;
        }
        let until_ms = deadline(now_ms, self.backoff_after(delivery_count));
        RunState::Waiting { until_ms }
    }

    fn is_resumed(&self, run: &Run, now_ms: i64, led_since_ms: i64) -> bool {
        let has_failed = run.state == RunState::Available && run.delivery_count > 0;
        has_failed && self.after_failure(led_since_ms, run.delivery_count).deadline_ms() > Some(now_ms)
    }
}

fn deadline(now_ms: i64, wait_ms: i64) -> i64 {
    now_ms.saturating_add(wait_ms).saturating_add(TICK_MS) / TICK_MS * TICK_MS
}

/// Holds back the records that were never delivered.
#[derive(Default, Debug)]
pub(super) struct Delay {
    /// When the first of these records is due, if a read has found it too young.
    pub(super) until_ms: Option<i64>,
    /// Where the last read of new records has found the first young batch.
    first_young: Option<Offset>,
    /// Offsets that were due in the last read.
    last_due: usize,
    /// All records below `seen_end` were in the log at `seen_ms`. That bounds the wait of a record whose timestamp is
    /// missing or lies in the future, and so of the records behind it.
    seen_end: Offset,
    seen_ms: i64,
    /// The end of the last batch whose wait has depended on `seen_ms`. A reload would begin that wait again.
    pub(super) untimed_end: Offset,
}

impl SharePartition {
    /// Applies changed settings. A shorter backoff ends the running ones.
    pub fn set_waits(&mut self, waits: Waits) {
        let before = std::mem::replace(&mut self.waits, waits);
        if waits.delay_ms != before.delay_ms {
            self.delay.until_ms = None;
            self.delay.first_young = None;
        }
        if waits.backoff_ms < before.backoff_ms || waits.backoff_max_ms < before.backoff_max_ms {
            self.end_backoffs(i64::MAX);
        }
    }

    /// Puts the loaded records that have failed before back into their backoff. The times of their failures are not
    /// stored, so the wait counts from `led_since_ms`, when the leadership began. That also suits a partition that is
    /// loaded again under the same leader, if it was dropped without [`has_resumable`](Self::has_resumable) records.
    pub fn resume_backoffs(&mut self, now_ms: i64, led_since_ms: i64) {
        let waits = self.waits;
        self.runs.change_where(
            |page| page.tally.available > 0,
            |run| waits.is_resumed(run, now_ms, led_since_ms),
            |run| run.state = waits.after_failure(led_since_ms, run.delivery_count),
        );
        self.next_expiry_ms = self
            .next_expiry_ms
            .into_iter()
            .chain(self.runs.next_deadline_ms())
            .min();
    }

    /// Whether [`resume_backoffs`](Self::resume_backoffs) would hold back records that are available now.
    #[must_use]
    pub fn has_resumable(&self, now_ms: i64, led_since_ms: i64) -> bool {
        let mut runs = self.runs.search(|page| page.tally.available > 0);
        runs.any(|run| self.waits.is_resumed(run, now_ms, led_since_ms))
    }

    /// The number of records that wait for their next delivery.
    #[must_use]
    pub fn in_backoff(&self) -> usize {
        self.runs.tally().waiting
    }

    /// The first offset that waited for the delay at the last read. All later ones wait too.
    #[must_use]
    pub fn delayed_from(&self) -> Option<Offset> {
        self.delay.first_young.map(|first| first.max(self.runs.end()))
    }

    /// Returns the offset at which a supply must end before it is [acquired](Self::acquire), because the next batch is
    /// younger than the delay. `ages_ms` has the age of each batch's latest timestamp, if it has one.
    pub fn due_end(
        &mut self,
        now_ms: i64,
        supply: &Supply,
        ages_ms: impl Iterator<Item = Option<i64>>,
        log_end: Offset,
    ) -> Offset {
        let first_new = self.runs.end();
        let delay = &mut self.delay;
        let mut end = supply.offsets.end;
        if self.waits.delay_ms == 0 {
            return end;
        }
        if first_new >= delay.seen_end {
            delay.seen_end = log_end;
            delay.seen_ms = now_ms;
        }
        for (batch, age_ms) in supply
            .batches
            .iter()
            .zip(ages_ms)
            .filter(|(batch, _)| batch.end > first_new)
        {
            let is_seen = batch.start < delay.seen_end;
            let seen_for_ms = if is_seen { now_ms - delay.seen_ms } else { 0 };
            let left_ms = self.waits.delay_ms - age_ms.unwrap_or(0).max(seen_for_ms);
            if left_ms > 0 {
                if age_ms.is_none_or(|age_ms| age_ms < seen_for_ms) {
                    delay.untimed_end = batch.end;
                }
                end = batch.start.max(first_new);
                // A worker may take only some of the due records, so only the very next batch sets the deadline.
                delay.until_ms = (end == first_new).then(|| deadline(now_ms, left_ms));
                break;
            }
        }
        if supply.offsets.end > first_new {
            delay.first_young = (end < supply.offsets.end).then_some(end);
        }
        if end > first_new {
            delay.last_due = (end - first_new) as usize;
        }
        self.next_expiry_ms = self.next_expiry_ms.into_iter().chain(delay.until_ms).min();
        end
    }

    /// How many new records are worth reading. Behind a delay, most of a long read would be too young.
    pub(super) fn likely_due(&self) -> usize {
        match self.delay.until_ms {
            Some(_) => 0,
            None if self.waits.delay_ms > 0 => self.delay.last_due.saturating_mul(2).max(1),
            None => usize::MAX,
        }
    }

    pub(super) fn end_backoffs(&mut self, now_ms: i64) {
        let is_due = |run: &Run| matches!(run.state, RunState::Waiting { until_ms } if until_ms <= now_ms);
        self.runs.change_where(
            |page| page.is_due(now_ms),
            is_due,
            |run| run.state = RunState::Available,
        );
    }
}
