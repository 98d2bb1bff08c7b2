//! Runs of offsets with one delivery state, and how two lists of them merge.
//!
//! For each offset the more advanced state wins. So the order of writes does not matter, and a late
//! or repeated write cannot bring back an acknowledged record.

use std::ops::Range;

use rkyv::{Archive, Deserialize, Serialize};

use crate::share::pages::{Item, Pages, Rewrite, items_of};

/// Most batches of one call.
pub const BATCHES_MAX: usize = 32_768;
/// Most batches of a state. Its snapshot is one record of 6.6 MB.
pub(crate) const LARGE_BATCHES_MAX: usize = 10 * BATCHES_MAX;
/// Number of batches above which adjacent finished batches are joined.
pub(crate) const DETAILED_MAX: usize = 1024;

/// The delivery state of a record, from the least to the most final. Locks are not stored.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DeliveryState {
    /// It may be delivered again.
    Available,
    /// It is not delivered again, and its dead letter is due (KIP-1191).
    Archiving,
    /// It was rejected, has reached the delivery limit, or is no record for workers.
    Archived,
    /// A worker has processed it.
    Acknowledged,
}

/// Consecutive offsets with the same state and delivery count.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateBatch {
    /// First offset.
    pub first_offset: i64,
    /// Last offset, inclusive.
    pub last_offset: i64,
    /// The delivery state of each offset.
    pub state: DeliveryState,
    /// The delivery count of each offset.
    pub delivery_count: i16,
}

/// The progress of an offset that is in no batch.
const UNTOUCHED: (DeliveryState, i16) = (DeliveryState::Available, 0);

impl StateBatch {
    fn is_complete(&self) -> bool {
        self.state >= DeliveryState::Archived
    }

    fn progress(&self) -> (DeliveryState, i16) {
        (self.state, self.delivery_count)
    }
}

/// Whether batches are sorted and disjoint, and have numbers that [`merge`] can work with.
pub(super) fn are_valid(batches: &[StateBatch]) -> bool {
    let is_valid = |b: &StateBatch| {
        0 <= b.first_offset && (b.first_offset..i64::MAX).contains(&b.last_offset) && b.delivery_count >= 0
    };
    batches.iter().all(is_valid) && batches.is_sorted_by(|a, b| a.last_offset < b.first_offset)
}

/// Merges two valid lists into the fewest batches, for the offsets from `start` on.
fn merge(mut lists: [&[StateBatch]; 2], start: i64) -> Vec<StateBatch> {
    let mut merged: Vec<StateBatch> = Vec::with_capacity(lists[0].len() + lists[1].len());
    let mut first_offset = start;
    loop {
        // Up to `end` neither list changes its state.
        let (mut progress, mut end) = (UNTOUCHED, None::<i64>);
        for list in &mut lists {
            while list.first().is_some_and(|batch| batch.last_offset < first_offset) {
                *list = &list[1..];
            }
            let change = match list.first() {
                None => continue,
                Some(batch) if batch.first_offset > first_offset => batch.first_offset,
                Some(batch) => {
                    progress = progress.max(batch.progress());
                    batch.last_offset + 1
                }
            };
            end = Some(end.map_or(change, |end| end.min(change)));
        }
        let Some(end) = end else { return merged };
        match merged.last_mut() {
            _ if progress == UNTOUCHED => {}
            Some(last) if last.last_offset + 1 == first_offset && last.progress() == progress => {
                last.last_offset = end - 1
            }
            _ => merged.push(StateBatch {
                first_offset,
                last_offset: end - 1,
                state: progress.0,
                delivery_count: progress.1,
            }),
        }
        first_offset = end;
    }
}

/// Whether `merged` is at least as far as `list` at both ends of each batch, from `start` on.
fn includes(merged: &[StateBatch], list: &[StateBatch], start: i64) -> bool {
    let progress_at = |offset: i64| {
        let batch = merged.get(merged.partition_point(|batch| batch.last_offset < offset));
        batch
            .filter(|batch| batch.first_offset <= offset)
            .map_or(UNTOUCHED, StateBatch::progress)
    };
    list.iter()
        .filter(|batch| batch.last_offset >= start)
        .all(|batch| progress_at(batch.first_offset.max(start)).min(progress_at(batch.last_offset)) >= batch.progress())
}

/// Joins adjacent finished batches into archived ones. Behind one record that is not finished, they could otherwise
/// grow without a limit.
fn condense(batches: &mut Vec<StateBatch>) {
    batches.dedup_by(|next, kept| {
        let joins = kept.is_complete() && next.is_complete() && kept.last_offset + 1 == next.first_offset;
        if joins {
            (kept.last_offset, kept.state) = (next.last_offset, DeliveryState::Archived);
        }
        joins
    });
}

impl Item for StateBatch {
    /// Number of offsets whose delivery is complete.
    type Summary = i64;

    fn offsets(&self) -> Range<i64> {
        self.first_offset..self.last_offset + 1
    }

    fn summarize(batches: &[Self]) -> i64 {
        let complete = batches.iter().filter(|batch| batch.is_complete());
        complete.map(|batch| batch.last_offset - batch.first_offset + 1).sum()
    }
}

/// The batches of one state.
pub(super) struct StateBatches {
    all: Pages<StateBatch>,
    complete_count: i64,
}

/// What a write makes of [`StateBatches`].
pub(super) struct Merged {
    rewrites: Vec<Rewrite<StateBatch>>,
    pub(super) len: usize,
    pub(super) complete_count: i64,
}

impl StateBatches {
    pub(super) fn new(batches: Vec<StateBatch>) -> Self {
        Self {
            complete_count: StateBatch::summarize(&batches),
            all: Pages::new(batches),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Number of offsets whose delivery is complete.
    pub(super) fn complete_count(&self) -> i64 {
        self.complete_count
    }

    /// The batches that have offsets at or after `offset`.
    pub(super) fn from(&self, offset: i64) -> impl Iterator<Item = StateBatch> {
        self.all.from(offset).copied()
    }

    /// Merges a valid list into these batches, for the offsets from `start` on.
    pub(super) fn merged(&self, written: &[StateBatch], start: i64) -> Merged {
        let dropped = (self.all.first()).and_then(|first| (first.first_offset < start).then_some(0..start));
        let skipped = usize::from(dropped.is_some());
        let mut rewrites = Vec::new();
        let mut kept_len = self.len();
        let mut kept_complete_count = self.complete_count;
        for window in self
            .all
            .windows(dropped.into_iter().chain(written.iter().map(Item::offsets)))
        {
            let pages = &self.all.pages()[window.pages.clone()];
            let known = Vec::from_iter(items_of(pages).copied());
            kept_len -= known.len();
            kept_complete_count -= pages.iter().map(|page| page.summary).sum::<i64>();
            let written = &written[window.changes.start.saturating_sub(skipped)..window.changes.end - skipped];
            let lists = [&known, written];
            let items = merge(lists, start);
            debug_assert!(
                are_valid(&items) && lists.iter().all(|list| includes(&items, list, start)),
                "{lists:?} merge into {items:?} from offset {start}"
            );
            let pages = window.pages;
            rewrites.push(Rewrite { pages, items });
        }
        let len = |rewrites: &[Rewrite<_>]| kept_len + rewrites.iter().map(|one| one.items.len()).sum::<usize>();
        if len(&rewrites) > DETAILED_MAX {
            rewrites.iter_mut().for_each(|one| condense(&mut one.items));
        }
        let rewritten_complete_count: i64 = rewrites.iter().map(|one| StateBatch::summarize(&one.items)).sum();
        Merged {
            len: len(&rewrites),
            complete_count: kept_complete_count + rewritten_complete_count,
            rewrites,
        }
    }

    /// `merged` must come from these batches, unchanged since.
    pub(super) fn apply(&mut self, merged: Merged) {
        self.all.apply(merged.rewrites);
        self.complete_count = merged.complete_count;
        assert_eq!(
            self.len(),
            merged.len,
            "the batches have changed since they were merged"
        );
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};

    use super::{DeliveryState::*, *};

    fn any_batches() -> impl Strategy<Value = Vec<StateBatch>> {
        let state = prop::sample::select(vec![Available, Archiving, Archived, Acknowledged]);
        let gap = prop_oneof![0..3_i64, 0..100_i64];
        collection::vec((gap, 1..5_i64, state, 0..3_i16), 0..12).prop_map(|runs| {
            let mut end = 0;
            let batch = |(gap, len, state, delivery_count)| {
                end += gap + len;
                StateBatch {
                    first_offset: end - len,
                    last_offset: end - 1,
                    state,
                    delivery_count,
                }
            };
            runs.into_iter().map(batch).collect()
        })
    }

    proptest! {
        #[test]
        fn merging_by_pages_equals_merging_whole_lists(writes in collection::vec((0..6_i64, any_batches()), 1..40)) {
            let mut paged = StateBatches::new(Vec::new());
            let mut whole = Vec::new();
            let mut start = 0;
            for (advance, written) in writes {
                start += advance;
                paged.apply(paged.merged(&written, start));
                whole = merge([&whole, &written], start);
                prop_assert_eq!(&Vec::from_iter(paged.from(0)), &whole);
                prop_assert_eq!(paged.complete_count(), StateBatch::summarize(&whole));
            }
        }
    }
}
