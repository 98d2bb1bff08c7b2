//! The time for which a slow node is not trusted again. It grows with each relapse, so that a node that
//! stutters costs its clients one wait now and then instead of one per stall.

/// Longest quiet period, ms.
const LENGTH_MAX_MS: i64 = 300_000;
/// Time after the end of a quiet period from which a relapse counts as a first fault, ms.
const FORGOTTEN_MS: i64 = 600_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct QuietPeriod {
    first_length_ms: i64,
    length_ms: i64,
    until_ms: i64,
}

impl QuietPeriod {
    /// A period that has never begun.
    pub(super) fn new(first_length_ms: i64) -> Self {
        Self {
            first_length_ms,
            length_ms: first_length_ms,
            until_ms: i64::MIN,
        }
    }

    /// Begins the period again, and returns its length. It doubles if the last one has ended recently.
    pub(super) fn restart(&mut self, now_ms: i64) -> i64 {
        self.length_ms = match now_ms.saturating_sub(self.until_ms) {
            ..0 => self.length_ms,
            0..FORGOTTEN_MS => (2 * self.length_ms).min(LENGTH_MAX_MS),
            _ => self.first_length_ms,
        };
        self.until_ms = now_ms + self.length_ms;
        self.length_ms
    }

    pub(super) fn length_ms(&self) -> i64 {
        self.length_ms
    }

    pub(super) fn is_running(&self, now_ms: i64) -> bool {
        now_ms < self.until_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_doubles_at_each_relapse_up_to_a_limit_and_is_forgotten() {
        let mut period = QuietPeriod::new(2_000);
        assert!(!period.is_running(0));
        assert_eq!([period.restart(0), period.restart(1_000)], [2_000; 2]);
        assert!(period.is_running(2_999) && !period.is_running(3_000));
        let lengths = [(); 9].map(|()| period.restart(period.until_ms) / 1_000);
        assert_eq!(lengths, [4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(period.restart(period.until_ms + FORGOTTEN_MS), 2_000);
    }
}
