//! The cores of one node: the placement of replicas, pins, and the balancer.

mod balancer;
mod pins;
mod placement;

use std::collections::BTreeSet;

use millrace_cluster::{
    cores::{Homes, Placement},
    metadata::{Delta, Image, MetadataRecord, NodeId, PartitionImage},
    planner::placement::{Place, spread},
};
use millrace_engine::{PartitionKey, ShardId};
use uuid::Uuid;

const ME: NodeId = NodeId(0);

fn key(topic: u128, partition: u32) -> PartitionKey {
    let topic = Uuid::from_u128(topic);
    PartitionKey { topic, partition }
}

/// The node [`ME`] of a cluster.
struct Node {
    nodes: i32,
    shards: usize,
    image: Image,
    homes: Homes,
    placement: Placement,
}

impl Node {
    fn new(nodes: i32, shards: usize) -> Self {
        Self {
            nodes,
            shards,
            image: Image::default(),
            homes: Homes::new(ME, shards, "offsets"),
            placement: Placement::default(),
        }
    }

    fn commit(&mut self, records: &[MetadataRecord]) {
        let mut delta = Delta::nothing_since(self.image.version);
        self.image.extend_noting(records, &mut delta);
        self.image.version += 1;
        self.placement = self.homes.place(&self.image, &delta, |_| false);
    }

    /// Adds partitions to a topic as the controller does, and creates the topic if it is new.
    fn add(&mut self, topic: u128, count: usize, factor: usize) {
        let id = Uuid::from_u128(topic);
        let have = self.image.topic_by_id(&id).map_or(0, |topic| topic.partitions.len());
        let place = |node| Place {
            node: NodeId(node),
            rack: None,
            active: true,
        };
        let first = if have == 0 { topic as usize } else { have };
        let factor = factor.min(self.nodes as usize);
        let assigned = spread(&Vec::from_iter((0..self.nodes).map(place)), first, count, factor);
        let (id, name) = (id.into_bytes(), format!("t{topic}"));
        let partitions = (have as u32..)
            .zip(assigned)
            .map(|(partition, replicas)| MetadataRecord::Partition {
                topic: id,
                partition,
                state: PartitionImage::new(replicas),
            });
        let topic = MetadataRecord::Topic { id, name };
        self.commit(&Vec::from_iter([topic].into_iter().chain(partitions)));
    }

    fn transfer(&mut self, moves: &[(PartitionKey, usize)]) {
        (moves.iter()).for_each(|(key, core)| self.homes.note(*key, ShardId(*core as u32)));
        self.commit(&[]);
    }

    /// The replicas on each core that `counts` selects.
    fn count(&self, counts: impl Fn(&PartitionKey, &PartitionImage) -> bool) -> Vec<usize> {
        let mut counted = vec![0; self.shards];
        for (key, core) in &self.placement {
            let partition = self.image.partition(&key.topic, key.partition).expect("it exists");
            counted[core.index()] += usize::from(counts(key, partition));
        }
        counted
    }

    /// The leaders on each core, of one topic or of all, after a node has failed or none.
    fn leaders(&self, topic: Option<u128>, failed: Option<i32>) -> Vec<usize> {
        self.count(|key, partition| {
            let leader = partition.replicas.iter().find(|node| Some(node.0) != failed);
            leader == Some(&ME) && topic.is_none_or(|topic| topic == key.topic.as_u128())
        })
    }

    fn cores_of(&self, topic: u128) -> BTreeSet<usize> {
        let placed = self.placement.iter().filter(|(key, _)| key.topic.as_u128() == topic);
        placed.map(|(_, core)| core.index()).collect()
    }

    /// Asserts that no core leads more than 1.2 times the mean, or else the mean rounded up, give or take `slack`.
    /// After any failover it may be one more.
    fn assert_even(&self, topic: Option<u128>, slack: usize) {
        for failed in (1..self.nodes).map(Some).chain([None]) {
            let leaders = self.leaders(topic, failed);
            let slack = slack + usize::from(failed.is_some());
            assert!(excess(&leaders) <= slack, "{topic:?} without {failed:?}: {leaders:?}");
        }
    }
}

/// By how much the highest count is above 1.2 times the mean, or above the mean rounded up if that is more.
fn excess(counts: &[usize]) -> usize {
    let mean = counts.iter().sum::<usize>() as f64 / counts.len() as f64;
    let limit = (1.2 * mean + 1e-9).floor().max(mean.ceil()) as usize;
    counts.iter().max().map_or(0, |most| most.saturating_sub(limit))
}
