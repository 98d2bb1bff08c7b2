//! One group of the classic protocol: its members and its state. Transitions are the coordinator's.
//!
//! ```text
//!            join                 all joined / timeout          leader's sync
//!  Empty ───────────► Preparing ───────────────────► Completing ─────────────► Stable
//!    ▲                  │   ▲                          │                        │
//!    └── no member left ┘   └── join, leave, expiry ───┴────────────────────────┘
//! ```
//!
//! # Invariants
//!
//! - The state changes only along these arrows.
//! - `Empty` has no members. `CompletingRebalance` and `Stable` begin with a leader that is a
//!   member.
//! - JoinGroup requests wait only in `PreparingRebalance`, and SyncGroup requests only in
//!   `CompletingRebalance`. So each gets a response when that state ends.

use std::collections::{HashMap, HashSet};

use bytes::Buf;
use uuid::Uuid;

use super::{
    error::GroupError,
    member::{GroupMember, Members, Protocols},
    modern::{GroupType, ModernGroup, StreamsGroup, decode_assignment},
    offered_ids::OfferedIds,
    offsets::Offsets,
    pending::PendingOffsets,
};
use crate::metadata::{Image, TopicImage};

/// State of a group, as Kafka's tools show it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupState {
    /// No members. It may have committed offsets.
    Empty,
    /// Members have to join again.
    PreparingRebalance,
    /// The leader assigns partitions.
    CompletingRebalance,
    /// Every member has its assignment.
    Stable,
}

impl GroupState {
    /// As Kafka's tools spell it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// Memory of a group without members and offsets, bytes. Its id is a key of four maps.
pub(super) fn group_bytes(id: &str) -> usize {
    size_of::<Group>() + 4 * (size_of::<String>() + id.len())
}

/// One group of any type, with its offsets. The members of a consumer or share group are in its
/// [`modern`](Self::modern) part, and its `state` is `Stable` while there are any.
#[derive(Clone, Debug)]
pub struct Group {
    /// Group id.
    pub id: String,
    /// Its state.
    pub state: GroupState,
    /// When it entered that state, ms.
    pub state_since: i64,
    /// Number of completed rebalances.
    pub generation: i32,
    /// `consumer` for consumers; `None` if the group only has offsets.
    pub protocol_type: Option<String>,
    /// The chosen assignment protocol.
    pub protocol: Option<String>,
    /// Member id of the leader, which assigns partitions.
    pub leader: Option<String>,
    /// Its members.
    pub members: Members,
    pub(super) offered_ids: OfferedIds,
    /// Member ids of static members, by instance id.
    pub instances: HashMap<String, String>,
    /// Whether a static member has a member id that the log lacks.
    pub(super) has_unwritten_static_id: bool,
    /// When the running rebalance ends, ms.
    pub rebalance_deadline: i64,
    /// The first rebalance waits until then for more members, ms, even if all have joined.
    pub initial_delay_until: Option<i64>,
    /// Whether a member has joined since that delay was last prolonged.
    pub joined_during_delay: bool,
    /// When members that have not synced are out, ms.
    pub sync_deadline: i64,
    /// Committed offsets.
    pub offsets: Offsets,
    /// Offsets of open transactions.
    pub pending_offsets: PendingOffsets,
    pub(super) modern: Option<Box<ModernGroup>>,
}

impl Group {
    /// A group without members.
    #[must_use]
    pub fn new(id: String, now: i64) -> Self {
        Self {
            id,
            state: GroupState::Empty,
            state_since: now,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: Members::default(),
            offered_ids: OfferedIds::default(),
            instances: HashMap::new(),
            has_unwritten_static_id: false,
            rebalance_deadline: i64::MAX,
            initial_delay_until: None,
            joined_during_delay: false,
            sync_deadline: i64::MAX,
            offsets: Offsets::default(),
            pending_offsets: PendingOffsets::default(),
            modern: None,
        }
    }

    /// The members and assignments of a consumer or share group.
    #[must_use]
    pub fn modern(&self) -> Option<&ModernGroup> {
        self.any_modern()
            .filter(|modern| modern.group_type() != GroupType::Streams)
    }

    /// As [`modern`](Self::modern), also for a streams group.
    pub(super) fn any_modern(&self) -> Option<&ModernGroup> {
        self.modern.as_deref()
    }

    /// The members and tasks of a streams group.
    #[must_use]
    pub fn streams(&self) -> Option<StreamsGroup<'_>> {
        self.any_modern().and_then(StreamsGroup::of)
    }

    /// Whether the log has refused a change of a consumer, share or streams group.
    #[must_use]
    pub fn is_unwritten(&self) -> bool {
        self.any_modern().is_some_and(ModernGroup::is_unwritten)
    }

    /// The protocol that it uses.
    #[must_use]
    pub fn group_type(&self) -> GroupType {
        self.any_modern().map_or(GroupType::Classic, ModernGroup::group_type)
    }

    /// Its state as Kafka's tools spell it, for all types.
    #[must_use]
    pub fn state_name(&self) -> &'static str {
        self.any_modern().map_or(self.state.name(), ModernGroup::state_name)
    }

    /// Number of its members, for all types.
    #[must_use]
    pub fn member_count(&self) -> usize {
        self.any_modern().map_or(self.members.len(), ModernGroup::member_count)
    }

    /// Whether a caller may fetch the group's offsets. Only a consumer group checks a member that
    /// is named.
    ///
    /// # Errors
    /// [`GroupError::UnknownMember`], [`GroupError::StaleMemberEpoch`], or for a classic member
    /// [`GroupError::IllegalGeneration`]; [`GroupError::GroupNotFound`] for a share group.
    pub fn check_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), GroupError> {
        self.any_modern()
            .map_or(Ok(()), |modern| modern.check_fetch(member_id, member_epoch))
    }

    /// Memory that the group takes because of its members. Without members it is 0, since the
    /// group then stays for its offsets.
    #[must_use]
    pub fn members_bytes(&self) -> usize {
        if self.member_count() == 0 && self.offered_ids.is_empty() && self.has_offsets() {
            return 0;
        }
        let protocols = [&self.protocol_type, &self.protocol].map(|p| p.as_ref().map_or(0, String::len));
        group_bytes(&self.id)
            + protocols.iter().sum::<usize>()
            + self.offered_ids.bytes()
            + self.members.bytes()
            + self.any_modern().map_or(0, ModernGroup::members_bytes)
    }

    /// Memory that the group takes because of its offsets; all of it if there are no members.
    #[must_use]
    pub fn offsets_bytes(&self) -> usize {
        match self.members_bytes() {
            0 => {
                group_bytes(&self.id)
                    + self.any_modern().map_or(0, ModernGroup::members_bytes)
                    + self.stored_offsets_bytes()
            }
            _ => self.stored_offsets_bytes(),
        }
    }

    /// Memory of its committed and pending offsets alone, or of its topics with share state, bytes.
    pub(super) fn stored_offsets_bytes(&self) -> usize {
        self.offsets.bytes() + self.pending_offsets.bytes(&self.id) + self.share_bytes()
    }

    pub(super) fn share_bytes(&self) -> usize {
        self.any_modern().map_or(0, ModernGroup::share_bytes)
    }

    /// Whether it has a committed or a pending offset, or share state.
    pub(super) fn has_offsets(&self) -> bool {
        !self.offsets.is_empty() || !self.pending_offsets.is_empty() || self.share_bytes() > 0
    }

    /// Removes the committed and pending offsets of a partition, as its tombstone does. Returns
    /// whether there were any.
    pub(super) fn remove_offset(&mut self, topic: &str, partition: i32) -> bool {
        let had_pending = self.pending_offsets.remove(topic, partition);
        self.offsets.remove(topic, partition).is_some() || had_pending
    }

    /// Changes the state of a classic group.
    pub(super) fn enter(&mut self, state: GroupState, now: i64) {
        use GroupState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
        let has_leader = || self.leader.as_ref().is_some_and(|leader| self.members.contains(leader));
        let is_allowed = match (self.state, state) {
            (Empty | CompletingRebalance | Stable, PreparingRebalance) => true,
            (PreparingRebalance, Empty) => self.members.is_empty(),
            (PreparingRebalance, CompletingRebalance) | (CompletingRebalance, Stable) => has_leader(),
            _ => false,
        };
        assert!(is_allowed, "{} must not become {state:?}", self.summary());
        self.state = state;
        self.state_since = now;
    }

    /// Checks that the classic members fit the state, at the end of a change.
    pub(super) fn assert_consistent(&self) {
        let may_have_members = self.modern.is_none() && self.state != GroupState::Empty;
        let needs_members = may_have_members && self.state != GroupState::PreparingRebalance;
        let fits = if self.members.is_empty() {
            !needs_members
        } else {
            may_have_members
        };
        assert!(fits, "the members do not fit the state of {}", self.summary());
        // A request that waits in another state would get no response.
        let waits_in_time = |member: &GroupMember| {
            (member.awaiting_join.is_none() || self.state == GroupState::PreparingRebalance)
                && (member.awaiting_sync.is_none() || self.state == GroupState::CompletingRebalance)
        };
        debug_assert!(
            self.members.iter().all(waits_in_time),
            "a request still waits in {}",
            self.summary()
        );
        self.members.assert_counts();
    }

    /// The group for the message of an assertion, without subscriptions and offsets.
    fn summary(&self) -> String {
        let (id, state, generation, leader) = (&self.id, self.state, self.generation, &self.leader);
        let group_type = self.group_type().name();
        let members = self.members.len();
        format!("{group_type} group {id:?} ({state:?}, generation {generation}, {members} members, leader {leader:?})")
    }

    /// The longest rebalance timeout of its members, at least 1: with 0 from a client a rebalance
    /// would be due again as soon as it has ended.
    #[must_use]
    pub(crate) fn rebalance_timeout_ms(&self) -> i64 {
        self.members
            .iter()
            .map(|m| i64::from(m.rebalance_timeout_ms))
            .max()
            .unwrap_or(0)
            .max(1)
    }

    /// Whether every member waits in JoinGroup and no handed-out id is outstanding.
    #[must_use]
    pub(crate) fn all_joined(&self) -> bool {
        self.offered_ids.is_empty() && self.members.joining() == self.members.len()
    }

    /// Whether all other members support one of these protocols.
    #[must_use]
    pub(crate) fn supports(&self, member_id: &str, protocol_type: &str, protocols: &Protocols) -> bool {
        if !self.members.has_other_than(member_id) {
            return true;
        }
        self.protocol_type.as_deref() == Some(protocol_type) && self.members.have_common_protocol(member_id, protocols)
    }

    /// Topics that members subscribe to. `None` if it is no consumer group, or if a subscription
    /// cannot be parsed or is not resolved yet.
    #[must_use]
    pub(crate) fn subscribed_topics(&self) -> Option<HashSet<String>> {
        if let Some(modern) = self.any_modern() {
            return modern.subscribed_topics();
        }
        if self.protocol_type.as_deref() != Some("consumer") {
            return None;
        }
        let protocol = self.protocol.as_deref()?;
        let mut topics = HashSet::new();
        for member in self.members.iter() {
            topics.extend(parse_subscription(&member.protocols.subscription(protocol))?);
        }
        Some(topics)
    }

    /// The topics of which members have partitions, or ask for some in a rebalance; none for a share group, which does not
    /// commit.
    #[must_use]
    pub fn assigned_topics(&self, image: &Image) -> HashSet<Uuid> {
        let mut topics = HashSet::new();
        if self.group_type() == GroupType::Share {
            return topics;
        }
        if let Some(modern) = self.modern() {
            topics.extend(modern.members().flat_map(|member| member.topic_ids()));
        } else if let Some(streams) = self.streams() {
            topics.extend(streams.assigned_topics().filter_map(|name| Some(image.topic(name)?.id)));
        } else if self.protocol_type.as_deref() == Some("consumer") {
            for member in self.members.iter() {
                topics.extend(decode_assignment(&member.assignment, image).unwrap_or_default().keys());
                if self.state != GroupState::Stable {
                    topics.extend((self.wanted_topics(member).iter()).filter_map(|name| Some(image.topic(name)?.id)));
                }
            }
        }
        topics
    }

    /// What a classic member of a group of consumers subscribes to, before any protocol is chosen.
    pub(super) fn wanted_topics(&self, member: &GroupMember) -> Vec<String> {
        let preferred = (member.protocols.iter().next()).filter(|_| self.protocol_type.as_deref() == Some("consumer"));
        (preferred.and_then(|(_, subscription)| parse_subscription(subscription))).unwrap_or_default()
    }

    /// Whether it has an offset in a topic, or members that consume the topic and may commit one.
    #[must_use]
    pub fn reads(&self, image: &Image, topic: &TopicImage) -> bool {
        let is_subscribed = || (self.subscribed_topics()).is_some_and(|topics| topics.contains(&topic.name));
        let has_members = self.member_count() > 0 && self.group_type() != GroupType::Share;
        self.offsets.has_topic(&topic.name)
            || self.pending_offsets.partitions().any(|(name, _)| name == topic.name)
            || has_members && (is_subscribed() || self.assigned_topics(image).contains(&topic.id))
    }
}

/// Topics of a consumer protocol subscription: `version i16 | topics [string] | …`.
#[must_use]
pub fn parse_subscription(mut bytes: &[u8]) -> Option<Vec<String>> {
    if bytes.len() < 6 {
        return None;
    }
    let _version = bytes.get_i16();
    let count = usize::try_from(bytes.get_i32()).ok().filter(|n| *n <= bytes.len())?;
    let mut topics = Vec::with_capacity(count);
    for _ in 0..count {
        if bytes.len() < 2 {
            return None;
        }
        let len = usize::try_from(bytes.get_i16()).ok().filter(|n| *n <= bytes.len())?;
        let (name, rest) = bytes.split_at(len);
        topics.push(String::from_utf8(name.to_vec()).ok()?);
        bytes = rest;
    }
    Some(topics)
}
