//! Feeds the shard's [`Pressure`](millrace_load::Pressure), and shares it with the node's other shards.
//!
//! Every task that knows how long it has waited for the shard calls [`Context::note_delay`]. The probe of
//! `kafka/service/probe.rs` does so even on an idle shard.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use millrace_engine::host::Host;
use millrace_load::BUSY_MS;

use super::context::Context;

impl<H: Host> Context<H> {
    /// Notes how long a task has waited for this shard.
    pub(crate) fn note_delay(&self, delay: Duration) {
        let is_load = (self.pressure.borrow_mut()).note_delay(delay.as_millis() as i64, self.turn_ms());
        self.share_load(is_load);
    }

    /// Notes that a stream has had more frames to read for the whole of `length`. Other tasks have run meanwhile.
    pub(crate) fn note_unread_frames(&self, length: Duration) {
        let is_load = (self.pressure.borrow_mut()).note_queueing(length.as_millis() as i64, self.turn_ms());
        self.share_load(is_load);
    }

    /// A saturated disk makes the shard busy, too.
    fn share_load(&self, is_load: bool) {
        if is_load || self.engine.is_disk_saturated() {
            self.pressure.borrow_mut().note_backlog(self.turn_ms());
            self.slow_down_node();
        }
    }

    /// Tells all shards that this one, or a follower of it, is busy.
    pub(crate) fn slow_down_node(&self) {
        self.shared.pools.busy_ms.store(self.turn_ms(), Relaxed);
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.pressure.borrow().is_busy(self.turn_ms())
    }

    pub(crate) fn is_node_or_follower_busy(&self) -> bool {
        // The clocks of two shards differ if the wall clock was set between their starts.
        (self.turn_ms() - self.shared.pools.busy_ms.load(Relaxed)).abs() < BUSY_MS
    }
}
