//! Decides from the age of a journal's oldest write whether the disk is slow.
//!
//! A disk *hangs* if one write takes the timeout. It *crawls* if writes keep taking a quarter of the
//! timeout. Either makes it slow until it has had no such write for a quiet period. A write that
//! waits while the disk completes many others shows only that the disk is busy.

use crate::quiet_period::QuietPeriod;

/// Time between two calls of [`DiskWatch::observe`], ms.
pub const INTERVAL_MS: i64 = 100;
/// A disk crawls if it has had a long write in each of so many timeouts in a row.
const CRAWL_TIMEOUTS: i64 = 5;
/// The first quiet period, ms.
const QUIET_MS: i64 = 10_000;
/// So many written bytes explain a millisecond of another write's wait: 2 MB a second.
const BYTES_PER_MS: u64 = 2_000;
/// No queue explains a write that takes so many timeouts.
const LOST_TIMEOUTS: i64 = 10;

/// The health of one shard's disk.
#[derive(Debug)]
#[non_exhaustive]
pub struct DiskWatch {
    timeout_ms: i64,
    observed_ms: i64,
    /// The age of the oldest write, without the time for which the process stood still.
    waited_ms: i64,
    /// The first and the last time of the latest series of long writes.
    series: Option<(i64, i64)>,
    quiet: QuietPeriod,
    written_bytes: u64,
}

impl DiskWatch {
    /// A healthy disk.
    #[must_use]
    pub fn new(timeout_ms: i64, now_ms: i64) -> Self {
        Self {
            timeout_ms,
            observed_ms: now_ms,
            waited_ms: 0,
            series: None,
            quiet: QuietPeriod::new(QUIET_MS),
            written_bytes: 0,
        }
    }

    /// As [`observe`](Self::observe), with a count of all bytes that the disk has written.
    #[doc(hidden)]
    pub fn observe_with_progress(&mut self, write_age_ms: i64, written_bytes: u64, now_ms: i64) -> bool {
        let written = written_bytes - std::mem::replace(&mut self.written_bytes, written_bytes);
        if write_age_ms < LOST_TIMEOUTS * self.timeout_ms {
            // The interval that has just passed is yet to be added.
            self.waited_ms = (self.waited_ms - (written / BYTES_PER_MS).cast_signed()).max(-INTERVAL_MS);
        }
        self.observe(write_age_ms, now_ms)
    }

    /// Takes the age of the oldest write in flight, or 0. Returns whether the disk is slow.
    pub fn observe(&mut self, write_age_ms: i64, now_ms: i64) -> bool {
        let elapsed = now_ms - std::mem::replace(&mut self.observed_ms, now_ms);
        // A paused or starved process has not looked for the end of its write.
        self.waited_ms = write_age_ms.min(self.waited_ms + elapsed.min(3 * INTERVAL_MS / 2));
        if self.waited_ms >= self.timeout_ms / 4 {
            let series = self.series.filter(|(_, last)| now_ms - last <= self.timeout_ms);
            let first = series.map_or(now_ms, |(first, _)| first);
            self.series = Some((first, now_ms));
            let crawls = now_ms - first >= CRAWL_TIMEOUTS * self.timeout_ms;
            if self.waited_ms >= self.timeout_ms || crawls || self.quiet.is_running(now_ms) {
                self.quiet.restart(now_ms);
            }
        }
        self.quiet.is_running(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first and the last time in a minute at which the disk is slow.
    fn slow_span(write_age_at: impl Fn(i64) -> i64) -> Option<(i64, i64)> {
        let mut watch = DiskWatch::new(1_000, 0);
        let times = (1..=600).map(|n| n * INTERVAL_MS);
        let slow: Vec<i64> = times.filter(|now| watch.observe(write_age_at(*now), *now)).collect();
        Some((*slow.first()?, *slow.last()?))
    }

    #[test]
    fn a_disk_is_slow_from_a_hang_or_a_crawl_until_it_has_been_quiet() {
        let until = |end: i64, age: fn(i64) -> i64| slow_span(|now| if now <= end { age(now) } else { 0 });
        assert_eq!(until(900, |now| now), None);
        assert_eq!(until(3_000, |now| now), Some((1_000, 12_900)));
        assert_eq!(until(4_000, |now| now % 400), None);
        assert_eq!(until(20_000, |now| now % 400), Some((5_500, 29_800)));
        assert_eq!(until(60_000, |now| now % 300), None, "each write is short enough");
        assert_eq!(
            until(60_000, |now| (now % 2_000 - 1_500).max(0)),
            None,
            "long writes are rare"
        );
    }

    #[test]
    fn a_disk_that_completes_much_is_slow_only_once_it_has_lost_a_write() {
        let slow_from = |bytes_per_ms: u64| {
            let mut watch = DiskWatch::new(1_000, 0);
            let mut times = (1..=600).map(|n| n * INTERVAL_MS);
            times.find(|now| watch.observe_with_progress(*now, now.unsigned_abs() * bytes_per_ms, *now))
        };
        assert_eq!(slow_from(0), Some(1_000));
        assert_eq!(slow_from(1_000), Some(2_000));
        assert_eq!(slow_from(20_000), Some(10_900));
    }

    #[test]
    fn a_pause_of_the_process_is_not_the_fault_of_the_disk() {
        let mut watch = DiskWatch::new(1_000, 0);
        assert!(!watch.observe(60_000, 60_000));
        assert!(!watch.observe(60_100, 60_100));
    }
}
