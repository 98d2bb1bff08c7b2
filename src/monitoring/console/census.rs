//! Counts of topics and nodes that need only the metadata.

use std::{collections::BTreeMap, sync::Arc};

use millrace_cluster::{
    health::PartitionCounts,
    metadata::{Broker, Image, NodeId, PartitionOf, TopicImage},
};
use serde::Serialize;

/// `HOST:PORT` of a broker's first listener.
pub(super) fn client_address(broker: &Broker) -> String {
    let addresses = (broker.listeners.first()).map_or(&broker.registration.clients, |listener| &listener.addresses);
    (addresses.first()).map_or_else(String::new, |address| format!("{}:{}", address.host, address.port))
}

/// The partitions of a topic, counted.
#[derive(Serialize)]
pub(super) struct Layout<'a> {
    pub name: &'a str,
    pub partitions: usize,
    /// The largest replica count of any partition.
    pub replicas: usize,
    pub offline: usize,
    pub under_replicated: usize,
    /// Partitions with a leader that refuse `acks=all`.
    pub under_min_isr: usize,
}

impl<'a> Layout<'a> {
    pub(super) fn of(image: &Image, topic: &'a TopicImage) -> Self {
        let counts = PartitionCounts::of(image, topic.enumerate());
        let replica_counts = topic.partitions.iter().map(|partition| partition.replicas.len());
        Self {
            name: &topic.name,
            partitions: topic.partitions.len(),
            replicas: replica_counts.max().unwrap_or(0),
            offline: counts.offline,
            under_replicated: counts.under_replicated,
            under_min_isr: counts.under_min_isr,
        }
    }

    /// Whether a partition is offline, or lacks a replica.
    pub(super) fn is_affected(&self) -> bool {
        self.offline > 0 || self.under_replicated > 0
    }
}

/// The partitions of some topics, counted.
#[derive(Default, Serialize)]
pub(super) struct Census {
    topics: usize,
    partitions: usize,
    #[serde(flatten)]
    pub unhealthy: PartitionCounts,
    #[serde(skip)]
    leads: BTreeMap<NodeId, usize>,
    #[serde(skip)]
    replicas: BTreeMap<NodeId, usize>,
}

impl Census {
    pub(super) fn of<'a>(image: &Image, topics: impl Iterator<Item = &'a Arc<TopicImage>>) -> Self {
        let topics = Vec::from_iter(topics);
        let partitions = || topics.iter().flat_map(|topic| topic.enumerate());
        let mut census = Self {
            topics: topics.len(),
            unhealthy: PartitionCounts::of(image, partitions()),
            ..Self::default()
        };
        partitions().for_each(|partition| census.add(image, partition));
        census
    }

    fn add(&mut self, image: &Image, (topic, index, partition): PartitionOf<'_>) {
        self.partitions += 1;
        if let Some(leader) = image.serving_leader((topic, index, partition)) {
            *self.leads.entry(leader).or_default() += 1;
        }
        for node in &partition.replicas {
            *self.replicas.entry(*node).or_default() += 1;
        }
    }

    pub(super) fn leads(&self, node: NodeId) -> usize {
        self.leads.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn replicas(&self, node: NodeId) -> usize {
        self.replicas.get(&node).copied().unwrap_or(0)
    }
}
