//! A heartbeat of a streams group, its response, and the checks that need no state.

use std::{collections::BTreeMap, sync::Arc};

use thiserror::Error;

use super::{GroupType, Heartbeat, HeartbeatError};
use crate::{
    controller::topics::NewTopic,
    group::{
        GroupError,
        settings::StreamsSettings,
        streams::{Endpoint, NotReady, Process, TaskOffset, TaskOffsets, Tasks, Topology, TopologyError},
    },
};

/// Longest host of an endpoint, bytes: that of a name in DNS. Every member is sent every endpoint.
const HOST_BYTES_MAX: usize = 255;

/// A StreamsGroupHeartbeat request. `None` leaves a field as it is, except in a join.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    /// The ids, the epoch, the client and the rebalance timeout. Its other fields stay empty.
    pub member: Heartbeat,
    /// Only a join has one.
    pub topology: Option<Arc<Topology>>,
    pub owned: Option<Tasks>,
    pub process_id: Option<Arc<str>>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<BTreeMap<String, String>>,
    pub offsets: Option<Arc<[TaskOffset]>>,
    pub end_offsets: Option<Arc<[TaskOffset]>>,
    /// The epoch of the endpoints that the member knows.
    pub endpoints_epoch: i32,
    /// Whether all members are to stop.
    pub shuts_down: bool,
    /// The group's settings as they are now.
    pub settings: Arc<StreamsSettings>,
}

/// The response to a [`StreamsHeartbeat`].
#[derive(Clone, Debug, Default)]
pub struct StreamsResponse {
    /// The member's epoch, or the one that it has left with.
    pub member_epoch: i32,
    /// Time until the next heartbeat, ms.
    pub interval_ms: i32,
    pub statuses: Vec<MemberStatus>,
    /// The tasks that the member may run; `None` if it knows them.
    pub tasks: Option<Tasks>,
    pub endpoints_epoch: i32,
    /// One entry for each member with an endpoint; `None` if the member knows them.
    pub endpoints: Option<Arc<[EndpointPartitions]>>,
    /// Internal topics that the driver is to create with the rights of the member's client. It reports a failure to
    /// [`Coordinator::streams_creation_failed`](crate::group::Coordinator::streams_creation_failed).
    pub to_create: Vec<NewTopic>,
}

/// The partitions that the tasks of one member read, by topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndpointPartitions {
    pub endpoint: Endpoint,
    pub active: BTreeMap<String, Vec<i32>>,
    pub standby: BTreeMap<String, Vec<i32>>,
}

/// Something that a member of a streams group has to know.
#[derive(Error, Clone, PartialEq, Eq, Debug)]
pub enum MemberStatus {
    #[error("The member's topology has epoch {member}, and the group's has epoch {group}.")]
    StaleTopology { member: i32, group: i32 },
    #[error(transparent)]
    NotReady(NotReady),
    #[error("{missing} They cannot be created: {reason}")]
    CreationFailed { missing: NotReady, reason: String },
    #[error("A member has met a fatal error, and has asked all members of the application to stop.")]
    Shutdown,
    #[error("The assignment is delayed, so that other members can join first.")]
    AssignmentDelayed,
    #[error("The member lacks the client tags {tags:?} of streams.rack.aware.assignment.tags.")]
    MissingTags { tags: Vec<String> },
}

impl MemberStatus {
    /// The status code of KIP-1071.
    #[must_use]
    pub fn code(&self) -> i8 {
        match self {
            Self::StaleTopology { .. } => 0,
            Self::NotReady(NotReady::MissingSources { .. }) => 1,
            Self::NotReady(NotReady::MissingInternal { .. }) | Self::CreationFailed { .. } => 3,
            Self::NotReady(_) => 2,
            Self::Shutdown => 4,
            Self::AssignmentDelayed => 5,
            Self::MissingTags { .. } => 6,
        }
    }
}

/// Why a [`StreamsHeartbeat`] is refused.
#[derive(Error, Clone, PartialEq, Eq, Debug)]
pub enum StreamsError {
    /// An error that heartbeats of consumer groups have, too.
    #[error(transparent)]
    Heartbeat(#[from] HeartbeatError),
    #[error(transparent)]
    Topology(#[from] TopologyError),
    #[error(
        "the group has another topology, and that cannot be updated: use another application.id, or stop the \
         application and delete its group"
    )]
    OtherTopology,
    #[error("the member lists a task of subtopology {subtopology:?} that the group's topology lacks")]
    UnknownTask { subtopology: String },
    #[error("the group is a {} group: stop its members and delete it, or use another application.id", found.name())]
    OtherKind { found: GroupType },
    #[error("the group has members with group.protocol=classic: stop them all first, which keeps the offsets")]
    ClassicMembers,
}

impl From<GroupError> for StreamsError {
    fn from(error: GroupError) -> Self {
        Self::Heartbeat(error.into())
    }
}

impl StreamsHeartbeat {
    pub(crate) fn check(&self) -> Result<(), HeartbeatError> {
        let joins = self.member.member_epoch == 0;
        let own_reason = if joins != self.topology.is_some() {
            Some("a member must send its topology when it joins, and only then")
        } else if joins && !self.owned.as_ref().is_some_and(Tasks::is_empty) {
            Some("a member that joins must state empty lists of tasks")
        } else if self
            .endpoint
            .as_ref()
            .is_some_and(|one| one.host.len() > HOST_BYTES_MAX)
        {
            Some("the host of application.server must have at most 255 bytes")
        } else {
            None
        };
        let reason = self.member.invalid_reason(GroupType::Streams).or(own_reason);
        reason.map_or(Ok(()), |reason| Err(HeartbeatError::Invalid { reason }))
    }

    /// Whether it states more than the member's epoch and tasks.
    pub(super) fn has_news(&self) -> bool {
        let has_process = self.process_id.is_some() || self.endpoint.is_some() || self.tags.is_some();
        has_process || self.offsets.is_some() || self.end_offsets.is_some() || self.shuts_down
    }

    /// The member's process with what the heartbeat states. A join has no process `before`.
    pub(super) fn process(&self, before: Option<&Process>) -> Process {
        let before = before.cloned().unwrap_or_else(|| Process {
            id: self.member.member_id.as_str().into(),
            topology_epoch: self.topology.as_ref().map_or(0, |topology| topology.epoch()),
            ..Process::default()
        });
        Process {
            id: self.process_id.clone().unwrap_or(before.id),
            topology_epoch: before.topology_epoch,
            endpoint: self.endpoint.clone().or(before.endpoint),
            tags: self.tags.clone().unwrap_or(before.tags),
        }
    }

    /// The member's offsets with those that the heartbeat states.
    pub(super) fn task_offsets(&self, before: Option<&TaskOffsets>) -> TaskOffsets {
        let before = before.cloned().unwrap_or_default();
        TaskOffsets {
            local: self.offsets.clone().unwrap_or(before.local),
            end: self.end_offsets.clone().unwrap_or(before.end),
        }
    }
}
