//! Says whether a disk is saturated. This module does no I/O.

use std::time::Duration;

/// The time over which each verdict is measured.
const SPAN: Duration = Duration::from_millis(400);
/// A disk that writes fewer bytes per second is not busy but broken, however long its queue is.
const RATE_MIN: f64 = 2e6;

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
pub(super) struct Load {
    activity: Activity,
    since: Duration,
    span: Span,
    is_saturated: bool,
}

impl Load {
    /// Whether writes have waited for most of the last span, although the disk has completed many.
    pub(super) fn is_saturated(&self) -> bool {
        self.is_saturated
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
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_saturated_only_if_writes_wait_and_many_complete() {
        let is_saturated = |activity, bytes| {
            let mut load = Load::default();
            load.observe(Duration::ZERO, activity, 0);
            load.observe(SPAN, activity, bytes);
            load.is_saturated()
        };
        assert!(is_saturated(Activity::Waiting, 8_000_000));
        assert!(!is_saturated(Activity::Waiting, 100_000));
        assert!(!is_saturated(Activity::InFlight, 8_000_000));
    }
}
