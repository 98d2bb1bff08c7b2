//! When the records at some offsets of one log were appended.
//!
//! Each stored batch has the time of its append, by its leader's clock. So the log itself knows the age of any record,
//! also after a failover or a restart, and appends keep no table. This is a cache of what was read there. It spares the
//! disk a read for each group that stands still, and for each one that stands close to two others.
//!
//! Invariant: the samples are in the order of their offsets, and do not overlap.

use std::{cmp::Reverse, collections::VecDeque, ops::Range};

/// Samples that are kept between two questions, at 40 bytes each.
const SAMPLES_MAX: usize = 64;
/// An age that comes from two neighbours may be too low by itself divided by this.
const ERROR_DIVISOR: u64 = 20;

/// The first record at or after an offset. Markers of transactions and the gaps of compaction are no records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FirstRecord {
    /// There is none below the high watermark.
    Absent,
    At {
        offset: i64,
        appended_ms: i64,
    },
}

#[derive(Clone, Debug)]
struct Sample {
    /// From here to `batch` there is no record.
    from: i64,
    batch: Range<i64>,
    appended_ms: i64,
    used_ms: i64,
}

/// Holds only for one leader epoch: a truncation gives offsets other records.
#[derive(Default, Debug)]
pub struct AppendTimes {
    samples: Vec<Sample>,
    /// The end of the log as it was when it had no record.
    empty_tail: Range<i64>,
}

impl AppendTimes {
    /// `None` if the log must be read.
    pub fn find(&mut self, offset: i64, high_watermark: i64, now_ms: i64) -> Option<FirstRecord> {
        if offset >= high_watermark || self.empty_tail.end == high_watermark && self.empty_tail.contains(&offset) {
            return Some(FirstRecord::Absent);
        }
        let index = self.samples.partition_point(|sample| sample.batch.end <= offset);
        let (earlier, later) = self.samples.split_at_mut(index);
        let next = later.first_mut()?;
        let appended_ms = next.appended_ms;
        let mut first = offset.max(next.batch.start);
        if offset < next.from {
            let previous = earlier.last_mut()?;
            if previous.appended_ms.abs_diff(appended_ms) > now_ms.abs_diff(appended_ms) / ERROR_DIVISOR {
                return None;
            }
            previous.used_ms = now_ms;
            first = offset;
        }
        next.used_ms = now_ms;
        Some(FirstRecord::At {
            offset: first,
            appended_ms,
        })
    }

    /// Notes that a read from the offset `from` has found its first record in `batch`.
    pub fn insert(&mut self, from: i64, batch: Range<i64>, appended_ms: i64, now_ms: i64) {
        let from = from.min(batch.start);
        let first = self.samples.partition_point(|sample| sample.batch.end <= from);
        let end = self.samples.partition_point(|sample| sample.from < batch.end);
        let sample = Sample {
            from,
            batch,
            appended_ms,
            used_ms: now_ms,
        };
        self.samples.splice(first..end.max(first), [sample]);
        assert_in_order(&self.samples[first.saturating_sub(1)..self.samples.len().min(first + 2)]);
    }

    /// Notes that there is no record from an offset to the high watermark.
    pub fn insert_empty_tail(&mut self, offsets: Range<i64>) {
        self.empty_tail = offsets;
    }

    /// Keeps the samples that were used last. Call it after each question.
    pub fn trim(&mut self) {
        if self.samples.len() > SAMPLES_MAX {
            self.samples.sort_by_key(|sample| Reverse(sample.used_ms));
            self.samples.truncate(SAMPLES_MAX);
            self.samples.sort_by_key(|sample| sample.from);
            self.samples.shrink_to_fit();
            assert_in_order(&self.samples);
        }
    }
}

fn assert_in_order(samples: &[Sample]) {
    let is_before = |[earlier, later]: &[Sample; 2]| earlier.batch.end <= later.from;
    assert!(samples.array_windows().all(is_before), "samples overlap: {samples:?}");
}

/// The offset of a range that is a multiple of the highest power of two. A bisection that tries these tries the same ones
/// again after the log has grown, and so finds them in the cache.
#[must_use]
pub fn roundest(offsets: &Range<i64>) -> i64 {
    if offsets.start <= 0 || offsets.is_empty() {
        return offsets.start;
    }
    let last = offsets.end - 1;
    let zeros = ((offsets.start - 1) ^ last).ilog2();
    last >> zeros << zeros
}

/// The indexes below `count`: both ends, and then the middles of ever shorter spans. If ascending offsets are looked up
/// in this order, most lie between two samples.
#[must_use]
pub fn halving_order(count: usize) -> Vec<usize> {
    let Some(last) = count.checked_sub(1) else {
        return Vec::new();
    };
    let mut order = vec![0, last];
    order.dedup();
    let mut spans = VecDeque::new();
    spans.push_back(1..last);
    while let Some(span) = spans.pop_front() {
        if !span.is_empty() {
            let middle = span.start.midpoint(span.end);
            order.push(middle);
            spans.extend([span.start..middle, middle + 1..span.end]);
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_thousand_offsets_take_few_reads_and_are_right_within_a_twentieth() {
        // One record a minute.
        let now_ms = 10_000 * 60_000;
        let mut times = AppendTimes::default();
        let mut order = halving_order(10_000);
        let mut reads = 0;
        for offset in order.iter().map(|index| *index as i64) {
            let true_ms = offset * 60_000;
            match times.find(offset, 10_000, now_ms) {
                Some(FirstRecord::At { appended_ms, .. }) => {
                    assert!((0..=(now_ms - true_ms) / 20).contains(&(appended_ms - true_ms)));
                }
                Some(FirstRecord::Absent) => panic!("{offset} has a record"),
                None => {
                    reads += 1;
                    times.insert(offset, offset..offset + 1, true_ms, now_ms);
                }
            }
        }
        assert!(reads < 300, "{reads} reads");
        times.trim();
        assert_eq!(times.samples.len(), SAMPLES_MAX);
        order.sort_unstable();
        assert!(order.into_iter().eq(0..10_000));
    }

    #[test]
    fn markers_are_passed_and_an_empty_tail_holds_until_the_log_grows() {
        let mut times = AppendTimes::default();
        times.insert(3, 5..8, 100, 900);
        times.insert_empty_tail(8..9);
        let at = |offset| FirstRecord::At {
            offset,
            appended_ms: 100,
        };
        let found = [2, 3, 7, 8].map(|offset| times.find(offset, 9, 900));
        assert_eq!(found, [None, Some(at(5)), Some(at(7)), Some(FirstRecord::Absent)]);
        assert_eq!(times.find(8, 10, 900), None);
    }

    #[test]
    fn the_roundest_offset_has_the_most_trailing_zeros() {
        for offsets in (0..70_i64).flat_map(|start| (start + 1..70).map(move |end| start..end)) {
            let expected = offsets.clone().max_by_key(|offset| offset.trailing_zeros());
            assert_eq!(Some(roundest(&offsets)), expected, "{offsets:?}");
        }
    }
}
