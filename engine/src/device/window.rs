//! The window of a disk: the cost of the requests that one lane may have in flight, on all shards together.
//!
//! A disk that is at its limit gains nothing from more requests. They only wait in its queue, where no other request
//! can pass them. So the window is what the disk completes in a few times the latency of an empty queue. As in TCP
//! Vegas, the rate is measured as the window divided by the latency. Only the fastest request of a round counts,
//! because a busy shard sees the end of its request late.
//!
//! This module does no I/O.
//!
//! Invariant: the window is at least [`MIN`].

use std::time::Duration;

use super::request::{REQUEST_COST, Sample};

/// The least window, which admits two small requests or one large one.
pub(super) const MIN: u64 = 2 * REQUEST_COST;
/// Bounds for the bytes of one request.
pub(crate) const PIECE_MIN: u64 = 128 << 10;
pub(crate) const PIECE_MAX: u64 = 1 << 20;
/// A journal write that takes less than this is never held back: waking another shard would cost more than a larger
/// group saves.
pub(super) const FAST: Duration = Duration::from_millis(1);
/// The window grows until requests take this long, if the base latency is [`FAST`].
const TARGET_MIN: Duration = Duration::from_micros(1_250);
/// Any further base latency counts so many times. A slow flush that waits for the one before it takes twice as long
/// with any window, so the factor must be above 2.
const LATENCY_FACTOR: f64 = 2.5;
/// The window grows to at most so many times the cost in flight, because the latency says nothing about more.
const UNUSED_FACTOR: u64 = 3;
/// Requests from which each change of the window is decided.
const ROUND_REQUESTS: u32 = 8;
/// Requests to a nearly empty queue from which a higher base latency is learned.
const BASE_REQUESTS: u32 = 4;
/// If no request has met a nearly empty queue for so long, the window is [`MIN`] until one does. Otherwise a standing
/// queue could be taken for the base latency.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// A disk without a whole round in this time is idle, and its old window is forgotten.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The least latency and the least delay of some requests.
#[derive(Clone, Copy, Debug)]
struct Fastest {
    requests: u32,
    took: Duration,
    delay: Duration,
}

impl Fastest {
    const NONE: Self = Self {
        requests: 0,
        took: Duration::MAX,
        delay: Duration::MAX,
    };

    /// Adds a request. Returns the result and starts over if that makes so many `requests`.
    fn add(&mut self, sample: Sample, requests: u32) -> Option<Self> {
        self.requests += 1;
        self.took = self.took.min(sample.took);
        self.delay = self.delay.min(sample.delay());
        (self.requests == requests).then(|| std::mem::replace(self, Self::NONE))
    }
}

/// The window of one disk. Times are by a clock that all shards share.
#[derive(Debug)]
pub(super) struct DiskWindow {
    limit: u64,
    /// The window of an idle disk.
    initial: u64,
    /// The latency of a request to a nearly empty queue.
    base: Duration,
    next_base: Fastest,
    /// When a request last began on a nearly empty queue.
    alone_at: Duration,
    round: Fastest,
    /// Earlier requests began under another limit, and do not count for the round.
    round_began: Duration,
    /// The highest cost that a lane has had in flight in this round.
    round_peak: u64,
    is_fast: bool,
}

impl DiskWindow {
    /// A disk that counts as fast until a shard [doubts](Self::doubt) that.
    pub(super) fn new(shards: usize) -> Self {
        let initial = 2 * PIECE_MAX.max(shards as u64 * PIECE_MIN);
        Self {
            limit: initial,
            initial,
            base: Duration::ZERO,
            next_base: Fastest::NONE,
            alone_at: Duration::ZERO,
            round: Fastest::NONE,
            round_began: Duration::ZERO,
            round_peak: 0,
            is_fast: true,
        }
    }

    /// Whether the disk keeps up with all shards.
    pub(super) fn is_open(&self) -> bool {
        self.is_fast && self.limit >= self.initial
    }

    pub(super) fn base(&self) -> Duration {
        self.base
    }

    pub(super) fn limit(&self, now: Duration) -> u64 {
        if !self.is_open() && now >= self.alone_at + PROBE_AFTER {
            MIN
        } else {
            self.limit
        }
    }

    pub(super) fn shrink_to(&mut self, limit: u64) {
        self.limit = limit.clamp(MIN, self.limit);
    }

    /// A shard has seen slow journal writes. The next round decides whether all shards do.
    pub(super) fn doubt(&mut self, now: Duration) {
        if self.is_open() {
            self.is_fast = false;
            self.base = self.base.min(FAST);
            self.alone_at = now;
            self.round = Fastest::NONE;
            self.round_began = now;
        }
    }

    /// A request arrives while no other is in flight.
    pub(super) fn note_empty(&mut self, now: Duration) {
        if now >= self.round_began + IDLE_AFTER {
            self.limit = self.initial;
            self.alone_at = now;
        }
    }

    /// A request begins, which brings its lane to the cost `in_flight`.
    pub(super) fn note_begun(&mut self, now: Duration, in_flight: u64, is_alone: bool) {
        self.round_peak = self.round_peak.max(in_flight);
        if is_alone {
            self.alone_at = now;
        }
    }

    /// Takes a request that ends now.
    pub(super) fn observe(&mut self, now: Duration, sample: Sample) {
        self.base = self.base.min(sample.took);
        if sample.was_alone
            && let Some(fastest) = self.next_base.add(sample, BASE_REQUESTS)
        {
            self.base = fastest.took;
        }
        if now < self.round_began + sample.took {
            return;
        }
        let Some(round) = self.round.add(sample, ROUND_REQUESTS) else {
            return;
        };
        let target = TARGET_MIN + self.base.saturating_sub(FAST).mul_f64(LATENCY_FACTOR);
        let scaled = u128::from(self.limit) * target.as_nanos() / round.delay.as_nanos().max(1);
        let step = scaled.clamp((self.limit / 4).into(), (self.limit * 3 / 2).into()) as u64;
        let used = std::mem::take(&mut self.round_peak);
        self.limit = step.clamp(MIN, self.initial.max(used * UNUSED_FACTOR));
        self.is_fast = round.delay < FAST;
        self.round_began = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARDS: usize = 64;
    const ALL: u64 = 2 * SHARDS as u64;
    const SECOND: Duration = Duration::from_secs(1);

    fn us(count: u64) -> Duration {
        Duration::from_micros(count)
    }

    /// Busy shards on a disk whose latency depends on the number of requests in flight.
    struct Load {
        window: DiskWindow,
        now: Duration,
        bytes: u64,
    }

    impl Load {
        fn new(bytes: u64) -> Self {
            let mut window = DiskWindow::new(SHARDS);
            window.doubt(Duration::ZERO);
            let now = Duration::ZERO;
            Self { window, now, bytes }
        }

        /// Returns the number of requests that the window admits at the end.
        fn run(&mut self, time: Duration, latency: impl Fn(u64) -> Duration) -> u64 {
            let until = self.now + time;
            let cost = self.bytes + REQUEST_COST;
            let admitted = |limit: u64| limit.div_ceil(cost).min(ALL);
            while self.now < until {
                let count = admitted(self.window.limit(self.now));
                let sample = Sample {
                    took: latency(count),
                    bytes: self.bytes,
                    was_alone: count == admitted(MIN),
                    watched: Duration::ZERO,
                };
                self.window.note_begun(self.now, count * cost, sample.was_alone);
                self.now += sample.took;
                (0..count).for_each(|_| self.window.observe(self.now, sample));
            }
            admitted(self.window.limit)
        }
    }

    /// 3,000 IOPS, and 1 ms without a queue.
    fn cloud_volume(in_flight: u64) -> Duration {
        us(1_000.max(in_flight * 333))
    }

    #[test]
    fn a_disk_with_few_iops_gets_enough_writes_to_stay_busy_and_no_more() {
        let mut load = Load::new(4_096);
        for _ in 0..20 {
            let count = load.run(SECOND / 2, cloud_volume);
            // Four writes take the target latency, and a probe is followed by one step up.
            assert!((3..=8).contains(&count), "{count}");
        }
    }

    #[test]
    fn a_disk_with_a_cap_on_bytes_gets_a_few_pieces() {
        let mut load = Load::new(PIECE_MIN);
        for _ in 0..10 {
            let count = load.run(2 * SECOND, |in_flight| us(6_500 * in_flight));
            assert!((2..=5).contains(&count), "{count}");
        }
    }

    #[test]
    fn a_disk_that_works_in_parallel_gets_all_writes_however_long_each_takes() {
        for latency in [us(20), us(1_500), us(20_000)] {
            let mut load = Load::new(4_096);
            assert_eq!(load.run(SECOND, |_| latency), ALL, "{latency:?}");
            assert_eq!(load.window.is_open(), latency < FAST);
        }
    }

    #[test]
    fn flushes_that_wait_for_each_other_and_large_writes_are_no_queue() {
        let merged = |in_flight: u64| us(if in_flight == 2 { 5_000 } else { 10_000 + in_flight });
        assert_eq!(Load::new(4_096).run(SECOND, merged), ALL);
        let mut large = Load::new(1 << 20);
        assert_eq!(large.run(us(50_000), |_| us(4_000)), ALL);
        assert!(large.window.is_open());
    }

    #[test]
    fn a_fast_disk_is_open_again_soon_after_a_stall() {
        let mut load = Load::new(4_096);
        load.run(us(1), |_| us(40_000));
        assert_eq!(load.run(us(2_000), |_| us(200)), ALL);
        assert!(load.window.is_open());
    }

    #[test]
    fn a_burst_after_a_pause_is_not_held_back() {
        let mut load = Load::new(4_096);
        assert!(load.run(SECOND, cloud_volume) < ALL / 2);
        let later = load.now + PROBE_AFTER;
        load.window.note_empty(later);
        assert_eq!(load.window.limit(later), load.window.initial);
    }

    #[test]
    fn a_base_latency_that_was_learned_behind_other_programs_is_corrected() {
        let mut load = Load::new(4_096);
        assert_eq!(load.run(SECOND, |_| us(30_000)), ALL);
        assert!(load.run(PROBE_AFTER + SECOND, cloud_volume) <= 10);
    }
}
