//! The changes of the metadata that the replicas on any shard ask the controller for.

use std::rc::Rc;

use millrace_cluster::{
    controller::{
        brokers::{self, IsrChange},
        failed_replicas,
        unproven::{self, Report},
        yielding::{self, Yield},
    },
    metadata::{Image, MetadataRecord, NodeId},
};
use millrace_engine::{LeaderEpoch, PartitionKey};

use super::{services::NodePlatform, state::Node};
use crate::error::{BrokerError, MetadataError};

/// Reports failed replicas of this node to the controller. May be called on any shard.
///
/// # Errors
/// [`BrokerError`]; the change may still be committed.
pub(super) async fn give_up<P: NodePlatform>(
    node: &Rc<Node<P>>,
    partitions: Vec<(uuid::Uuid, u32)>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| failed_replicas::give_up(image, me, &partitions)).await
}

/// Starts a new leader epoch for a partition that this node leads. May be called on any shard.
///
/// # Errors
/// [`BrokerError`]; the change may still be committed.
pub(super) async fn lead_anew<P: NodePlatform>(
    node: &Rc<Node<P>>,
    topic: uuid::Uuid,
    partition: u32,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| brokers::lead_anew(image, me, topic, partition)).await
}

/// Proposes ISRs of partitions that this node leads, each with the slack that it is to have. May be
/// called on any shard.
///
/// # Errors
/// [`BrokerError`]; the change may still be committed.
pub(super) async fn alter_isr<P: NodePlatform>(
    node: &Rc<Node<P>>,
    changes: Vec<(IsrChange, Option<usize>)>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| {
        brokers::alter_isr(image, me, changes.iter().map(|(change, slack)| (change, *slack)))
    })
    .await
}

/// Hands the leadership of partitions to replicas that have more records. May be called on any
/// shard.
pub(super) async fn yield_leaderships<P: NodePlatform>(
    node: &Rc<Node<P>>,
    yields: Vec<Yield>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| yielding::elect(image, me, &yields)).await
}

/// Stores what leaders on this node report of their comparisons of logs. May be called on any shard.
pub(super) async fn report<P: NodePlatform>(
    node: &Rc<Node<P>>,
    reports: Vec<(PartitionKey, LeaderEpoch, Report)>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| unproven::store(image, me, &reports)).await
}

/// Makes a change for the cluster itself. May be called on any shard.
pub(super) async fn change<P: NodePlatform>(
    node: &Rc<Node<P>>,
    make: impl Fn(&Image) -> Vec<MetadataRecord> + Send + 'static,
) -> Result<(), BrokerError> {
    let changed = node.router.call(node, 0, move |n| async move {
        let coordinator = n.coordinator();
        coordinator.controller.change_in_parts(&n, make).await
    });
    Ok(changed.await.map_err(MetadataError::from)??)
}

/// Makes sure that this node's replica of a partition is neither in sync nor eligible, that
/// `leader` leads, and that no ISR proposed before takes the replica in. False if that is not so or
/// not known. May be called on any shard.
pub(super) async fn is_spare<P: NodePlatform>(
    node: &Rc<Node<P>>,
    topic: uuid::Uuid,
    partition: u32,
    leader: NodeId,
) -> bool {
    let me = node.context.shared.node_id;
    let spare = node.router.call(node, 0, move |n| async move {
        let make_spare = |image: &Image| failed_replicas::make_spare(image, me, leader, (topic, partition));
        let coordinator = n.coordinator();
        coordinator.controller.change(&n, make_spare).await
    });
    matches!(spare.await, Ok(Ok(true)))
}
