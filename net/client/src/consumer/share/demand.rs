//! When to fetch, and how much.
//!
//! Every fetch takes locks and counts as a delivery, so nothing is fetched before the application
//! has run out of records, and no more than it is likely to get through soon.

use std::time::{Duration, Instant};

pub(super) struct Demand {
    pub(super) max_records: usize,
    work_ahead: Duration,
    /// The number of records that the application handles in `work_ahead`.
    appetite: usize,
    /// When the application first got records after it had run out, and how many it has got since.
    meal: Option<(Instant, u64)>,
    /// Counts the polls that found nothing. Each allows one fetch from each leader.
    empty_polls: u64,
    is_open: bool,
}

impl Demand {
    pub(super) fn new(max_records: usize, work_ahead: Duration) -> Self {
        Self {
            max_records,
            work_ahead,
            appetite: 1,
            meal: None,
            empty_polls: 0,
            is_open: false,
        }
    }

    pub(super) fn note_handed_out(&mut self, now: Instant, records: u64) {
        let (_, count) = self.meal.get_or_insert((now, 0));
        *count = count.saturating_add(records);
    }

    pub(super) fn note_empty_poll(&mut self, now: Instant) {
        if let Some((start, count)) = self.meal.take() {
            let appetite = (u128::from(count) * self.work_ahead.as_nanos()).div_ceil((now - start).as_nanos().max(1));
            self.appetite = usize::try_from(appetite).unwrap_or(usize::MAX);
        }
        (self.empty_polls, self.is_open) = (self.empty_polls + 1, true);
    }

    /// Records wait for the application.
    pub(super) fn close(&mut self) {
        self.is_open = false;
    }

    pub(super) fn empty_polls(&self) -> u64 {
        self.empty_polls
    }

    /// Whether a leader may be asked whose last response came after this many empty polls.
    pub(super) fn is_open_after(&self, empty_polls: u64) -> bool {
        self.is_open && self.empty_polls > empty_polls
    }

    /// How many records to ask one of the leaders for, while fetches for `asked` are in flight.
    pub(super) fn share(&self, leaders: usize, asked: usize) -> usize {
        let share = self.appetite.min(self.max_records) / leaders.max(1);
        share.max(1).min(self.max_records.saturating_sub(asked))
    }
}
