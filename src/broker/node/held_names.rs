//! Has the active brokers confirm their metadata, so that the names of deleted topics are released
//! (`cluster::controller::held_names`). The quorum's leader does so by itself, and any node that needs such a name.
//! A change that takes a right away is confirmed in the same way.

use std::{rc::Rc, time::Duration};

use bytes::{Buf, Bytes};
use futures_lite::future;
use millrace_cluster::{
    controller::held_names,
    metadata::{Image, NodeId, NodeState},
};
use millrace_engine::sync::concurrently;

use super::{services::NodePlatform, state::Node};
use crate::replication::{calls::Channel, node_calls::call_node};

/// Longest wait for the confirmations. It outlasts the default session timeout, after which a silent broker is fenced.
const PATIENCE: Duration = Duration::from_secs(5);
/// Longest wait of a client's request for the confirmations.
const CLIENT_PATIENCE: Duration = Duration::from_secs(3);
/// Longest wait of a broker for the metadata that it is asked to confirm.
const INSTALL_PATIENCE: Duration = Duration::from_secs(1);
/// Pause before brokers are asked again.
const RETRY: Duration = Duration::from_millis(20);
/// Shortest time between two looks of the quorum's leader. Each parses all held names.
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// The quorum's leader warns once fewer than this number of further names can be held: a fifth of the limit.
const LITTLE_ROOM: usize = 2_000;
const NODES_AT_ONCE: usize = 64;
/// The response of a broker that has installed the version. Any other is a refusal.
const CONFIRMED: &[u8] = &[1];

/// An active broker has not confirmed the metadata in time.
#[derive(Debug, thiserror::Error)]
#[error("broker {broker} has not confirmed the latest metadata: check that node, and the network to it")]
pub(crate) struct Unconfirmed {
    broker: NodeId,
}

/// Responds to the calls of [`confirm`]. A request is a version of the metadata, in 8 bytes, little-endian.
pub(super) fn serve<P: NodePlatform>(node: &Rc<Node<P>>) {
    let weak = Rc::downgrade(node);
    node.replication
        .calls
        .serve_node(Channel::Installed, move |mut request| {
            let node = weak.upgrade();
            async move {
                if let Some(node) = node
                    && let Ok(version) = request.try_get_u64_le()
                    && installs(&node, version).await
                {
                    return Bytes::from_static(CONFIRMED);
                }
                Bytes::new()
            }
        });
}

/// Whether all shards of this node install a version in time.
async fn installs<P: NodePlatform>(node: &Node<P>, version: u64) -> bool {
    let controller = &node.coordinator().controller;
    let installed = async { controller.wait_installed(&node.context, version).await.is_ok() };
    let late = async {
        node.context.sleep(INSTALL_PATIENCE).await;
        false
    };
    future::or(installed, late).await
}

async fn confirms<P: NodePlatform>(node: &Node<P>, broker: NodeId, version: u64) -> bool {
    if broker == node.context.shared.node_id {
        return installs(node, version).await;
    }
    let request = Bytes::copy_from_slice(&version.to_le_bytes());
    let response = call_node(&node.replication, Channel::Installed, broker, request).await;
    response.is_ok_and(|response| response == CONFIRMED)
}

/// An image that all its active brokers have installed, and that is no older than this shard's at the call. Call it on
/// the first shard.
pub(crate) async fn confirm<P: NodePlatform>(node: &Node<P>) -> Result<Image, Unconfirmed> {
    let context = &node.context;
    let until = context.now() + PATIENCE;
    loop {
        let image = context.view().image.clone();
        let version = image.version;
        let ask = |broker| async move {
            let late = async {
                context.sleep_until(until).await;
                false
            };
            let has_confirmed = future::or(confirms(node, broker, version), late).await;
            (!has_confirmed).then_some(broker)
        };
        let silent = concurrently(NODES_AT_ONCE, image.active().map(ask)).await;
        let Some(broker) = silent.into_iter().flatten().next() else {
            return Ok(image);
        };
        if context.now() + RETRY >= until || context.is_stopping() {
            return Err(Unconfirmed { broker });
        }
        context.sleep(RETRY).await;
    }
}

/// The brokers that may be running without this shard's metadata: fenced ones that are not known to have stopped, and
/// others that do not confirm it in time. Call it on the first shard.
pub(crate) async fn unconfirmed<P: NodePlatform>(node: &Node<P>) -> Vec<NodeId> {
    let context = &node.context;
    let image = context.view().image.clone();
    let until = context.now() + CLIENT_PATIENCE;
    let image = &image;
    let ask = |broker: NodeId| async move {
        let confirming = async {
            while !confirms(node, broker, image.version).await {
                context.sleep(RETRY).await;
            }
            true
        };
        let late = async {
            context.sleep_until(until).await;
            false
        };
        let has_confirmed = image.is_active(broker) && future::or(confirming, late).await;
        (!has_confirmed).then_some(broker)
    };
    let brokers = image.brokers().map(|broker| broker.registration.node);
    let silent = concurrently(NODES_AT_ONCE, brokers.map(ask)).await;
    let latest = context.view();
    let may_run = |broker: &NodeId| !NodeState::Stopped.holds(&latest.image, *broker);
    silent.into_iter().flatten().filter(may_run).collect()
}

/// Releases the names that only wait for confirmations. False if that has failed.
async fn release_here<P: NodePlatform>(node: &Rc<Node<P>>) -> bool {
    let view = node.context.view();
    if held_names::release(&view.image, &view.image).is_empty() {
        return true;
    }
    let confirmed = match confirm(node).await {
        Ok(confirmed) => confirmed,
        Err(error) => {
            tracing::warn!(%error, "the names of deleted topics cannot be used again yet");
            return false;
        }
    };
    let release = |image: &Image| held_names::release(image, &confirmed);
    node.coordinator()
        .controller
        .change_in_parts(node, release)
        .await
        .is_ok()
}

/// Releases the names that can be released now, from any shard. After a failure they stay held, which the next
/// creation reports.
pub async fn release<P: NodePlatform>(node: &Rc<Node<P>>) {
    let release = |first: Rc<Node<P>>| async move { Box::pin(release_here(&first)).await };
    _ = node.router.call(node, 0, release).await;
}

/// As [`release`], if this shard knows that one of these names is held.
pub(crate) async fn release_for<P: NodePlatform>(node: &Rc<Node<P>>, names: impl IntoIterator<Item = &String>) {
    let view = node.context.view();
    if names.into_iter().any(|name| held_names::is_held(&view.image, name)) {
        release(node).await;
    }
}

/// What to warn of as the room for held names falls from `before` to `now`: once near the limit, and once at the limit.
fn room_warning(before: usize, now: usize) -> Option<&'static str> {
    if now == 0 && before > 0 {
        Some(
            "no more names of deleted topics can be held, so a fenced broker may serve a topic that is deleted from \
             now on under its successor's name",
        )
    } else if now < LITTLE_ROOM && before >= LITTLE_ROOM {
        Some("few more names of deleted topics can be held")
    } else {
        None
    }
}

/// Releases names while this node leads the quorum, so that a later failure of a broker holds none of them.
pub(super) async fn run<P: NodePlatform>(node: &Rc<Node<P>>) {
    let context = &node.context;
    let controller = &node.coordinator().controller;
    let quorum = &controller.quorum;
    // The version of the metadata in which nothing more could be released.
    let mut finished = None;
    let mut last_room = usize::MAX;
    loop {
        let due = quorum.changes().wait(|| {
            let version = quorum.with(|q| q.image().version);
            let is_held = || quorum.with(|q| held_names::is_any_held(q.image()));
            let is_due = quorum.is_leader() && finished != Some(version) && is_held();
            (is_due || context.is_stopping()).then_some(version)
        });
        let version = due.await;
        if controller.wait_installed(context, version).await.is_err() || context.is_stopping() {
            return;
        }
        finished = release_here(node).await.then_some(version);
        let room = held_names::room(&context.view().image);
        if let Some(warning) = room_warning(last_room, room) {
            tracing::warn!(
                room,
                "{warning}: start the fenced brokers, or set broker.stopped for dead ones"
            );
        }
        last_room = room;
        context.sleep(LOOK_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_fill_up_are_warned_of_once_near_the_limit_and_once_at_the_limit() {
        let rooms = [usize::MAX, 5_000, 2_000, 1_999, 1_000, 1, 0, 0, 10, 3_000];
        let warned = rooms.windows(2).filter(|pair| room_warning(pair[0], pair[1]).is_some());
        assert_eq!(warned.map(|pair| pair[1]).collect::<Vec<_>>(), [1_999, 0]);
    }

    #[test]
    fn a_new_leader_warns_that_the_limit_is_reached() {
        let warning = room_warning(usize::MAX, 0).expect("a warning");
        assert!(warning.starts_with("no more names"), "{warning}");
    }
}
