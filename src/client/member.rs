//! A member of a consumer group in the classic protocol. It shares partitions with any other client
//! of the group.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, Request, SyncGroupRequest,
        join_group::JoinGroupRequestProtocol, leave_group::MemberIdentity, sync_group::SyncGroupRequestAssignment,
    },
};
use uuid::Uuid;

use super::{
    assignors::{self, Assignor},
    cluster::{Cluster, is_coordinator_elsewhere},
    committed,
    error::{ClientError, is_passing},
};

/// Time without a heartbeat after which the coordinator gives this member's partitions to others,
/// ms. Java's default.
const SESSION_TIMEOUT_MS: i32 = 45_000;
/// Time between heartbeats, which is also how soon a rebalance is noticed.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// Longest wait for the other members: Java's default for `max.poll.interval.ms` and a little more.
const JOIN_TIMEOUT: Duration = Duration::from_secs(330);
/// How often a member that waits for the others asks who coordinates the group, and whether that
/// broker answers: a coordinator that is paused or cut off keeps its connections.
const LOOK: Duration = Duration::from_secs(5);
/// How often a wait looks whether it is to end.
const TICK: Duration = Duration::from_millis(500);
/// The protocol type of consumers.
const CONSUMER: ByteString = ByteString::from_static("consumer");

/// A member that reads one topic.
pub struct Member {
    group: ByteString,
    topic: ByteString,
    /// The topic that offsets are committed for; nil for whichever has the name.
    topic_id: Uuid,
    /// Empty until the coordinator gives one.
    id: ByteString,
    generation: i32,
    last_heartbeat: Instant,
}

impl Member {
    /// A member that has not joined yet.
    #[must_use]
    pub fn new(group: ByteString, topic: ByteString) -> Self {
        Self {
            group,
            topic,
            topic_id: Uuid::nil(),
            id: ByteString::new(),
            generation: -1,
            last_heartbeat: Instant::now(),
        }
    }

    /// Commits for the topic with this id from now on, so that offsets of a deleted topic do not count
    /// for the next one of its name. Brokers without OffsetCommit 10 go by the name.
    pub fn set_topic_id(&mut self, id: Uuid) {
        self.topic_id = id;
    }

    /// Joins the group, or joins again after a rebalance, and returns the partitions of this member.
    /// `None` if `is_stopped` says so first.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn join(
        &mut self,
        cluster: &mut Cluster,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Option<BTreeSet<i32>>, ClientError> {
        let about = format!("group {}", self.group);
        loop {
            let Some(joined) = self.send_join(cluster, is_stopped)? else {
                return Ok(None);
            };
            match ResponseError::from_code(joined.error_code) {
                Some(ResponseError::MemberIdRequired) => {
                    self.id = joined.member_id;
                    continue;
                }
                Some(ResponseError::UnknownMemberId) => {
                    self.id = ByteString::new();
                    continue;
                }
                Some(ResponseError::InconsistentGroupProtocol) => {
                    return Err(ClientError::Refused(format!(
                        "{about}: its members are no consumers, or share partitions neither by `range` nor by \
                         `cooperative-sticky`: read with another group"
                    )));
                }
                _ if is_coordinator_elsewhere(joined.error_code) => {
                    return Err(ClientError::NoCoordinator(self.group.clone()));
                }
                _ => {}
            }
            ClientError::check_about(&about, joined.error_code, None)?;
            self.id = joined.member_id.clone();
            self.generation = joined.generation_id;
            let is_leader = joined.leader == joined.member_id && !joined.skip_assignment;
            let request = SyncGroupRequest {
                group_id: self.group.clone(),
                generation_id: self.generation,
                member_id: self.id.clone(),
                protocol_type: Some(CONSUMER),
                protocol_name: joined.protocol_name.clone(),
                assignments: if is_leader {
                    assignments(cluster, joined)?
                } else {
                    Vec::new()
                },
                ..Default::default()
            };
            let Some(synced) = self.ask_and_wait(cluster, 5, &request, is_stopped)? else {
                return Ok(None);
            };
            if is_coordinator_elsewhere(synced.error_code) {
                return Err(ClientError::NoCoordinator(self.group.clone()));
            }
            self.last_heartbeat = Instant::now();
            if self.stays(synced.error_code)? {
                let share = assignors::read_assignment(synced.assignment)
                    .ok_or_else(|| ClientError::Response("it has no assignment of partitions".to_owned()))?;
                return Ok(Some(share.get(&self.topic).cloned().unwrap_or_default()));
            }
        }
    }

    fn send_join(
        &mut self,
        cluster: &mut Cluster,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Option<JoinGroupResponse>, ClientError> {
        let protocol = |assignor: Assignor| JoinGroupRequestProtocol {
            name: ByteString::from_static(assignor.name()),
            metadata: assignors::subscription(&self.topic),
        };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            member_id: self.id.clone(),
            protocol_type: CONSUMER,
            protocols: Assignor::ALL.map(protocol).into(),
            ..Default::default()
        };
        self.ask_and_wait(cluster, 9, &request, is_stopped)
    }

    /// Asks the coordinator what it answers only when the other members have asked, too. `None` if
    /// `is_stopped` says so first.
    fn ask_and_wait<Q: Request>(
        &self,
        cluster: &mut Cluster,
        highest: i16,
        request: &Q,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Option<Q::Response>, ClientError> {
        let broker = cluster.find_coordinator(&self.group)?;
        let mut connection = cluster.open(broker)?;
        let sent = connection.send(highest, request)?;
        let since = Instant::now();
        let mut looked = since;
        while !connection.is_ready(TICK)? && since.elapsed() < JOIN_TIMEOUT {
            if is_stopped() {
                return Ok(None);
            }
            if looked.elapsed() >= LOOK {
                if cluster.find_coordinator(&self.group)? != broker {
                    return Err(ClientError::NoCoordinator(self.group.clone()));
                }
                // It may be cut off from this client alone.
                cluster.open(broker)?;
                looked = Instant::now();
            }
        }
        connection.receive(sent).map(Some)
    }

    /// Tells the coordinator from time to time that this member lives. False if it has to join
    /// again, because the partitions are shared anew.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        if self.last_heartbeat.elapsed() < HEARTBEAT {
            return Ok(true);
        }
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        self.last_heartbeat = Instant::now();
        let answer = cluster.try_coordinator(&self.group, 4, &request, |r| r.error_code)?;
        self.stays(answer.error_code)
    }

    /// Commits offsets. False if this member has to join again, or the topic is gone; then nothing
    /// may have been committed.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn commit(&mut self, cluster: &mut Cluster, offsets: &BTreeMap<i32, i64>) -> Result<bool, ClientError> {
        if offsets.is_empty() {
            return Ok(true);
        }
        let mut request = committed::request(&self.group, (&self.id, self.generation), &self.topic, offsets);
        request.topics[0].topic_id = self.topic_id;
        let highest = if self.topic_id.is_nil() { 9 } else { 10 };
        let code = committed::code(&cluster.try_coordinator(&self.group, highest, &request, committed::code)?);
        match ResponseError::from_code(code) {
            Some(ResponseError::UnknownTopicId | ResponseError::UnknownTopicOrPartition) => Ok(false),
            _ => self.stays(code),
        }
    }

    /// Leaves the group, so that others get the partitions at once.
    pub fn leave(self, cluster: &mut Cluster) {
        if self.id.is_empty() {
            return;
        }
        let member = MemberIdentity {
            member_id: self.id,
            ..Default::default()
        };
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            members: vec![member],
            ..Default::default()
        };
        // If it fails, the coordinator notices it by the missing heartbeats.
        _ = cluster.try_coordinator(&self.group, 5, &request, |r| r.error_code);
    }

    /// Whether a response leaves this member in its generation.
    fn stays(&mut self, code: i16) -> Result<bool, ClientError> {
        match ResponseError::from_code(code) {
            Some(ResponseError::RebalanceInProgress | ResponseError::IllegalGeneration) => Ok(false),
            // A group without members and offsets is forgotten after a while.
            Some(ResponseError::UnknownMemberId | ResponseError::GroupIdNotFound) => {
                self.id = ByteString::new();
                Ok(false)
            }
            _ => ClientError::check_about(&format!("group {}", self.group), code, None).map(|()| true),
        }
    }
}

/// What the leader of a group decides: who gets which partitions.
fn assignments(
    cluster: &mut Cluster,
    joined: JoinGroupResponse,
) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
    let chosen = Assignor::ALL
        .into_iter()
        .find(|a| joined.protocol_name.as_deref() == Some(a.name()));
    let assignor = chosen.ok_or_else(|| ClientError::Response("it names another assignor".to_owned()))?;
    let read = |bytes| {
        let unreadable = || ClientError::Response("a member's subscription is none".to_owned());
        assignors::read_subscription(bytes).ok_or_else(unreadable)
    };
    let mut members = BTreeMap::new();
    for member in joined.members {
        members.insert(member.member_id, read(member.metadata)?);
    }
    let topics: BTreeSet<ByteString> = members.values().flat_map(|m| m.topics.iter().cloned()).collect();
    let metadata = cluster.metadata(Some(&topics.into_iter().collect::<Vec<_>>()))?;
    for topic in &metadata.topics {
        // A topic that may not be seen would look as if it had no partitions, and nobody would read it.
        if !is_passing(topic.error_code) {
            let name = topic.name.as_deref().unwrap_or_default();
            ClientError::check_about(&format!("topic {name}, which the group reads"), topic.error_code, None)?;
        }
    }
    let counts = (metadata.topics.into_iter()).filter_map(|t| Some((t.name?, t.partitions.len() as i32)));
    let shares = assignor.assign(&members, &counts.collect());
    let share = |(member_id, partitions)| SyncGroupRequestAssignment {
        member_id,
        assignment: assignors::encode(&partitions),
    };
    Ok(shares.into_iter().map(share).collect())
}
