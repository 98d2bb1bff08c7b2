//! The requests that wait for admission. A connection has at most one of them.
//!
//! Each connection is a flow, so that connections get equal shares. But a light request is a flow of its own: a quick
//! succession of those would use up its connection's share, although it costs the others next to nothing.

use millrace_load::{FairQueue, QueueKey, is_light};

/// Bytes of records that cost about as much as one small batch, which is the unit of cost.
pub(crate) const RECORD_BYTES: usize = 2 << 10;
/// A request waits for at most about this multiple of the work that waits when it arrives. Without that bound, a wide
/// fetch among thousands of light clients would always time out.
const BACKLOGS_MAX: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestFlow {
    Connection(u64),
    LightRequest(u64),
}

pub(super) struct WaitingRequest<T> {
    pub(super) request: T,
    pub(super) cost: u64,
}

pub(crate) struct WaitingRequests<T> {
    queue: FairQueue<RequestFlow, WaitingRequest<T>>,
    arrivals: u64,
}

impl<T> Default for WaitingRequests<T> {
    fn default() -> Self {
        Self {
            // One flush completes the appends of many connections, whose next requests then come together.
            queue: FairQueue::default().without_savings(),
            arrivals: 0,
        }
    }
}

impl<T> WaitingRequests<T> {
    pub(crate) fn enqueue(&mut self, connection: u64, request: T, cost: u64) -> QueueKey<RequestFlow> {
        let cost_max = (BACKLOGS_MAX * self.queue.cost()).checked_div(self.len() as u64);
        let counted = cost.min(cost_max.unwrap_or(cost));
        self.arrivals += 1;
        let flow = if is_light(cost * RECORD_BYTES as u64) {
            RequestFlow::LightRequest(self.arrivals)
        } else {
            RequestFlow::Connection(connection)
        };
        self.queue.push(flow, counted, WaitingRequest { request, cost })
    }

    /// Takes a request out, unless it has been admitted.
    pub(crate) fn withdraw(&mut self, key: QueueKey<RequestFlow>) {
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
