//! Has leaders [prepare](handover) before a planned change of the metadata replaces them.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::{
    controller::brokers,
    metadata::{Image, MetadataRecord, NodeId, record},
    replica::message::Key,
};
use millrace_engine::{LeaderEpoch, PartitionKey, sync::concurrently};
use uuid::Uuid;

use super::{services::NodePlatform, state::Node};
use crate::{
    error::MetadataError,
    replication::{calls::Channel, handover, node_calls::call_node},
};

/// Partitions in one call, which bounds the time that it takes a shard.
const PARTITIONS_AT_ONCE: usize = 1_000;
const NODES_AT_ONCE: usize = 64;
/// Time for a shard to report that it has waited in vain.
const SHARD_PATIENCE: Duration = Duration::from_millis(200);

/// A leadership that a change ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct EndingLeadership {
    leader: NodeId,
    key: PartitionKey,
    epoch: LeaderEpoch,
}

/// The leaderships of running brokers that `records` end, at once or when a reassignment completes.
pub(super) fn ended_by<'a>(image: &'a Image, records: &'a [MetadataRecord]) -> impl Iterator<Item = EndingLeadership> {
    records.iter().filter_map(|record| {
        let MetadataRecord::Partition {
            topic,
            partition,
            state,
        } = record
        else {
            return None;
        };
        let key = PartitionKey {
            topic: Uuid::from_bytes(*topic),
            partition: *partition,
        };
        let before = image.partition(&key.topic, key.partition)?;
        let leader = before.leader.filter(|leader| image.is_active(*leader))?;
        let is_ended =
            state.leader != before.leader || state.removing.contains(&leader) && !before.removing.contains(&leader);
        let epoch = before.leader_epoch;
        is_ended.then_some(EndingLeadership { leader, key, epoch })
    })
}

/// Asks the leaders to prepare, and returns the leaderships that may end now. Those of a node that does not respond are
/// among them: an operator must be able to move partitions away from it.
pub(super) async fn prepare<P: NodePlatform>(
    node: &Node<P>,
    ending: &[EndingLeadership],
) -> BTreeSet<EndingLeadership> {
    let mut by_leader: BTreeMap<NodeId, Vec<EndingLeadership>> = BTreeMap::new();
    for one in ending {
        by_leader.entry(one.leader).or_default().push(*one);
    }
    let asked = by_leader.into_iter().map(|(leader, led)| ask(node, leader, led));
    concurrently(NODES_AT_ONCE, asked).await.into_iter().flatten().collect()
}

async fn ask<P: NodePlatform>(node: &Node<P>, leader: NodeId, mut led: Vec<EndingLeadership>) -> Vec<EndingLeadership> {
    if node.context.view().image.broker(leader).is_none() {
        return led;
    }
    let mut are_ready = Vec::new();
    for some in led.chunks(PARTITIONS_AT_ONCE) {
        let request = record::encode(&Vec::from_iter(some.iter().map(|one| Key::from(one.key))));
        match call_node(&node.replication, Channel::Handover, leader, request.into()).await {
            Ok(response) if response.len() == some.len() => are_ready.extend(response.iter().map(|byte| *byte != 0)),
            other => {
                tracing::info!(
                    %leader, error = other.err().map(tracing::field::display),
                    "a leader has not prepared to hand partitions over, so its last records with acks=1 may be lost"
                );
                break;
            }
        }
    }
    let mut are_ready = are_ready.into_iter();
    led.retain(|_| are_ready.next().unwrap_or(true));
    led
}

/// Responds to the calls of [`prepare`], with one byte for each partition: 1 if it is ready.
pub(super) fn serve<P: NodePlatform>(node: &Rc<Node<P>>) {
    let weak = Rc::downgrade(node);
    node.replication.calls.serve_node(Channel::Handover, move |request| {
        let node = weak.upgrade();
        async move {
            let (Some(node), Ok(keys)) = (node, record::decode::<Vec<Key>>(&request)) else {
                return Bytes::new();
            };
            let are_ready = prepare_here(&node, keys.into_iter().map(PartitionKey::from)).await;
            are_ready.into_iter().map(u8::from).collect()
        }
    });
}

/// Whether each of these replicas of this node is ready. One that is not here has nothing to pass on.
async fn prepare_here<P: NodePlatform>(node: &Rc<Node<P>>, keys: impl Iterator<Item = PartitionKey>) -> Vec<bool> {
    let view = node.context.view();
    let placed = keys
        .map(|key| (view.placement.get(&key).map_or(0, |shard| shard.index()), key))
        .collect();
    let prepare = |node: Rc<Node<P>>, keys: Vec<PartitionKey>| async move {
        let slots = Vec::from_iter(keys.iter().map(|key| node.replication.slot(key)));
        let present = Vec::from_iter(slots.iter().flatten().cloned());
        let mut are_ready = handover::prepare(&node.replication, &present).await.into_iter();
        slots
            .iter()
            .map(|slot| slot.is_none() || are_ready.next() == Some(true))
            .collect()
    };
    let are_ready = node.router.scatter(node, placed, prepare).await;
    are_ready.into_iter().map(|is_ready| is_ready.unwrap_or(true)).collect()
}

/// Prepares all leaderships of a broker that is about to stop.
pub(super) async fn prepare_stop<P: NodePlatform>(node: &Rc<Node<P>>) {
    let view = node.context.view();
    let led = view
        .image
        .partitions()
        .filter(|(_, _, p)| p.leader == Some(view.me) && p.replicas.len() > 1);
    let keys = Vec::from_iter(led.map(|(topic, index, _)| topic.key(index)));
    let unready = async {
        let are_ready = prepare_here(node, keys.iter().copied()).await;
        are_ready.iter().filter(|is_ready| !**is_ready).count()
    };
    // A shard that hangs must not keep the others' partitions from being handed over.
    let late = async {
        node.context.sleep(handover::PATIENCE + SHARD_PATIENCE).await;
        keys.len()
    };
    let partitions = future::or(unready, late).await;
    if partitions > 0 {
        tracing::warn!(
            partitions,
            "this broker stops although followers may lack records that it has acknowledged with acks=1, after waiting {} s",
            handover::PATIENCE.as_secs()
        );
    }
}

/// Elects the preferred leaders of all partitions whose leaders are ready. The others wait for the next time.
pub(super) async fn elect_preferred<P: NodePlatform>(node: &Rc<Node<P>>) -> Result<(), MetadataError> {
    let controller = &node.coordinator().controller;
    let image = controller.quorum.image();
    let ending = Vec::from_iter(ended_by(&image, &brokers::elect_preferred(&image, image.partitions())));
    let ready = prepare(node, &ending).await;
    let elect = |image: &Image| {
        let unchanged = ready.iter().filter_map(|one| {
            let (topic, partition) = image.find(&one.key.topic, one.key.partition)?;
            (partition.leader_epoch == one.epoch).then_some((&**topic, one.key.partition, partition))
        });
        brokers::elect_preferred(image, unchanged)
    };
    controller.change_in_parts(node, elect).await
}
