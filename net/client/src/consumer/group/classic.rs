//! Membership in the classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! Joins have a connection of their own, because the coordinator holds them until all members have
//! joined.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, SyncGroupResponse,
        join_group::JoinGroupRequestProtocol, leave_group::MemberIdentity,
    },
};

use super::{
    coordinator::{Coordinator, Sent, is_elsewhere},
    identity::{GroupMetadata, NO_GENERATION},
    leader::Leader,
    membership::{Interest, Membership, MembershipChange, PATIENCE, Retries},
};
use crate::{
    assignors::{self, Assignor, Partitions, Subscription},
    consumer::{
        config::{ConsumerConfig, as_ms},
        position::TopicPartition,
        reads::Reads,
    },
    error::Error,
    network::{Expect, Lane, Network, RequestId, Response},
};

const PROTOCOL_TYPE: ByteString = ByteString::from_static("consumer");
const JOIN_VERSION: i16 = 9;
const SYNC_VERSION: i16 = 5;
const HEARTBEAT_VERSION: i16 = 4;
const LEAVE_VERSION: i16 = 5;
/// A join lasts as long as the slowest member may take, which is unknown. Probes end it earlier if the
/// coordinator is gone.
const JOIN_WAIT: Duration = Duration::from_secs(24 * 3600);
/// Time between probes, and how long one may take.
const PROBE: Duration = PATIENCE;

enum ClassicState {
    /// No rebalance has ended since the last attempt to join.
    Unjoined,
    Joining(Sent),
    /// Joined, with the name of the chosen assignor. SyncGroup is not sent yet.
    Joined(Option<ByteString>),
    Syncing(Sent),
    Stable,
    /// Another consumer has this instance id.
    Fenced,
}

/// The check that the coordinator is still there during a rebalance. It is a heartbeat on a new
/// connection, since a network that drops packets leaves the old ones open.
struct Probe {
    /// When the probe starts. Its response must arrive within [`PROBE`].
    at: Instant,
    has_started: bool,
    sent: Option<Sent>,
}

pub(super) struct Classic {
    coordinator: Coordinator,
    config: ConsumerConfig,
    /// The member id is empty until the coordinator gives one.
    identity: GroupMetadata,
    topics: BTreeSet<ByteString>,
    state: ClassicState,
    wants_join: bool,
    leader: Option<Leader>,
    /// The generation in which the member got its partitions.
    assigned_in: i32,
    heartbeat: Option<Sent>,
    /// Whether a heartbeat waits for its connection.
    is_heartbeat_due: bool,
    /// When the next heartbeat is due, or when the current one is given up.
    heartbeat_at: Instant,
    probe: Option<Probe>,
    /// When the broker last responded as the group's coordinator.
    answered_at: Instant,
    retries: Retries,
    /// The member id that is to leave, the deadline for leaving, and the request.
    leaving: Option<(ByteString, Instant, Option<RequestId>)>,
    changes: Vec<MembershipChange>,
}

impl Classic {
    pub(super) fn new(coordinator: Coordinator, config: ConsumerConfig, now: Instant) -> Self {
        Self {
            identity: GroupMetadata::new(coordinator.group.clone(), NO_GENERATION, "", config.instance_id.clone()),
            coordinator,
            config,
            topics: BTreeSet::new(),
            state: ClassicState::Unjoined,
            wants_join: false,
            leader: None,
            assigned_in: NO_GENERATION,
            heartbeat: None,
            is_heartbeat_due: false,
            heartbeat_at: now,
            probe: None,
            answered_at: now,
            retries: Retries::default(),
            leaving: None,
            changes: Vec::new(),
        }
    }

    /// When the coordinator expires the member if it gets no heartbeat. The timeout is suspended
    /// during a join.
    fn session_end(&self) -> Option<Instant> {
        let runs =
            self.assigned_in != NO_GENERATION && matches!(self.state, ClassicState::Unjoined | ClassicState::Stable);
        runs.then(|| self.answered_at + self.config.session_timeout)
    }

    fn resign(&mut self, network: &mut Network, reads: &Reads) {
        if let Some(leader) = self.leader.take() {
            leader.resign(network, reads);
        }
    }

    fn send_sync(&mut self, network: &mut Network) -> Result<(), Error> {
        let ClassicState::Joined(protocol_name) = &self.state else {
            return Ok(());
        };
        let Some(route) = self.coordinator.route(network, Lane::Join)? else {
            return Ok(());
        };
        let assigned = (self.leader.as_mut()).map_or(Ok(Some(Vec::new())), |leader| leader.assign(network));
        let Some(assignments) = assigned? else {
            return Ok(());
        };
        let how = (SYNC_VERSION, Expect::ResponseAfter(JOIN_WAIT));
        let sent = Coordinator::send(network, route, how, |_| SyncGroupRequest {
            group_id: self.coordinator.group.clone(),
            generation_id: self.identity.generation,
            member_id: self.identity.member_id.clone(),
            group_instance_id: self.identity.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE),
            protocol_name: protocol_name.clone(),
            assignments,
        })?;
        self.state = ClassicState::Syncing(sent);
        Ok(())
    }

    fn heartbeat_on(&self, network: &mut Network, lane: Lane) -> Result<Option<Sent>, Error> {
        let build = |_| HeartbeatRequest {
            group_id: self.coordinator.group.clone(),
            generation_id: self.identity.generation,
            member_id: self.identity.member_id.clone(),
            // Without its member id, a static member would be mistaken for another member with its
            // instance id.
            group_instance_id: self.identity.instance_id.clone().filter(|_| lane != Lane::Probe),
        };
        let route = self.coordinator.route(network, lane)?;
        (route.map(|route| Coordinator::send(network, route, (HEARTBEAT_VERSION, Expect::Response), build))).transpose()
    }

    fn send_heartbeat(&mut self, now: Instant, network: &mut Network) -> Result<(), Error> {
        let patience = PATIENCE.min(self.config.session_timeout / 3);
        if now >= self.heartbeat_at {
            // Either a heartbeat is due, or the last one has found no connection or no response in
            // time.
            if self.is_heartbeat_due {
                self.coordinator.forget(network);
            }
            if let Some(sent) = self.heartbeat.take() {
                self.coordinator.forget(network);
                network.disconnect(sent.route);
            }
            (self.is_heartbeat_due, self.heartbeat_at) = (true, now + patience);
        }
        if self.is_heartbeat_due
            && let Some(sent) = self.heartbeat_on(network, Lane::Coordinator)?
        {
            (self.is_heartbeat_due, self.heartbeat, self.heartbeat_at) = (false, Some(sent), now + patience);
        }
        Ok(())
    }

    fn plan_probe(&mut self, now: Instant) {
        self.probe = Some(Probe {
            at: now + PROBE,
            has_started: false,
            sent: None,
        });
    }

    fn send_probe(&mut self, now: Instant, network: &mut Network) -> Result<(), Error> {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.at <= now) else {
            return Ok(());
        };
        if !std::mem::replace(&mut probe.has_started, true) {
            probe.at = now;
            self.coordinator.forget(network);
        }
        if probe.at + PROBE <= now {
            let cause = network.last_failure().cloned().map(Box::new);
            let operation = "waiting for the group's coordinator";
            return Err(Error::TimedOut { operation, cause });
        }
        if probe.sent.is_none()
            && let Some(sent) = self.heartbeat_on(network, Lane::Probe)?
        {
            self.probe.as_mut().expect("it was just seen").sent = Some(sent);
            if matches!(self.state, ClassicState::Joining(join) | ClassicState::Syncing(join)
                if join.route.broker != sent.route.broker)
            {
                let about = format!("group {}", self.coordinator.group);
                return Err(Error::broker(ResponseError::NotCoordinator.code(), about, None));
            }
        }
        Ok(())
    }

    fn joined(&mut self, now: Instant, network: &mut Network, response: JoinGroupResponse) -> Result<(), Error> {
        if response.error_code == ResponseError::MemberIdRequired.code() {
            (self.identity.member_id, self.answered_at) = (response.member_id, now);
            self.end_rebalance(network);
            return Ok(());
        }
        if !self.check(now, network, response.error_code)? {
            return Ok(());
        }
        (self.identity.member_id, self.identity.generation) = (response.member_id.clone(), response.generation_id);
        self.state = ClassicState::Joined(response.protocol_name.clone());
        if response.leader == response.member_id {
            self.leader = Some(Leader::new(network, response).map_err(|reason| self.unreadable(reason))?);
        }
        Ok(())
    }

    fn synced(&mut self, now: Instant, network: &mut Network, response: SyncGroupResponse) -> Result<(), Error> {
        if !self.check(now, network, response.error_code)? {
            return Ok(());
        }
        let share = assignors::read_assignment(response.assignment);
        let share = share.ok_or_else(|| self.unreadable("this member's assignment cannot be read"))?;
        let mut partitions = BTreeSet::new();
        // Other topics can only be there if the subscription has changed, and then another join follows.
        for (topic, indexes) in share.iter().filter(|(topic, _)| self.topics.contains(*topic)) {
            partitions.extend(indexes.iter().map(|index| TopicPartition::new(topic.clone(), *index)));
        }
        self.end_probe(network);
        (self.state, self.assigned_in) = (ClassicState::Stable, self.identity.generation);
        (self.is_heartbeat_due, self.heartbeat_at) = (false, now + self.config.heartbeat_interval);
        self.retries.succeed();
        self.changes.push(MembershipChange::Assigned(partitions));
        Ok(())
    }

    fn unreadable(&self, reason: &str) -> Error {
        let about = format!("group {}", self.coordinator.group);
        Error::broker(ResponseError::InconsistentGroupProtocol.code(), about, Some(reason))
    }

    /// Acts on the coordinator's error code. False if the member has to join again.
    fn check(&mut self, now: Instant, network: &mut Network, code: i16) -> Result<bool, Error> {
        match ResponseError::from_code(code) {
            _ if code == 0 => {}
            Some(ResponseError::RebalanceInProgress) if self.is_stable() => self.wants_join = true,
            Some(ResponseError::RebalanceInProgress) => self.end_rebalance(network),
            Some(ResponseError::IllegalGeneration) => self.lose(network),
            // A group without members and offsets is forgotten after a while.
            Some(ResponseError::UnknownMemberId | ResponseError::GroupIdNotFound) => {
                self.lose(network);
                self.identity.member_id = ByteString::new();
            }
            Some(ResponseError::FencedInstanceId) => {
                self.lose(network);
                self.state = ClassicState::Fenced;
            }
            _ => return Err(self.coordinator.refusal(network, code)),
        }
        self.answered_at = now;
        Ok(code == 0)
    }

    /// Handles a failed request. A stable member stays until its session ends, and others join
    /// again.
    fn fail(&mut self, network: &mut Network, error: Error) {
        if !self.is_stable() {
            if self.probe.as_ref().is_some_and(|probe| probe.has_started) {
                self.coordinator.forget(network);
            }
            self.end_rebalance(network);
        }
        let retry_at = self.retries.fail(network, error.clone());
        if !error.is_retriable() {
            self.changes.push(MembershipChange::Failed(error));
            (self.is_heartbeat_due, self.heartbeat_at) = (false, retry_at);
        }
    }

    /// Gives up the join in progress, if any, and wants another.
    fn end_rebalance(&mut self, network: &mut Network) {
        if let ClassicState::Joining(sent) | ClassicState::Syncing(sent) = self.state {
            network.disconnect(sent.route);
        }
        self.end_probe(network);
        if !matches!(self.state, ClassicState::Fenced) {
            (self.state, self.wants_join, self.heartbeat) = (ClassicState::Unjoined, true, None);
        }
    }

    fn end_probe(&mut self, network: &mut Network) {
        if let Some(sent) = self.probe.take().and_then(|probe| probe.sent) {
            network.disconnect(sent.route);
        }
    }

    fn lose(&mut self, network: &mut Network) {
        self.end_rebalance(network);
        (self.identity.generation, self.assigned_in) = (NO_GENERATION, NO_GENERATION);
        self.changes.push(MembershipChange::Lost);
    }

    /// If the request fails, the coordinator notices the missing heartbeats.
    fn send_leave(&mut self, now: Instant, network: &mut Network) {
        self.leaving.take_if(|(_, until, _)| *until <= now);
        let Some((member_id, _, sent @ None)) = &mut self.leaving else {
            return;
        };
        let Some(route) = self.coordinator.route(network, Lane::Coordinator).transpose() else {
            return;
        };
        let build = |version| {
            let mut request = LeaveGroupRequest {
                group_id: self.coordinator.group.clone(),
                ..LeaveGroupRequest::default()
            };
            match version {
                ..3 => request.member_id = member_id.clone(),
                _ => request.members.push(MemberIdentity {
                    member_id: member_id.clone(),
                    ..MemberIdentity::default()
                }),
            }
            request
        };
        match route.and_then(|route| Coordinator::send(network, route, (LEAVE_VERSION, Expect::Response), build)) {
            Ok(request) => *sent = Some(request.id),
            Err(_) => self.leaving = None,
        }
    }
}

impl Membership for Classic {
    fn identity(&self) -> &GroupMetadata {
        &self.identity
    }

    fn subscribe(&mut self, Interest { topics, .. }: Interest) {
        self.wants_join |= topics != self.topics;
        self.topics = topics;
    }

    fn has_topics(&self) -> bool {
        !self.topics.is_empty()
    }

    fn is_stable(&self) -> bool {
        matches!(self.state, ClassicState::Stable)
    }

    fn is_known(&self) -> bool {
        !self.identity.member_id.is_empty()
    }

    fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    fn is_fenced(&self) -> bool {
        matches!(self.state, ClassicState::Fenced)
    }

    fn silence(&self, since: Instant) -> (Instant, Option<&Error>) {
        let interval = if self.probe.is_some() { PROBE } else { Duration::ZERO };
        (since.max(self.answered_at) + interval, self.retries.failure.as_ref())
    }

    fn take_changes(&mut self) -> Vec<MembershipChange> {
        std::mem::take(&mut self.changes)
    }

    fn deadline(&self) -> Option<Instant> {
        let probe = (self.probe.as_ref()).map(|probe| probe.at + PROBE * u32::from(probe.has_started));
        let leave = self.leaving.as_ref().map(|(_, until, _)| *until);
        let heartbeat = self.is_stable().then_some(self.heartbeat_at);
        [probe, leave, heartbeat, self.session_end(), self.retries.until]
            .into_iter()
            .flatten()
            .min()
    }

    fn advance(&mut self, now: Instant, network: &mut Network, reads: &Reads) {
        self.retries.advance(now);
        if self.session_end().is_some_and(|end| end <= now) {
            self.lose(network);
        }
        self.send_leave(now, network);
        let sent = match self.state {
            ClassicState::Stable => {
                self.wants_join |= self.leader.as_mut().is_some_and(|leader| leader.is_outdated(network));
                self.send_heartbeat(now, network)
            }
            ClassicState::Joined(_) => self.send_sync(network),
            ClassicState::Joining(_) | ClassicState::Syncing(_) => Ok(()),
            ClassicState::Unjoined | ClassicState::Fenced => return self.resign(network, reads),
        };
        if let Err(error) = sent.and_then(|()| self.send_probe(now, network)) {
            self.fail(network, error);
        }
    }

    fn handle(&mut self, now: Instant, network: &mut Network, id: RequestId, response: &Result<Response, Error>) {
        let is_it = |sent: &Sent| sent.id == id;
        let handled = if self.heartbeat.take_if(|sent| is_it(sent)).is_some() {
            self.heartbeat_at = now + self.config.heartbeat_interval;
            let decoded = self.coordinator.decode::<HeartbeatRequest>(network, response);
            decoded.and_then(|response| self.check(now, network, response.error_code).map(|_| ()))
        } else if matches!(&self.state, ClassicState::Joining(sent) if is_it(sent)) {
            self.state = ClassicState::Unjoined;
            let decoded = self.coordinator.decode::<JoinGroupRequest>(network, response);
            decoded.and_then(|response| self.joined(now, network, response))
        } else if matches!(&self.state, ClassicState::Syncing(sent) if is_it(sent)) {
            self.state = ClassicState::Unjoined;
            let decoded = self.coordinator.decode::<SyncGroupRequest>(network, response);
            decoded.and_then(|response| self.synced(now, network, response))
        } else if self
            .probe
            .as_ref()
            .is_some_and(|probe| probe.sent.as_ref().is_some_and(is_it))
        {
            self.end_probe(network);
            self.plan_probe(now);
            // Any other code will do: the coordinator may not know this member yet.
            (self.coordinator.decode::<HeartbeatRequest>(network, response)).and_then(|response| {
                if is_elsewhere(response.error_code) {
                    return Err(self.coordinator.refusal(network, response.error_code));
                }
                self.answered_at = now;
                Ok(())
            })
        } else {
            self.leaving.take_if(|(_, _, sent)| *sent == Some(id));
            Ok(())
        };
        if let Err(error) = handled {
            self.fail(network, error);
        }
    }

    fn note_refused_commit(&mut self, now: Instant, network: &mut Network, code: i16) {
        _ = self.check(now, network, code);
    }

    fn is_about_to_join(&self) -> bool {
        self.wants_join && matches!(self.state, ClassicState::Unjoined | ClassicState::Stable)
    }

    /// KIP-429. If the group can choose an eager assignor, that assignor would give the partition
    /// to another member at once.
    fn may_keep(&self, key: &TopicPartition) -> bool {
        self.topics.contains(&key.topic) && self.config.assignors.iter().all(|a| *a == Assignor::CooperativeSticky)
    }

    /// Joins if the coordinator is ready, and claims the partitions that are still read.
    fn join(&mut self, now: Instant, network: &mut Network, reads: &Reads) {
        if self.retries.is_paused() {
            return;
        }
        let Some(route) = self.coordinator.route(network, Lane::Join).transpose() else {
            return;
        };
        let mut owned = Partitions::new();
        for key in reads.assignment() {
            owned.entry(key.topic.clone()).or_default().insert(key.partition);
        }
        let metadata = assignors::encode_subscription(&Subscription {
            topics: self.topics.clone(),
            owned,
            generation: self.assigned_in,
        });
        let protocols = self.config.assignors.iter().map(|assignor| JoinGroupRequestProtocol {
            name: ByteString::from_static(assignor.name()),
            metadata: metadata.clone(),
        });
        let build = |_| JoinGroupRequest {
            group_id: self.coordinator.group.clone(),
            session_timeout_ms: as_ms(self.config.session_timeout),
            rebalance_timeout_ms: as_ms(self.config.rebalance_timeout.unwrap_or(self.config.max_poll_interval)),
            member_id: self.identity.member_id.clone(),
            group_instance_id: self.identity.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE,
            protocols: protocols.collect(),
            reason: None,
        };
        let how = (JOIN_VERSION, Expect::ResponseAfter(JOIN_WAIT));
        match route.and_then(|route| Coordinator::send(network, route, how, build)) {
            Ok(sent) => {
                self.resign(network, reads);
                (self.state, self.wants_join, self.heartbeat) = (ClassicState::Joining(sent), false, None);
                self.plan_probe(now);
            }
            Err(error) => self.fail(network, error),
        }
    }

    /// The revoked partitions reach their next owner in a second rebalance (KIP-429).
    fn note_revocation(&mut self) {
        self.wants_join = true;
    }

    /// A static member sends no LeaveGroup, and only stops its heartbeats.
    fn leave(&mut self, now: Instant, network: &mut Network) {
        self.lose(network);
        let member_id = std::mem::take(&mut self.identity.member_id);
        if !member_id.is_empty() && self.identity.instance_id.is_none() {
            self.leaving = Some((member_id, now + PATIENCE, None));
        }
    }
}
