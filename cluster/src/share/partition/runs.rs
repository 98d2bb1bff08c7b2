//! The offsets from the start offset on, as runs of neighbours in the same state.

use std::ops::Range;

use millrace_engine::Offset;

use super::{Holder, LARGE_RUNS_MAX};
use crate::{
    is_fully_checked,
    share::{
        dead_letters::Cause,
        pages::{Item, Page, Pages, Rewrite, items_of},
        state::DETAILED_MAX,
    },
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RunState {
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

impl RunState {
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
    pub(super) state: RunState,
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
            state: RunState::Available,
            delivery_count: 0,
            delivery_size: 0,
            is_unwritten: false,
        }
    }

    /// A run that was loaded. Available records are assumed to have been delivered together.
    pub(super) fn stored(offsets: Range<Offset>, state: RunState, delivery_count: i16) -> Self {
        let len = u16::try_from(offsets.end.0.saturating_sub(offsets.start.0)).unwrap_or(u16::MAX);
        Self {
            state,
            delivery_count: delivery_count.max(0),
            delivery_size: if state == RunState::Available { len } else { 0 },
            ..Self::fresh(offsets)
        }
    }

    pub(super) fn len(&self) -> usize {
        (self.end - self.first) as usize
    }

    /// Changes to a state that is stored.
    pub(super) fn set(&mut self, state: RunState) {
        self.state = state;
        self.is_unwritten = true;
        if !state.is_pending() {
            self.delivery_size = 0;
        }
    }

    fn is_finished(&self) -> bool {
        matches!(self.state, RunState::Acknowledged | RunState::Archived)
    }

    /// Whether one change may turn this run into `next`.
    fn may_become(&self, next: &Self) -> bool {
        let is_delivery = self.state == RunState::Available && matches!(next.state, RunState::Acquired { .. });
        let is_allowed = match (self.state, next.state) {
            (RunState::Acquired { holder, .. }, RunState::Acquired { holder: next, .. }) => holder == next,
            (RunState::Acquired { .. }, _) | (RunState::Archiving(_), RunState::Archived) => true,
            (RunState::Available, next) => next != RunState::Acknowledged,
            (RunState::Waiting { .. }, next) => !matches!(next, RunState::Acquired { .. } | RunState::Acknowledged),
            (state, next) => state == next,
        };
        // Only locks and backoffs are not stored.
        let is_stored_alike = next.state == self.state || self.state.is_pending() && next.state.is_pending();
        let needs_write = !is_stored_alike && !matches!(next.state, RunState::Acquired { .. });
        is_allowed
            && next.delivery_count == self.delivery_count + i16::from(is_delivery)
            && (next.is_unwritten || !needs_write)
    }
}

/// Sums over runs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Tally {
    pub(super) available: usize,
    pub(super) waiting: usize,
    pub(super) locked: usize,
    pub(super) archiving: usize,
    pub(super) finished_runs: usize,
    unwritten_runs: usize,
}

impl Tally {
    pub(super) fn unfinished(&self) -> usize {
        self.available + self.waiting + self.locked + self.archiving
    }

    fn add(&mut self, run: &Run) {
        match run.state {
            RunState::Available => self.available += run.len(),
            RunState::Waiting { .. } => self.waiting += run.len(),
            RunState::Acquired { .. } => self.locked += run.len(),
            RunState::Archiving(_) => self.archiving += run.len(),
            RunState::Acknowledged | RunState::Archived => self.finished_runs += 1,
        }
        self.unwritten_runs += usize::from(run.is_unwritten);
    }

    fn subtract(&mut self, part: &Self) {
        self.available -= part.available;
        self.waiting -= part.waiting;
        self.locked -= part.locked;
        self.archiving -= part.archiving;
        self.finished_runs -= part.finished_runs;
        self.unwritten_runs -= part.unwritten_runs;
    }
}

/// What a search knows of a page without reading its runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    pub(super) tally: Tally,
    /// The first end of a lock or a backoff.
    deadline_ms: Option<i64>,
}

impl Summary {
    pub(super) fn is_due(&self, now_ms: i64) -> bool {
        self.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms)
    }
}

impl Item for Run {
    type Summary = Summary;

    fn offsets(&self) -> Range<i64> {
        self.first.0..self.end.0
    }

    fn summarize(runs: &[Self]) -> Summary {
        let mut tally = Tally::default();
        runs.iter().for_each(|run| tally.add(run));
        let deadline_ms = runs.iter().filter_map(|run| run.state.deadline_ms()).min();
        Summary { tally, deadline_ms }
    }
}

/// Runs that cover `start..end` without a gap. The first is not finished.
#[derive(Debug)]
pub(super) struct Runs {
    start: Offset,
    all: Pages<Run>,
    tally: Tally,
    /// A run or the start offset has changed since [`take_unwritten`](Self::take_unwritten).
    has_unwritten: bool,
}

impl Runs {
    /// Offsets in no stored run are available. Where runs overlap, the earlier one counts.
    pub(super) fn new(start: Offset, stored: impl Iterator<Item = Run>) -> Self {
        let start = start.max(Offset(0));
        let mut all: Vec<Run> = Vec::new();
        for mut run in stored {
            let end = all.last().map_or(start, |last| last.end);
            run.first = run.first.max(end);
            if run.first < run.end {
                all.extend((end < run.first).then(|| Run::fresh(end..run.first)));
                all.push(run);
            }
        }
        let mut runs = Self {
            start,
            tally: Run::summarize(&all).tally,
            all: Pages::new(all),
            has_unwritten: false,
        };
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

    /// Includes a run for each record that is unlocked and unfinished, since acknowledgements can make it one.
    pub(super) fn memory_bytes(&self) -> usize {
        let possible = self.tally.available + self.tally.waiting + self.tally.finished_runs;
        self.all.len().max(possible.min(LARGE_RUNS_MAX)) * size_of::<Run>() + size_of_val(self.all.pages())
    }

    /// The first end of a lock or a backoff.
    pub(super) fn next_deadline_ms(&self) -> Option<i64> {
        self.all
            .pages()
            .iter()
            .filter_map(|page| page.summary.deadline_ms)
            .min()
    }

    /// The runs of the pages that `is_searched` selects.
    pub(super) fn search(&self, is_searched: impl Fn(&Summary) -> bool) -> impl Iterator<Item = &Run> {
        search(self.all.pages(), is_searched)
    }

    /// The runs that have offsets at or after `offset`.
    pub(super) fn from(&self, offset: Offset) -> impl Iterator<Item = &Run> {
        self.all.from(offset.0)
    }

    /// The first available offsets at or after `offset`. Beyond the end, that is an endless run.
    pub(super) fn available_from(&self, offset: Offset) -> Run {
        let pages = if self.tally.available > 0 {
            self.all.pages_from(offset.0)
        } else {
            &[]
        };
        let mut candidates = search(pages, |page| page.tally.available > 0);
        let found = candidates.find(|run| run.end > offset && run.state == RunState::Available);
        let mut run = found.copied().unwrap_or_else(|| Run::fresh(self.end()..Offset::MAX));
        run.first = run.first.max(offset);
        run
    }

    /// Calls `change` for the part of each run within each of `ranges`, which are ascending and do
    /// not overlap. Offsets below the start are left out, and those beyond the end are added.
    pub(super) fn change<T>(&mut self, ranges: &[(Range<Offset>, T)], mut change: impl FnMut(&mut Run, &T)) {
        let Some((highest, _)) = ranges.last() else {
            return;
        };
        debug_assert!(
            ranges.is_sorted_by(|(a, _), (b, _)| a.end <= b.start),
            "the ranges up to {highest:?} descend or overlap"
        );
        let added = (highest.end > self.end()).then(|| Run::fresh(self.end()..highest.end));
        let is_condensed = self.tally.finished_runs > DETAILED_MAX;
        let mut rewrites = Vec::new();
        for window in self
            .all
            .windows(ranges.iter().map(|(range, _)| range.start.0..range.end.0))
        {
            let pages = &self.all.pages()[window.pages.clone()];
            let added = added.filter(|_| window.changes.end == ranges.len());
            let count: usize = pages.iter().map(|page| page.items.len()).sum();
            let mut items = Vec::with_capacity(count + 2 * window.changes.len() + 1);
            let mut ranges = ranges[window.changes].iter().peekable();
            for run in items_of(pages).chain(&added) {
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
                    join(&mut items, part, is_condensed);
                }
            }
            let pages = window.pages;
            rewrites.push(Rewrite { pages, items });
        }
        self.apply(rewrites);
        self.drop_finished();
        self.assert_consistent();
    }

    fn apply(&mut self, rewrites: Vec<Rewrite<Run>>) {
        for rewrite in &rewrites {
            let replaced = &self.all.pages()[rewrite.pages.clone()];
            replaced
                .iter()
                .for_each(|page| self.tally.subtract(&page.summary.tally));
            rewrite.items.iter().for_each(|run| self.tally.add(run));
        }
        self.all.apply(rewrites);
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
            let is_contiguous = self.all.iter().is_sorted_by(|a, b| a.first < a.end && a.end == b.first);
            let is_noted = self.has_unwritten || tally.unwritten_runs == 0;
            assert!(
                tally == self.tally && is_contiguous && is_noted,
                "inconsistent {self:?}"
            );
        }
    }

    /// Calls `change` for the runs that `is_selected` selects. They must be in pages that `is_searched` selects.
    pub(super) fn change_where(
        &mut self,
        is_searched: impl Fn(&Summary) -> bool,
        is_selected: impl Fn(&Run) -> bool,
        mut change: impl FnMut(&mut Run),
    ) {
        let selected = self.search(is_searched).filter(|run| is_selected(run));
        let ranges: Vec<_> = selected.map(|run| (run.first..run.end, ())).collect();
        self.change(&ranges, |run, ()| change(run));
    }

    pub(super) fn has_unwritten(&self) -> bool {
        self.has_unwritten
    }

    pub(super) fn mark_all_unwritten(&mut self) {
        self.has_unwritten = true;
        self.change(&[(self.start..self.end(), ())], |run, ()| run.is_unwritten = true);
    }

    /// The runs that changed since the last write. They count as written afterwards.
    pub(super) fn take_unwritten(&mut self) -> Vec<Run> {
        let mut taken = Vec::new();
        let take = |run: &mut Run| {
            taken.push(*run);
            run.is_unwritten = false;
        };
        self.change_where(|page| page.tally.unwritten_runs > 0, |run| run.is_unwritten, take);
        self.has_unwritten = false;
        taken
    }

    fn drop_finished(&mut self) {
        let Some(last) = self.all.iter().take_while(|run| run.is_finished()).last() else {
            return;
        };
        let start = last.end;
        let pages = self.all.pages();
        let end = pages.partition_point(|page| page.items[0].first < start);
        let items = pages[end - 1]
            .items
            .iter()
            .filter(|run| run.first >= start)
            .copied()
            .collect();
        self.apply(vec![Rewrite { pages: 0..end, items }]);
        self.start = start;
    }
}

fn search(pages: &[Page<Run>], is_searched: impl Fn(&Summary) -> bool) -> impl Iterator<Item = &Run> {
    let searched = pages.iter().filter(move |page| is_searched(&page.summary));
    searched.flat_map(|page| &page.items)
}

/// Appends a run, or extends the last one if they are alike. With `is_condensed`, all finished runs that are written
/// are alike, as they are for the coordinator. Behind one waiting record they would otherwise use up the runs.
fn join(runs: &mut Vec<Run>, next: Run, is_condensed: bool) {
    let key = |run: &Run| (run.state, run.delivery_count, run.delivery_size);
    let is_settled = |run: &Run| run.is_finished() && !run.is_unwritten;
    match runs.last_mut() {
        Some(last) if key(last) == key(&next) => {
            last.end = next.end;
            last.is_unwritten |= next.is_unwritten;
        }
        Some(last) if is_condensed && is_settled(last) && is_settled(&next) => {
            last.end = next.end;
            last.state = RunState::Archived;
        }
        _ => runs.push(next),
    }
}
