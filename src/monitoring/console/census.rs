//! Counts of topics and nodes that need only the metadata.

use std::{collections::BTreeMap, sync::Arc};

use millrace_cluster::{
    controller::leadership::min_insync,
    metadata::{Broker, Image, NodeId, PartitionImage, PartitionOf, TopicImage},
};
use serde::Serialize;

/// As in Kafka, replicas that a reassignment adds do not count until it ends.
pub(super) fn is_under_replicated(partition: &PartitionImage) -> bool {
    partition.isr.len() < partition.replicas.len().saturating_sub(partition.adding.len())
}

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
        let partitions = || topic.partitions.iter();
        Self {
            name: &topic.name,
            partitions: topic.partitions.len(),
            replicas: partitions()
                .map(|partition| partition.replicas.len())
                .max()
                .unwrap_or(0),
            offline: topic
                .enumerate()
                .filter(|of| image.serving_leader(*of).is_none())
                .count(),
            under_replicated: partitions().filter(|partition| is_under_replicated(partition)).count(),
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
        let leader = image.serving_leader((topic, index, partition));
        match leader {
            Some(leader) => *self.leads.entry(leader).or_default() += 1,
            None => self.offline += 1,
        }
        for node in &partition.replicas {
            *self.replicas.entry(*node).or_default() += 1;
        }
        if is_under_replicated(partition) {
            self.under_replicated += 1;
            let is_too_few = leader.is_some() && partition.isr.len() < min_insync(image, topic, partition);
            self.under_min_isr += usize::from(is_too_few);
        }
    }

    pub(super) fn leads(&self, node: NodeId) -> usize {
        self.leads.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn replicas(&self, node: NodeId) -> usize {
        self.replicas.get(&node).copied().unwrap_or(0)
    }
}
