//! Counts of topics and nodes that need only the metadata.

use std::{collections::BTreeMap, sync::Arc};

use millrace_cluster::{
    controller::leadership::min_insync,
    health::PartitionHealth,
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
}

impl<'a> Layout<'a> {
    pub(super) fn of(image: &Image, topic: &'a TopicImage) -> Self {
        let health = || topic.enumerate().map(|partition| PartitionHealth::of(image, partition));
        Self {
            name: &topic.name,
            partitions: topic.partitions.len(),
            replicas: health().map(|health| health.replica_count).max().unwrap_or(0),
            offline: health().filter(|health| health.is_offline()).count(),
            under_replicated: health().filter(|health| health.is_under_replicated()).count(),
        }
    }
}

/// The partitions of some topics, counted.
#[derive(Default, Serialize)]
pub(super) struct Census {
    topics: usize,
    partitions: usize,
    pub offline: usize,
    pub under_replicated: usize,
    /// Partitions with a leader that reject `acks=all`.
    pub under_min_isr: usize,
    #[serde(skip)]
    leads: BTreeMap<NodeId, usize>,
    #[serde(skip)]
    replicas: BTreeMap<NodeId, usize>,
}

impl Census {
    pub(super) fn of<'a>(image: &Image, topics: impl Iterator<Item = &'a Arc<TopicImage>>) -> Self {
        let mut census = Self::default();
        for topic in topics {
            census.topics += 1;
            topic.enumerate().for_each(|partition| census.add(image, partition));
        }
        census
    }

    fn add(&mut self, image: &Image, (topic, index, partition): PartitionOf<'_>) {
        self.partitions += 1;
        let health = PartitionHealth::of(image, (topic, index, partition));
        self.offline += usize::from(health.is_offline());
        if let Some(leader) = partition.leader.filter(|_| health.is_served) {
            *self.leads.entry(leader).or_default() += 1;
        }
        for node in &partition.replicas {
            *self.replicas.entry(*node).or_default() += 1;
        }
        if health.is_under_replicated() {
            self.under_replicated += 1;
            self.under_min_isr += usize::from(health.is_under_min_isr(min_insync(image, topic, partition)));
        }
    }

    pub(super) fn leads(&self, node: NodeId) -> usize {
        self.leads.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn replicas(&self, node: NodeId) -> usize {
        self.replicas.get(&node).copied().unwrap_or(0)
    }
}
