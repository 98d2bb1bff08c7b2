//! Gives and collects the promises (`cluster::promises`) by which partitions outlive the quorum.

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use futures_lite::future;
use millrace_cluster::{
    metadata::NodeId,
    promises::{self, PromiseRequest, Received},
};
use millrace_engine::{host::Host, sync::concurrently};

use super::{services::NodePlatform, state::Node};
use crate::{
    replication::{calls::Channel, node_calls::call_node},
    shard::view::View,
};

/// Requests within the length of a promise. Each may take that part of the length.
const RENEWALS: u32 = 4;

/// Responds to the requests of other nodes.
pub(super) fn serve<P: NodePlatform>(node: &Rc<Node<P>>) {
    let weak = Rc::downgrade(node);
    node.replication.calls.serve_node(Channel::Promise, move |request| {
        let length = weak
            .upgrade()
            .and_then(|node| give(&node, PromiseRequest::decode(&request)?));
        future::ready(promises::encode_length(length.unwrap_or_default()))
    });
}

/// The length of the promise, unless it is refused.
fn give<P: NodePlatform>(node: &Node<P>, request: PromiseRequest) -> Option<Duration> {
    let context = &node.context;
    let controller = &node.coordinator().controller;
    // The quorum works and is about to replace that leader, which a promise would delay.
    let has_quorum = context.has_lease() && controller.quorum.with(|q| q.leader().is_some());
    if has_quorum || !controller.has_installed_all() {
        return None;
    }
    let length = promises::length(context.failover_timeout());
    let gives = controller
        .promises
        .borrow_mut()
        .give(request, &context.view().image, context.age() + length);
    gives.then_some(length)
}

/// Asks for promises whenever this node has no lease, until the broker stops.
pub(super) async fn collect<P: NodePlatform>(node: &Rc<Node<P>>) {
    let context = &node.context;
    let controller = &node.coordinator().controller;
    let interval = promises::length(context.failover_timeout()) / RENEWALS;
    let may_ask = || !context.has_lease() && controller.has_installed_all() && !context.is_stopping();
    let mut received = Received::default();
    while !context.is_stopping() {
        context.sleep(interval).await;
        let view = context.view();
        if !may_ask() {
            continue;
        }
        let followers = followers(&view);
        let request = PromiseRequest {
            leader: view.me,
            version: view.image.version,
        };
        while may_ask() && context.view().image.version == request.version {
            let asked = context.host.time_since_boot();
            let next_round = context.now() + interval;
            let calls = followers.iter().map(|follower| ask(node, *follower, request, interval));
            for (follower, length) in followers.iter().zip(concurrently(followers.len().max(1), calls).await) {
                received.add(*follower, request.version, asked, length);
            }
            let shared = Arc::new(received.clone());
            node.tell_shards(move |context| *context.promises.borrow_mut() = Arc::clone(&shared))
                .await;
            context.sleep_until(next_round).await;
        }
    }
}

/// The other nodes with a replica of a partition that this node leads.
fn followers(view: &View) -> BTreeSet<NodeId> {
    let led = view
        .image
        .partitions()
        .filter(|(_, _, partition)| partition.leader == Some(view.me));
    let replicas = led.flat_map(|(_, _, partition)| partition.replicas.iter().copied());
    replicas.filter(|node| *node != view.me).collect()
}

/// The length of a follower's promise, which is zero without a response.
async fn ask<P: NodePlatform>(
    node: &Node<P>,
    follower: NodeId,
    request: PromiseRequest,
    patience: Duration,
) -> Duration {
    let promised = async {
        let response = call_node(&node.replication, Channel::Promise, follower, request.encode()).await;
        promises::decode_length(&response.unwrap_or_default())
    };
    let late = async {
        node.context.sleep(patience).await;
        Duration::ZERO
    };
    future::or(promised, late).await
}
