//! The spans of the wall clock that a single broker has not seen pass: it was stopped, or its clock was set forward.
//! It cannot tell which, so they add nothing to any age. Does no I/O.

use std::{ops::Range, sync::RwLock};

/// Steps that are remembered. Beyond that the oldest one counts as time that has passed.
const STEPS_MAX: usize = 1_024;

/// The steps of a node's clock, for all its shards.
#[derive(Default, Debug)]
pub struct SharedClockSteps(RwLock<ClockSteps>);

impl SharedClockSteps {
    /// Replaces them.
    pub fn set(&self, steps: &ClockSteps) {
        self.0.write().expect("a panic ends the process").clone_from(steps);
    }

    /// A copy of them.
    #[must_use]
    pub fn get(&self) -> ClockSteps {
        self.0.read().expect("a panic ends the process").clone()
    }

    /// As [`ClockSteps::expiry_ms`].
    pub(crate) fn expiry_ms(&self, now_ms: i64, age_ms: i64) -> i64 {
        self.0
            .read()
            .expect("a panic ends the process")
            .expiry_ms(now_ms, age_ms)
    }
}

/// Steps forward of the wall clock, in ms since 1970.
///
/// Invariant: they are in their order, none is empty, and none overlaps another.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ClockSteps(Vec<Range<i64>>);

impl ClockSteps {
    /// The steps, oldest first.
    #[must_use]
    pub fn all(&self) -> &[Range<i64>] {
        &self.0
    }

    /// Notes a step forward. Those that it overlaps become a part of it.
    pub fn add(&mut self, mut step: Range<i64>) {
        if step.is_empty() {
            return;
        }
        let first = self.0.partition_point(|other| other.end < step.start);
        let end = self.0.partition_point(|other| other.start <= step.end);
        for other in self.0.drain(first..end) {
            step = other.start.min(step.start)..other.end.max(step.end);
        }
        self.0.insert(first, step);
        if self.0.len() > STEPS_MAX {
            self.0.remove(0);
        }
        assert!(self.0.is_sorted_by(|a, b| a.end < b.start), "{self:?}");
    }

    /// The clock was set back by `by_ms`, which undoes as much of the latest steps. No age grows by that.
    pub fn take_back(&mut self, mut by_ms: i64) {
        while let Some(last) = self.0.last_mut() {
            let length_ms = last.end - last.start;
            if by_ms < length_ms {
                last.end -= by_ms;
                return;
            }
            by_ms -= length_ms;
            self.0.pop();
        }
    }

    /// What `time_ms` would be if the clock had always been as far ahead as it is at `now_ms`. A time within a step is
    /// taken from a clock that has not made that step, so the result may be after `now_ms`.
    #[must_use]
    pub fn carry_forward(&self, time_ms: i64, now_ms: i64) -> i64 {
        let later = self.0.iter().rev().take_while(|step| step.end > time_ms);
        let length_ms = |step: &Range<i64>| match step.start {
            // No clock has made this step. It stands for a past of which nothing is known.
            0 => step.end.saturating_sub(time_ms),
            start => step.end - start,
        };
        let made = later.filter(|step| step.end <= now_ms);
        made.map(length_ms).fold(time_ms, i64::saturating_add)
    }

    /// `now_ms` less the steps during the last `age_ms` of running time. If a time is more than `age_ms` before the
    /// result, the broker has run for `age_ms` since then.
    #[must_use]
    pub fn expiry_ms(&self, now_ms: i64, age_ms: i64) -> i64 {
        let mut skipped_ms = 0;
        for step in self.0.iter().rev().filter(|step| step.start < now_ms) {
            let end = step.end.min(now_ms);
            let run_ms = now_ms - end - skipped_ms;
            if run_ms > age_ms {
                break;
            }
            skipped_ms += end - step.start;
        }
        now_ms - skipped_ms
    }
}
