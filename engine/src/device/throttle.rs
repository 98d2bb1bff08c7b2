//! Measures a disk that is capped in slices of time, as by a cgroup. Such a disk is fast until the allowance of a
//! slice is used up, and then stalls, so the latency of most requests does not show the cap.
//!
//! Bulk writes are then spread at a little more than the measured rate. The disk still reaches its cap, and shows a
//! higher one, but each stall is short. This module does no I/O.
//!
//! Invariant: a rate is given up once the disk completes much less with the rate than without. So stalls that have
//! another cause do not slow the writes down step by step.

use std::time::Duration;

use super::request::Sample;

/// The disk stalls if it ends no write for so long, although one is in flight, and for so many times the latency of
/// an empty queue. Otherwise it is only slow.
pub(super) const STALL: Duration = Duration::from_millis(10);
const STALL_FACTOR: u32 = 4;
/// The rate is measured over at least so many stalls and [`STALL_GAP`], which is also the most time between two.
const STALLS: u32 = 3;
const STALL_GAP: Duration = Duration::from_millis(250);
/// A disk counts as throttled for so long after its last stall.
const THROTTLED_FOR: Duration = Duration::from_secs(2);
/// The rate of bulk writes, as a multiple of the measured one. The disk then stalls for a fifth of each slice.
const GAIN: f64 = 1.25;
/// The part of the measured rate that the disk must keep.
const KEPT: f64 = 0.75;
/// Bulk writes below this cost per second are not what uses the cap up.
const RATE_MIN: f64 = 2e6;
/// The window of bulk writes, and the most unused time that they save up.
const BURST: Duration = Duration::from_millis(10);
/// Most measurements that are skipped after a rate has been given up again and again.
const SKIPS_MAX: u32 = 64;

/// The time since the end of a stall.
#[derive(Default, Debug)]
struct Span {
    began: Duration,
    stalls: u32,
    stalled: Duration,
    bulk_cost: u64,
}

#[derive(Default, Debug)]
pub(super) struct Throttle {
    /// When the last write ended.
    ended_at: Duration,
    span: Span,
    /// Until when another stall continues the span.
    span_until: Duration,
    throttled_until: Duration,
    /// The highest measured cost of bulk writes per second.
    rate: Option<f64>,
    /// When the next bulk write may begin.
    next_at: Duration,
    skips_left: u32,
    next_skips: u32,
}

impl Throttle {
    pub(super) fn is_throttled(&self, now: Duration) -> bool {
        now < self.throttled_until
    }

    /// Whether a further stall is expected, so that all writes must be observed.
    pub(super) fn is_watching(&self, now: Duration) -> bool {
        now < self.span_until || self.is_throttled(now)
    }

    fn rate(&self, now: Duration) -> Option<f64> {
        self.rate.filter(|_| self.is_throttled(now))
    }

    /// The cost of the bulk writes that may be in flight.
    pub(super) fn window(&self, now: Duration) -> u64 {
        self.rate(now)
            .map_or(u64::MAX, |rate| (rate * BURST.as_secs_f64()) as u64)
    }

    pub(super) fn allows_bulk(&self, now: Duration) -> bool {
        self.rate(now).is_none() || now >= self.next_at
    }

    /// Counts the cost of a bulk write. A negative one corrects an estimate.
    pub(super) fn charge(&mut self, now: Duration, cost: i64) {
        if let Some(rate) = self.rate(now) {
            let from = self.next_at.max(now.saturating_sub(BURST));
            self.next_at = Duration::from_secs_f64((from.as_secs_f64() + cost as f64 / (rate * GAIN)).max(0.0));
        }
    }

    /// A write that has not been observed may have met a stall.
    pub(super) fn suspect(&mut self, now: Duration) {
        if !self.is_watching(now) {
            self.ended_at = now;
            self.begin_span(now);
        }
    }

    fn begin_span(&mut self, now: Duration) {
        self.span_until = now + STALL_GAP;
        self.span = Span {
            began: now,
            ..Span::default()
        };
    }

    /// Takes a write that ends now. `bulk_cost` is 0 for the other lanes.
    pub(super) fn observe(&mut self, now: Duration, sample: Sample, bulk_cost: u64, base_latency: Duration) {
        let silence = now.saturating_sub(self.ended_at).min(sample.delay());
        if silence >= STALL.max(base_latency * STALL_FACTOR) && sample.watched >= STALL {
            self.note_stall(now, silence);
        } else if let Some(rate) = self.rate(now).filter(|_| now > self.span_until) {
            // The rate is below the cap.
            self.rate = Some(rate * GAIN);
            self.begin_span(now);
        }
        self.span.bulk_cost += bulk_cost;
        self.ended_at = now;
    }

    fn note_stall(&mut self, now: Duration, silence: Duration) {
        self.rate = self.rate(now);
        if now > self.span_until {
            return self.begin_span(now);
        }
        self.span_until = now + STALL_GAP;
        self.span.stalls += 1;
        self.span.stalled += silence;
        if self.span.stalls >= STALLS && now >= self.span.began + STALL_GAP {
            self.throttled_until = now + THROTTLED_FOR;
            self.measure(now - self.span.began);
            self.begin_span(now);
        }
    }

    fn measure(&mut self, elapsed: Duration) {
        let measured = self.span.bulk_cost as f64 / elapsed.as_secs_f64();
        match self.rate {
            Some(rate) if measured >= rate * KEPT => {
                self.rate = Some(rate.max(measured));
                self.next_skips = 0;
            }
            Some(_) => {
                self.rate = None;
                self.skips_left = self.next_skips;
                self.next_skips = SKIPS_MAX.min(4 * self.next_skips + 1);
            }
            None if self.skips_left > 0 => self.skips_left -= 1,
            None if self.span.stalled >= elapsed / 2 && measured >= RATE_MIN => self.rate = Some(measured),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    struct Slices {
        throttle: Throttle,
        now: Duration,
        /// The shard runs while the disk stalls.
        is_awake: bool,
    }

    impl Slices {
        fn new() -> Self {
            Self {
                throttle: Throttle::default(),
                now: 1_000 * MS,
                is_awake: true,
            }
        }

        /// Writes for so many slices of 100 ms, at most once a millisecond. The disk stalls for the rest of a slice
        /// after `writes_max` writes or `working_ms`. Returns the number of writes in each slice, and its stall.
        fn run(&mut self, slices: usize, writes_max: u32, working_ms: u32) -> Vec<(u32, Duration)> {
            let slice = |_| {
                let began = self.now;
                let mut writes = 0;
                let mut took = MS;
                while self.now < began + 100 * MS {
                    if !self.throttle.allows_bulk(self.now) {
                        self.now += MS;
                        continue;
                    }
                    self.throttle.charge(self.now, 100_000);
                    writes += 1;
                    if writes == writes_max || self.now >= began + working_ms * MS {
                        took = began + 100 * MS - self.now;
                    }
                    self.now += took;
                    let sample = Sample {
                        took,
                        bytes: 0,
                        was_alone: false,
                        watched: if self.is_awake { took } else { Duration::ZERO },
                    };
                    self.throttle.observe(self.now, sample, 100_000, MS);
                }
                (writes, took)
            };
            (0..slices).map(slice).collect()
        }
    }

    #[test]
    fn a_capped_disk_keeps_its_rate_with_short_stalls_also_after_the_cap_changes() {
        let mut slices = Slices::new();
        for cap in [20, 10, 40] {
            slices.run(30, cap, 100);
            for (writes, stall) in slices.run(30, cap, 100) {
                assert!(writes == cap && stall <= 40 * MS, "{writes} of {cap}, {stall:?}");
            }
        }
        slices.run(24, u32::MAX, 100);
        assert!(!slices.throttle.is_watching(slices.now));
    }

    #[test]
    fn stalls_that_do_not_depend_on_the_load_cost_little_more_than_their_time() {
        for working_ms in [10, 30, 45, 50, 60, 80] {
            let slices = Slices::new().run(300, u32::MAX, working_ms);
            let writes: u32 = slices.iter().map(|(writes, _)| writes).sum();
            assert!(writes >= 300 * working_ms * 3 / 4, "{working_ms} ms: {writes}");
        }
    }

    #[test]
    fn the_pauses_of_a_cpu_quota_are_no_stalls() {
        let mut slices = Slices::new();
        slices.is_awake = false;
        slices.run(30, 20, 100);
        assert!(!slices.throttle.is_watching(slices.now));
    }
}
