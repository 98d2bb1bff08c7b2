//! The heartbeat interval that a response names.
//!
//! A member learns of a change only at its next heartbeat, so a partition that moves has no owner
//! for up to an interval. The interval is therefore short while a group changes, and returns to the
//! configured one gradually, since changes come in series: a rolling restart is one.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

/// The interval of a group that is not stable, ms. librdkafka also takes it as the timeout of its
/// next heartbeat, so it has to cover a long round trip and a flush.
const SHORT_MS: i64 = 1000;
/// The interval of a stable group is the time since its last change, divided by this.
const STABLE_DIVISOR: i64 = 8;
/// Time between two short heartbeats of a node, µs: about 3,000 a second, and 2,000 more of members
/// that wait.
const SPACING_US: [i64; 2] = [333, 500];

/// Spaces the short heartbeats of all coordinators that share it. Members that wait for partitions
/// have a second lane, so that the others of a large group do not hold them up.
#[derive(Clone, Default)]
pub(super) struct Pace {
    /// Until when heartbeats have been booked in each lane, µs.
    booked_us: Arc<[AtomicI64; 2]>,
}

impl Pace {
    /// The interval for a member of a group that has been stable for `stable_ms`.
    pub(super) fn interval_ms(&self, stable_ms: i64, is_waiting: bool, configured_ms: i32, now: i64) -> i32 {
        let now_us = now.saturating_mul(1000);
        let backlog_us = |lane: usize| self.booked_us[lane].load(Ordering::Relaxed).max(now_us) - now_us;
        let lane = usize::from(is_waiting && backlog_us(1) < backlog_us(0));
        let wanted_ms = (stable_ms / STABLE_DIVISOR).max(SHORT_MS).max(backlog_us(lane) / 1000);
        let Some(short_ms) = i32::try_from(wanted_ms).ok().filter(|ms| *ms < configured_ms) else {
            return configured_ms;
        };
        let booked_us = now_us.saturating_add(backlog_us(lane) + SPACING_US[lane]);
        self.booked_us[lane].store(booked_us, Ordering::Relaxed);
        short_ms
    }
}
