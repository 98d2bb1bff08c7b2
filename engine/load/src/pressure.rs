//! Says whether a shard has more work than it can do.
//!
//! A shard that is short of time reads responses late, and would blame their senders. It also has to tell its leaders
//! and its own admission, so that they send less. All of them ask this one type.
//!
//! The measure is the time for which work waits, as in CoDel (RFC 8289). CPU usage was rejected: a shard that polls
//! uses a whole core when it is idle, and one that its host pauses uses none. The length of a queue was rejected,
//! because its entries differ a thousandfold in cost.
//!
//! The measure is read at two levels. A *busy* shard slows its producers, which is cheap and soon undone. An
//! *overloaded* shard doubts its own verdicts on whole brokers, which delays a failover. So that takes a longer delay,
//! and is remembered for longer.
//!
//! Invariant: a delay that overloads a shard also makes it busy.

/// The longest delay of a task on a shard that keeps up, ms.
pub(crate) const DELAY_MAX_MS: i64 = 30;
/// Time for which one sign of load counts, ms.
pub const BUSY_MS: i64 = 1_000;
/// A longer delay overloads the shard, ms.
const OVERLOAD_DELAY_MS: i64 = 100;
/// Time for which a shard stays overloaded, ms.
const OVERLOADED_MS: i64 = 10_000;

const _: () = assert!(DELAY_MAX_MS <= OVERLOAD_DELAY_MS && BUSY_MS <= OVERLOADED_MS);

/// The load of one shard.
#[derive(Clone, Copy, Debug)]
pub struct Pressure {
    busy_until_ms: i64,
    overloaded_until_ms: i64,
}

impl Default for Pressure {
    fn default() -> Self {
        Self {
            busy_until_ms: i64::MIN,
            overloaded_until_ms: i64::MIN,
        }
    }
}

impl Pressure {
    /// Notes that work has queued for `delay_ms` while other tasks ran. Returns whether that is a sign of load.
    pub fn note_queueing(&mut self, delay_ms: i64, now_ms: i64) -> bool {
        let is_load = delay_ms > DELAY_MAX_MS;
        if is_load {
            self.note_backlog(now_ms);
        }
        is_load
    }

    /// Notes that a task has waited `delay_ms` for the shard's thread. Returns whether that is a sign of load.
    pub fn note_delay(&mut self, delay_ms: i64, now_ms: i64) -> bool {
        let is_load = self.note_queueing(delay_ms, now_ms);
        if delay_ms > OVERLOAD_DELAY_MS {
            self.expect_delays(now_ms);
            assert!(self.is_busy(now_ms), "{self:?} after a delay of {delay_ms} ms");
        }
        is_load
    }

    /// Notes that work queues although tasks run in time, as it does on a saturated disk.
    pub fn note_backlog(&mut self, now_ms: i64) {
        self.busy_until_ms = self.busy_until_ms.max(now_ms + BUSY_MS);
    }

    /// Notes work that delays the shards of all nodes, such as a large change of the metadata.
    pub fn expect_delays(&mut self, now_ms: i64) {
        self.overloaded_until_ms = self.overloaded_until_ms.max(now_ms + OVERLOADED_MS);
    }

    /// Whether the shard's tasks or writes have queued in the last second.
    #[must_use]
    pub fn is_busy(&self, now_ms: i64) -> bool {
        now_ms < self.busy_until_ms
    }

    /// Whether healthy brokers may be slow to respond: this host is short of time, and perhaps theirs too.
    #[must_use]
    pub fn is_overloaded(&self, now_ms: i64) -> bool {
        now_ms < self.overloaded_until_ms
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_sign_of_load_counts_for_its_levels() {
        type Sign = fn(&mut Pressure);
        let signs: [(Sign, usize, usize); 7] = [
            (|pressure| assert!(!pressure.note_delay(30, 0)), 0, 0),
            (|pressure| assert!(pressure.note_delay(31, 0)), 1_000, 0),
            (|pressure| assert!(pressure.note_delay(100, 0)), 1_000, 0),
            (|pressure| assert!(pressure.note_delay(101, 0)), 1_000, 10_000),
            (|pressure| assert!(pressure.note_queueing(101, 0)), 1_000, 0),
            (|pressure| pressure.note_backlog(0), 1_000, 0),
            (|pressure| pressure.expect_delays(0), 0, 10_000),
        ];
        for (row, (sign, busy_ms, overloaded_ms)) in signs.into_iter().enumerate() {
            let mut pressure = Pressure::default();
            sign(&mut pressure);
            let busy = (0..20_000).filter(|now_ms| pressure.is_busy(*now_ms));
            let overloaded = (0..20_000).filter(|now_ms| pressure.is_overloaded(*now_ms));
            assert_eq!(busy.count(), busy_ms, "row {row}");
            assert_eq!(overloaded.count(), overloaded_ms, "row {row}");
        }
    }

    proptest! {
        #[test]
        fn the_order_in_which_tasks_report_does_not_matter(
            delays in prop::collection::vec((0..200_i64, 0..20_000_i64), 0..20),
            later_ms in 0..12_000_i64,
        ) {
            let mut pressure = Pressure::default();
            for (delay_ms, at_ms) in &delays {
                pressure.note_delay(*delay_ms, *at_ms);
            }
            let now_ms = 20_000 + later_ms;
            let has_delay = |over_ms, within_ms| delays.iter().any(|(ms, at)| *ms > over_ms && now_ms - at < within_ms);
            prop_assert_eq!(pressure.is_busy(now_ms), has_delay(30, 1_000));
            prop_assert_eq!(pressure.is_overloaded(now_ms), has_delay(100, 10_000));
        }
    }
}
