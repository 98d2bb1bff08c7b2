//! Where groups stand in partitions: the question of a broker that has those partitions, and a node's answer for the
//! groups that it coordinates. A group's *position* is its committed offset, or the start offset of a share group.

use std::{cmp::Reverse, collections::BTreeMap};

use millrace_engine::{Offset, PartitionKey};
use rkyv::{Archive, Deserialize, Serialize};
use uuid::Uuid;

use super::classic::Group;
use crate::{
    metadata::Image,
    position,
    replica::message::Key,
    share::state::{ShareKey, Summary},
};

/// Logs in one question, at 40 bytes each.
pub const LOGS_MAX: usize = 8_192;
/// Bytes of the lags in one answer. The rest of a call's 1 MiB is for its other lists.
const LAG_BYTES_MAX: usize = 768 << 10;
/// Bytes of a lag without its group's id, with the padding after the id.
const LAG_BYTES: usize = 24;

/// The request of a call of kind `Positions`.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Question {
    /// At most [`LOGS_MAX`].
    pub logs: Vec<PartitionExtent>,
    /// Whether consumer groups count. Share groups always do.
    pub counts_consumers: bool,
    /// Whether the answer has [`Answer::lags`].
    pub wants_lags: bool,
}

/// A partition as the broker that asks has it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionExtent {
    /// The partition.
    pub key: Key,
    /// Its log start offset.
    pub start: Offset,
    /// Its high watermark.
    pub end: Offset,
}

/// A node's response to a [`Question`]. It says nothing about the groups of partitions that it does not list.
#[derive(Archive, Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The partitions of `__consumer_offsets` whose groups have all been counted.
    pub group_coordinators: Vec<u32>,
    /// The same for `__share_group_state`.
    pub share_coordinators: Vec<u32>,
    /// The lowest position in each log of the question; [`Offset::MAX`] without a group.
    pub lowest: Vec<Offset>,
    /// Each lagging group's total in these logs, the largest first, as far as they fit a call.
    pub lags: Vec<(String, i64)>,
}

/// Builds an [`Answer`] from the groups and share states of a node, in any order.
#[derive(Debug)]
pub struct Tally {
    question: Question,
    /// The index of each log in the question, by topic and partition.
    indexes: BTreeMap<Uuid, BTreeMap<u32, usize>>,
    lags: BTreeMap<String, i64>,
    answer: Answer,
}

impl Tally {
    /// A tally without groups.
    #[must_use]
    pub fn new(question: Question) -> Self {
        let mut indexes: BTreeMap<Uuid, BTreeMap<u32, usize>> = BTreeMap::new();
        for (index, log) in question.logs.iter().enumerate() {
            let key = PartitionKey::from(log.key);
            indexes.entry(key.topic).or_default().insert(key.partition, index);
        }
        let answer = Answer {
            lowest: vec![Offset::MAX; question.logs.len()],
            ..Answer::default()
        };
        Self {
            question,
            indexes,
            lags: BTreeMap::new(),
            answer,
        }
    }

    /// Counts a group's committed offsets.
    pub fn add_group(&mut self, group: &Group, image: &Image) {
        let mut lag = 0_i64;
        for (name, offsets) in group.offsets.topics_from("") {
            let Some(topic) = image.topic(name) else { continue };
            let Some(indexes) = self.indexes.get(&topic.id) else {
                continue;
            };
            for (partition, entry) in offsets {
                if let Some(position) = entry.committed.position(Some(topic))
                    && let Some(&index) = indexes.get(&partition.cast_unsigned())
                {
                    self.answer.lowest[index] = self.answer.lowest[index].min(position);
                    lag = lag.saturating_add(position::records(position.0, 0, self.question.logs[index].end.0));
                }
            }
        }
        if self.question.wants_lags {
            self.add_lag(&group.id, lag.saturating_add(self.uncommitted_records(group, image)));
        }
    }

    /// The records of assigned topics' partitions in which a group has no position.
    fn uncommitted_records(&self, group: &Group, image: &Image) -> i64 {
        let mut records = 0_i64;
        for topic in group
            .assigned_topics(image)
            .iter()
            .filter_map(|id| image.topic_by_id(id))
        {
            for (partition, index) in self.indexes.get(&topic.id).into_iter().flatten() {
                let committed = group.offsets.get(&topic.name, partition.cast_signed());
                if committed.and_then(|at| at.position(Some(topic))).is_none() {
                    let log = &self.question.logs[*index];
                    records = records.saturating_add(position::records(log.start.0, 0, log.end.0));
                }
            }
        }
        records
    }

    /// Counts the state of a share partition. Before the group's first fetch, it may still need every record, and
    /// lags by all of them if it `begins_at_start`.
    pub fn add_share(&mut self, key: &ShareKey, summary: Summary, begins_at_start: impl FnOnce() -> bool) {
        let of_topic = self.indexes.get(&key.partition.topic);
        let Some(&index) = of_topic.and_then(|indexes| indexes.get(&key.partition.partition)) else {
            return;
        };
        self.answer.lowest[index] = self.answer.lowest[index].min(Offset(summary.start_offset.unwrap_or(0)));
        if self.question.wants_lags {
            let log = self.question.logs[index];
            let unbegun = || begins_at_start().then(|| position::records(log.start.0, 0, log.end.0));
            self.add_lag(&key.group, summary.lag(log.end.0).or_else(unbegun).unwrap_or(0));
        }
    }

    fn add_lag(&mut self, group: &str, lag: i64) {
        if lag > 0 {
            let total = self.lags.entry(group.to_owned()).or_default();
            *total = total.saturating_add(lag);
        }
    }

    /// Notes that all groups of a partition of `__consumer_offsets` have been added.
    pub fn note_group_coordinator(&mut self, partition: u32) {
        self.answer.group_coordinators.push(partition);
    }

    /// Notes that all states of a partition of `__share_group_state` have been added.
    pub fn note_share_coordinator(&mut self, partition: u32) {
        self.answer.share_coordinators.push(partition);
    }

    /// The answer.
    #[must_use]
    pub fn finish(self) -> Answer {
        let mut lags = Vec::from_iter(self.lags);
        lags.sort_by_key(|(_, lag)| Reverse(*lag));
        let mut bytes = 0;
        lags.retain(|(group, _)| {
            bytes += LAG_BYTES + group.len();
            bytes <= LAG_BYTES_MAX
        });
        Answer { lags, ..self.answer }
    }
}
