//! The state of one consumer, share or streams group, its timeouts, and the checks of its offset
//! requests.
//!
//! # Invariants
//!
//! - Member epochs ≤ assignment epoch ≤ group epoch. Without members the last two are equal.
//! - In a consumer group, a member gets a partition only while no other member has it or has yet to
//!   revoke it.
//! - Each member has a timer that fires no later than its session ends.

use std::{cmp::Reverse, collections::HashSet, sync::Arc};

use super::{
    ChangeContext, GroupType, LONG_AGO, ModernMember, records::Keys, roster::Roster, share::ShareTopics,
    storage::LoggedExtent, streams::StreamsState, target::Planning,
};
use crate::group::{
    GroupError,
    assignors::{Assignor, SIMPLE},
    history::{Change, Event},
    offsets::Committed,
    requests::Caller,
    settings::GroupSettings,
    streams::tasks::Role,
};

/// The members and assignments of a consumer or share group.
#[derive(Clone, Debug)]
pub struct ModernGroup {
    pub(super) keys: Keys,
    /// Distinguishes the group from earlier groups with the same id, whose jobs may still run.
    pub(super) incarnation: u64,
    pub(super) settings: Arc<GroupSettings>,
    pub(super) epoch: i32,
    pub(super) assignment_epoch: i32,
    /// When the target was set, ms. For a group without members that is when the last one left.
    pub(super) assigned_ms: i64,
    /// Hash of the subscribed topics and their numbers of partitions, as of `epoch`.
    pub(super) topics_hash: i64,
    /// When the epoch or a member's assignment last changed, ms.
    pub(super) changed_ms: i64,
    pub(super) roster: Roster,
    pub(super) planning: Planning,
    pub(super) share: ShareTopics,
    pub(super) streams: Option<StreamsState>,
    pub(super) written: LoggedExtent,
}

/// The settings that groups of all kinds have.
#[derive(Clone, Copy)]
pub(super) struct CommonSettings {
    pub(super) session_timeout_ms: i32,
    pub(super) heartbeat_interval_ms: i32,
    pub(super) assignment_interval_ms: i32,
    pub(super) max_size: usize,
}

impl ModernGroup {
    /// Limit of [`members_bytes`](Self::members_bytes), whatever the node's memory. A whole group
    /// may be written as one batch, which has to fit into a frame between nodes.
    pub(crate) const BYTES_MAX: usize = 128 << 20;

    /// A group without members. Its epochs begin at 1, since a member that states 0 is joining.
    pub(crate) fn new(id: &str, kind: GroupType, incarnation: u64, now: i64) -> Self {
        Self {
            keys: Keys::new(id, kind),
            incarnation,
            settings: Arc::default(),
            epoch: 1,
            assignment_epoch: 1,
            assigned_ms: now,
            topics_hash: 0,
            changed_ms: LONG_AGO,
            roster: Roster::new(kind != GroupType::Share),
            planning: Planning::default(),
            share: ShareTopics::default(),
            streams: (kind == GroupType::Streams).then(|| StreamsState::new(now)),
            written: LoggedExtent::default(),
        }
    }

    /// The group epoch. It grows when members, subscriptions or topics change.
    #[must_use]
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The group epoch that the target assignment was computed for.
    #[must_use]
    pub fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    /// Name of the assignor that computes the next target.
    #[must_use]
    pub fn assignor_name(&self) -> &'static str {
        self.assignor().map_or(SIMPLE, Assignor::name)
    }

    /// Its members, by id.
    pub fn members(&self) -> impl Iterator<Item = &ModernMember> {
        self.roster.iter()
    }

    /// A member by its id.
    #[must_use]
    pub fn member(&self, id: &str) -> Option<&ModernMember> {
        self.roster.get(id)
    }

    pub(crate) fn group_type(&self) -> GroupType {
        self.keys.group_type()
    }

    pub(super) fn is_share(&self) -> bool {
        self.group_type() == GroupType::Share
    }

    pub(crate) fn member_count(&self) -> usize {
        self.roster.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.roster.len() == 0
    }

    pub(crate) fn assigned_ms(&self) -> i64 {
        self.assigned_ms
    }

    pub(crate) fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.streams.as_ref().is_some_and(|s| s.layout.not_ready().is_some()) {
            "NotReady"
        } else if self.is_share() || self.is_stable() {
            "Stable"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else {
            "Reconciling"
        }
    }

    /// Whether every member has its part of the latest target.
    pub(super) fn is_stable(&self) -> bool {
        self.roster.are_all_stable_at(self.epoch)
    }

    /// The assignor that most members prefer, or the first of the settings; `None` in a share
    /// group.
    pub(super) fn assignor(&self) -> Option<Assignor> {
        let supported = self.settings.consumer.assignors.iter().copied();
        let preferred = supported.min_by_key(|assignor| Reverse(self.roster.votes_for(*assignor)));
        (!self.is_share()).then(|| preferred.unwrap_or(Assignor::Uniform))
    }

    pub(crate) fn set_settings(&mut self, settings: &Arc<GroupSettings>) {
        if !Arc::ptr_eq(&self.settings, settings) {
            self.settings = Arc::clone(settings);
        }
    }

    pub(super) fn common_settings(&self) -> CommonSettings {
        macro_rules! from {
            ($settings:expr) => {
                CommonSettings {
                    session_timeout_ms: $settings.session_timeout_ms,
                    heartbeat_interval_ms: $settings.heartbeat_interval_ms,
                    assignment_interval_ms: $settings.assignment_interval_ms,
                    max_size: $settings.max_size,
                }
            };
        }
        match &self.streams {
            Some(streams) => from!(streams.settings),
            None if self.is_share() => from!(self.settings.share),
            None => from!(self.settings.consumer),
        }
    }

    pub(super) fn session_timeout_ms(&self, member: &ModernMember) -> i64 {
        i64::from(match &member.profile.classic {
            Some(classic) => classic.session_timeout_ms,
            None => self.common_settings().session_timeout_ms,
        })
    }

    pub(super) fn prolong_session(&mut self, id: &str, now: i64) {
        if let Some(member) = self.roster.get(id) {
            let deadline = now + self.session_timeout_ms(member);
            self.roster.touch(id, |member| member.session_deadline = deadline);
        }
    }

    /// Lets each member's timeouts count from `refused_ms` at the earliest.
    pub(crate) fn excuse_members(&mut self, refused_ms: i64) {
        let session_end = |member: &ModernMember| (member.id.clone(), refused_ms + self.session_timeout_ms(member));
        for (id, session_end) in Vec::from_iter(self.members().map(session_end)) {
            self.roster.touch(&id, |member| {
                let rebalance_end = refused_ms + i64::from(member.profile.rebalance_timeout_ms);
                member.session_deadline = member.session_deadline.max(session_end);
                member.rebalance_deadline = member.rebalance_deadline.max(rebalance_end);
            });
        }
    }

    /// Memory of the group and its members, bytes.
    pub(crate) fn members_bytes(&self) -> usize {
        size_of::<Self>() + self.keys.bytes() + self.roster.bytes() + self.roster.len() * self.key_bytes()
    }

    /// The copies of the group's id in the keys of one member's three records and its pattern's.
    pub(super) fn key_bytes(&self) -> usize {
        4 * self.keys.group().len()
    }

    pub(crate) fn has_pattern(&self, text: &str) -> bool {
        self.roster.subscriptions.pattern(text).is_some()
    }

    /// The topics that members subscribe to; `None` while a pattern is not resolved.
    pub(crate) fn subscribed_topics(&self) -> Option<HashSet<String>> {
        if self.streams.is_some() {
            return Some(self.keys.topology().inputs().map(str::to_owned).collect());
        }
        let subscriptions = &self.roster.subscriptions;
        let is_known = subscriptions.patterns().all(|(_, matches)| matches.found.is_some());
        is_known.then(|| subscriptions.topic_names().into_iter().map(str::to_owned).collect())
    }

    /// Checks the group at the end of a change. Records that are being loaded may break these
    /// invariants, until [`loaded`](Self::loaded) restores them.
    pub(crate) fn assert_consistent(&self) {
        let (id, epoch, assignment_epoch) = (self.keys.group(), self.epoch, self.assignment_epoch);
        assert!(
            assignment_epoch == epoch || assignment_epoch < epoch && !self.is_empty(),
            "group {id:?} has epoch {epoch}, assignment epoch {assignment_epoch} and {} members",
            self.member_count()
        );
        self.roster.assert_consistent(id, assignment_epoch);
    }

    /// Begins a new epoch. If a partition may lack an owner, its target `is_urgent`.
    pub(super) fn bump_epoch(&mut self, context: &mut ChangeContext<'_>, is_urgent: bool) {
        self.epoch = self.epoch.saturating_add(1);
        self.changed_ms = context.now;
        self.planning.is_urgent |= is_urgent;
        context.effects.has_group_record = true;
    }

    /// Begins a new epoch because the subscribed topics have changed.
    pub(super) fn follow_topics(&mut self, context: &mut ChangeContext<'_>) {
        context
            .effects
            .events
            .push(Event::new(Change::TopicsChanged, None, true));
        self.bump_epoch(context, true);
    }

    pub(super) fn event(&self, change: Change, id: &str, begins_rebalance: bool) -> Event {
        let client = self.member(id).map(|member| member.profile.client(id));
        Event::new(change, client, begins_rebalance)
    }

    pub(super) fn remove_member(
        &mut self,
        context: &mut ChangeContext<'_>,
        id: &str,
        change: Change,
        reason: Option<&str>,
    ) {
        context
            .effects
            .events
            .push(self.event(change, id, true).with_reason(reason));
        self.roster.remove(id);
        context.effects.records.extend(self.keys.member_tombstones(id));
        self.bump_epoch(context, true);
        if self.is_empty() {
            // An empty group gets no heartbeat that could compute its target.
            self.set_assignment_epoch(context, self.epoch);
        }
        self.end_shutdown_if_due();
    }

    pub(crate) fn next_deadline(&self) -> i64 {
        (self.roster.next_deadline())
            .min(self.share.retry_ms())
            .min(self.rewrite_deadline())
    }

    /// Removes the members whose session or rebalance has timed out.
    pub(crate) fn tick(&mut self, context: &mut ChangeContext<'_>) {
        while let Some(id) = self.roster.next_expired(context.now) {
            let is_silent = self.member(&id).is_some_and(|m| m.session_deadline <= context.now);
            let change = if is_silent {
                Change::SessionExpired
            } else {
                Change::MissedRebalance
            };
            self.remove_member(context, &id, change, None);
        }
        self.share.tick(context.now);
    }

    /// Whether a caller may commit offsets.
    pub(crate) fn check_commit(
        &self,
        caller: Caller<'_>,
        knows_epochs: bool,
        offsets: &[(String, i32, Committed)],
    ) -> Result<(), GroupError> {
        if self.is_share() {
            return Err(GroupError::GroupNotFound);
        }
        let epoch = caller.generation;
        if epoch < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self.member(caller.member_id).ok_or(GroupError::UnknownMember)?;
        if !knows_epochs && !member.is_classic() {
            return Err(GroupError::CommitVersion);
        }
        // The commit may have crossed a heartbeat. Nobody else has had the partition since
        // (KIP-1251).
        let is_held = |(topic, index, offset): &(String, i32, Committed)| {
            let key = match self.streams {
                Some(_) => self.keys.topology().reader_of(topic).map(|one| Role::Active.key(one)),
                None => offset.topic_id,
            };
            let since = key.and_then(|key| member.held_since(&(key, *index)));
            since.is_some_and(|since| since <= epoch)
        };
        let is_behind = !member.is_classic() && (1..member.epoch).contains(&epoch);
        if is_behind && offsets.iter().all(is_held) {
            return Ok(());
        }
        check_epoch(member, epoch)
    }

    pub(crate) fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        match member_id.filter(|id| !id.is_empty()) {
            _ if self.is_share() => Err(GroupError::GroupNotFound),
            None if epoch < 0 => Ok(()),
            id => check_epoch(
                id.and_then(|id| self.member(id)).ok_or(GroupError::UnknownMember)?,
                epoch,
            ),
        }
    }
}

pub(super) fn check_epoch(member: &ModernMember, epoch: i32) -> Result<(), GroupError> {
    if epoch >= 0 && epoch == member.epoch {
        Ok(())
    } else if member.is_classic() {
        Err(GroupError::IllegalGeneration)
    } else {
        Err(GroupError::StaleMemberEpoch)
    }
}
