//! Compact latency histograms. Unlike percentiles, they can be added across nodes.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Buckets from one latency to its double. A percentile is off by less than 19 %.
const PER_DOUBLING: f64 = 4.0;

/// Counts by bucket. Bucket `n` begins at 2^(n/4) µs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Buckets(BTreeMap<u8, u64>);

/// Percentiles, µs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Latency {
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
}

impl Buckets {
    pub(super) fn of(latencies_us: &Histogram<u64>) -> Self {
        let mut buckets = BTreeMap::new();
        for recorded in latencies_us.iter_recorded() {
            let bucket = (recorded.value_iterated_to() as f64).log2() * PER_DOUBLING;
            *buckets.entry(bucket as u8).or_default() += recorded.count_at_value();
        }
        Self(buckets)
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (bucket, more) in &other.0 {
            let count = self.0.entry(*bucket).or_default();
            *count = count.saturating_add(*more);
        }
    }

    /// What was counted after `earlier`.
    pub(super) fn since(&self, earlier: &Self) -> Self {
        let grown = (self.0.iter())
            .map(|(bucket, count)| (*bucket, count.saturating_sub(*earlier.0.get(bucket).unwrap_or(&0))));
        Self(grown.filter(|(_, count)| *count > 0).collect())
    }

    pub(super) fn count(&self) -> f64 {
        self.0.values().fold(0.0, |sum, count| sum + *count as f64)
    }

    /// None if nothing was counted.
    pub(super) fn latency(&self) -> Option<Latency> {
        Some(Latency {
            p50: self.percentile(0.5)?,
            p99: self.percentile(0.99)?,
            p999: self.percentile(0.999)?,
        })
    }

    fn percentile(&self, share: f64) -> Option<f64> {
        let mut left = self.count() * share;
        for (bucket, count) in self.0.iter().filter(|(_, count)| **count > 0) {
            let count = *count as f64;
            if left <= count {
                return Some(((f64::from(*bucket) + left / count) / PER_DOUBLING).exp2().round());
            }
            left -= count;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(latencies: &[(u64, u64)]) -> Buckets {
        let mut histogram = Histogram::new(2).expect("valid digits");
        for (us, count) in latencies {
            histogram.record_n(*us, *count).expect("it grows");
        }
        Buckets::of(&histogram)
    }

    #[test]
    fn percentiles_are_of_all_nodes_and_of_the_last_time_only() {
        let before = counted(&[(0, 1), (900_000, 5_000)]);
        let mut both = counted(&[(0, 1), (900_000, 5_000), (300, 9_800)]).since(&before);
        both.add(&counted(&[(7_000, 180), (50_000, 20)]));
        let Latency { p50, p99, p999 } = both.latency().expect("there are requests");
        for (found, exact) in [(p50, 300.0), (p99, 7_000.0), (p999, 50_000.0)] {
            assert!((found / exact - 1.0_f64).abs() < 0.19, "{found} for {exact}");
        }
        assert!(before.since(&before).latency().is_none());
    }
}
