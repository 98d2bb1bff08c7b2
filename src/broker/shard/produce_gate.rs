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

/// Longest time for which the gate stays closed: a third of the clients' usual timeout. The disk may hang.
const CLOSED_MAX: Duration = Duration::from_secs(10);
/// Longest wait for the requests that have passed. They may be waiting for the followers of other partitions.
const DRAIN_MAX: Duration = Duration::from_secs(2);
const DRAIN_STEP: Duration = Duration::from_millis(1);

/// Held by a request from the gate until its response.
#[derive(Clone, Default)]
pub(crate) struct Passed(Arc<()>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Closed {
    key: PartitionKey,
    until: Instant,
}

#[derive(Default)]
pub(crate) struct ProduceGate {
    closed: Cell<Option<Closed>>,
    opened: WaitList,
    passed: RefCell<Passed>,
}

impl ProduceGate {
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
            until: began + CLOSED_MAX,
        }));
        let earlier = self.passed.take();
        while Arc::strong_count(&earlier.0) > 1 && host.now() < began + DRAIN_MAX {
            host.sleep(DRAIN_STEP).await;
        }
    }

    pub(crate) fn open(&self) {
        self.closed.set(None);
        self.opened.wake_all();
    }
}
