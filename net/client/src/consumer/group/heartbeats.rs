//! Membership by heartbeats alone, as in consumer groups (KIP-848) and share groups (KIP-932).
//!
//! One request joins, renews, acknowledges and leaves. Its fields are sent only after a change or a
//! failure, and the coordinator then repeats the assignment, so a lost response costs nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_wire::kafka::{
    apis::Api,
    errors::ResponseError,
    messages::{ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, consumer_group_heartbeat::OwnedPartitions},
};
use uuid::Uuid;

use super::{
    coordinator::{Coordinator, Sent},
    identity::{GroupMetadata, NO_GENERATION},
    membership::{Interest, MembershipChange, PATIENCE, Retries},
};
use crate::{
    consumer::config::{ConsumerConfig, as_ms},
    error::Error,
    network::{Expect, Lane, Network, RequestId, Response, Route},
};

/// The version of both heartbeats. Version 0 of ConsumerGroupHeartbeat has no pattern.
const VERSION: i16 = 1;
/// The epochs that ask to join, to leave, and to keep a static member's place.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const PAUSE: i32 = -2;
/// The shortest heartbeat interval that a coordinator can ask for.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Partitions by topic id. No topic is empty.
pub(crate) type Assignment = BTreeMap<Uuid, BTreeSet<i32>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeartbeatState {
    Out,
    Joining,
    Member,
    /// Another consumer has this instance id.
    Fenced,
}

/// The state that only a member of a consumer group has.
struct Owner {
    assignor: Option<ByteString>,
    rebalance_timeout: Duration,
    session_timeout: Duration,
    /// Whether the coordinator may know a pattern, which only an empty one removes.
    had_pattern: bool,
}

/// A response to either heartbeat.
struct Reply {
    member_id: Option<ByteString>,
    epoch: i32,
    interval_ms: i32,
    assignment: Option<Assignment>,
}

struct Leaving {
    epoch: i32,
    until: Instant,
    request: Option<RequestId>,
}

pub(crate) struct Heartbeats {
    coordinator: Coordinator,
    /// `None` in a share group.
    owner: Option<Owner>,
    rack: Option<ByteString>,
    /// The generation is the member epoch. The member id stays for the consumer's life (KIP-1082).
    pub(crate) identity: GroupMetadata,
    interest: Interest,
    state: HeartbeatState,
    is_known: bool,
    /// The coordinator's latest assignment, and whether it has changed.
    target: Assignment,
    has_new_target: bool,
    /// What the consumer may still be reading.
    owned: Assignment,
    /// Whether the next heartbeat goes at once, with all fields.
    is_changed: bool,
    /// Whether the last heartbeat has its response, and no other has been sent since.
    is_current: bool,
    /// The request, and when it was sent.
    in_flight: Option<(Sent, Instant)>,
    due_at: Instant,
    /// When a heartbeat without a connection or a response is given up.
    give_up_at: Option<Instant>,
    /// When the last heartbeat that succeeded was sent. The coordinator's session starts no
    /// earlier.
    pub(super) renewed_at: Instant,
    pub(crate) retries: Retries,
    leaving: Option<Leaving>,
    changes: Vec<MembershipChange>,
}

impl Heartbeats {
    /// A member of a share group.
    pub(crate) fn sharing(network: &mut Network, group: ByteString, rack: Option<ByteString>) -> Self {
        Self {
            identity: GroupMetadata::new(group.clone(), NO_GENERATION, member_id(network), None),
            coordinator: Coordinator { group },
            owner: None,
            rack,
            interest: Interest::default(),
            state: HeartbeatState::Out,
            is_known: false,
            target: Assignment::new(),
            has_new_target: false,
            owned: Assignment::new(),
            is_changed: true,
            is_current: false,
            in_flight: None,
            due_at: network.now(),
            give_up_at: None,
            renewed_at: network.now(),
            retries: Retries::default(),
            leaving: None,
            changes: Vec::new(),
        }
    }

    /// A member of a consumer group.
    pub(super) fn owning(network: &mut Network, group: ByteString, config: &ConsumerConfig) -> Self {
        let mut member = Self::sharing(network, group, config.rack.clone());
        member.identity.instance_id.clone_from(&config.instance_id);
        member.owner = Some(Owner {
            assignor: config.server_assignor.clone(),
            rebalance_timeout: config.rebalance_timeout.unwrap_or(config.max_poll_interval),
            session_timeout: config.session_timeout,
            had_pattern: false,
        });
        member
    }

    pub(crate) fn subscribe(&mut self, interest: Interest) {
        self.is_changed |= interest != self.interest;
        if let Some(owner) = &mut self.owner {
            owner.had_pattern |= interest.pattern.is_some();
        }
        self.interest = interest;
    }

    pub(crate) fn interest(&self) -> &Interest {
        &self.interest
    }

    pub(crate) fn state(&self) -> HeartbeatState {
        self.state
    }

    /// Whether the coordinator may count it as a member.
    pub(crate) fn is_known(&self) -> bool {
        self.is_known
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    pub(crate) fn target(&self) -> &Assignment {
        &self.target
    }

    pub(crate) fn take_has_new_target(&mut self) -> bool {
        std::mem::take(&mut self.has_new_target)
    }

    /// Whether partitions of the target may be taken. A heartbeat whose outcome is unknown has said
    /// that the member lacks them, so the coordinator may have given them to another member.
    pub(super) fn is_current(&self) -> bool {
        self.is_current
    }

    /// Notes that the consumer has these partitions, too.
    pub(super) fn own_also(&mut self, taken: &Assignment) {
        for (topic_id, partitions) in taken {
            let owned = self.owned.entry(*topic_id).or_default();
            self.is_changed |= !partitions.is_subset(owned);
            owned.extend(partitions);
        }
    }

    /// Tells the coordinator that the consumer has no other partitions.
    pub(super) fn own_only(&mut self, taken: &Assignment) {
        self.owned.clone_from(taken);
        self.is_changed = true;
    }

    /// Makes the next heartbeat due.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.due_at = now;
    }

    pub(crate) fn take_changes(&mut self) -> Vec<MembershipChange> {
        std::mem::take(&mut self.changes)
    }

    pub(crate) fn join(&mut self) {
        (self.state, self.is_known, self.is_changed) = (HeartbeatState::Joining, true, true);
    }

    pub(crate) fn leave(&mut self, now: Instant) {
        self.lose();
        if std::mem::take(&mut self.is_known) {
            let comes_back = self.identity.instance_id.is_some() && !self.interest.is_empty();
            self.retries.succeed();
            self.leaving = Some(Leaving {
                epoch: if comes_back { PAUSE } else { LEAVE },
                until: now + PATIENCE,
                request: None,
            });
        }
    }

    fn lose(&mut self) {
        if self.state != HeartbeatState::Fenced {
            self.state = HeartbeatState::Out;
        }
        self.identity.generation = NO_GENERATION;
        self.target.clear();
        self.owned.clear();
        (self.has_new_target, self.is_current) = (true, false);
        (self.in_flight, self.give_up_at) = (None, None);
        self.changes.push(MembershipChange::Lost);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let is_idle = self.state == HeartbeatState::Member && self.give_up_at.is_none() && !self.retries.is_paused();
        let leave = self.leaving.as_ref().map(|leaving| leaving.until);
        let due = is_idle.then_some(self.due_at);
        [due, self.give_up_at, self.retries.until, self.session_end(), leave]
            .into_iter()
            .flatten()
            .min()
    }

    /// The time from which other members may own the partitions. A share group's members never own
    /// them exclusively.
    fn session_end(&self) -> Option<Instant> {
        let owner = self.owner.as_ref().filter(|_| self.state == HeartbeatState::Member)?;
        Some(self.renewed_at + owner.session_timeout)
    }

    /// At least three heartbeats fit into a session.
    fn within_session(&self, time: Duration) -> Duration {
        (self.owner.as_ref()).map_or(time, |owner| time.min(owner.session_timeout / 3))
    }

    pub(crate) fn advance(&mut self, now: Instant, network: &mut Network) {
        self.retries.advance(now);
        if self.session_end().is_some_and(|end| end <= now) {
            self.lose();
        }
        self.send_leave(now, network);
        if self.leaving.is_none()
            && matches!(self.state, HeartbeatState::Joining | HeartbeatState::Member)
            && let Err(error) = self.send_heartbeat(now, network)
        {
            self.fail(network, error);
        }
    }

    fn send_heartbeat(&mut self, now: Instant, network: &mut Network) -> Result<(), Error> {
        if self.give_up_at.take_if(|at| *at <= now).is_some() {
            self.coordinator.forget(network);
            if let Some((sent, _)) = self.in_flight.take() {
                network.disconnect(sent.route);
            }
            self.is_changed = true;
        }
        if self.in_flight.is_some() || self.retries.is_paused() || (now < self.due_at && !self.is_changed) {
            return Ok(());
        }
        let give_up_at = now + self.within_session(PATIENCE);
        self.give_up_at.get_or_insert(give_up_at);
        if let Some(route) = self.coordinator.route(network, Lane::Coordinator)? {
            let sent = self.send(network, route, self.identity.generation.max(JOIN), self.is_changed)?;
            (self.in_flight, self.give_up_at) = (Some((sent, now)), Some(give_up_at));
            (self.is_changed, self.is_current) = (false, false);
        }
        Ok(())
    }

    /// If the request fails, the coordinator notices the missing heartbeats.
    fn send_leave(&mut self, now: Instant, network: &mut Network) {
        let Some(mut leaving) = self.leaving.take().filter(|leaving| now < leaving.until) else {
            return;
        };
        if leaving.request.is_none()
            && !self.retries.is_paused()
            && let Some(route) = self.coordinator.route(network, Lane::Coordinator).transpose()
        {
            match route.and_then(|route| self.send(network, route, leaving.epoch, false)) {
                Ok(sent) => leaving.request = Some(sent.id),
                Err(_) => return,
            }
        }
        self.leaving = Some(leaving);
    }

    fn send(&self, network: &mut Network, route: Route, epoch: i32, is_full: bool) -> Result<Sent, Error> {
        let how = (VERSION, Expect::Response);
        let (group_id, member_id) = (self.identity.group_id.clone(), self.identity.member_id.clone());
        let rack_id = self.rack.clone().filter(|_| is_full);
        let subscribed_topic_names = is_full.then(|| self.interest.topics.iter().cloned().collect());
        let Some(owner) = &self.owner else {
            return Coordinator::send(network, route, how, |_| ShareGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch: epoch,
                rack_id,
                subscribed_topic_names,
            });
        };
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id,
            member_id,
            member_epoch: epoch,
            instance_id: self.identity.instance_id.clone(),
            rack_id,
            subscribed_topic_names,
            ..Default::default()
        };
        if is_full {
            let owned = self.owned.iter().map(|(topic_id, partitions)| OwnedPartitions {
                topic_id: *topic_id,
                partitions: partitions.iter().copied().collect(),
            });
            request.topic_partitions = Some(owned.collect());
            request.rebalance_timeout_ms = as_ms(owner.rebalance_timeout);
            request.server_assignor.clone_from(&owner.assignor);
            request.subscribed_topic_regex =
                (owner.had_pattern).then(|| self.interest.pattern.clone().unwrap_or_default());
        }
        if self.interest.pattern.is_some()
            && network.version::<ConsumerGroupHeartbeatRequest>(route, VERSION)? < VERSION
        {
            let api = Api::ConsumerGroupHeartbeat;
            return Err(Error::UnsupportedVersion { api });
        }
        Coordinator::send(network, route, how, |_| request)
    }

    /// Takes a response. False if it is not to one of these requests.
    pub(crate) fn handle(
        &mut self,
        now: Instant,
        network: &mut Network,
        id: RequestId,
        response: &Result<Response, Error>,
    ) -> bool {
        if let Some(mut leaving) = self.leaving.take_if(|leaving| leaving.request == Some(id)) {
            if let Some(error) = self.decode(network, response).err().filter(Error::is_retriable) {
                self.retries.fail(network, error);
                leaving.request = None;
                self.leaving = Some(leaving);
            }
            return true;
        }
        let Some((_, sent_at)) = self.in_flight.take_if(|(sent, _)| sent.id == id) else {
            return false;
        };
        match self.decode(network, response) {
            Ok(reply) => self.accept(now, sent_at, reply),
            Err(error) => self.fail(network, error),
        }
        true
    }

    fn decode(&self, network: &mut Network, response: &Result<Response, Error>) -> Result<Reply, Error> {
        macro_rules! read {
            ($request:ty) => {{
                let decoded = self.coordinator.decode::<$request>(network, response)?;
                if let Ok(response) = response {
                    network.throttle(response.route(), decoded.throttle_time_ms);
                }
                if decoded.error_code != 0 {
                    let message = decoded.error_message.as_deref();
                    return Err(self
                        .coordinator
                        .explained_refusal(network, decoded.error_code, message));
                }
                let assignment = decoded.assignment.map(|assignment| {
                    let topics = assignment.topic_partitions.into_iter();
                    let topics = topics.filter(|topic| !topic.partitions.is_empty());
                    topics
                        .map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()))
                        .collect()
                });
                Ok(Reply {
                    member_id: decoded.member_id,
                    epoch: decoded.member_epoch,
                    interval_ms: decoded.heartbeat_interval_ms,
                    assignment,
                })
            }};
        }
        match self.owner {
            Some(_) => read!(ConsumerGroupHeartbeatRequest),
            None => read!(ShareGroupHeartbeatRequest),
        }
    }

    fn accept(&mut self, now: Instant, sent_at: Instant, reply: Reply) {
        // Before KIP-1082 the coordinator chose the id.
        if let Some(id) = reply
            .member_id
            .filter(|id| !id.is_empty() && *id != self.identity.member_id)
        {
            self.identity.member_id = ByteString::from(&*id);
        }
        let has_joined = std::mem::replace(&mut self.state, HeartbeatState::Member) == HeartbeatState::Joining;
        if std::mem::replace(&mut self.identity.generation, reply.epoch) != reply.epoch {
            self.changes.push(MembershipChange::Advanced);
        }
        self.has_new_target |= has_joined;
        if let Some(target) = reply.assignment.filter(|target| *target != self.target) {
            (self.target, self.has_new_target) = (target, true);
        }
        let interval = Duration::from_millis(u64::try_from(reply.interval_ms).unwrap_or(0));
        self.due_at = now + self.within_session(interval).max(INTERVAL_MIN);
        (self.renewed_at, self.give_up_at, self.is_current) = (sent_at, None, true);
        self.retries.succeed();
    }

    fn fail(&mut self, network: &mut Network, error: Error) {
        use ResponseError::{FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
        (self.is_changed, self.give_up_at) = (true, None);
        match error.code() {
            Some(FencedInstanceId) => {
                self.lose();
                (self.state, self.is_known) = (HeartbeatState::Fenced, false);
            }
            // In response to a join, a group that is not found is a group of another type.
            Some(FencedMemberEpoch | UnknownMemberId | GroupIdNotFound) if self.state == HeartbeatState::Member => {
                self.lose();
                self.retries.back_off(network, error);
            }
            _ => {
                if !error.is_retriable() {
                    self.changes.push(MembershipChange::Failed(error.clone()));
                }
                self.retries.fail(network, error);
            }
        }
    }
}

/// A random id in the URL-safe Base64 of Kafka's ids, because some brokers parse member ids in that
/// format.
fn member_id(network: &mut Network) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let digits = (0..21).map(|_| char::from(DIGITS[(network.random() % 64) as usize]));
    digits.chain(['A']).collect()
}
