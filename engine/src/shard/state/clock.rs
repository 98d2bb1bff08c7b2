//! The times that a shard writes into records, and those by which it deletes them.

use std::sync::Arc;

use crate::{host::Host, log::SharedClockSteps, shard::Shard};

impl<H: Host> Shard<H> {
    /// The wall clock for timestamps, ms since 1970. It ignores a step back for up to an hour
    /// ([`ExpiryClock`](crate::log::retention::ExpiryClock)).
    #[must_use]
    pub fn timestamp_ms(&self) -> i64 {
        let host = &self.0.host;
        self.0.expiry_clock.get().timestamp_ms(host.now_ms(), || host.uptime())
    }

    /// From now on, batches get the time of their append, and records age from then at the earliest. Builds without
    /// [`Features::APPEND_TIMES`](crate::format::layout::Features::APPEND_TIMES) no longer open the folder then.
    pub fn note_append_times(&self) {
        self.0.notes_append_times.set(true);
    }

    /// Has [`expiry_time_ms`](Self::expiry_time_ms) leave out these steps, which the caller may change at any time.
    pub fn share_clock_steps(&self, steps: &Arc<SharedClockSteps>) {
        self.0.clock_steps.replace(Arc::clone(steps));
    }

    /// The present time for whatever expires at the age `age_ms` ([`ExpiryClock`](crate::log::retention::ExpiryClock)). On a single
    /// broker it is earlier by the [`ClockSteps`](crate::log::ClockSteps) within that age.
    pub fn expiry_time_ms(&self, age_ms: i64) -> i64 {
        self.0.clock_steps.borrow().expiry_ms(self.settled_ms(), age_ms)
    }

    /// The wall clock without its steps forward of the last hour, for ages by which nothing is lost.
    pub fn settled_ms(&self) -> i64 {
        let (wall_ms, mut clock) = (self.0.host.now_ms(), self.0.expiry_clock.get());
        let now = clock.now_ms(wall_ms, self.0.host.uptime());
        self.0.expiry_clock.set(clock);
        let has_stepped = now != wall_ms;
        if !self.0.clock_stepped.replace(has_stepped) && has_stepped {
            tracing::warn!(
                shard = %self.0.config.shard,
                seconds = (wall_ms - now) / 1_000,
                "the clock was set forward: if it is wrong, set it right within an hour, or records expire by it"
            );
        }
        now
    }
}
