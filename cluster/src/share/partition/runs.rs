//! The offsets from the start offset on, as runs of neighbours in the same state.

use std::ops::Range;

use millrace_engine::Offset;

use super::Holder;
use crate::{is_fully_checked, share::dead_letters::Cause};

/// Runs for which memory is kept while there are few.
const RUNS_KEPT: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Available,
    Acquired {
        holder: Holder,
        until_ms: i64,
    },
    /// In backoff. It is stored as available.
    Waiting {
        until_ms: i64,
    },
    /// Given up, and a dead letter is due.
    Archiving(Cause),
    Acknowledged,
    Archived,
}

impl State {
    /// Whether the records are unlocked, and will be delivered now or later.
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Self::Available | Self::Waiting { .. })
    }

    /// When the lock or the backoff ends.
    pub(super) fn deadline_ms(self) -> Option<i64> {
        match self {
            Self::Acquired { until_ms, .. } | Self::Waiting { until_ms } => Some(until_ms),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) first: Offset,
    /// The offset after the last one.
    pub(super) end: Offset,
    pub(super) state: State,
    pub(super) delivery_count: i16,
    /// How many records their last delivery had; 0 once they will not be delivered again.
    pub(super) delivery_size: u16,
    /// This state has not been included in a write yet.
    pub(super) is_unwritten: bool,
}

impl Run {
    /// Offsets that were never delivered.
    fn fresh(offsets: Range<Offset>) -> Self {
        Self {
            first: offsets.start,
            end: offsets.end,
            state: State::Available,
            delivery_count: 0,
            delivery_size: 0,
            is_unwritten: false,
        }
    }

    /// A run that was loaded. Available records are assumed to have been delivered together.
    pub(super) fn stored(offsets: Range<Offset>, state: State, delivery_count: i16) -> Self {
        let len = u16::try_from(offsets.end.0.saturating_sub(offsets.start.0)).unwrap_or(u16::MAX);
        Self {
            state,
            delivery_count: delivery_count.max(0),
            delivery_size: if state == State::Available { len } else { 0 },
            ..Self::fresh(offsets)
        }
    }

    pub(super) fn len(&self) -> usize {
        (self.end - self.first) as usize
    }

    /// Changes to a state that is stored.
    pub(super) fn set(&mut self, state: State) {
        self.state = state;
        self.is_unwritten = true;
        if !state.is_pending() {
            self.delivery_size = 0;
        }
    }

    fn is_finished(&self) -> bool {
        matches!(self.state, State::Acknowledged | State::Archived)
    }

    /// Whether one change may turn this run into `next`.
    fn may_become(&self, next: &Self) -> bool {
        let is_delivery = self.state == State::Available && matches!(next.state, State::Acquired { .. });
        let is_allowed = match (self.state, next.state) {
            (State::Acquired { holder, .. }, State::Acquired { holder: next, .. }) => holder == next,
            (State::Acquired { .. }, _) | (State::Archiving(_), State::Archived) => true,
            (State::Available, next) => next != State::Acknowledged,
            (State::Waiting { .. }, next) => !matches!(next, State::Acquired { .. } | State::Acknowledged),
            (state, next) => state == next,
        };
        // Only locks and backoffs are not stored.
        let is_stored_alike = next.state == self.state || self.state.is_pending() && next.state.is_pending();
        let needs_write = !is_stored_alike && !matches!(next.state, State::Acquired { .. });
        is_allowed
            && next.delivery_count == self.delivery_count + i16::from(is_delivery)
            && (next.is_unwritten || !needs_write)
    }
}

/// Sums over all runs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Tally {
    pub(super) available: usize,
    pub(super) waiting: usize,
    pub(super) locked: usize,
    pub(super) archiving: usize,
    pub(super) finished_runs: usize,
}

impl Tally {
    pub(super) fn unfinished(&self) -> usize {
        self.available + self.waiting + self.locked + self.archiving
    }

    /// The sum that a run counts in, and the amount that the run adds.
    fn entry(&mut self, run: &Run) -> (&mut usize, usize) {
        match run.state {
            State::Available => (&mut self.available, run.len()),
            State::Waiting { .. } => (&mut self.waiting, run.len()),
            State::Acquired { .. } => (&mut self.locked, run.len()),
            State::Archiving(_) => (&mut self.archiving, run.len()),
            State::Acknowledged | State::Archived => (&mut self.finished_runs, 1),
        }
    }

    fn add(&mut self, run: &Run) {
        let (sum, part) = self.entry(run);
        *sum += part;
    }

    fn remove(&mut self, run: &Run) {
        let (sum, part) = self.entry(run);
        *sum -= part;
    }
}

/// Runs that cover `start..end` without a gap. The first is not finished.
#[derive(Debug)]
pub(super) struct Runs {
    start: Offset,
    all: Vec<Run>,
    tally: Tally,
    /// A run or the start offset has changed since [`take_unwritten`](Self::take_unwritten).
    has_unwritten: bool,
}

impl Runs {
    /// Offsets in no stored run are available. Where runs overlap, the earlier one counts.
    pub(super) fn new(start: Offset, stored: impl Iterator<Item = Run>) -> Self {
        let start = start.max(Offset(0));
        let mut runs = Self {
            start,
            all: Vec::new(),
            tally: Tally::default(),
            has_unwritten: false,
        };
        for mut run in stored {
            run.first = run.first.max(runs.end());
            if run.first < run.end {
                runs.grow(run.first);
                runs.push(run);
            }
        }
        runs.drop_finished();
        // The write that would have raised the stored start may have failed after a later one.
        runs.has_unwritten |= runs.start > start;
        runs.assert_consistent();
        runs
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    /// The offset from which no record was ever delivered or archived.
    pub(super) fn end(&self) -> Offset {
        self.all.last().map_or(self.start, |run| run.end)
    }

    pub(super) fn tally(&self) -> Tally {
        self.tally
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.all.capacity() * size_of::<Run>()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Run> {
        self.all.iter()
    }

    /// The runs that have offsets at or after `offset`.
    pub(super) fn from(&self, offset: Offset) -> &[Run] {
        &self.all[self.all.partition_point(|run| run.end <= offset)..]
    }

    /// The first available offsets at or after `offset`. Beyond the end, that is an endless run.
    pub(super) fn available_from(&self, offset: Offset) -> Run {
        let candidates = if self.tally.available > 0 {
            self.from(offset)
        } else {
            &[]
        };
        let found = candidates.iter().find(|run| run.state == State::Available);
        let mut run = found.copied().unwrap_or_else(|| Run::fresh(self.end()..Offset::MAX));
        run.first = run.first.max(offset);
        run
    }

    /// Calls `change` for the part of each run within each of `ranges`, which are ascending and do
    /// not overlap. Offsets below the start are left out, and those beyond the end are added.
    pub(super) fn change<T>(&mut self, ranges: &[(Range<Offset>, T)], mut change: impl FnMut(&mut Run, &T)) {
        let (Some((lowest, _)), Some((highest, _))) = (ranges.first(), ranges.last()) else {
            return;
        };
        debug_assert!(
            ranges.is_sorted_by(|(a, _), (b, _)| a.end <= b.start),
            "the ranges from {lowest:?} to {highest:?} descend or overlap"
        );
        self.grow(highest.end);
        // With both neighbours, which changed runs may join.
        let from = self.all.partition_point(|run| run.end < lowest.start);
        let to = self.all.partition_point(|run| run.first <= highest.end);
        let mut changed: Vec<Run> = Vec::with_capacity(to - from + 2);
        let mut ranges = ranges.iter().peekable();
        for run in &self.all[from..to] {
            self.tally.remove(run);
            let mut first = run.first;
            while first < run.end {
                while ranges.next_if(|(range, _)| range.end <= first).is_some() {}
                let mut part = Run { first, ..*run };
                match ranges.peek() {
                    Some((range, with)) if range.start <= first => {
                        part.end = part.end.min(range.end);
                        change(&mut part, with);
                        assert!(run.may_become(&part), "{run:?} must not become {part:?}");
                        self.has_unwritten |= part.is_unwritten;
                    }
                    Some((range, _)) => part.end = part.end.min(range.start),
                    None => {}
                }
                first = part.end;
                join(&mut changed, part);
            }
        }
        changed.iter().for_each(|run| self.tally.add(run));
        self.all.splice(from..to, changed);
        self.drop_finished();
        self.assert_consistent();
    }

    fn assert_consistent(&self) {
        let (start, first) = (self.start, self.all.first());
        assert!(
            first.is_none_or(|run| run.first == start && !run.is_finished()),
            "the start offset is {start}, but the first run is {first:?}"
        );
        if is_fully_checked(self.all.len()) {
            let mut tally = Tally::default();
            self.all.iter().for_each(|run| tally.add(run));
            let is_contiguous = self.all.is_sorted_by(|a, b| a.first < a.end && a.end == b.first);
            let is_noted = self.has_unwritten || !self.all.iter().any(|run| run.is_unwritten);
            assert!(
                tally == self.tally && is_contiguous && is_noted,
                "inconsistent {self:?}"
            );
        }
    }

    /// Calls `change` for the runs that `is_selected` selects.
    pub(super) fn change_where(&mut self, is_selected: impl Fn(&Run) -> bool, mut change: impl FnMut(&mut Run)) {
        let selected = self.all.iter().filter(|run| is_selected(run));
        let ranges: Vec<_> = selected.map(|run| (run.first..run.end, ())).collect();
        self.change(&ranges, |run, ()| change(run));
    }

    pub(super) fn has_unwritten(&self) -> bool {
        self.has_unwritten
    }

    pub(super) fn mark_all_unwritten(&mut self) {
        self.has_unwritten = true;
        self.all.iter_mut().for_each(|run| run.is_unwritten = true);
    }

    /// The runs that changed since the last write. They count as written afterwards.
    pub(super) fn take_unwritten(&mut self) -> Vec<Run> {
        self.has_unwritten = false;
        let take = |run: &mut Run| std::mem::take(&mut run.is_unwritten).then_some(*run);
        self.all.iter_mut().filter_map(take).collect()
    }

    fn push(&mut self, run: Run) {
        self.tally.add(&run);
        self.all.push(run);
    }

    fn grow(&mut self, end: Offset) {
        if end > self.end() {
            self.push(Run::fresh(self.end()..end));
        }
    }

    fn drop_finished(&mut self) {
        let finished = self.all.iter().take_while(|run| run.is_finished()).count();
        for run in self.all.drain(..finished) {
            self.tally.remove(&run);
            self.start = run.end;
        }
        let kept = RUNS_KEPT.max(2 * self.all.len());
        if self.all.capacity() > 2 * kept {
            self.all.shrink_to(kept);
        }
    }
}

/// Appends a run, or extends the last one if they are alike.
fn join(runs: &mut Vec<Run>, next: Run) {
    let key = |run: &Run| (run.state, run.delivery_count, run.delivery_size);
    match runs.last_mut() {
        Some(last) if key(last) == key(&next) => {
            last.end = next.end;
            last.is_unwritten |= next.is_unwritten;
        }
        _ => runs.push(next),
    }
}
