//! What a member of a streams group says about the instance of the application that it runs in.

use std::{collections::BTreeMap, sync::Arc};

/// One instance of an application. Its members share a folder with the state of their tasks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Process {
    pub id: Arc<str>,
    /// The epoch of the topology that the member has joined with.
    pub topology_epoch: i32,
    /// Where the instance serves interactive queries.
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<String, String>,
}

impl Process {
    /// Memory, bytes.
    pub(crate) fn bytes(&self) -> usize {
        let tags = (self.tags.iter()).map(|(key, value)| 4 * size_of::<String>() + key.len() + value.len());
        let host = self.endpoint.as_ref().map_or(0, |endpoint| endpoint.host.len());
        size_of::<Self>() + self.id.len() + host + tags.sum::<usize>()
    }
}

/// The `application.server` of an instance.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// The sum of the offsets of a task's changelogs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TaskOffset {
    pub subtopology: String,
    pub partition: i32,
    pub offset: i64,
}

/// What a member has last reported of its local state. It is not stored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TaskOffsets {
    /// How far the state is.
    pub local: Arc<[TaskOffset]>,
    /// How far the changelogs are.
    pub end: Arc<[TaskOffset]>,
}

impl TaskOffsets {
    /// Memory, bytes.
    pub(crate) fn bytes(&self) -> usize {
        let all = self.local.iter().chain(self.end.iter());
        all.map(|task| size_of::<TaskOffset>() + task.subtopology.len()).sum()
    }
}
