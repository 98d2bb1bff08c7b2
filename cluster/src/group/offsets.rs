//! Committed offsets of one group.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::Bound::{Included, Unbounded},
};

use millrace_engine::{LeaderEpoch, Offset};
use uuid::Uuid;

use crate::{
    controller::topics,
    metadata::{Image, TopicImage},
    position::Progress,
};

/// A committed offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    /// Next offset to be consumed.
    pub offset: Offset,
    /// Leader epoch of the last consumed record, or -1.
    pub leader_epoch: LeaderEpoch,
    /// Text that the client stores with the offset.
    pub metadata: String,
    /// When it was committed, ms since 1970.
    pub commit_ms: i64,
    /// Id of its topic. A new topic of the same name has another one. `None` if its record was
    /// written by a version that did not store ids.
    pub topic_id: Option<Uuid>,
}

/// What a coordinator has of a group in one partition.
#[derive(Clone, Debug)]
pub struct OffsetEntry {
    pub committed: Committed,
    /// It is not stored. A new coordinator has it from the commits that the log still has.
    pub progress: Progress,
}

/// Compares what is stored.
impl PartialEq for OffsetEntry {
    fn eq(&self, other: &Self) -> bool {
        self.committed == other.committed
    }
}

impl Eq for OffsetEntry {}

/// Topics by name, and the ids that offsets were committed with, as in [`Committed::topic_id`].
pub type TopicIds = HashMap<String, HashSet<Option<Uuid>>>;

/// Stands for the partition in the *mark* of a deleted topic: the record which says that a group had offsets there.
pub(super) const MARK: i32 = -1;

/// Memory of a committed offset without its metadata, bytes. The nodes of a map may be half empty.
pub(super) const COMMITTED_BYTES: usize = 2 * size_of::<(i32, OffsetEntry)>();
/// Memory of a topic without its name and offsets, bytes.
const TOPIC_BYTES: usize = 2 * size_of::<(String, BTreeMap<i32, OffsetEntry>)>() + 200;

/// Memory of a topic among a group's offsets, without those.
pub(super) fn topic_bytes(topic: &str) -> usize {
    TOPIC_BYTES + topic.len()
}

impl Committed {
    /// Where it puts its group in `topic`, which is `None` if no topic of that name is known. Clients commit -1 for no
    /// offset, and the offsets of a deleted topic stay for a moment, although a new one may have its name.
    #[must_use]
    pub fn position(&self, topic: Option<&TopicImage>) -> Option<Offset> {
        let is_of_another = self.topic_id.zip(topic).is_some_and(|(id, topic)| id != topic.id);
        (self.offset >= Offset(0) && !is_of_another).then_some(self.offset)
    }

    /// The offset 0, which no client has committed.
    #[must_use]
    pub fn at_start(topic_id: Uuid, commit_ms: i64) -> Self {
        Self {
            offset: Offset(0),
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
            commit_ms,
            topic_id: Some(topic_id),
        }
    }

    /// The mark of a topic that was deleted at `deleted_ms`. Its id is that of no topic, so a coordinator that knows no
    /// marks removes it.
    pub(super) fn mark(deleted_ms: i64) -> Self {
        Self {
            offset: Offset(-1),
            ..Self::at_start(Uuid::nil(), deleted_ms)
        }
    }

    /// Its memory, bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        COMMITTED_BYTES + self.metadata.len()
    }
}

/// Committed offsets by topic and partition, and the marks of deleted topics.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Offsets {
    by_topic: BTreeMap<String, BTreeMap<i32, OffsetEntry>>,
    marks: BTreeMap<String, Committed>,
    bytes: usize,
}

impl Offsets {
    /// Memory of all offsets, bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The committed offset of a partition.
    #[must_use]
    pub fn get(&self, topic: &str, partition: i32) -> Option<&Committed> {
        Some(&self.by_topic.get(topic)?.get(&partition)?.committed)
    }

    /// Whether there is an offset of this topic.
    pub(super) fn has_topic(&self, topic: &str) -> bool {
        self.by_topic.contains_key(topic)
    }

    /// Whether the group had offsets in a deleted topic of this name.
    #[must_use]
    pub fn has_mark(&self, topic: &str) -> bool {
        self.marks.contains_key(topic)
    }

    /// The re-created topics of which the group has a mark.
    pub fn recreated<'a>(&self, image: &'a Image) -> impl Iterator<Item = &'a TopicImage> {
        let marked = self
            .marks
            .keys()
            .filter_map(|name| image.topic(name))
            .map(|topic| &**topic);
        marked.filter(|topic| topics::is_recreated(image, topic))
    }

    /// The marks, in the form of [`iter`](Self::iter).
    pub(super) fn marks(&self) -> impl Iterator<Item = (&str, i32, &Committed)> {
        self.marks.iter().map(|(topic, mark)| (topic.as_str(), MARK, mark))
    }

    /// Stores a committed offset, or a mark.
    pub fn put(&mut self, topic: &str, partition: i32, committed: Committed) {
        if partition == MARK {
            if self.marks.insert(topic.to_owned(), committed).is_none() {
                self.bytes += topic_bytes(topic);
            }
            return;
        }
        if !self.by_topic.contains_key(topic) {
            self.by_topic.insert(topic.to_owned(), BTreeMap::new());
            self.bytes += topic_bytes(topic);
        }
        self.bytes += committed.bytes();
        let partitions = self.by_topic.get_mut(topic).expect("inserted above");
        let Some(entry) = partitions.get_mut(&partition) else {
            let progress = Progress::new(committed.commit_ms);
            partitions.insert(partition, OffsetEntry { committed, progress });
            return;
        };
        let moved = committed.offset.0.saturating_sub(entry.committed.offset.0);
        entry.progress.on_move(moved, committed.commit_ms);
        self.bytes -= entry.committed.bytes();
        entry.committed = committed;
    }

    /// Removes the offset of a partition, or a mark.
    pub fn remove(&mut self, topic: &str, partition: i32) -> Option<Committed> {
        if partition == MARK {
            return (self.marks.remove(topic)).inspect(|_| self.bytes -= topic_bytes(topic));
        }
        let partitions = self.by_topic.get_mut(topic)?;
        let gone = partitions.remove(&partition).map(|entry| entry.committed);
        self.bytes -= gone.as_ref().map_or(0, Committed::bytes);
        if partitions.is_empty() {
            self.by_topic.remove(topic);
            self.bytes -= topic_bytes(topic);
        }
        assert_eq!(
            self.is_empty(),
            self.bytes == 0,
            "{} bytes are counted after {topic:?} lost an offset",
            self.bytes
        );
        gone
    }

    /// All offsets with topic and partition, in their order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i32, &Committed)> {
        self.by_topic.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(p, entry)| (topic.as_str(), *p, &entry.committed))
        })
    }

    /// The topics from the name `first` on, sorted by name, each with its offsets by partition.
    pub fn topics_from(&self, first: &str) -> impl Iterator<Item = (&str, &BTreeMap<i32, OffsetEntry>)> {
        let topics = self.by_topic.range::<str, _>((Included(first), Unbounded));
        topics.map(|(topic, partitions)| (topic.as_str(), partitions))
    }

    /// Whether there is an offset of a topic with one of these names.
    #[must_use]
    pub(crate) fn are_of_any(&self, topics: &TopicIds) -> bool {
        if topics.len() < self.by_topic.len() {
            topics.keys().any(|topic| self.by_topic.contains_key(topic))
        } else {
            self.by_topic.keys().any(|topic| topics.contains_key(topic))
        }
    }

    /// Whether there are neither offsets nor marks.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_topic.is_empty() && self.marks.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::MetadataRecord;

    #[test]
    fn a_negative_offset_or_one_of_an_earlier_topic_is_no_position() {
        let image = Image::default().apply(&[MetadataRecord::Topic {
            id: [1; 16],
            name: "orders".into(),
        }]);
        let topic = image.topic("orders").expect("it was created");
        for (offset, topic_id, expected) in [
            (0, Some(topic.id), Some(Offset(0))),
            (7, None, Some(Offset(7))),
            (-1, Some(topic.id), None),
            (7, Some(Uuid::max()), None),
        ] {
            let committed = Committed {
                offset: Offset(offset),
                topic_id,
                ..Committed::at_start(topic.id, 0)
            };
            assert_eq!(committed.position(Some(topic)), expected, "{committed:?}");
        }
    }
}
