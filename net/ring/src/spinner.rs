//! Busy polling that gives way when the core is shared.

use std::{
    hint, thread,
    time::{Duration, Instant},
};

/// Time between two offers of the core to other threads, each a system call of under 1 µs. It bounds
/// how long a spinner holds up the thread that it waits for.
const YIELD_EVERY: Duration = Duration::from_micros(50);
/// Most that one yield counts, so that a single stall of the machine does not end the polling.
const LOSS_MAX: Duration = Duration::from_millis(2);
/// Time lost to other threads, beyond a quarter of all, at which the core counts as shared.
const SHARED_AT: Duration = Duration::from_millis(5);
/// First time without polling. It doubles as long as the core is found shared again.
const REST_MIN: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_millis(3_200);

/// Paces a thread that polls for work instead of sleeping.
///
/// On a shared core polling is worse than sleeping: a thread that never sleeps waits for the other's
/// whole time slice, while one that is woken usually runs at once. So the spinner offers the core to
/// other threads now and then, and if they take much of it, tells its thread to sleep for a while.
#[derive(Debug, Default)]
pub struct Spinner {
    /// The end of the last yield, or of the rest, which may be in the future.
    resumed: Option<Instant>,
    /// Time that other threads took, less a third of the time that this one had.
    lost: Duration,
    /// Length of the last rest; zero once the core has been free.
    rest: Duration,
}

impl Spinner {
    /// Call this between two polls for work. Returns false if the thread should sleep instead.
    #[must_use]
    pub fn pause(&mut self, now: Instant) -> bool {
        match now.checked_duration_since(*self.resumed.get_or_insert(now)) {
            None => return false,
            Some(had) if had < YIELD_EVERY => hint::spin_loop(),
            Some(had) => {
                thread::yield_now();
                self.note_yield(had, now, Instant::now());
            }
        }
        true
    }

    fn note_yield(&mut self, had: Duration, began: Instant, ended: Instant) {
        self.lost = (self.lost + (ended - began).min(LOSS_MAX)).saturating_sub(had / 3);
        self.resumed = Some(ended);
        if self.lost.is_zero() {
            self.rest = Duration::ZERO;
        } else if self.lost > SHARED_AT {
            // One more long yield after the rest is enough for the next one.
            self.lost = SHARED_AT;
            self.rest = (2 * self.rest).clamp(REST_MIN, REST_MAX);
            self.resumed = Some(ended + self.rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rests, in ms, of a spinner whose yields take so many µs.
    fn rests(yields_us: impl IntoIterator<Item = u64>) -> Vec<u128> {
        let (mut spinner, mut now, mut rests) = (Spinner::default(), Instant::now(), Vec::new());
        for took in yields_us {
            let ended = now + YIELD_EVERY + Duration::from_micros(took);
            spinner.note_yield(YIELD_EVERY, now + YIELD_EVERY, ended);
            now = spinner.resumed.expect("it has yielded");
            assert_eq!(spinner.pause(ended), now == ended);
            assert!(spinner.pause(now));
            rests.extend((now > ended).then(|| (now - ended).as_millis()));
        }
        rests
    }

    #[test]
    fn short_visits_and_single_stalls_do_not_end_the_polling() {
        assert_eq!(rests([1, 1, 1, 40].repeat(1_000)), []);
        assert_eq!(rests([&[500_000][..], &[1; 200]].concat().repeat(10)), []);
    }

    #[test]
    fn a_shared_core_ends_the_polling_for_longer_each_time_until_it_is_free() {
        assert_eq!(rests([3_000; 9]), [100, 200, 400, 800, 1_600, 3_200, 3_200]);
        assert_eq!(
            rests([&[3_000; 4][..], &[1; 400], &[3_000; 3]].concat()),
            [100, 200, 100]
        );
        assert_eq!(rests([50; 160]).first(), Some(&100), "another spinner is on the core");
    }
}
