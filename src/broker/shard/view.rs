//! The metadata as a shard sees it, and the resolution of partitions to shards.

use millrace_cluster::metadata::mirror::WriteGuard;
use std::{cell::Ref, sync::Arc};

use millrace_cluster::{
    controller::registry_topic,
    cores::Placement,
    metadata::{Image, NodeId, TopicImage},
};
use millrace_engine::{LeaderEpoch, PartitionKey, host::Host};
use uuid::Uuid;

use super::context::Context;
use crate::error::BrokerError;

/// The cluster's metadata, and which shard of this node owns which partition.
#[derive(Clone, Default, Debug)]
pub struct View {
    /// Id of this node.
    pub me: NodeId,
    /// Committed metadata.
    pub image: Image,
    /// Partition → shard, for the replicas of this node.
    pub placement: Placement,
}

impl<H: Host> Context<H> {
    /// The metadata of the [view](Self::view), without touching the count of its `Arc`, which all shards share. Drop it
    /// before any `await`.
    pub(crate) fn image(&self) -> Ref<'_, Image> {
        Ref::map(self.view.borrow(), |view| &view.image)
    }
}

/// A partition that this node has a replica of.
#[derive(Clone, Debug)]
pub struct Resolved {
    /// Topic id and index.
    pub key: PartitionKey,
    /// Shard that owns it.
    pub shard: usize,
    /// Node that leads it, if any.
    pub leader: Option<NodeId>,
    /// Leader epoch.
    pub leader_epoch: LeaderEpoch,
}

impl View {
    /// Finds a topic by its id, or by its name.
    ///
    /// # Errors
    /// There is no such topic.
    pub fn find(&self, name: &str, id: Uuid, by_id: bool) -> Result<&Arc<TopicImage>, BrokerError> {
        match by_id {
            true => self.image.topic_by_id(&id).ok_or(BrokerError::UnknownTopicId),
            false => self.image.topic(name).ok_or(BrokerError::UnknownPartition),
        }
    }

    /// Finds a partition of which this node has a replica.
    ///
    /// # Errors
    /// There is no such partition, or this node has no replica of it.
    pub(crate) fn resolve_replica(&self, topic: &TopicImage, partition: i32) -> Result<Resolved, BrokerError> {
        let index = usize::try_from(partition).map_err(|_| BrokerError::UnknownPartition)?;
        let image = topic.partitions.get(index).ok_or(BrokerError::UnknownPartition)?;
        let key = PartitionKey {
            topic: topic.id,
            partition: index as u32,
        };
        Ok(Resolved {
            key,
            shard: self.placement.get(&key).ok_or(BrokerError::NotLeader)?.index(),
            leader: image.leader,
            leader_epoch: image.leader_epoch,
        })
    }

    /// Finds a partition that this node leads.
    ///
    /// # Errors
    /// There is no such partition, or another node leads it.
    pub fn resolve_leader(&self, topic: &TopicImage, partition: i32) -> Result<Resolved, BrokerError> {
        let found = self.resolve_replica(topic, partition)?;
        if found.leader == Some(self.me) {
            Ok(found)
        } else {
            Err(BrokerError::NotLeader)
        }
    }
}

/// Why clients cannot change a topic.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Guarded {
    #[error(
        "topic {topic} is a read-only copy that mirror {mirror} fills: write to its source, or make the copy \
         writable with `millrace mirror promote {mirror}`"
    )]
    Copy { topic: String, mirror: String },
    #[error(
        "topic {topic} is frozen, because mirror {mirror} moves it to another cluster: write to that cluster, or \
         release the topic with `millrace mirror delete {mirror}`"
    )]
    Frozen { topic: String, mirror: String },
    #[error(
        "topic _schemas belongs to the built-in schema registry, and records cannot be decoded without it: use the \
         registry's API. `millrace config set topic _schemas registry.managed=false` lifts this protection"
    )]
    Registry,
}

/// Fails unless clients may change a topic's logs and its number of partitions.
pub(crate) fn check_unguarded(image: &Image, topic: &TopicImage) -> Result<(), Guarded> {
    let Some(guard) = image.mirrored().guard_of(&topic.id) else {
        if registry_topic::is_managed(image, &topic.name) {
            return Err(Guarded::Registry);
        }
        return Ok(());
    };
    let mirror = image.mirrored().mirror_of(&topic.id).unwrap_or_default().to_owned();
    let topic = topic.name.clone();
    Err(match guard {
        WriteGuard::Frozen => Guarded::Frozen { topic, mirror },
        _ => Guarded::Copy { topic, mirror },
    })
}

/// Compares the leader epoch that a client knows, if any, with this node's (KIP-320).
///
/// # Errors
/// They differ.
pub(crate) fn check_epoch(clients: LeaderEpoch, ours: LeaderEpoch) -> Result<(), BrokerError> {
    match clients {
        LeaderEpoch::NONE => Ok(()),
        epoch if epoch < ours => Err(BrokerError::FencedLeaderEpoch),
        epoch if epoch > ours => Err(BrokerError::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// Brokers that have registered since `before`, as they do once when they start.
#[must_use]
pub(crate) fn registered_anew(before: &Image, after: &Image) -> Vec<NodeId> {
    let incarnation = |image: &Image, node| image.broker(node).map(|b| b.registration.incarnation);
    (after.brokers())
        .map(|broker| broker.registration.node)
        .filter(|node| incarnation(before, *node) != incarnation(after, *node))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_epochs_are_compared() {
        assert!(
            check_epoch(LeaderEpoch::NONE, LeaderEpoch(5)).is_ok()
                && check_epoch(LeaderEpoch(5), LeaderEpoch(5)).is_ok()
        );
        assert!(matches!(
            check_epoch(LeaderEpoch(4), LeaderEpoch(5)),
            Err(BrokerError::FencedLeaderEpoch)
        ));
        assert!(matches!(
            check_epoch(LeaderEpoch(6), LeaderEpoch(5)),
            Err(BrokerError::UnknownLeaderEpoch)
        ));
    }
}
