//! What is known of brokers and topics. Everything is copied out of the responses, so that nothing
//! here holds on to a receive buffer.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use millrace_wire::{
    address,
    kafka::{
        errors::ResponseError,
        messages::{
            MetadataRequest, MetadataResponse,
            metadata::{MetadataRequestTopic, MetadataResponseTopic},
        },
    },
};
use uuid::Uuid;

use super::route::{Lane, Route};
use crate::error::Error;

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broker {
    /// Its id.
    pub id: i32,
    /// `HOST:PORT`, as it advertises them.
    pub address: String,
    /// Its rack.
    pub rack: Option<String>,
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownTopic {
    /// Its name.
    pub name: ByteString,
    /// Changes when the topic is deleted and created again. Nil from brokers before Kafka 2.8.
    pub id: Uuid,
    /// Whether the brokers keep it for themselves, like `__consumer_offsets`.
    pub is_internal: bool,
    /// Its partitions by index; at least one.
    pub partitions: Vec<PartitionPlace>,
}

/// Where a partition is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionPlace {
    /// The broker that leads it, if any does.
    pub leader: Option<i32>,
    /// The leader's core, if it has a local socket for each; otherwise 0.
    pub leader_core: u16,
    /// Increases with each election; -1 if unknown.
    pub leader_epoch: i32,
    /// The brokers that have a replica.
    pub replicas: Vec<i32>,
    /// Those of them that are in sync.
    pub in_sync_replicas: Vec<i32>,
}

impl PartitionPlace {
    /// The route to its leader, if it has one.
    #[must_use]
    pub fn route(&self, lane: Lane) -> Option<Route> {
        let core = self.leader_core;
        self.leader.map(|broker| Route { broker, core, lane })
    }
}

impl KnownTopic {
    /// Reads a topic of a response.
    pub(crate) fn read(topic: MetadataResponseTopic) -> Result<Self, Error> {
        let name = topic.name.as_deref().unwrap_or_default();
        let failed = |code| Err(Error::broker(code, format!("topic {name}"), None));
        let mut partitions = topic.partitions;
        partitions.sort_by_key(|partition| partition.partition_index);
        let is_complete = !partitions.is_empty() && (0..).zip(&partitions).all(|(i, p)| p.partition_index == i);
        match ResponseError::from_code(topic.error_code) {
            Some(ResponseError::UnknownTopicOrPartition) => return Err(Error::UnknownTopic { topic: name.into() }),
            Some(ResponseError::LeaderNotAvailable) if is_complete => {}
            _ if topic.error_code != 0 => return failed(topic.error_code),
            _ if !is_complete => return failed(ResponseError::LeaderNotAvailable.code()),
            _ => {}
        }
        let partitions = partitions.into_iter().map(|partition| PartitionPlace {
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            leader_core: u16::try_from(partition.leader_core).unwrap_or(0),
            leader_epoch: partition.leader_epoch,
            replicas: partition.replica_nodes,
            in_sync_replicas: partition.isr_nodes,
        });
        Ok(Self {
            name: name.into(),
            id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions: partitions.collect(),
        })
    }

    pub(crate) fn has_leaders(&self) -> bool {
        self.partitions.iter().all(|partition| partition.leader.is_some())
    }

    /// KIP-320: keeps what is newer in `known`, since the broker that responded may lag behind.
    fn keep_newer(&mut self, known: Self) {
        // Without ids, a topic that was created again cannot be distinguished from a stale one.
        if self.id != known.id || self.id.is_nil() {
            return;
        }
        for (index, known) in known.partitions.into_iter().enumerate() {
            match self.partitions.get_mut(index) {
                Some(told) if (0..known.leader_epoch).contains(&told.leader_epoch) => *told = known,
                Some(_) => {}
                None => self.partitions.push(known),
            }
        }
    }
}

/// Fills in the cores that a response leaves out, and notes the leaders of those that are not known.
/// A partition changes its core only with its leader epoch.
fn recall_cores(told: &mut MetadataResponseTopic, known: Option<&KnownTopic>, leaders_to_ask: &mut BTreeSet<i32>) {
    let known = known.filter(|known| known.id == told.topic_id);
    for told in told.partitions.iter_mut().filter(|told| told.leader_core < 0) {
        match known.and_then(|known| known.partitions.get(usize::try_from(told.partition_index).ok()?)) {
            Some(known) if known.leader_epoch == told.leader_epoch => told.leader_core = known.leader_core.into(),
            _ => _ = leaders_to_ask.insert(told.leader_id),
        }
    }
}

/// A request for these topics that creates none.
pub(crate) fn request_for<'a>(topics: impl IntoIterator<Item = &'a str>) -> MetadataRequest {
    let by_name = |name: &str| MetadataRequestTopic {
        name: Some(name.into()),
        ..Default::default()
    };
    MetadataRequest {
        topics: Some(topics.into_iter().map(by_name).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

#[derive(Default)]
pub(super) struct Metadata {
    /// Number of responses so far.
    pub(super) version: u64,
    pub(super) brokers: BTreeMap<i32, Broker>,
    pub(super) controller: Option<i32>,
    pub(super) cluster_id: Option<String>,
    /// The topics that are wanted; `None` until a response has them.
    pub(super) topics: BTreeMap<String, Option<Result<KnownTopic, Error>>>,
    /// Brokers that lead a partition whose core they have not been asked for.
    pub(super) leaders_to_ask: BTreeSet<i32>,
}

impl Metadata {
    pub(super) fn update(&mut self, response: MetadataResponse) {
        self.version += 1;
        // A broker that has just started may not know any yet.
        if !response.brokers.is_empty() {
            self.brokers.clear();
        }
        for broker in &response.brokers {
            self.add_broker(broker.node_id, &broker.host, broker.port, broker.rack.as_deref());
        }
        self.controller = Some(response.controller_id).filter(|id| self.brokers.contains_key(id));
        self.cluster_id = response.cluster_id.as_deref().map(str::to_owned);
        for mut topic in response.topics {
            let Some(entry) = topic.name.as_deref().and_then(|name| self.topics.get_mut(name)) else {
                continue;
            };
            let known = entry.as_ref().and_then(|known| known.as_ref().ok());
            recall_cores(&mut topic, known, &mut self.leaders_to_ask);
            let mut told = KnownTopic::read(topic);
            if let (Ok(told), Some(Ok(known))) = (&mut told, entry.take()) {
                told.keep_newer(known);
            }
            *entry = Some(told);
        }
        self.leaders_to_ask.retain(|id| self.brokers.contains_key(id));
    }

    /// Returns false for an id or a port that no broker can have.
    pub(super) fn add_broker(&mut self, id: i32, host: &str, port: i32, rack: Option<&str>) -> bool {
        let (0.., Ok(port)) = (id, u16::try_from(port)) else {
            return false;
        };
        let (address, rack) = (address::join(host, port), rack.map(str::to_owned));
        self.brokers.insert(id, Broker { id, address, rack });
        true
    }

    /// Whether a later response is likely to have something that is missing now.
    pub(super) fn is_incomplete(&self) -> bool {
        self.brokers.is_empty()
            || self.topics.values().any(|topic| match topic {
                None => true,
                Some(Ok(topic)) => !topic.has_leaders(),
                Some(Err(error)) => error.is_retriable(),
            })
    }
}

#[cfg(test)]
mod tests {
    use millrace_wire::kafka::messages::metadata::MetadataResponsePartition;

    use super::*;

    /// Tells `metadata` of topic `t` with these indexes, leaders and epochs. Returns the leaders.
    fn tell(metadata: &mut Metadata, id: u128, partitions: &[(i32, i32, i32)]) -> Option<Vec<Option<i32>>> {
        let partition = |&(partition_index, leader_id, leader_epoch)| MetadataResponsePartition {
            partition_index,
            leader_id,
            leader_epoch,
            ..Default::default()
        };
        metadata.topics.entry("t".into()).or_default();
        metadata.update(MetadataResponse {
            topics: vec![MetadataResponseTopic {
                name: Some("t".into()),
                topic_id: Uuid::from_u128(id),
                partitions: partitions.iter().map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        });
        let topic = metadata.topics["t"].as_ref()?.as_ref().ok()?;
        Some(topic.partitions.iter().map(|partition| partition.leader).collect())
    }

    #[test]
    fn stale_leaders_are_ignored_unless_the_topic_is_new() {
        let known = &mut Metadata::default();
        assert_eq!(tell(known, 1, &[(1, -1, 5), (0, 1, 5)]), Some(vec![Some(1), None]));
        assert_eq!(tell(known, 1, &[(0, 2, 4), (1, 3, 6)]), Some(vec![Some(1), Some(3)]));
        assert_eq!(tell(known, 1, &[(0, 1, 5)]), Some(vec![Some(1), Some(3)]));
        assert_eq!(tell(known, 2, &[(0, 2, 0)]), Some(vec![Some(2)]));
    }

    #[test]
    fn partition_indexes_are_not_trusted() {
        for partitions in [&[][..], &[(i32::MAX, 1, 0)], &[(-1, 1, 0)], &[(0, 1, 0), (0, 1, 0)]] {
            assert_eq!(tell(&mut Metadata::default(), 1, partitions), None);
        }
    }
}
