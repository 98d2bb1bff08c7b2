//! The requests that wait for admission.
//!
//! A connection has at most one of them, so connections get equal shares if each request is a flow of its own. A flow
//! for each connection would hold back a quick succession of cheap requests, which cost the others next to nothing.

use millrace_load::{FairQueue, QueueKey};

/// A request waits for at most about this multiple of the work that waits when it arrives. Without that bound, a wide
/// fetch among thousands of light clients would always time out.
const BACKLOGS_MAX: u64 = 8;

pub(super) struct WaitingRequest<T> {
    pub(super) request: T,
    pub(super) cost: u64,
}

pub(crate) struct WaitingRequests<T> {
    queue: FairQueue<u64, WaitingRequest<T>>,
    arrivals: u64,
}

impl<T> Default for WaitingRequests<T> {
    fn default() -> Self {
        Self {
            queue: FairQueue::default(),
            arrivals: 0,
        }
    }
}

impl<T> WaitingRequests<T> {
    pub(crate) fn enqueue(&mut self, request: T, cost: u64) -> QueueKey<u64> {
        let cost_max = (BACKLOGS_MAX * self.queue.cost()).checked_div(self.len() as u64);
        let counted = cost.min(cost_max.unwrap_or(cost));
        self.arrivals += 1;
        self.queue
            .push(self.arrivals, counted, WaitingRequest { request, cost })
    }

    /// Takes a request out, unless it has been admitted.
    pub(crate) fn withdraw(&mut self, key: QueueKey<u64>) {
        self.queue.withdraw(key);
    }

    pub(super) fn pop(&mut self) -> Option<WaitingRequest<T>> {
        self.queue.pop().map(|served| served.item)
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}
