//! Tells quiet topics from those that write in bulk, and shares the queue of appends among topics.
//!
//! Invariant: the appends to one topic are admitted in the order of the calls.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use rustc_hash::FxHashMap;
use uuid::Uuid;

use crate::{
    host::Host,
    shard::Shard,
    sync::{Budget, Permit},
};

/// Appended bytes count half after this time.
const HALF_LIFE: Duration = Duration::from_millis(200);
/// A topic is quiet up to so many recent bytes on a shard, which is about 200 KB a second.
const QUIET_BYTES: u64 = 64 << 10;
/// Quiet topics may overdraw the queue of appends by one part in so many.
const OVERDRAFT_SHARE: u64 = 8;

#[derive(Default)]
pub(in crate::shard) struct TopicShares {
    /// Counted only while the disk does not keep up.
    recent_bytes: RefCell<FxHashMap<Uuid, u64>>,
    halved_at: Cell<Duration>,
    /// The bytes of quiet topics that have passed the first waiting append. Their limit keeps it from starving.
    passed_bytes: Cell<u64>,
    /// Each topic has one append at a time among those that wait for the queue. Its others wait at its gate.
    gates: RefCell<FxHashMap<Uuid, Rc<Budget>>>,
}

impl TopicShares {
    /// Counts an append, and returns whether its topic writes in bulk.
    pub(in crate::shard) fn count(&self, topic: Uuid, bytes: u64, now: Duration) -> bool {
        let mut all = self.recent_bytes.borrow_mut();
        let halvings = now.saturating_sub(self.halved_at.get()).as_millis() / HALF_LIFE.as_millis();
        if halvings > 0 {
            self.halved_at.set(now);
            all.retain(|_, bytes| {
                *bytes >>= halvings.min(63);
                *bytes > 0
            });
        }
        let recent = all.entry(topic).or_default();
        *recent += bytes;
        *recent > QUIET_BYTES
    }

    fn stays_quiet(&self, topic: &Uuid, bytes: u64) -> bool {
        self.recent_bytes.borrow().get(topic).unwrap_or(&0) + bytes <= QUIET_BYTES
    }
}

/// An append's use of its topic's gate. The last one removes the gate.
struct AtGate<'a> {
    shares: &'a TopicShares,
    topic: Uuid,
    gate: Rc<Budget>,
}

impl Drop for AtGate<'_> {
    fn drop(&mut self) {
        if self.gate.used() == 0 && !self.gate.is_waited_for() {
            self.shares.gates.borrow_mut().remove(&self.topic);
        }
    }
}

impl<H: Host> Shard<H> {
    /// As [`admit`](Self::admit), but topics take turns, and a quiet one does not wait for the others.
    #[doc(hidden)]
    pub async fn admit_for(&self, topic: Uuid, bytes: usize) -> Permit {
        let shares = &self.0.topic_shares;
        let queue = &self.0.queue;
        let bytes = bytes as u64;
        let limit = self.0.config.queue_bytes;
        let fits = !queue.is_waited_for() && bytes <= queue.free();
        let passed_bytes = if fits { 0 } else { shares.passed_bytes.get() + bytes };
        let overdraft = (queue.used() + bytes).saturating_sub(limit);
        let may_pass = || overdraft.max(passed_bytes) <= limit / OVERDRAFT_SHARE && shares.stays_quiet(&topic, bytes);
        if !shares.gates.borrow().contains_key(&topic) && (fits || may_pass()) {
            shares.passed_bytes.set(passed_bytes);
            let mut permit = queue.nothing();
            permit.resize(bytes);
            return permit;
        }
        let gate = Rc::clone(shares.gates.borrow_mut().entry(topic).or_insert_with(|| Budget::new(1)));
        let at_gate = AtGate { shares, topic, gate };
        let _turn = at_gate.gate.acquire(1).await;
        let permit = queue.acquire(bytes).await;
        shares.passed_bytes.set(0);
        permit
    }
}
