//! Bounds by time the appends that a shard's connections have in flight. Most of their work is on other shards and on
//! followers, which short rounds on this shard do not protect.
//!
//! Invariants:
//! - While a shard or a follower is busy, no more is admitted than has been completed in about [`TICKS`] ticks.
//! - Otherwise the window grows at every tick, so a long link or a stuck partition holds up no other append.

use super::waiting::WaitingRequests;

/// With ticks of 130 ms, an append queues for about 0.4 s.
const TICKS: u64 = 3;
/// The smallest window under load, and the smallest without. The unit is that of `rounds.rs`.
const BUSY_MIN: u64 = 256;
const CALM_MIN: u64 = 2_048;

pub(crate) struct AppendWindow<T> {
    in_flight: u64,
    /// The work that has been completed, of which each tick forgets a part.
    completed: u64,
    /// The least size until the next tick.
    floor: u64,
    ticks: u64,
    pub(crate) waiting: WaitingRequests<T>,
}

impl<T> Default for AppendWindow<T> {
    fn default() -> Self {
        Self {
            in_flight: 0,
            completed: 0,
            floor: CALM_MIN,
            ticks: 0,
            waiting: WaitingRequests::default(),
        }
    }
}

impl<T> AppendWindow<T> {
    fn has_room(&self) -> bool {
        self.in_flight < self.floor.max(self.completed)
    }

    pub(crate) fn try_admit(&mut self, cost: u64) -> bool {
        let has_room = self.has_room();
        if has_room {
            assert!(self.waiting.is_empty(), "requests wait although there is room");
            self.in_flight += cost;
        }
        has_room
    }

    /// The number of ticks so far.
    pub(crate) fn ticks(&self) -> u64 {
        self.ticks
    }

    /// Notes the end of an admitted request, and calls `admit` with the waiting ones that now fit.
    pub(crate) fn complete(&mut self, cost: u64, admitted_tick: u64, admit: impl FnMut(T)) {
        self.in_flight = self.in_flight.checked_sub(cost).expect("the request was admitted");
        // Only the recent part of slow work counts, or a backlog that ends with one flush would be admitted again.
        self.completed += cost * TICKS / (self.ticks - admitted_tick).max(TICKS);
        self.fill(admit);
    }

    pub(crate) fn tick(&mut self, is_busy: bool, admit: impl FnMut(T)) {
        self.ticks += 1;
        self.completed -= self.completed / TICKS;
        self.floor = if is_busy {
            BUSY_MIN
        } else {
            CALM_MIN.max(self.in_flight * 3 / 2)
        };
        self.fill(admit);
    }

    fn fill(&mut self, mut admit: impl FnMut(T)) {
        while self.has_room()
            && let Some(next) = self.waiting.pop()
        {
            self.in_flight += next.cost;
            admit(next.request);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The work in flight after 20 ticks, each of which completes `per_tick`, if 50,000 units always want to be.
    fn in_flight(is_busy: bool, per_tick: u64) -> u64 {
        let mut window = AppendWindow::default();
        let offer = |window: &mut AppendWindow<()>| {
            if !window.try_admit(100) {
                window.waiting.enqueue(0, (), 100);
            }
        };
        (0..500).for_each(|_| offer(&mut window));
        for _ in 0..20 {
            window.tick(is_busy, drop);
            for _ in 0..per_tick / 100 {
                window.complete(100, window.ticks(), drop);
                offer(&mut window);
            }
        }
        window.in_flight
    }

    #[test]
    fn under_load_the_window_is_the_work_of_three_ticks() {
        assert_eq!(
            [100, 1_000, 5_000].map(|per_tick| in_flight(true, per_tick) / per_tick),
            [TICKS; 3]
        );
    }

    #[test]
    fn a_slow_backlog_that_ends_at_once_is_replaced_by_a_smaller_one() {
        let mut window = AppendWindow::default();
        assert!(window.try_admit(10_000));
        (0..5 * TICKS).for_each(|_| window.tick(true, |()| {}));
        window.complete(10_000, 0, drop);
        while window.try_admit(100) {}
        assert_eq!(window.in_flight, 2_000);
    }

    #[test]
    fn appends_that_are_stuck_without_load_keep_no_other_out() {
        assert_eq!(in_flight(false, 0), 50_000);
    }
}
