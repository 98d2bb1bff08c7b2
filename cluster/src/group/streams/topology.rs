//! The topology of an application: which topics its subtopologies read and write.
//!
//! # Invariants
//!
//! - Subtopologies are sorted by their ids, which differ.
//! - Each subtopology reads a topic, and no topic is read twice.
//! - The partitions of every repartition topic follow from those of the sources.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;
use uuid::Uuid;

use super::tasks::subtopology_of;
use crate::controller::topics::check_name;

/// Most topics in a topology. A topic counts each time that it is named.
const TOPICS_MAX: usize = 10_000;
/// Most memory of a topology, bytes.
const BYTES_MAX: usize = 16 << 20;
/// Kafka's own internal topics.
const RESERVED: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// Characters of a name that an error repeats.
const SHOWN_CHARS_MAX: usize = 256;

/// An internal topic of an application.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicSpec {
    pub name: String,
    /// 0 if the count follows from other topics.
    pub partitions: i32,
    /// 0 or -1 for the broker's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

/// Topics that need the same number of partitions, as indexes into the lists of their subtopology.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct CopartitionGroup {
    pub sources: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

/// A part of an application that has one task for each partition of its inputs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subtopology {
    pub id: String,
    pub sources: Vec<String>,
    pub changelogs: Vec<TopicSpec>,
    pub repartition_sinks: Vec<String>,
    pub repartition_sources: Vec<TopicSpec>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// Why a topology is refused.
#[derive(Error, Clone, PartialEq, Eq, Debug)]
pub enum TopologyError {
    #[error("the epoch of a topology must not be negative, and is {epoch}")]
    NegativeEpoch { epoch: i32 },
    #[error("the topology names {topics} topics, and {TOPICS_MAX} are allowed: split the application")]
    TooManyTopics { topics: usize },
    #[error("the topology takes {bytes} bytes, and {BYTES_MAX} are allowed: split the application")]
    TooLarge { bytes: usize },
    #[error("{topic:?} is no valid name of a topic: use up to 249 ASCII letters, digits, '.', '_' and '-'")]
    InvalidName { topic: String },
    #[error("a topology must not use {topic}, which is an internal topic of the cluster")]
    Reserved { topic: String },
    #[error("two subtopologies have the id {id:?}")]
    RepeatedId { id: String },
    #[error("subtopology {id:?} reads no topic")]
    NoInput { id: String },
    #[error("the topology reads {topic} twice: read it once, and use that stream in both places")]
    ReadTwice { topic: String },
    #[error("the changelog {topic} must not state its partitions, because it gets one for each task")]
    ChangelogCount { topic: String },
    #[error("the repartition topic {topic} must not have {partitions} partitions")]
    NegativeCount { topic: String, partitions: i32 },
    #[error("a co-partition group of subtopology {id:?} names the topic at index {index}, and there is none")]
    NoSuchIndex { id: String, index: i16 },
    #[error("no subtopology writes to the repartition topic {topic}")]
    NoWriter { topic: String },
    #[error("the repartition topic {topic} depends on a loop: state the partitions of a topic in that loop")]
    Loop { topic: String },
}

fn shown(name: &str) -> String {
    name.chars().take(SHOWN_CHARS_MAX).collect()
}

impl Subtopology {
    /// The topics that its tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        let repartitioned = self.repartition_sources.iter().map(|topic| &topic.name);
        self.sources.iter().chain(repartitioned).map(String::as_str)
    }

    /// All topics that it names.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        let changelogs = self.changelogs.iter().map(|topic| &topic.name);
        let outputs = changelogs.chain(&self.repartition_sinks).map(String::as_str);
        self.inputs().chain(outputs)
    }

    fn bytes(&self) -> usize {
        // A name is also in the index of readers and in the layout.
        let names = self.topics().map(|name| 3 * (size_of::<TopicSpec>() + name.len()));
        let configs = (self.changelogs.iter().chain(&self.repartition_sources))
            .flat_map(|topic| &topic.configs)
            .map(|(key, value)| 4 * size_of::<String>() + key.len() + value.len());
        let groups = (self.copartition_groups.iter())
            .map(|group| size_of::<CopartitionGroup>() + 2 * (group.sources.len() + group.repartition_sources.len()));
        size_of::<Self>() + self.id.len() + names.chain(configs).chain(groups).sum::<usize>()
    }

    fn check(&self) -> Result<(), TopologyError> {
        if let Some(topic) = self.topics().find(|name| check_name(name).is_err()) {
            return Err(TopologyError::InvalidName { topic: shown(topic) });
        }
        if let Some(topic) = self.topics().find(|name| RESERVED.contains(name)) {
            return Err(TopologyError::Reserved { topic: topic.into() });
        }
        if self.inputs().next().is_none() {
            return Err(TopologyError::NoInput { id: shown(&self.id) });
        }
        if let Some(changelog) = self.changelogs.iter().find(|topic| topic.partitions != 0) {
            let topic = changelog.name.clone();
            return Err(TopologyError::ChangelogCount { topic });
        }
        if let Some(topic) = self.repartition_sources.iter().find(|topic| topic.partitions < 0) {
            return Err(TopologyError::NegativeCount {
                topic: topic.name.clone(),
                partitions: topic.partitions,
            });
        }
        self.copartition_groups.iter().try_for_each(|group| {
            self.check_indexes(&group.sources, self.sources.len())?;
            self.check_indexes(&group.repartition_sources, self.repartition_sources.len())
        })
    }

    fn check_indexes(&self, indexes: &[i16], len: usize) -> Result<(), TopologyError> {
        let is_outside = |index: &&i16| !usize::try_from(**index).is_ok_and(|index| index < len);
        indexes.iter().find(is_outside).map_or(Ok(()), |&index| {
            let id = shown(&self.id);
            Err(TopologyError::NoSuchIndex { id, index })
        })
    }
}

/// A valid topology.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    epoch: i32,
    subtopologies: Vec<Subtopology>,
    /// The index of the subtopology that reads each input.
    readers: BTreeMap<String, usize>,
    bytes: usize,
}

impl Topology {
    /// # Errors
    /// [`TopologyError`].
    pub fn new(epoch: i32, mut subtopologies: Vec<Subtopology>) -> Result<Self, TopologyError> {
        // A member with a lower epoch than the group's joins without naming the group's topics.
        if epoch < 0 {
            return Err(TopologyError::NegativeEpoch { epoch });
        }
        let topics = subtopologies.iter().flat_map(Subtopology::topics).count();
        if topics > TOPICS_MAX {
            return Err(TopologyError::TooManyTopics { topics });
        }
        let bytes = subtopologies.iter().map(Subtopology::bytes).sum();
        if bytes > BYTES_MAX {
            return Err(TopologyError::TooLarge { bytes });
        }
        subtopologies.sort_by(|a, b| a.id.cmp(&b.id));
        if let Some(pair) = subtopologies.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(TopologyError::RepeatedId { id: shown(&pair[0].id) });
        }
        let mut readers = BTreeMap::new();
        for (index, subtopology) in subtopologies.iter_mut().enumerate() {
            subtopology.check()?;
            // Clients send these from hash sets.
            for group in &mut subtopology.copartition_groups {
                group.sources.sort_unstable();
                group.repartition_sources.sort_unstable();
            }
            subtopology.copartition_groups.sort_unstable();
            for topic in subtopology.inputs() {
                if readers.insert(topic.to_owned(), index).is_some() {
                    return Err(TopologyError::ReadTwice { topic: topic.into() });
                }
            }
        }
        let topology = Self {
            epoch,
            subtopologies,
            readers,
            bytes,
        };
        topology.check_repartitions().map(|()| topology)
    }

    fn check_repartitions(&self) -> Result<(), TopologyError> {
        let written = BTreeSet::from_iter(self.subtopologies.iter().flat_map(|one| &one.repartition_sinks));
        let counts = self.input_counts(|_| 1);
        for topic in self.subtopologies.iter().flat_map(|one| &one.repartition_sources) {
            let topic = &topic.name;
            if !written.contains(topic) {
                return Err(TopologyError::NoWriter { topic: topic.clone() });
            }
            if !counts.contains_key(topic.as_str()) {
                return Err(TopologyError::Loop { topic: topic.clone() });
            }
        }
        Ok(())
    }

    /// The partitions of each input, before co-partitioning. A repartition topic without a stated count
    /// gets the largest that is known among its writer's inputs. Subtopologies are visited in rounds, by their numbers.
    pub(super) fn input_counts(&self, of_source: impl Fn(&str) -> i32) -> BTreeMap<&str, i32> {
        let mut counts = BTreeMap::new();
        for one in &self.subtopologies {
            counts.extend(one.sources.iter().map(|name| (name.as_str(), of_source(name))));
            let stated = one.repartition_sources.iter().filter(|topic| topic.partitions > 0);
            counts.extend(stated.map(|topic| (topic.name.as_str(), topic.partitions)));
        }
        // Of two numbers, the longer is the larger.
        let rank = |index: usize| (self.subtopologies[index].id.len(), index);
        let mut is_done = vec![false; self.subtopologies.len()];
        let mut due = BTreeSet::from_iter((0..is_done.len()).map(rank));
        let mut visited = (0, 0);
        while let Some(&next) = due.range(visited..).next().or(due.first()) {
            visited = next;
            due.remove(&next);
            let (_, index) = next;
            let writer = &self.subtopologies[index];
            let Some(count) = writer.inputs().filter_map(|name| counts.get(name)).max().copied() else {
                continue;
            };
            is_done[index] = true;
            for sink in &writer.repartition_sinks {
                counts.entry(sink).or_insert(count);
                due.extend(self.reader_of(sink).filter(|reader| !is_done[*reader]).map(rank));
            }
        }
        counts
    }

    /// Clients send 0.
    #[must_use]
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Its subtopologies, sorted by id.
    #[must_use]
    pub fn subtopologies(&self) -> &[Subtopology] {
        &self.subtopologies
    }

    /// Memory of the topology and its layout, bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn index_of(&self, id: &str) -> Option<usize> {
        self.subtopologies.binary_search_by(|one| one.id.as_str().cmp(id)).ok()
    }

    /// The index of the subtopology that reads a topic.
    pub(crate) fn reader_of(&self, topic: &str) -> Option<usize> {
        self.readers.get(topic).copied()
    }

    pub(crate) fn of_key(&self, key: &Uuid) -> &Subtopology {
        &self.subtopologies[subtopology_of(key)]
    }

    /// The topics that its tasks read, sorted.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        self.readers.keys().map(String::as_str)
    }
}
