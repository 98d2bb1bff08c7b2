//! Runs of offsets with one delivery state, and how two lists of them merge.
//!
//! For each offset the more advanced state wins. So the order of writes does not matter, and a late
//! or repeated write cannot bring back an acknowledged record.

#![allow(missing_docs, reason = "the derived resolvers of enums have fields without docs")]

use rkyv::{Archive, Deserialize, Serialize};

/// Most batches of one state or write. They fit a call, and hold the 10,000 unfinished records that
/// a share partition may have with finished ones between all of them.
pub const BATCHES_MAX: usize = 32_768;
/// Number of batches above which adjacent finished batches are joined.
const DETAILED_MAX: usize = 1024;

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
pub(super) fn merge(mut lists: [&[StateBatch]; 2], start: i64) -> Vec<StateBatch> {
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
pub(super) fn includes(merged: &[StateBatch], list: &[StateBatch], start: i64) -> bool {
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

/// Joins the adjacent finished batches of a long list into archived ones. Behind one record that is
/// not finished, they could otherwise grow without a limit.
pub(super) fn condense(batches: &mut Vec<StateBatch>) {
    if batches.len() > DETAILED_MAX {
        batches.dedup_by(|next, kept| {
            let joins = kept.is_complete() && next.is_complete() && kept.last_offset + 1 == next.first_offset;
            if joins {
                (kept.last_offset, kept.state) = (next.last_offset, DeliveryState::Archived);
            }
            joins
        });
    }
}

/// Number of offsets whose delivery is complete.
pub(super) fn complete_count(batches: &[StateBatch]) -> i64 {
    let complete = batches.iter().filter(|batch| batch.is_complete());
    complete.map(|batch| batch.last_offset - batch.first_offset + 1).sum()
}
