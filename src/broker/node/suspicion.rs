//! Members whose process seems to have died, as [`Surroundings::watch`] reports them. It is only a
//! hint: a member that still sends messages is alive.
//!
//! [`Surroundings::watch`]: super::services::Surroundings::watch

use std::rc::Rc;

use millrace_cluster::metadata::NodeId;

use super::{services::NodePlatform, state::Node};

/// Tells all shards and the quorum that a member's process is alive.
pub async fn trust<P: NodePlatform>(node: &Rc<Node<P>>, peer: NodeId) {
    mark(node, peer, false).await;
    node.coordinator().controller.quorum.trust(peer);
}

/// Tells all shards and the quorum that a member's process seems to have died.
pub async fn suspect<P: NodePlatform>(node: &Rc<Node<P>>, peer: NodeId) {
    tracing::debug!(%peer, "a member's liveness connection was closed: its process seems to have died");
    mark(node, peer, true).await;
    let quorum = Rc::clone(&node.coordinator().controller.quorum);
    quorum.reconnect(peer);
    quorum.suspect(&node.context.host, peer).await;
    if !quorum.is_suspected(peer) {
        mark(node, peer, false).await;
    }
}

/// Notes on every shard whether a member's process seems to have died.
async fn mark<P: NodePlatform>(node: &Rc<Node<P>>, peer: NodeId, suspected: bool) {
    let marked = node.router.broadcast(node, move |n| async move {
        if suspected {
            n.suspects.borrow_mut().insert(peer);
            n.replication.reconnect(peer);
        } else {
            n.suspects.borrow_mut().remove(&peer);
        }
    });
    // It fails only when this broker stops.
    let _ = marked.await;
}
