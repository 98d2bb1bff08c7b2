//! The requests that wait for admission. Each connection is a flow, and has at most one of them.

use millrace_load::{FairQueue, QueueKey};

/// A request waits for at most about this multiple of the work that waits when it arrives. Without that bound, a wide
/// fetch among thousands of light clients would always time out.
const BACKLOGS_MAX: u64 = 8;

/// Tells the connections of a shard apart.
pub(crate) type ConnectionNumber = u64;

pub(super) struct WaitingRequest<T> {
    pub(super) request: T,
    pub(super) cost: u64,
}

pub(crate) struct WaitingRequests<T>(FairQueue<ConnectionNumber, WaitingRequest<T>>);

impl<T> Default for WaitingRequests<T> {
    fn default() -> Self {
        Self(FairQueue::default())
    }
}

impl<T> WaitingRequests<T> {
    pub(crate) fn enqueue(
        &mut self,
        connection: ConnectionNumber,
        request: T,
        cost: u64,
    ) -> QueueKey<ConnectionNumber> {
        let cost_max = (BACKLOGS_MAX * self.0.cost()).checked_div(self.len() as u64);
        let counted = cost.min(cost_max.unwrap_or(cost));
        self.0.push(connection, counted, WaitingRequest { request, cost })
    }

    /// Takes a request out, unless it has been admitted.
    pub(crate) fn withdraw(&mut self, key: QueueKey<ConnectionNumber>) {
        self.0.withdraw(key);
    }

    pub(super) fn pop(&mut self) -> Option<WaitingRequest<T>> {
        self.0.pop().map(|served| served.item)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
