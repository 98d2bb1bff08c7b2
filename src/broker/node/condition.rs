//! Asks the running nodes for their [`Condition`]. Each of those nodes calls all others, because two followers of a
//! quiet partition never talk otherwise.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::{
    metadata::{Image, NodeId},
    survival::{Condition, Conditions},
};
use millrace_engine::sync::concurrently;

use super::{
    services::NodePlatform,
    state::Node,
    usage::{self, UsageError},
};
use crate::{
    commands::json,
    replication::{
        calls::{Channel, TIMEOUT},
        node_calls::{NodeCallError, call_node},
        throttle,
    },
};

/// Time in which a node must respond to another. The rest of [`TIMEOUT`] is for the call that has asked for the check.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before a call is repeated. The first call after a node's restart may still use the old connection.
const RETRY: Duration = Duration::from_millis(200);

pub(crate) async fn collect(me: &Node<impl NodePlatform>, image: &Image) -> Conditions {
    let ask = async |node: NodeId| {
        let attempt = async || ask(me, node).await;
        (node, persist(me, node, TIMEOUT, attempt).await)
    };
    concurrently(usize::MAX, image.active().map(ask))
        .await
        .into_iter()
        .collect()
}

async fn ask(me: &Node<impl NodePlatform>, node: NodeId) -> Option<Condition> {
    let response = call_node(&me.replication, Channel::Condition, node, Bytes::new()).await;
    serde_json::from_slice(&response.ok()?).ok()
}

/// Repeats an attempt until it succeeds, `node` is fenced, or the time is over.
async fn persist<T>(
    me: &Node<impl NodePlatform>,
    node: NodeId,
    timeout: Duration,
    attempt: impl AsyncFn() -> Option<T>,
) -> Option<T> {
    let attempts = async {
        loop {
            let outcome = attempt().await;
            if outcome.is_some() || !me.context.view().image.is_active(node) {
                return outcome;
            }
            me.context.sleep(RETRY).await;
        }
    };
    let late = async {
        me.context.sleep(timeout).await;
        None
    };
    future::or(attempts, late).await
}

pub(super) fn serve<P: NodePlatform>(node: &Rc<Node<P>>) {
    let weak = Rc::downgrade(node);
    node.replication.calls.serve_node(Channel::Condition, move |_| {
        let node = weak.upgrade();
        async move {
            let Some(node) = node else { return Bytes::new() };
            json(&of_this_node(&node).await)
        }
    });
}

async fn of_this_node(me: &Node<impl NodePlatform>) -> Condition {
    let view = me.context.view();
    let may_probe = |node: &NodeId| *node != view.me;
    let probe = async |node: NodeId| {
        // A refusal has crossed the network too.
        let attempt = async || match usage::free_bytes(me, node).await {
            Err(UsageError::Call {
                cause: NodeCallError::Unreachable { .. } | NodeCallError::TimedOut,
                ..
            }) => None,
            _ => Some(()),
        };
        let is_reached = persist(me, node, PROBE_TIMEOUT, attempt).await.is_some();
        (!is_reached).then_some(node.0)
    };
    let unreachable = concurrently(usize::MAX, view.image.active().filter(may_probe).map(probe)).await;
    Condition {
        is_disk_full: me.context.engine.is_disk_full(),
        throttled_rate: throttle::rate(&me.context),
        unreachable: unreachable.into_iter().flatten().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_keeps_the_form_of_level_20() {
        let text = r#"{"is_disk_full":true,"throttled_rate":9,"unreachable":[2]}"#;
        assert_eq!(json(&serde_json::from_str::<Condition>(text).expect("it parses")), text);
    }
}
