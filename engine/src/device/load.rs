//! Says whether a disk is saturated, and whether it pays to write runs of small batches once. This module does no I/O.
//!
//! Runs halve the bytes, but take more requests. A disk that is short of requests loses by them, which shows only when
//! they are tried.

use std::time::Duration;

use super::request::Sample;

/// The time over which each verdict is measured.
const SPAN: Duration = Duration::from_millis(400);
/// A disk that writes fewer bytes per second is not busy but broken, however long its queue is.
const RATE_MIN: f64 = 2e6;
/// A write that takes so long behind or with many bytes shows a queue before a span does.
const QUEUED: Duration = Duration::from_millis(50);
/// Runs are written for so long after a saturated disk was last occupied.
const RUNS_FOR: Duration = Duration::from_secs(10);
/// Runs pay while an occupied disk writes this part of the bytes that it has written without them.
const KEPT: f64 = 0.55;
/// Bounds for the pause after runs have not paid.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// What the writes of a node are doing.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Activity {
    #[default]
    Idle,
    InFlight,
    Waiting,
}

#[derive(Default, Debug)]
struct Span {
    elapsed: Duration,
    idle: Duration,
    waiting: Duration,
    written_before: u64,
}

#[derive(Default, Debug)]
pub(super) struct DiskLoad {
    activity: Activity,
    since: Duration,
    span: Span,
    is_saturated: bool,
    queued_until: Duration,
    /// Bytes per second of the last span without runs.
    rate_before_runs: f64,
    runs_until: Duration,
    paused_until: Duration,
    pause: Duration,
}

impl DiskLoad {
    /// Whether writes wait although the disk completes many.
    pub(super) fn is_saturated(&self) -> bool {
        self.is_saturated || self.since < self.queued_until
    }

    /// Takes a write that ends now, `gap` after the one before.
    pub(super) fn note_write(&mut self, now: Duration, sample: Sample, gap: Duration) {
        let own_time = gap.min(sample.took).max(QUEUED);
        if sample.took >= QUEUED && sample.bytes as f64 >= RATE_MIN * own_time.as_secs_f64() {
            self.queued_until = now + SPAN;
        }
    }

    pub(super) fn wants_runs(&self) -> bool {
        self.since < self.runs_until
    }

    /// Takes the activity from now on, and the bytes that have ever been written.
    pub(super) fn observe(&mut self, now: Duration, activity: Activity, written_bytes: u64) {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.since, now));
        let span = &mut self.span;
        span.elapsed += elapsed;
        match std::mem::replace(&mut self.activity, activity) {
            Activity::Idle => span.idle += elapsed,
            Activity::InFlight => {}
            Activity::Waiting => span.waiting += elapsed,
        }
        if span.elapsed < SPAN {
            return;
        }
        let rate = (written_bytes - span.written_before) as f64 / span.elapsed.as_secs_f64();
        let is_occupied = span.idle <= span.elapsed / 10;
        self.is_saturated = is_occupied && span.waiting >= span.elapsed / 2 && rate >= RATE_MIN;
        self.span = Span {
            written_before: written_bytes,
            ..Span::default()
        };
        if !self.wants_runs() {
            self.rate_before_runs = rate;
        } else if is_occupied && rate < self.rate_before_runs * KEPT {
            let is_repeated = now < self.paused_until + RUNS_FOR;
            self.pause = if is_repeated {
                (self.pause * 4).clamp(PAUSE_MIN, PAUSE_MAX)
            } else {
                PAUSE_MIN
            };
            self.paused_until = now + self.pause;
            self.runs_until = now;
        }
        if self.is_saturated && now >= self.paused_until || is_occupied && self.wants_runs() {
            self.runs_until = now + RUNS_FOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_seldom_tried_on_a_disk_that_loses_by_them() {
        let spans_with_runs = |bytes_with_runs: u64| {
            let mut load = DiskLoad::default();
            let mut written = 0;
            let with_runs = (0..1_000).filter(|span| {
                written += if load.wants_runs() { bytes_with_runs } else { 8_000_000 };
                load.observe(SPAN * *span, Activity::Waiting, written - 8_000_000);
                load.wants_runs()
            });
            with_runs.count()
        };
        assert_eq!(spans_with_runs(6_000_000), 999);
        assert!(spans_with_runs(3_000_000) <= 10);
    }

    #[test]
    fn a_disk_is_saturated_only_if_writes_wait_and_many_complete() {
        let is_saturated = |activity, bytes| {
            let mut load = DiskLoad::default();
            load.observe(Duration::ZERO, activity, 0);
            load.observe(SPAN, activity, bytes);
            load.is_saturated()
        };
        assert!(is_saturated(Activity::Waiting, 8_000_000));
        assert!(!is_saturated(Activity::Waiting, 100_000));
        assert!(!is_saturated(Activity::InFlight, 8_000_000));
    }
}
