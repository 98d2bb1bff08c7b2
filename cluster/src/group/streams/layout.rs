//! The tasks and internal topics that a topology has with the topics that exist.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use super::{CopartitionGroup, Subtopology, TopicSpec, Topology};
use crate::{controller::topics::NewTopic, metadata::Image};

/// Most topics that a status names. Each heartbeat repeats the status.
const NAMED_MAX: usize = 20;

/// Why a streams group assigns no tasks.
#[derive(Error, Clone, PartialEq, Eq, Debug)]
pub enum NotReady {
    #[error("Source topics {} are missing: create them", listed(topics))]
    MissingSources { topics: Vec<String> },
    #[error(
        "The topics {topic} and {other} are joined, but have {partitions} and {other_partitions} partitions. Give both \
         the same number, or repartition one of them."
    )]
    NotCopartitioned {
        topic: String,
        partitions: i32,
        other: String,
        other_partitions: i32,
    },
    /// Programs match the first sentence, which is Kafka's.
    #[error(
        "Number of partitions [{stated}] of repartition topic [{topic}] doesn't match number of partitions \
         [{of_source}] of the source topic. State the same number, because the two are joined."
    )]
    StatedCount { topic: String, stated: i32, of_source: i32 },
    #[error(
        "The internal topic {topic} needs {needed} partitions, and has {found}. A source has grown, or a producer has \
         created the topic automatically after its deletion. Stop the application, and reset it with \
         kafka-streams-application-reset."
    )]
    WrongCount { topic: String, found: i32, needed: i32 },
    #[error("Internal topics are missing: {}.", listed(topics))]
    MissingInternal { topics: Vec<String> },
}

fn listed(topics: &[String]) -> String {
    match topics.split_at_checked(NAMED_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => topics.join(", "),
    }
}

/// A topology with the numbers of its tasks and partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Layout {
    /// The tasks of each subtopology; empty unless the layout is ready.
    task_counts: Vec<i32>,
    /// The partitions that each internal topic needs, as far as they are known.
    internal: BTreeMap<String, i32>,
    /// The partitions of all inputs. A source can grow without a change of the tasks.
    input_partitions: i64,
    not_ready: Option<NotReady>,
}

fn partitions_of(image: &Image, name: &str) -> Option<i32> {
    let count = image.topic(name)?.partitions.len();
    Some(i32::try_from(count).expect("Kafka counts partitions with 31 bits"))
}

impl Layout {
    #[must_use]
    pub fn of(topology: &Topology, image: &Image) -> Self {
        let mut layout = Self::default();
        match layout.count(topology, image) {
            Ok(task_counts) => layout.task_counts = task_counts,
            Err(not_ready) => layout.not_ready = Some(not_ready),
        }
        layout
    }

    /// Notes the partitions of the internal topics, and returns the tasks of each subtopology.
    fn count(&mut self, topology: &Topology, image: &Image) -> Result<Vec<i32>, NotReady> {
        let sources = topology.subtopologies().iter().flat_map(|one| &one.sources);
        let topics = Vec::from_iter(sources.filter(|name| image.topic(name).is_none()).cloned());
        if !topics.is_empty() {
            return Err(NotReady::MissingSources { topics });
        }
        let mut counts = topology.input_counts(|name| partitions_of(image, name).unwrap_or(0));
        adopt_existing(topology, image, &mut counts);
        let mut task_counts = Vec::new();
        for one in topology.subtopologies() {
            for group in &one.copartition_groups {
                copartition(one, group, &mut counts)?;
            }
            let tasks = one.inputs().map(|name| counts[name]).max();
            let tasks = tasks.expect("a subtopology reads a topic");
            task_counts.push(tasks);
            for topic in &one.repartition_sources {
                self.need(topic, counts[topic.name.as_str()])?;
            }
            // A table may use the topic that it reads as its changelog.
            for topic in (one.changelogs.iter()).filter(|topic| topology.reader_of(&topic.name).is_none()) {
                self.need(topic, tasks)?;
            }
        }
        self.input_partitions = counts.values().map(|count| i64::from(*count)).sum();
        let mut topics = Vec::new();
        for (topic, &needed) in &self.internal {
            match partitions_of(image, topic) {
                None => topics.push(topic.clone()),
                Some(found) => check_count(topic, found, needed)?,
            }
        }
        match topics.is_empty() {
            true => Ok(task_counts),
            false => Err(NotReady::MissingInternal { topics }),
        }
    }

    fn need(&mut self, topic: &TopicSpec, needed: i32) -> Result<(), NotReady> {
        let first = *self.internal.entry(topic.name.clone()).or_insert(needed);
        check_count(&topic.name, first, needed)
    }

    #[must_use]
    pub fn not_ready(&self) -> Option<&NotReady> {
        self.not_ready.as_ref()
    }

    /// The tasks of each subtopology, in the topology's order; empty unless the layout is ready.
    #[must_use]
    pub fn task_counts(&self) -> &[i32] {
        &self.task_counts
    }

    /// The tasks of all subtopologies.
    pub(crate) fn tasks(&self) -> usize {
        self.task_counts.iter().map(|count| count.unsigned_abs() as usize).sum()
    }

    /// The partitions that an internal topic needs, or those that it states while that is unknown.
    #[must_use]
    pub fn partitions(&self, topic: &TopicSpec) -> i32 {
        self.internal.get(&topic.name).copied().unwrap_or(topic.partitions)
    }

    /// The internal topics that have to be created.
    pub(crate) fn missing(&self, topology: &Topology) -> Vec<NewTopic> {
        let Some(NotReady::MissingInternal { topics }) = &self.not_ready else {
            return Vec::new();
        };
        let all =
            (topology.subtopologies().iter()).flat_map(|one| one.changelogs.iter().chain(&one.repartition_sources));
        let by_name = BTreeMap::from_iter(all.map(|topic| (&topic.name, topic)));
        let new = |topic: &TopicSpec| NewTopic {
            name: topic.name.clone(),
            partitions: self.partitions(topic),
            replication_factor: Some(topic.replication_factor).filter(|n| *n != 0).unwrap_or(-1),
            assignments: Vec::new(),
            configs: (topic.configs.iter())
                .map(|(key, value)| (key.clone(), Some(value.clone())))
                .collect(),
        };
        topics.iter().map(|name| new(by_name[name])).collect()
    }
}

/// A repartition topic takes its count from whichever input is known first, and the classic protocol visits them in the
/// order of a hash. So an existing one keeps its count, if any source or stated count can have given it.
fn adopt_existing<'a>(topology: &'a Topology, image: &Image, counts: &mut BTreeMap<&'a str, i32>) {
    let possible = BTreeSet::from_iter(counts.values().copied());
    let repartitioned = topology.subtopologies().iter().flat_map(|one| &one.repartition_sources);
    for topic in repartitioned.filter(|topic| topic.partitions == 0) {
        if let Some(found) = partitions_of(image, &topic.name).filter(|found| possible.contains(found)) {
            counts.insert(&topic.name, found);
        }
    }
}

fn check_count(topic: &str, found: i32, needed: i32) -> Result<(), NotReady> {
    (found == needed).then_some(()).ok_or_else(|| NotReady::WrongCount {
        topic: topic.to_owned(),
        found,
        needed,
    })
}

/// Gives the repartition topics of a group the count of its sources and of its topics with a stated count, which
/// must agree. Without any of those, the largest count holds.
fn copartition<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
    counts: &mut BTreeMap<&'a str, i32>,
) -> Result<(), NotReady> {
    let at = |index: &i16| usize::from(index.unsigned_abs());
    let sources = group.sources.iter().map(|index| &subtopology.sources[at(index)]);
    let repartitioned = (group.repartition_sources.iter()).map(|index| &subtopology.repartition_sources[at(index)]);
    let stated = repartitioned.clone().filter(|topic| topic.partitions > 0);
    let mut fixed = sources.chain(stated.map(|topic| &topic.name)).map(String::as_str);
    let first = fixed.next();
    if let Some(topic) = first
        && let Some(other) = fixed.find(|other| counts[other] != counts[topic])
    {
        let is_source = |name: &str| subtopology.sources.iter().any(|source| source == name);
        if is_source(topic) && !is_source(other) {
            return Err(NotReady::StatedCount {
                topic: other.into(),
                stated: counts[other],
                of_source: counts[topic],
            });
        }
        return Err(NotReady::NotCopartitioned {
            topic: topic.into(),
            partitions: counts[topic],
            other: other.into(),
            other_partitions: counts[other],
        });
    }
    let names = repartitioned.map(|topic| topic.name.as_str());
    let largest = || names.clone().map(|name| counts[name]).max();
    if let Some(count) = first.map(|topic| counts[topic]).or_else(largest) {
        counts.extend(names.map(|name| (name, count)));
    }
    Ok(())
}
