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
    services::{NodePlatform, Surroundings},
    state::Node,
};

/// Name of this module in the log and in `logging.level`.
const LOG_TARGET: &str = "millrace::coordinator::lease";

/// Renewals per lease duration. With the default settings, 500 ms of the lease remain at each
/// renewal, which is more than most elections of the quorum's leader take.
const RENEWALS: u32 = 6;
/// Election timeouts that the failover timeout should last, so that requests outlast an election.
const ELECTIONS_MIN: u32 = 3;

/// Renews the lease until the broker stops. A node without a cluster needs none.
pub async fn run<P: NodePlatform>(node: &Rc<Node<P>>) {
    if !node.peers.members().is_cluster() {
        return;
    }
    let settings = node.context.settings();
    let failover = node.context.shared.static_settings.fault_timeouts().failover;
    let length = lease::length(failover);
    if failover < settings.controller_quorum_election_timeout * ELECTIONS_MIN {
        tracing::warn!(
            target: LOG_TARGET,
            "broker.failover.timeout.ms or broker.session.timeout.ms is less than {ELECTIONS_MIN} times \
             controller.quorum.election.timeout.ms: brokers may refuse requests while the metadata quorum elects a leader"
        );
    }
    // When every shard last had all metadata.
    let mut installed = node.context.host.time_since_boot();
    let mut lease = Lease::Until(Duration::ZERO);
    hand_out(node, lease).await;
    while !node.context.is_stopping() {
        let began = node.context.host.time_since_boot();
        let holds = lease.holds(|| began);
        let mut renewal = renew(node, holds, length).await;
        if renewal == Renewal::Confirmed {
            installed = began;
        } else if renewal == Renewal::Failed
            && holds
            // A successor waits for this node's replicas until they leave the ISR for their lag.
            && began - installed < settings.replica_lag_time_max / 2
            && is_registered(node).await
        {
            renewal = Renewal::Confirmed;
        }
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

/// Whether the quorum responds and has not fenced this node. This node's shards may still be
/// installing a large change.
async fn is_registered<P: NodePlatform>(node: &Rc<Node<P>>) -> bool {
    let quorum = Rc::clone(&node.coordinator().controller.quorum);
    !quorum.is_lost()
        && quorum.catch_up(&node.context.host).await.is_some()
        && quorum.with(|q| q.image().is_active(q.node()))
}

/// Whether the other voters that may be running lack a majority without this node. A voter counts
/// as dead if its liveness connection was closed and its address now refuses connections.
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
            target: LOG_TARGET,
            "the metadata quorum does not answer, and other nodes may have taken over: this broker refuses requests \
             for its partitions and groups until it reaches the quorum"
        );
    } else if before == Lease::Lost {
        tracing::info!(target: LOG_TARGET, "the metadata quorum answers again");
    }
}

async fn hand_out<P: NodePlatform>(node: &Rc<Node<P>>, lease: Lease) {
    let set = move |n: Rc<Node<P>>| async move { n.context.set_lease(lease) };
    // It fails only when this broker stops.
    let _ = node.router.broadcast(node, set).await;
}
