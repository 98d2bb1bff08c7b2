//! Which followers `leader.replication.throttled.rate` applies to: the new replicas of a
//! reassignment, and those that their topic lists (KIP-73). While no topic has a list, the rate
//! applies to all followers that are out of sync.

use std::collections::HashSet;

use millrace_engine::PartitionKey;
use uuid::Uuid;

use crate::metadata::{ConfigResource, Image, NodeId};

const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";

/// The lists of all topics, parsed once per version of the metadata.
#[derive(Default)]
pub struct ThrottledReplicas {
    version: Option<u64>,
    leaders: List,
    followers: List,
}

impl ThrottledReplicas {
    /// Whether the rate limits the batches that `leader` sends to a follower that is out of sync.
    pub fn includes(&mut self, image: &Image, key: PartitionKey, leader: NodeId, follower: NodeId) -> bool {
        if self.version != Some(image.version) {
            *self = Self::of(image);
        }
        let partition = image.partition(&key.topic, key.partition);
        partition.is_some_and(|partition| partition.adding.contains(&follower)) || self.applies(key, leader, follower)
    }

    fn of(image: &Image) -> Self {
        let mut lists = Self {
            version: Some(image.version),
            ..Self::default()
        };
        for topic in image.topics() {
            let resource = ConfigResource::Topic(topic.name.clone());
            let value = |name: &str| image.config(&resource, name).unwrap_or_default();
            lists.leaders.add(topic.id, value(LEADERS));
            lists.followers.add(topic.id, value(FOLLOWERS));
        }
        lists
    }

    fn applies(&self, key: PartitionKey, leader: NodeId, follower: NodeId) -> bool {
        let has_lists = !self.leaders.is_empty() || !self.followers.is_empty();
        !has_lists || self.leaders.contains(key, leader) || self.followers.contains(key, follower)
    }
}

/// The values of one of the two settings, over all topics.
#[derive(Default)]
struct List {
    whole_topics: HashSet<Uuid>,
    replicas: HashSet<(PartitionKey, NodeId)>,
}

impl List {
    /// Adds a topic's value, which is `*` or `PARTITION:BROKER,…`. A number that is too large for
    /// its type names no replica.
    fn add(&mut self, topic: Uuid, value: &str) {
        if value == "*" {
            self.whole_topics.insert(topic);
        }
        let replica = |entry: &str| -> Option<(PartitionKey, NodeId)> {
            let (partition, node) = entry.split_once(':')?;
            let partition: u32 = partition.parse().ok()?;
            Some((PartitionKey { topic, partition }, NodeId(node.parse().ok()?)))
        };
        self.replicas.extend(value.split(',').filter_map(replica));
    }

    fn is_empty(&self) -> bool {
        self.whole_topics.is_empty() && self.replicas.is_empty()
    }

    fn contains(&self, key: PartitionKey, node: NodeId) -> bool {
        self.whole_topics.contains(&key.topic) || self.replicas.contains(&(key, node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_applies_to_listed_replicas_or_to_all_if_there_are_no_lists() {
        let (listing, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        // Node 1 sends to node 3: partitions 0 and 1 of the topic with the lists, and another topic.
        for (leaders, followers, expected) in [
            ("", "", [true, true, true]),
            ("0:1,0:2", "", [true, false, false]),
            ("", "1:3", [false, true, false]),
            ("0:3", "0:1", [false, false, false]),
            ("*", "", [true, true, false]),
            ("", "*", [true, true, false]),
            ("99999999999:1,1:1", "", [false, true, false]),
        ] {
            let mut lists = ThrottledReplicas::default();
            lists.leaders.add(listing, leaders);
            lists.followers.add(listing, followers);
            let applies = |(topic, partition)| lists.applies(PartitionKey { topic, partition }, NodeId(1), NodeId(3));
            let actual = [(listing, 0), (listing, 1), (other, 0)].map(applies);
            assert_eq!(actual, expected, "{leaders:?} {followers:?}");
        }
    }
}
