//! Holds this shard's Produce requests for a partition back while that partition moves to another core.
//!
//! A connection checks one request at a time, so its later requests wait too, and keep their order.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_engine::{PartitionKey, host::Host, sync::WaitList};

/// The gate stays closed for a third of the clients' usual timeout. Earlier requests may be waiting for the followers
/// of other partitions.
const RETRIED: GateLimits = GateLimits {
    closed: Duration::from_secs(10),
    drain: Duration::from_secs(2),
};
/// A refusal drops the records of a request with `acks=0`, so these times outlast the queue of a saturated disk.
const UNRETRIED: GateLimits = GateLimits {
    closed: Duration::from_secs(60),
    drain: Duration::from_secs(30),
};
const DRAIN_STEP: Duration = Duration::from_millis(1);

struct GateLimits {
    /// Longest time for which a gate stays closed. The disk may hang.
    closed: Duration,
    /// Longest wait for the requests that have passed.
    drain: Duration,
}

/// Held by a request from the gate until its response.
#[derive(Clone, Default)]
pub(crate) struct Passed(Arc<()>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Closed {
    key: PartitionKey,
    until: Instant,
}

pub(crate) struct ProduceGates {
    retried: ProduceGate,
    unretried: ProduceGate,
}

impl ProduceGates {
    pub(crate) fn new() -> Self {
        Self {
            retried: ProduceGate::new(RETRIED),
            unretried: ProduceGate::new(UNRETRIED),
        }
    }

    pub(crate) fn of(&self, acks: i16) -> &ProduceGate {
        if acks == 0 { &self.unretried } else { &self.retried }
    }

    pub(crate) fn open(&self) {
        self.retried.open();
        self.unretried.open();
    }
}

pub(crate) struct ProduceGate {
    limits: GateLimits,
    closed: Cell<Option<Closed>>,
    opened: WaitList,
    passed: RefCell<Passed>,
}

impl ProduceGate {
    fn new(limits: GateLimits) -> Self {
        Self {
            limits,
            closed: Cell::default(),
            opened: WaitList::default(),
            passed: RefCell::default(),
        }
    }

    /// The partition whose requests must wait.
    pub(crate) fn closed_for(&self, host: &impl Host) -> Option<PartitionKey> {
        self.closed
            .get()
            .filter(|closed| host.now() < closed.until)
            .map(|closed| closed.key)
    }

    pub(crate) async fn wait_open(&self, host: &impl Host) {
        if let Some(closed) = self.closed.get() {
            let opened = self.opened.wait(|| (self.closed.get() != Some(closed)).then_some(()));
            future::or(opened, host.sleep(closed.until.saturating_duration_since(host.now()))).await;
        }
    }

    pub(crate) fn pass(&self) -> Passed {
        self.passed.borrow().clone()
    }

    /// Closes the gate, and waits for the requests that have passed it.
    pub(crate) async fn close(&self, host: &impl Host, key: PartitionKey) {
        let began = host.now();
        self.closed.set(Some(Closed {
            key,
            until: began + self.limits.closed,
        }));
        let earlier = self.passed.take();
        while Arc::strong_count(&earlier.0) > 1 && host.now() < began + self.limits.drain {
            host.sleep(DRAIN_STEP).await;
        }
    }

    fn open(&self) {
        self.closed.set(None);
        self.opened.wake_all();
    }
}
