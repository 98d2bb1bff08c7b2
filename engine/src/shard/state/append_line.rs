//! The appends that wait for room in a shard's queue. Topics share the queue by bytes, and light topics overdraw it.
//!
//! Invariant: the appends to one topic are admitted in the order of the calls.

use std::cell::Cell;

use millrace_load::{FairLock, QueueKey};
use uuid::Uuid;

use crate::{host::Host, shard::Shard, sync::Permit};

/// Light topics may overdraw the queue by this fraction of it.
const OVERDRAFT_DIVISOR: u64 = 8;

#[derive(Default)]
pub(in crate::shard) struct AppendLine {
    /// Held by the append that gets the next room in the queue.
    first: FairLock<Uuid>,
    /// The last append that others have passed, and their bytes. The limit on those keeps that append from starving.
    passed: Cell<Option<QueueKey<Uuid>>>,
    passed_bytes: Cell<u64>,
}

impl AppendLine {
    pub(in crate::shard) fn is_in_use(&self) -> bool {
        self.first.holder().is_some()
    }

    /// Lets an append of a light topic pass the line, unless an earlier one of that topic is in it.
    fn pass(&self, topic: Uuid, bytes: u64, passed_max: u64) -> bool {
        if self.passed.replace(self.first.holder()) != self.first.holder() {
            self.passed_bytes.set(0);
        }
        let passed_bytes = self.passed_bytes.get() + bytes;
        let passes = self.is_in_use() && !self.first.is_claimed_by(topic) && passed_bytes <= passed_max;
        if passes {
            self.passed_bytes.set(passed_bytes);
        }
        passes
    }
}

impl<H: Host> Shard<H> {
    /// As [`admit`](Self::admit), but topics get equal shares, and a light one does not wait for the others.
    pub async fn admit_for(&self, topic: Uuid, bytes: usize) -> Permit {
        let line = &self.0.append_line;
        let queue = &self.0.queue;
        let bytes = bytes as u64;
        let limit = self.0.config.queue_bytes;
        let overdraft = limit / OVERDRAFT_DIVISOR;
        let fits = !line.is_in_use() && !queue.is_waited_for() && bytes <= queue.free();
        let passes = || {
            (self.0.outstanding).is_light(&topic, bytes, self.0.host.turn_uptime())
                && (queue.used() + bytes).saturating_sub(limit) <= overdraft
                && line.pass(topic, bytes, overdraft)
        };
        if fits || passes() {
            let mut permit = queue.nothing();
            permit.resize(bytes);
            return permit;
        }
        let _first = line.first.lock(topic, bytes).await;
        queue.acquire(bytes).await
    }
}
