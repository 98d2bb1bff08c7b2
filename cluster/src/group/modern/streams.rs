//! What a streams group (KIP-1071) adds to the heartbeats of a consumer group: its topology, the
//! statuses, and the endpoints of interactive queries.
//!
//! # Invariants
//!
//! - The first join fixes the topology.
//! - A member gets an active task only while no other member holds it. It gets a task in either role
//!   only while no other member of its process holds that task.
//! - A member is asked to give up tasks only after it has listed those that it was given.
//! - A target that is computed while the topics are not ready has no tasks.

use std::sync::Arc;

use super::{
    Assignment, ChangeContext, EndpointPartitions, Environment, GroupType, Heartbeat, HeartbeatResponse, LONG_AGO,
    MemberStatus, MemoryNeed, ModernGroup, ModernMember, StreamsError, StreamsGroup, StreamsHeartbeat, StreamsResponse,
    member::{AWAY, partitions_of},
};
use crate::{
    group::{
        GroupError,
        settings::StreamsSettings,
        streams::{
            Layout, NotReady, Tasks, Topology,
            tasks::{Role, subtopology_of},
        },
    },
    metadata::Image,
};

/// Time between two attempts to create internal topics, ms.
const CREATION_PAUSE_MS: i64 = 900;
/// Characters of a failed creation's reason, or of an unknown id, that a response repeats.
const SHOWN_CHARS_MAX: usize = 1_000;

/// The state of a streams group beside its members and its topology. None of it is stored.
#[derive(Clone, Debug)]
pub(super) struct StreamsState {
    pub(super) settings: Arc<StreamsSettings>,
    /// As of the last look at the topics.
    pub(super) layout: Arc<Layout>,
    /// No target is computed before this time, ms.
    pub(super) delayed_until_ms: i64,
    /// A member has asked all to stop. That holds until all have left.
    is_shutting_down: bool,
    next_creation_ms: i64,
    creation_failure: Option<String>,
    /// Added to the roster's count of changes for the epoch of the endpoints. It comes from the clock,
    /// so that an epoch of an earlier coordinator is unlikely to return.
    endpoints_base: i32,
    /// The endpoints that were last sent, which all members need, and their epoch.
    endpoints: Option<Arc<[EndpointPartitions]>>,
    endpoints_epoch: i32,
}

impl StreamsState {
    pub(super) fn new(now: i64) -> Self {
        Self {
            settings: Arc::default(),
            layout: Arc::default(),
            delayed_until_ms: LONG_AGO,
            is_shutting_down: false,
            next_creation_ms: LONG_AGO,
            creation_failure: None,
            endpoints_base: now as i32,
            endpoints: None,
            endpoints_epoch: 0,
        }
    }

    /// Why the group assigns no tasks, if it does not.
    pub(super) fn readiness(&self) -> Option<MemberStatus> {
        let not_ready = self.layout.not_ready()?.clone();
        Some(match self.creation_failure.clone() {
            Some(reason) => MemberStatus::CreationFailed {
                missing: not_ready,
                reason,
            },
            None => MemberStatus::NotReady(not_ready),
        })
    }

    fn lacks_internal_topics(&self) -> bool {
        matches!(self.layout.not_ready(), Some(NotReady::MissingInternal { .. }))
    }

    /// Active and standby tasks of the next target, at most.
    pub(super) fn tasks_max(&self, topology: &Topology, members: usize) -> usize {
        let standbys = self.settings.standbys.min(members.saturating_sub(1));
        let counts = self.layout.task_counts().iter().zip(topology.subtopologies());
        let copies = |has_state: bool| 1 + standbys * usize::from(has_state);
        counts
            .map(|(count, one)| count.unsigned_abs() as usize * copies(!one.changelogs.is_empty()))
            .sum()
    }
}

impl ModernGroup {
    pub(crate) fn new_streams(id: &str, topology: Arc<Topology>, incarnation: u64, now: i64) -> Self {
        let mut group = Self::new(id, GroupType::Streams, incarnation, now);
        group.keys.set_topology(topology);
        group
    }

    fn streams_state(&mut self) -> &mut StreamsState {
        self.streams.as_mut().expect("it is a streams group")
    }

    pub(crate) fn set_streams_settings(&mut self, settings: &Arc<StreamsSettings>) {
        if let Some(streams) = &mut self.streams
            && !Arc::ptr_eq(&streams.settings, settings)
        {
            streams.settings = Arc::clone(settings);
            // The standbys and the tags count towards the hash of the topics.
            self.planning.seen = None;
        }
    }

    /// Brings the layout of a streams group up to date.
    pub(super) fn follow_topology(&mut self, image: &Image) {
        let Some(streams) = &mut self.streams else { return };
        let layout = Layout::of(self.keys.topology(), image);
        if layout != *streams.layout {
            streams.layout = Arc::new(layout);
            streams.creation_failure = None;
            streams.endpoints_base = streams.endpoints_base.wrapping_add(1);
        }
    }

    /// Whether the members' targets lack an active task of the layout.
    pub(super) fn lacks_tasks(&self, layout: &Layout) -> bool {
        let targets = self.members().flat_map(|member| member.target.iter());
        let active = targets.filter(|(key, _)| Role::of(key) == Role::Active);
        active.map(|(_, partitions)| partitions.len()).sum::<usize>() != layout.tasks()
    }

    pub(crate) fn streams_creation_failed(&mut self, reason: &str) {
        if let Some(streams) = self.streams.as_mut().filter(|s| s.lacks_internal_topics()) {
            streams.creation_failure = Some(reason.chars().take(SHOWN_CHARS_MAX).collect());
            // The next heartbeat may come from a member with the right that this one lacks.
            streams.next_creation_ms -= CREATION_PAUSE_MS / 2;
        }
    }

    /// As [`quick_heartbeat`](Self::quick_heartbeat).
    pub(crate) fn quick_streams_heartbeat(
        &mut self,
        environment: &Environment,
        heartbeat: &StreamsHeartbeat,
        now: i64,
    ) -> Option<StreamsResponse> {
        self.set_streams_settings(&heartbeat.settings);
        let with_tasks = self
            .with_owned_tasks(heartbeat)
            .ok()
            .filter(|_| !heartbeat.has_news())?;
        let response = self.quick_heartbeat(environment, &with_tasks, now)?;
        Some(self.respond_to_streams(&environment.image, heartbeat, &response, now))
    }

    /// Handles any heartbeat that has passed its own checks. After an error the group is unchanged.
    pub(crate) fn streams_heartbeat(
        &mut self,
        context: &mut ChangeContext<'_>,
        heartbeat: &StreamsHeartbeat,
    ) -> Result<StreamsResponse, StreamsError> {
        self.set_streams_settings(&heartbeat.settings);
        let id = &heartbeat.member.member_id;
        if heartbeat.member.member_epoch < 0 {
            let left = self.leave(context, &heartbeat.member)?;
            self.note_shutdown(heartbeat);
            self.end_shutdown_if_due();
            return Ok(StreamsResponse {
                member_epoch: left.member_epoch,
                ..StreamsResponse::default()
            });
        }
        let fixed = self.keys.topology();
        if (heartbeat.topology.as_deref()).is_some_and(|sent| sent.epoch() >= fixed.epoch() && sent != fixed) {
            return Err(StreamsError::OtherTopology);
        }
        let with_tasks = self.with_owned_tasks(heartbeat)?;
        let before = self.member(id).filter(|_| heartbeat.topology.is_none());
        let process = heartbeat.process(before.and_then(|member| member.profile.process.as_deref()));
        let offsets = heartbeat.task_offsets(before.map(|member| &member.task_offsets));
        let more = (offsets.bytes()).saturating_sub(before.map_or(0, |member| member.task_offsets.bytes()));
        if !(context.has_room)(MemoryNeed::Growth, more) {
            return Err(GroupError::NoRoom.into());
        }
        let is_first = self.is_empty();
        let owned = with_tasks.owned_partitions();
        self.accept(context, &with_tasks, owned.as_ref(), Some(Arc::new(process)))?;
        self.roster.set_task_offsets(id, offsets);
        self.note_shutdown(heartbeat);
        if is_first {
            self.streams_state().delayed_until_ms = context.now + i64::from(heartbeat.settings.initial_delay_ms);
        }
        let response = self.advance_member(context, &with_tasks, owned.as_ref());
        Ok(self.respond_to_streams(&context.environment.image, heartbeat, &response, context.now))
    }

    fn note_shutdown(&mut self, heartbeat: &StreamsHeartbeat) {
        if heartbeat.shuts_down && !self.is_empty() && !self.streams_state().is_shutting_down {
            self.streams_state().is_shutting_down = true;
            let group = self.keys.group();
            let member = &heartbeat.member.member_id;
            tracing::warn!(group, member, "a member has asked its whole application to stop");
        }
    }

    /// Ends a shutdown once no member runs. Static members that return would otherwise be stopped again, and
    /// would keep the group from ever becoming empty.
    pub(super) fn end_shutdown_if_due(&mut self) {
        if let Some(streams) = self.streams.as_mut().filter(|streams| streams.is_shutting_down) {
            streams.is_shutting_down = self.roster.iter().any(|member| member.epoch != AWAY);
        }
    }

    /// The heartbeat as one of a consumer group, whose partitions are the member's tasks.
    fn with_owned_tasks(&self, heartbeat: &StreamsHeartbeat) -> Result<Heartbeat, StreamsError> {
        let owned = heartbeat.owned.as_ref();
        let sender = self.member(&heartbeat.member.member_id);
        Ok(Heartbeat {
            owned: owned.map(|tasks| self.keyed_tasks(tasks, sender)).transpose()?,
            settings: Arc::clone(&self.settings),
            ..heartbeat.member.clone()
        })
    }

    fn keyed_tasks(&self, tasks: &Tasks, sender: Option<&ModernMember>) -> Result<Assignment, StreamsError> {
        let unknown = |id: &str| StreamsError::UnknownTask {
            subtopology: id.chars().take(SHOWN_CHARS_MAX).collect(),
        };
        let topology = self.keys.topology();
        let keyed = tasks.keyed(topology).map_err(unknown)?;
        let counts = self.streams.as_ref().map_or(&[][..], |s| s.layout.task_counts());
        // A member may still run the tasks of a deleted source that had more partitions.
        let is_unknown = |task: &(uuid::Uuid, i32)| {
            let is_beyond = counts
                .get(subtopology_of(&task.0))
                .is_some_and(|count| task.1 >= *count);
            task.1 < 0 || is_beyond && sender.is_some_and(|member| !member.holds_in_any_role(task))
        };
        let first_unknown = partitions_of(&keyed).find(is_unknown);
        match first_unknown {
            Some((key, _)) => Err(unknown(&topology.of_key(&key).id)),
            None => Ok(keyed),
        }
    }

    fn respond_to_streams(
        &mut self,
        image: &Image,
        heartbeat: &StreamsHeartbeat,
        response: &HeartbeatResponse,
        now: i64,
    ) -> StreamsResponse {
        let statuses = self.statuses(&response.member_id, now);
        let streams = self.streams.as_mut().expect("it is a streams group");
        let topology = self.keys.topology();
        // A member with a stale topology would lend its rights to topics that it has not named.
        let is_stale = statuses.iter().any(|s| matches!(s, MemberStatus::StaleTopology { .. }));
        let mut to_create = Vec::new();
        if streams.lacks_internal_topics() && now >= streams.next_creation_ms && !is_stale {
            streams.next_creation_ms = now + CREATION_PAUSE_MS;
            to_create = streams.layout.missing(topology);
        }
        // A client gives up on a missing source after two intervals.
        let interval_ms = match streams.layout.not_ready() {
            Some(NotReady::MissingSources { .. }) => streams.settings.heartbeat_interval_ms,
            _ => response.interval_ms,
        };
        let endpoints_epoch = streams.endpoints_base.wrapping_add(self.roster.endpoint_changes()) & i32::MAX;
        if std::mem::replace(&mut streams.endpoints_epoch, endpoints_epoch) != endpoints_epoch {
            streams.endpoints = None;
        }
        // The first response of each coordinator has an assignment.
        let lacks_endpoints = heartbeat.endpoints_epoch != endpoints_epoch || response.assignment.is_some();
        StreamsResponse {
            member_epoch: response.member_epoch,
            interval_ms,
            statuses,
            tasks: (response.assignment.as_ref()).map(|assignment| Tasks::named(assignment, topology)),
            endpoints_epoch,
            endpoints: lacks_endpoints.then(|| self.endpoints(image)),
            to_create,
        }
    }

    fn endpoints(&mut self, image: &Image) -> Arc<[EndpointPartitions]> {
        let known = self.streams_state().endpoints.take();
        let group = StreamsGroup::of(self).expect("it is a streams group");
        let endpoints = known.unwrap_or_else(|| group.endpoints(image).into());
        Arc::clone(self.streams_state().endpoints.insert(endpoints))
    }

    fn statuses(&self, id: &str, now: i64) -> Vec<MemberStatus> {
        let streams = self.streams.as_ref().expect("it is a streams group");
        let member = self.member(id).expect("it has a response");
        let process = member.profile.process.as_ref().expect("its group is a streams group");
        let mut statuses = Vec::new();
        if process.topology_epoch < self.keys.topology().epoch() {
            statuses.push(MemberStatus::StaleTopology {
                member: process.topology_epoch,
                group: self.keys.topology().epoch(),
            });
        }
        // A client without this status takes an empty assignment for final, and reports that it is running.
        let is_delayed =
            self.epoch > self.assignment_epoch && (now < streams.delayed_until_ms || member.target.is_empty());
        statuses.extend(
            streams
                .readiness()
                .or(is_delayed.then_some(MemberStatus::AssignmentDelayed)),
        );
        statuses.extend(streams.is_shutting_down.then_some(MemberStatus::Shutdown));
        let required = streams.settings.required_tags.iter();
        let tags = Vec::from_iter(required.filter(|tag| !process.tags.contains_key(*tag)).cloned());
        if !tags.is_empty() {
            statuses.push(MemberStatus::MissingTags { tags });
        }
        statuses
    }
}
