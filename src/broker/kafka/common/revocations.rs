//! What a client is told after it has taken a right away. A node that is cut off goes on granting that right.
//!
//! The change is stored either way. So where a response has a message, that names the nodes beside the error code 0,
//! and Kafka's clients see a success. Millrace's commands fail on that message.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::metadata::{NodeId, NodeState};
use millrace_net::kafka::errors::ResponseError;

use crate::{
    kafka::{errors::Failure, service::Service},
    node::{Node, held_names, services::NodePlatform},
};

/// How that message begins. Kafka has other texts in successful results.
pub const UNAPPLIED: &str = "the change is stored, but";

/// Waits until all nodes have applied this node's changes.
///
/// # Errors
/// REQUEST_TIMED_OUT, with the nodes that may be running without them.
pub(in crate::kafka) async fn confirm<P: NodePlatform>(service: &Rc<Service<P>>) -> Result<(), Failure> {
    let ask = |node: Rc<Node<P>>| async move { Box::pin(held_names::unconfirmed(&node)).await };
    let node = &service.node;
    let reason = match node.router.call(node, 0, ask).await {
        Ok(nodes) if nodes.is_empty() => return Ok(()),
        Ok(nodes) => format!(
            "these nodes have not applied it, and grant the old rights if they run: {}. Reconnect or stop them. If you \
             are sure that one is not running, say so with `millrace config set broker ID {}=true`",
            Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", "),
            NodeState::Stopped.setting()
        ),
        Err(_) => "this broker is stopping, and cannot tell whether all nodes have applied it".to_owned(),
    };
    let message = format!("{UNAPPLIED} {reason}");
    Err(Failure::new(ResponseError::RequestTimedOut, message))
}

/// The message of a request's successful results. Without `revokes`, nothing is waited for.
pub(in crate::kafka) async fn message(service: &Rc<Service<impl NodePlatform>>, revokes: bool) -> Option<ByteString> {
    if !revokes {
        return None;
    }
    confirm(service).await.err()?.text()
}
