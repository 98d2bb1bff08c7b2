//! Names of partitions, and positions in them.

use std::{collections::BTreeMap, fmt};

use bytestring::ByteString;
use uuid::Uuid;

/// The leader epoch of an offset for which none is known.
pub(super) const NO_EPOCH: i32 = -1;

/// A partition of a topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: ByteString,
    /// The partition's index, from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// The partition with this index.
    pub fn new(topic: impl Into<ByteString>, partition: i32) -> Self {
        Self {
            topic: topic.into(),
            partition,
        }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Where reading continues in a partition: what a commit stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Position {
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the record before it, by which the next reader detects truncation; −1 if unknown.
    pub leader_epoch: i32,
    /// Keeps the offset from being committed to a later topic of the same name; nil if unknown.
    pub topic_id: Uuid,
}

impl Position {
    /// An offset in whichever topic has the name now.
    #[must_use]
    pub fn new(offset: i64) -> Self {
        Self {
            offset,
            leader_epoch: NO_EPOCH,
            topic_id: Uuid::nil(),
        }
    }
}

/// Positions by partition.
pub type Offsets = BTreeMap<TopicPartition, Position>;

/// A position to read from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Seek {
    /// The log start offset.
    Start,
    /// The high watermark, or with `read_committed` the last stable offset.
    End,
    /// This offset. If the log does not have it, the reset policy applies.
    Offset(i64),
    /// This offset, or else the start or the end, whichever is nearer.
    Nearest(i64),
    /// The first record at or after this time in ms since 1970, or else the end.
    Time(i64),
    /// The group's committed offset. Without one, where this consumer began to read the partition, or
    /// else `start_at`.
    Committed,
}

/// Groups the entries of a request by topic. Entries of one topic must be next to each other.
pub(super) fn by_topic<'a, T: Clone + PartialEq + 'a, P>(
    entries: impl IntoIterator<Item = (&'a T, P)>,
) -> Vec<(T, Vec<P>)> {
    let mut topics: Vec<(T, Vec<P>)> = Vec::new();
    for (topic, entry) in entries {
        match topics.last_mut() {
            Some((last, entries)) if last == topic => entries.push(entry),
            _ => topics.push((topic.clone(), vec![entry])),
        }
    }
    topics
}
