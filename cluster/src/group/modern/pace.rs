//! The heartbeat interval that a response names.
//!
//! A member learns of a change only at its next heartbeat, so a partition that moves has no owner for up
//! to an interval. The interval is therefore short while a group changes, and returns to the configured
//! one gradually, since changes come in series: a rolling restart is one.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

/// The interval of a group that is not stable, ms.
const SHORT_MS: i64 = 100;
/// The interval of a stable group is the time since its last change, divided by this.
const CALMING: i64 = 8;
/// Time between two short heartbeats of a node, µs: 5,000 a second.
const SPACING_US: i64 = 200;

/// Spaces the short heartbeats of all coordinators that share it.
#[derive(Clone, Default)]
pub(super) struct Pace {
    /// Until when heartbeats have been booked, µs.
    booked_us: Arc<AtomicI64>,
}

impl Pace {
    /// The interval for a member of a group that has been stable for `calm_ms`.
    pub(super) fn interval_ms(&self, calm_ms: i64, configured_ms: i32, now: i64) -> i32 {
        let now_us = now.saturating_mul(1000);
        let backlog_us = self.booked_us.load(Ordering::Relaxed).max(now_us) - now_us;
        let wanted_ms = (calm_ms / CALMING).max(SHORT_MS).max(backlog_us / 1000);
        let Some(short_ms) = i32::try_from(wanted_ms).ok().filter(|ms| *ms < configured_ms) else {
            return configured_ms;
        };
        (self.booked_us).store(now_us.saturating_add(backlog_us + SPACING_US), Ordering::Relaxed);
        short_ms
    }
}
