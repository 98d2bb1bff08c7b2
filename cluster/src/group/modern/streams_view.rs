//! A streams group as tools, metrics and interactive queries see it.

use std::collections::BTreeMap;

use super::{Assignment, EndpointPartitions, MemberStatus, ModernGroup, ModernMember, Profile, streams::StreamsState};
use crate::{
    group::streams::{Process, TaskIds, TaskOffsets, Tasks, Topology},
    metadata::Image,
};

/// A streams group (KIP-1071).
#[derive(Clone, Copy)]
pub struct StreamsGroup<'a> {
    group: &'a ModernGroup,
    state: &'a StreamsState,
}

/// A member of a streams group: one thread of an application.
#[derive(Clone, Copy)]
pub struct StreamsMember<'a> {
    /// Member id.
    pub id: &'a str,
    /// Member epoch; -2 while a static member is away.
    pub epoch: i32,
    /// Its instance id, rack and client.
    pub profile: &'a Profile,
    /// The instance of the application that it runs in.
    pub process: &'a Process,
    /// What it has last reported of its local state.
    pub offsets: &'a TaskOffsets,
    member: &'a ModernMember,
    topology: &'a Topology,
}

/// The numbers of a group's tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TaskCounts {
    /// The tasks that members may run.
    pub active: usize,
    /// The copies that members keep.
    pub standby: usize,
    /// The tasks of a group with members that are active on none.
    pub waiting: usize,
}

impl<'a> StreamsGroup<'a> {
    /// The name of the only assignor.
    pub const ASSIGNOR: &'static str = "sticky";

    pub(crate) fn of(group: &'a ModernGroup) -> Option<Self> {
        let state = group.streams.as_ref()?;
        Some(Self { group, state })
    }

    /// The group epoch. It grows when members, tasks or the standbys that are wanted change.
    #[must_use]
    pub fn epoch(self) -> i32 {
        self.group.epoch
    }

    /// The group epoch that the target assignment was computed for.
    #[must_use]
    pub fn assignment_epoch(self) -> i32 {
        self.group.assignment_epoch
    }

    /// The topology of its first member.
    #[must_use]
    pub fn topology(self) -> &'a Topology {
        self.group.keys.topology()
    }

    /// Memory of its members and its topology, bytes.
    #[must_use]
    pub fn bytes(self) -> usize {
        self.group.members_bytes()
    }

    /// Why its members get no tasks; `None` if they do, or if there are no members.
    #[must_use]
    pub fn not_ready(self) -> Option<MemberStatus> {
        self.state.readiness().filter(|_| !self.group.is_empty())
    }

    /// The topics that its tasks read; none unless it has members and is ready.
    pub fn assigned_topics(self) -> impl Iterator<Item = &'a str> {
        let is_running = !self.group.is_empty() && self.state.layout.not_ready().is_none();
        self.topology().inputs().filter(move |_| is_running)
    }

    /// How many tasks the topology has, and how many the members have.
    #[must_use]
    pub fn task_counts(self) -> TaskCounts {
        let mut counts = TaskCounts::default();
        for member in self.group.members() {
            let active = member
                .assigned
                .keys()
                .take_while(|task| !member.profile.is_standby(task));
            let active = active.count();
            counts.active += active;
            counts.standby += member.assigned.len() - active;
        }
        if !self.group.is_empty() {
            counts.waiting = self.state.layout.tasks().saturating_sub(counts.active);
        }
        counts
    }

    /// Its members, by id.
    pub fn members(self) -> impl Iterator<Item = StreamsMember<'a>> {
        self.group.members().filter_map(move |member| {
            Some(StreamsMember {
                id: &member.id,
                epoch: member.epoch,
                profile: &member.profile,
                process: member.profile.process.as_ref()?,
                offsets: &member.task_offsets,
                member,
                topology: self.topology(),
            })
        })
    }

    pub(super) fn endpoints(self, image: &Image) -> Vec<EndpointPartitions> {
        if !self.group.roster.has_endpoints() {
            return Vec::new();
        }
        let entry = |member: StreamsMember<'_>| {
            let endpoint = member.process.endpoint.clone()?;
            let tasks = member.tasks();
            Some(EndpointPartitions {
                endpoint,
                active: member.inputs(&tasks.active, image),
                standby: member.inputs(&tasks.standby, image),
            })
        };
        self.members().filter_map(entry).collect()
    }
}

impl StreamsMember<'_> {
    /// The tasks that it may run.
    #[must_use]
    pub fn tasks(self) -> Tasks {
        Tasks::named(&self.member.assignment(), self.topology)
    }

    /// The tasks that it is to get.
    #[must_use]
    pub fn target(self) -> Tasks {
        Tasks::named(&self.member.target, self.topology)
    }

    /// The partitions that its active tasks read.
    pub(crate) fn active_partitions(self, image: &Image) -> Assignment {
        let inputs = self.inputs(&self.tasks().active, image).into_iter();
        (inputs.filter_map(|(name, partitions)| Some((image.topic(&name)?.id, partitions)))).collect()
    }

    /// The partitions that `tasks` read, by topic. An input may have fewer partitions than there are tasks.
    fn inputs(self, tasks: &TaskIds, image: &Image) -> BTreeMap<String, Vec<i32>> {
        let mut inputs = BTreeMap::new();
        for (id, partitions) in tasks {
            let index = self.topology.index_of(id).expect("the tasks are of this topology");
            for topic in (self.topology.subtopologies()[index].inputs()).filter_map(|name| image.topic(name)) {
                let existing = partitions.partition_point(|p| (p.unsigned_abs() as usize) < topic.partitions.len());
                if existing > 0 {
                    inputs.insert(topic.name.clone(), partitions[..existing].to_vec());
                }
            }
        }
        inputs
    }
}
