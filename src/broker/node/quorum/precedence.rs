//! Lets the cluster's own changes, such as fencing and new ISRs, go before those of clients.
//!
//! Of two changes that are decided on the same image, only the first takes effect, and the quorum's leader is always
//! first. So while one of the cluster's own is being repeated, all nodes hold back their clients' changes.

use std::time::Duration;

use millrace_cluster::raft::Applied;
use millrace_engine::host::Host;

use super::QuorumDriver;

/// Longest time for which a client's change waits. It covers a round trip to a distant node.
const WAIT_MAX: Duration = Duration::from_millis(400);

/// Whom a change is for. It is the lowest bit of a proposal's id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    Client = 0,
    Cluster = 1,
}

impl QuorumDriver {
    /// Notes the outcome of any node's proposal.
    pub(super) fn note_precedence(&self, applied: &Applied) {
        if applied.id % 2 == Origin::Cluster as u64 {
            let mut repeating = self.repeating.borrow_mut();
            match applied.counts {
                true => repeating.remove(&applied.by),
                false => repeating.insert(applied.by, self.now()),
            };
        }
    }

    /// Waits until no node repeats a change of the cluster's own.
    pub(crate) async fn give_way(&self, host: &impl Host) {
        let latest = || self.repeating.borrow().values().max().copied();
        if let Some(left) = latest().and_then(|at| WAIT_MAX.checked_sub(self.since(at))) {
            let is_free = || latest().is_none_or(|at| self.since(at) > WAIT_MAX).then_some(());
            futures_lite::future::or(self.changed.wait(is_free), host.sleep(left)).await;
        }
    }
}
