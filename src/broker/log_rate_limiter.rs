//! Limits log lines about events that may happen thousands of times a second.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Shortest time between two lines.
const PAUSE: Duration = Duration::from_secs(5);

/// Lets one line through in 5 s, and counts the events between.
#[derive(Default)]
pub struct LogRateLimiter {
    last: Cell<Option<Instant>>,
    left_out: Cell<u64>,
}

impl LogRateLimiter {
    /// Notes an event. If a line is due, returns how many events were left out since the last one.
    #[must_use]
    pub fn note(&self) -> Option<u64> {
        if self.last.get().is_some_and(|last| last.elapsed() < PAUSE) {
            self.left_out.set(self.left_out.get() + 1);
            return None;
        }
        self.last.set(Some(Instant::now()));
        Some(self.left_out.take())
    }
}
