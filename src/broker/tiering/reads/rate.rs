//! Keeps transfers to or from the store within a rate of the node, which may change while they wait.

use std::{rc::Rc, time::Duration};

use millrace_engine::{
    host::Host,
    pacer::{Pacer, SharedRate},
    sync::{Budget, Permit},
};

/// Longest unused time that is saved up for a burst.
const BURST: Duration = Duration::from_secs(1);
/// How often a transfer that waits looks for a new rate.
const LOOK: Duration = Duration::from_millis(100);

/// One shard's use of the rate. Only the first transfer of its queue is charged, so a transfer that is
/// given up in the queue delays no other.
pub(crate) struct RateLimit {
    pacer: Pacer,
    queue: Rc<Budget>,
}

/// The first place in the queue of a [`RateLimit`].
pub(crate) struct Turn<'a> {
    pacer: &'a Pacer,
    _first: Permit,
}

impl RateLimit {
    pub(crate) fn new(shared: &SharedRate, host: &impl Host) -> Self {
        Self {
            pacer: Pacer::new(shared, host, BURST),
            queue: Budget::new(1),
        }
    }

    pub(crate) async fn turn(&self) -> Turn<'_> {
        Turn {
            pacer: &self.pacer,
            _first: self.queue.acquire(1).await,
        }
    }
}

impl Turn<'_> {
    /// Waits until the rate allows a transfer. `rate` returns the bytes per second that are in force.
    pub(crate) async fn pay(self, host: &impl Host, bytes: u64, rate: impl Fn() -> u64) {
        self.pacer.charge(host.uptime(), bytes, rate());
        while let Some(wait) = self.pacer.wait(host.uptime(), rate()) {
            host.sleep(wait.min(LOOK)).await;
        }
    }
}
