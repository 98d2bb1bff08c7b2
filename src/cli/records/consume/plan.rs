//! What a `consume` is to read.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytestring::ByteString;
use millrace_client::consumer::{Isolation, Position, TopicPartition};
use uuid::Uuid;

/// The partitions that are read, by topic.
pub(super) type Partitions = BTreeMap<ByteString, BTreeSet<i32>>;

/// An offset for each partition.
pub(super) type Places = BTreeMap<TopicPartition, i64>;

pub(super) struct Plan {
    /// The topics, each with the id that all its offsets belong to; nil if the brokers say none.
    pub(super) topics: BTreeMap<ByteString, Uuid>,
    pub(super) group: Option<ByteString>,
    pub(super) is_one_partition: bool,
    /// The start offsets, unless a group's commits decide them.
    pub(super) starts: Option<Places>,
    /// The end offsets when the command started, unless it follows the topics.
    pub(super) ends: Option<Places>,
    /// The time without records after which following ends.
    pub(super) idle_timeout: Option<Duration>,
    pub(super) isolation: Isolation,
}

impl Plan {
    /// Moves some partitions into a plan of their own; `None` if there are none. For a plan with starts and ends.
    pub(super) fn split_off(&mut self, is_chosen: impl Fn(&TopicPartition) -> bool) -> Option<Self> {
        let starts: Places = self.starts.as_mut()?.extract_if(.., |key, _| is_chosen(key)).collect();
        let ends: Places = (self.ends.as_mut()?.extract_if(.., |key, _| starts.contains_key(key))).collect();
        (!starts.is_empty()).then(|| Self {
            topics: self.topics.clone(),
            group: self.group.clone(),
            starts: Some(starts),
            ends: Some(ends),
            ..*self
        })
    }

    /// The offset before which a partition is printed. A partition that was added has nothing to
    /// print.
    pub(super) fn end(&self, key: &TopicPartition) -> i64 {
        (self.ends.as_ref()).map_or(i64::MAX, |ends| ends.get(key).copied().unwrap_or(0))
    }

    pub(super) fn topic_id(&self, key: &TopicPartition) -> Uuid {
        self.topics.get(&key.topic).copied().unwrap_or_default()
    }

    pub(super) fn has_topic_of(&self, key: &TopicPartition, position: &Position) -> bool {
        let id = self.topic_id(key);
        position.topic_id == id || id.is_nil()
    }

    pub(super) fn position(&self, key: &TopicPartition, offset: i64) -> Position {
        let mut position = Position::new(offset);
        position.topic_id = self.topic_id(key);
        position
    }

    /// A partition as messages name it.
    pub(super) fn name(&self, key: &TopicPartition) -> String {
        match self.topics.len() {
            1 => format!("partition {}", key.partition),
            _ => format!("partition {} of topic {}", key.partition, key.topic),
        }
    }

    /// How many offsets lie between the starts and `reached`; `None` with a group.
    pub(super) fn distance(&self, reached: impl Fn(&TopicPartition) -> Option<i64>) -> Option<u64> {
        let passed = |(key, start): (_, &i64)| u64::try_from(reached(key)? - start).ok();
        Some(self.starts.as_ref()?.iter().filter_map(passed).sum())
    }
}
