//! The queue depth of a disk: how many requests of one kind all shards together may have in flight.
//!
//! A disk that is at its limit gains nothing from more requests. They only wait in its queue, where
//! journal writes cannot gather more batches. So the depth follows the latency of journal writes, as
//! the window of TCP Vegas follows the round-trip time: it grows while the latency stays near that of
//! an empty queue, and shrinks otherwise. Only the fastest write of a round counts, because a busy
//! shard sees the end of its write late.
//!
//! A cgroup's limit of IOPS looks different: the disk is fast until the requests of a slice of 100 ms
//! are used up, and then stalls. So a series of stalls sets the depth to [`MIN`].
//!
//! This module does no I/O.
//!
//! Invariant: `MIN <= limit <= max`.

use std::time::Duration;

/// The least depth, which is what one shard uses. A shard that is alone on the disk never waits.
pub(super) const MIN: usize = 2;
/// A write that takes less than this is never held back: waking another shard would cost more than
/// a larger group saves.
const FAST: Duration = Duration::from_millis(1);
/// Time that is allowed for each byte of a write (250 MB/s): a large group is slow without any queue.
const BYTE_NS: u64 = 4;
/// The depth grows until writes take so many times their base latency. A flush that waits for the
/// one before it takes twice as long at any depth, so the factor must be above 2.
const LATENCY_FACTOR: u32 = 3;
/// Writes from which each change of the depth is decided.
const ROUND_WRITES: u32 = 8;
/// Writes to a nearly empty queue from which a higher base latency is learned.
const BASE_WRITES: u32 = 4;
/// If no write has met a nearly empty queue for so long, the depth is [`MIN`] until one does.
/// Otherwise a standing queue could be taken for the base latency.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// A disk without a whole round in this time is idle, and its old depth is forgotten.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// The disk stalls if it ends no journal write for so long, although one is in flight, and for so
/// many times the latency of the write before. Otherwise it is only slow.
const STALL: Duration = Duration::from_millis(10);
const STALL_FACTOR: u32 = 4;
/// So many stalls, each at most [`STALL_GAP`] after the last, mean that the disk is throttled.
const STALLS: u32 = 3;
const STALL_GAP: Duration = Duration::from_millis(250);
/// The depth of a throttled disk stays at [`MIN`] for so long after its last stall.
const THROTTLED_FOR: Duration = Duration::from_secs(2);

/// A journal write that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) took: Duration,
    pub(super) bytes: u64,
}

impl Sample {
    /// The latency without the time that the bytes take.
    fn delay(self) -> Duration {
        self.took.saturating_sub(Duration::from_nanos(self.bytes * BYTE_NS))
    }

    pub(super) fn is_fast(self) -> bool {
        self.delay() < FAST
    }

    pub(super) fn may_have_stalled(self) -> bool {
        self.delay() >= STALL
    }
}

/// The least latency and the least delay of some writes.
#[derive(Clone, Copy, Debug)]
struct Fastest {
    writes: u32,
    took: Duration,
    delay: Duration,
}

impl Fastest {
    const NONE: Self = Self {
        writes: 0,
        took: Duration::MAX,
        delay: Duration::MAX,
    };

    /// Adds a write. Returns the result and starts over if that makes so many `writes`.
    fn add(&mut self, sample: Sample, writes: u32) -> Option<Self> {
        self.writes += 1;
        self.took = self.took.min(sample.took);
        self.delay = self.delay.min(sample.delay());
        (self.writes == writes).then(|| std::mem::replace(self, Self::NONE))
    }
}

/// The depth of one disk. Times are by a clock that all shards share.
#[derive(Debug)]
pub(super) struct Depth {
    limit: usize,
    max: usize,
    /// The latency of a write to a nearly empty queue.
    base: Duration,
    next_base: Fastest,
    /// When a write last began on a nearly empty queue.
    quiet_at: Duration,
    round: Fastest,
    /// Earlier writes began under another limit, and do not count for the round.
    round_began: Duration,
    /// The fastest write of the last round.
    latency: Duration,
    is_fast: bool,
    /// When the last write ended, and how long it took.
    last: (Duration, Duration),
    /// Stalls in a row, and until when another one continues the series.
    stalls: u32,
    stalls_until: Duration,
    throttled_until: Duration,
}

impl Depth {
    /// A disk that counts as fast until a shard [doubts](Self::doubt) that.
    pub(super) fn new(shards: usize) -> Self {
        let max = MIN * shards.max(1);
        Self {
            limit: max,
            max,
            base: Duration::ZERO,
            next_base: Fastest::NONE,
            quiet_at: Duration::ZERO,
            round: Fastest::NONE,
            round_began: Duration::ZERO,
            latency: Duration::ZERO,
            is_fast: true,
            last: Default::default(),
            stalls: 0,
            stalls_until: Duration::ZERO,
            throttled_until: Duration::ZERO,
        }
    }

    /// Whether the disk keeps up with all shards, so that they need no turns.
    pub(super) fn is_open(&self) -> bool {
        self.is_fast && !self.is_short()
    }

    /// Whether the disk takes fewer requests than the shards could send.
    pub(super) fn is_short(&self) -> bool {
        self.limit < self.max
    }

    pub(super) fn limit(&self, now: Duration) -> usize {
        match !self.is_open() && now >= self.quiet_at + PROBE_AFTER {
            true => MIN,
            false => self.limit,
        }
    }

    /// The recent latency of journal writes.
    pub(super) fn latency(&self) -> Duration {
        self.latency
    }

    /// A shard has seen slow writes. The next round decides whether all shards do, but after a
    /// possible stall the disk is watched until another one would be due.
    pub(super) fn doubt(&mut self, now: Duration, may_have_stalled: bool) {
        if self.is_open() {
            self.last.0 = now;
            if may_have_stalled {
                (self.stalls, self.stalls_until) = (0, now + STALL_GAP);
            }
            (self.is_fast, self.base, self.quiet_at) = (false, self.base.min(FAST), now);
            (self.round, self.round_began) = (Fastest::NONE, now);
        }
    }

    /// A journal write begins on a nearly empty queue.
    pub(super) fn note_quiet(&mut self, now: Duration) {
        self.quiet_at = now;
        if now >= self.round_began + IDLE_AFTER {
            self.limit = self.max;
        }
    }

    /// Takes a write that ends now. `was_quiet` says that it began on a nearly empty queue.
    pub(super) fn observe(&mut self, now: Duration, sample: Sample, was_quiet: bool) {
        self.base = self.base.min(sample.took);
        if was_quiet && let Some(fastest) = self.next_base.add(sample, BASE_WRITES) {
            self.base = fastest.took;
        }
        let (ended_at, took) = std::mem::replace(&mut self.last, (now, sample.took));
        if now.saturating_sub(ended_at).min(sample.delay()) >= STALL.max(took * STALL_FACTOR) {
            self.note_stall(now);
        }
        if now < self.round_began + sample.took {
            return;
        }
        let Some(round) = self.round.add(sample, ROUND_WRITES) else {
            return;
        };
        let target = (self.base * LATENCY_FACTOR).max(self.base + FAST);
        let scaled = self.limit as u128 * target.as_nanos() / round.delay.as_nanos().max(1);
        let step = scaled.clamp(self.limit as u128 / 2, self.limit as u128 * 3 / 2);
        let max = if now < self.throttled_until { MIN } else { self.max };
        self.limit = (step as usize).clamp(MIN, max);
        self.is_fast = round.delay < FAST && now >= self.stalls_until;
        (self.latency, self.round_began) = (round.took, now);
    }

    fn note_stall(&mut self, now: Duration) {
        let earlier = if now <= self.stalls_until { self.stalls } else { 0 };
        (self.stalls, self.stalls_until) = (STALLS.min(earlier + 1), now + STALL_GAP);
        if self.stalls == STALLS {
            (self.limit, self.throttled_until) = (MIN, now + THROTTLED_FOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARDS: usize = 64;
    const SECOND: Duration = Duration::from_secs(1);

    fn us(count: usize) -> Duration {
        Duration::from_micros(count as u64)
    }

    /// Busy shards on a disk whose latency depends on the number of writes in flight.
    struct Load {
        depth: Depth,
        now: Duration,
        bytes: u64,
    }

    impl Load {
        fn new(bytes: u64) -> Self {
            let mut depth = Depth::new(SHARDS);
            depth.doubt(Duration::ZERO, false);
            let now = Duration::ZERO;
            Self { depth, now, bytes }
        }

        /// Returns the limit at the end.
        fn run(&mut self, time: Duration, latency: impl Fn(usize) -> Duration) -> usize {
            let until = self.now + time;
            while self.now < until {
                let limit = self.depth.limit(self.now);
                if limit == MIN {
                    self.depth.note_quiet(self.now);
                }
                let (took, bytes) = (latency(limit), self.bytes);
                self.now += took;
                for _ in 0..limit {
                    self.depth.observe(self.now, Sample { took, bytes }, limit == MIN);
                }
            }
            self.depth.limit
        }
    }

    /// 3,000 IOPS, and 1 ms without a queue.
    fn cloud_volume(in_flight: usize) -> Duration {
        us(1_000.max(in_flight * 333))
    }

    #[test]
    fn a_disk_with_few_iops_gets_enough_writes_to_stay_busy_and_no_more() {
        let mut load = Load::new(4_096);
        for _ in 0..20 {
            let limit = load.run(SECOND / 2, cloud_volume);
            // Nine writes take three times the base latency, and a probe is followed by one step up.
            assert!((3..=13).contains(&limit), "{limit}");
        }
    }

    #[test]
    fn a_disk_that_works_in_parallel_gets_all_writes_however_long_each_takes() {
        for latency in [us(20), us(1_500), us(20_000)] {
            let mut load = Load::new(4_096);
            assert_eq!(load.run(SECOND, |_| latency), 2 * SHARDS, "{latency:?}");
            assert_eq!(load.depth.is_open(), latency < FAST);
        }
    }

    #[test]
    fn flushes_that_wait_for_each_other_and_large_writes_are_no_queue() {
        let merged = |in_flight: usize| us(if in_flight == MIN { 5_000 } else { 10_000 + in_flight });
        assert_eq!(Load::new(4_096).run(SECOND, merged), 2 * SHARDS);
        let mut large = Load::new(1 << 20);
        assert_eq!(large.run(us(50_000), |_| us(4_000)), 2 * SHARDS);
        assert!(large.depth.is_open());
    }

    #[test]
    fn a_fast_disk_is_open_again_soon_after_a_stall() {
        let mut load = Load::new(4_096);
        load.run(us(1), |_| us(40_000));
        assert_eq!(load.run(us(2_000), |_| us(200)), 2 * SHARDS);
        load.run(STALL_GAP, |_| us(200));
        assert!(load.depth.is_open());
    }

    #[test]
    fn a_disk_that_is_throttled_in_slices_gets_few_writes_until_that_ends() {
        let mut load = Load::new(4_096);
        for slice in 0..30 {
            let limit = load.run(us(20_000), |_| us(200));
            assert_eq!(limit == MIN, slice >= STALLS, "slice {slice}: {limit}");
            load.run(us(1), |_| us(80_000));
        }
        load.run(THROTTLED_FOR + STALL_GAP, |_| us(200));
        assert!(load.depth.is_open());
    }

    #[test]
    fn a_burst_after_a_pause_is_not_held_back() {
        let mut load = Load::new(4_096);
        assert!(load.run(SECOND, cloud_volume) < SHARDS);
        let later = load.now + PROBE_AFTER;
        load.depth.note_quiet(later);
        assert_eq!(load.depth.limit(later), 2 * SHARDS);
    }

    #[test]
    fn a_base_latency_that_was_learned_behind_other_programs_is_corrected() {
        let mut load = Load::new(4_096);
        assert_eq!(load.run(SECOND, |_| us(30_000)), 2 * SHARDS);
        assert!(load.run(PROBE_AFTER + SECOND, cloud_volume) <= 10);
    }
}
