//! How long a command tries again what fails only for a moment, such as during an election.

use std::{
    fmt::Display,
    thread,
    time::{Duration, Instant},
};

use millrace_client::requests::tell;

/// Time between two attempts.
pub const PAUSE: Duration = Duration::from_millis(100);
/// Failures are reported only after this time, which is longer than an election.
const QUIET: Duration = Duration::from_secs(3);

/// Attempts at something. One with a silent broker takes long, and one more follows it, which the next
/// leader or coordinator can answer: so the time counts at which the last one began.
pub struct Attempts {
    first: Instant,
    last: Instant,
    patience: Duration,
    is_told: bool,
}

impl Attempts {
    /// The first attempt begins now, the last one after about so long.
    #[must_use]
    pub fn new(patience: Duration) -> Self {
        let now = Instant::now();
        Self {
            first: now,
            last: now,
            patience,
            is_told: false,
        }
    }

    /// Whether the last attempt has begun.
    pub(crate) fn are_over(&self) -> bool {
        self.last - self.first >= self.patience
    }

    /// Waits a moment before the next attempt. False, at once, if there is to be none.
    pub fn wait_next(&mut self) -> bool {
        if self.are_over() {
            return false;
        }
        thread::sleep(PAUSE);
        self.last = Instant::now();
        true
    }

    /// As [`Self::wait_next`]. If failures last, tells the user once what they are.
    pub fn wait_next_after(&mut self, failure: impl Display) -> bool {
        let failing = self.first.elapsed();
        if (QUIET..self.patience).contains(&failing) && !std::mem::replace(&mut self.is_told, true) {
            let left = (self.patience - failing).as_secs() + 1;
            tell(format_args!("millrace: {failure}; trying again for {left} s"));
        }
        self.wait_next()
    }
}
