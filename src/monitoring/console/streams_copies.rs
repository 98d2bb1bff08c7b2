//! The topology and the tasks in the copy of a streams group.

use millrace_cluster::{
    group::{
        modern::{Assignment, StreamsGroup},
        streams::{TaskIds, TopicSpec},
    },
    metadata::Image,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(super) struct TopologyCopy {
    /// Why the group's members get no tasks.
    pub not_ready: Option<String>,
    pub subtopologies: Vec<SubtopologyCopy>,
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(super) struct SubtopologyCopy {
    pub id: String,
    /// Sources and repartition topics that it reads.
    pub inputs: Vec<String>,
    pub repartition_sinks: Vec<String>,
    pub changelogs: Vec<String>,
}

/// The tasks of one member.
#[derive(Serialize, Deserialize, Debug, PartialEq, Clone)]
pub(super) struct TasksCopy {
    pub process_id: String,
    pub active: TaskIds,
    pub standby: TaskIds,
}

impl TopologyCopy {
    pub(super) fn of(group: StreamsGroup<'_>) -> Self {
        let name = |topic: &TopicSpec| topic.name.clone();
        let subtopologies = group.topology().subtopologies().iter().map(|one| SubtopologyCopy {
            id: one.id.clone(),
            inputs: one.inputs().map(str::to_owned).collect(),
            repartition_sinks: one.repartition_sinks.clone(),
            changelogs: one.changelogs.iter().map(name).collect(),
        });
        Self {
            not_ready: group.not_ready().map(|reason| reason.to_string()),
            subtopologies: subtopologies.collect(),
        }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        let subtopologies = self.subtopologies.iter();
        subtopologies.flat_map(|one| one.inputs.iter().chain(&one.repartition_sinks).chain(&one.changelogs))
    }

    /// The partitions that active tasks read. An input may have fewer partitions than there are tasks.
    pub(super) fn partitions(&self, active: &TaskIds, image: &Image) -> Assignment {
        let mut assignment = Assignment::new();
        for one in &self.subtopologies {
            let Some(tasks) = active.get(&one.id) else { continue };
            for topic in one.inputs.iter().filter_map(|name| image.topic(name)) {
                let exists = |partition: &i32| (partition.unsigned_abs() as usize) < topic.partitions.len();
                assignment.insert(topic.id, tasks.iter().copied().filter(exists).collect());
            }
        }
        assignment.retain(|_, partitions| !partitions.is_empty());
        assignment
    }
}
