//! The time for which a watch has been looking.

use crate::pressure::DELAY_MAX_MS;

/// A clock that stops while its task does not run: a look that comes late counts as [`DELAY_MAX_MS`] late.
#[derive(Clone, Copy, Debug)]
pub(super) struct LookClock {
    step_max_ms: i64,
    /// The real time of the last look.
    looked_ms: i64,
    /// This clock's time at the last look.
    counted_ms: i64,
}

impl LookClock {
    /// `look_ms` is the longest time between two looks that are on time.
    pub(super) fn new(look_ms: i64, now_ms: i64) -> Self {
        Self {
            step_max_ms: look_ms.saturating_add(DELAY_MAX_MS),
            looked_ms: now_ms,
            counted_ms: 0,
        }
    }

    pub(super) fn read(&self, now_ms: i64) -> i64 {
        self.counted_ms + (now_ms - self.looked_ms).clamp(0, self.step_max_ms)
    }

    /// Notes a look, and returns this clock's time.
    pub(super) fn look(&mut self, now_ms: i64) -> i64 {
        self.counted_ms = self.read(now_ms);
        self.looked_ms = self.looked_ms.max(now_ms);
        self.counted_ms
    }
}
