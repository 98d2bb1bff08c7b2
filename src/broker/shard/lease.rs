//! A shard's copy of the node's lease (`cluster::lease`): whether it may trust its view about what
//! this node leads.

use std::time::Duration;

use millrace_cluster::{lease::Lease, metadata::NodeId};
use millrace_engine::host::Host;

use super::context::Context;

/// Longest wait of a request for a renewal that is in progress. One attempt usually takes up to 500 ms.
const RENEWAL_PATIENCE: Duration = Duration::from_secs(1);

impl<H: Host> Context<H> {
    /// Replaces the lease. The shard must have installed the metadata that the lease covers.
    pub(crate) fn set_lease(&self, lease: Lease) {
        if self.lease.replace(lease) != lease && lease == Lease::Lost {
            self.leases_lost.update(|count| count + 1);
        }
        self.lease_changed.wake_all();
    }

    /// How often this node has lost its lease.
    #[must_use]
    pub fn leases_lost(&self) -> u64 {
        self.leases_lost.get()
    }

    /// Whether no other node can have been elected in place of this one.
    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.lease.get().holds(|| self.host.time_since_boot())
    }

    /// Whether each of these nodes is this one, or has promised a moment ago that it has the same metadata.
    pub(crate) fn is_confirmed_by(&self, nodes: &[NodeId]) -> bool {
        let view = self.view();
        let now = self.host.time_since_boot();
        let promises = self.promises.borrow();
        nodes
            .iter()
            .all(|node| *node == view.me || promises.holds(*node, view.image.version, now))
    }

    /// If the lease has just ended, waits for the result of its renewal. So requests that arrived
    /// during a pause are refused only if another node has taken over.
    pub(crate) async fn wait_for_lease(&self) {
        let is_decided = || self.lease.get() == Lease::Lost || self.has_lease();
        if !is_decided() {
            let decided = self.lease_changed.wait(|| is_decided().then_some(()));
            futures_lite::future::or(decided, self.sleep(RENEWAL_PATIENCE)).await;
        }
    }
}
