//! The key of a share partition, and the partition of `__share_group_state` that stores its state.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use millrace_engine::PartitionKey;
use thiserror::Error;
use uuid::Uuid;

/// A partition as one share group consumes it. Its text is Kafka's `groupId:topicId:partition`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ShareKey {
    /// The partition. It sorts first, so that the keys of a topic are adjacent.
    pub partition: PartitionKey,
    /// Id of the group.
    pub group: String,
}

/// The text is not a valid [`ShareKey`].
#[derive(Error, Clone, Copy, PartialEq, Eq, Debug)]
#[error("a share partition's key must have the form groupId:topicId:partition")]
pub struct InvalidKey;

impl ShareKey {
    /// The key of a group's partition.
    #[must_use]
    pub fn new(group: &str, partition: PartitionKey) -> Self {
        let group = group.to_owned();
        Self { partition, group }
    }

    /// Which of the `partitions` of `__share_group_state` has its state. As in Kafka, that follows
    /// from Java's `hashCode` of its text.
    #[must_use]
    pub fn place(&self, partitions: usize) -> u32 {
        let text = self.to_string();
        let hash = (text.encode_utf16()).fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
        hash.checked_abs().unwrap_or(0).unsigned_abs() % u32::try_from(partitions.max(1)).unwrap_or(u32::MAX)
    }
}

impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = URL_SAFE_NO_PAD.encode(self.partition.topic);
        write!(f, "{}:{topic}:{}", self.group, self.partition.partition)
    }
}

impl FromStr for ShareKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let parse = || {
            // A group's id may have colons.
            let (rest, partition) = text.rsplit_once(':')?;
            let (group, topic) = rest.rsplit_once(':')?;
            let topic = Uuid::from_slice(&URL_SAFE_NO_PAD.decode(topic).ok()?).ok()?;
            let partition = partition.parse().ok()?;
            (!group.is_empty()).then(|| Self::new(group, PartitionKey { topic, partition }))
        };
        parse().ok_or(InvalidKey)
    }
}
