//! Pauses between attempts. They have no jitter, so that a simulation draws no number for them.

use std::time::Duration;

/// Pauses that double, from a shortest to a longest.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// Its first pause is `min`.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, failures: 0 }
    }

    /// The pause after a failure that has followed `earlier_failures`, for a caller that counts them itself.
    #[must_use]
    pub fn pause(&self, earlier_failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(earlier_failures);
        self.min.saturating_mul(factor).min(self.max)
    }

    /// The pause after another failure.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// After a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_begin_again_after_a_success() {
        let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(5));
        assert_eq!([(); 4].map(|()| backoff.next_pause().as_secs()), [2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_secs(), 2);
        assert_eq!(backoff.pause(u32::MAX).as_secs(), 5);
    }
}
