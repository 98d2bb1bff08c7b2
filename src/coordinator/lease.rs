//! Renews this node's lease (`cluster::lease`) and hands it to every shard.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    lease::{self, Lease, Renewal},
    metadata::NodeId,
    raft::Quorum,
};
use millrace_engine::{host::Host, sync::concurrently};

use super::{
    controller::CaughtUp,
    node::Node,
    services::{NodePlatform, Surroundings},
};

/// Renewals in the length of a lease. With the default settings 1.6 s are left at each, which is
/// more than an election of the quorum's leader takes.
const RENEWALS: u32 = 6;

/// Renews the lease until the broker stops. A node without a cluster needs none.
pub async fn run<P: NodePlatform>(node: &Rc<Node<P>>) {
    if !node.peers.members().is_cluster() {
        return;
    }
    let length = lease::length(node.context.settings().broker_session_timeout);
    let mut lease = Lease::Until(Duration::ZERO);
    hand_out(node, lease).await;
    while !node.context.is_stopping() {
        let began = node.context.host.time_since_boot();
        let renewal = renew(node, lease.holds(|| began), length).await;
        let now = node.context.host.time_since_boot();
        let renewed = lease.after(renewal, began, now, length);
        if renewed != lease {
            report(lease, renewed);
            lease = renewed;
            hand_out(node, lease).await;
        }
        node.context
            .sleep((began + length / RENEWALS).saturating_sub(now))
            .await;
    }
}

async fn renew<P: NodePlatform>(node: &Rc<Node<P>>, holds: bool, length: Duration) -> Renewal {
    let coordinator = node.coordinator();
    let controller = &coordinator.controller;
    let catch_up = || async { controller.catch_up(node).await == CaughtUp::Yes };
    if !holds {
        // The quorum's leader may have proposed to fence this node before it heard from it again.
        let is_current = catch_up().await && controller.quorum.apply_log(&node.context.host).await && catch_up().await;
        return if is_current {
            Renewal::Confirmed
        } else {
            Renewal::Failed
        };
    }
    // The lease must still hold when the other voters have been probed.
    let late = async {
        node.context.sleep(length / 3).await;
        false
    };
    if futures_lite::future::or(catch_up(), late).await {
        Renewal::Confirmed
    } else if is_indispensable(node).await {
        Renewal::Indispensable
    } else {
        Renewal::Failed
    }
}

/// Whether the voters that may be running are no majority without this node. One counts as dead if
/// its liveness connection was closed and its address refuses a new one now.
async fn is_indispensable<P: NodePlatform>(node: &Rc<Node<P>>) -> bool {
    let (voters, _) = node.coordinator().controller.quorum.with(Quorum::members);
    let suspects: Vec<NodeId> = node.suspects.borrow().iter().copied().collect();
    let probe = |peer| async move { node.peers.is_refused(peer).await.then_some(peer) };
    let dead = concurrently(suspects.len(), suspects.iter().copied().map(probe)).await;
    let dead: Vec<NodeId> = dead.into_iter().flatten().collect();
    lease::is_indispensable(node.context.shared.node_id, &voters, &dead)
}

fn report(before: Lease, now: Lease) {
    if now == Lease::Lost {
        tracing::warn!(
            "the metadata quorum does not answer, and other nodes may have taken over: this broker refuses requests \
             for its partitions and groups until it reaches the quorum"
        );
    } else if before == Lease::Lost {
        tracing::info!("the metadata quorum answers again");
    }
}

async fn hand_out<P: NodePlatform>(node: &Rc<Node<P>>, lease: Lease) {
    let set = move |n: Rc<Node<P>>| async move { n.context.set_lease(lease) };
    // It fails only when this broker stops.
    let _ = node.router.broadcast(node, set).await;
}
