//! All groups of a coordinator: what requests, time and loading do to them.
//!
//! Call order: any `join`, `sync`, … or [`tick`](Coordinator::tick); then drain
//! [`poll_output`](Coordinator::poll_output) (persist first, respond afterwards, in the order
//! given); then sleep until [`next_deadline`](Coordinator::next_deadline). Time is ms since 1970
//! and comes from the caller.

mod added_partitions;
mod deleted_topics;
mod members;
mod memory;
mod modern;
mod offsets;
mod streams;
mod transactions;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};

use bytes::Bytes;

pub use self::transactions::TransactionRecords;
use self::{
    memory::{Accounts, Purpose},
    modern::Modern,
};
use super::{
    classic::{Group, GroupState},
    error::GroupError,
    history::{Change, GroupHistory, History},
    member::GroupMember,
    modern::{HeartbeatResult, ModernGroup},
    offsets::Committed,
    records::{self, GroupRecord},
};
pub use super::{
    member::ReplyId,
    requests::{Caller, Join, Joined, Leave, Synced},
};

/// Settings of the broker that concern groups.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i64,
    /// `group.max.size`
    pub max_size: usize,
    /// Memory that all groups may take. A user's new members, and groups without committed offsets,
    /// get three quarters of what other users leave; the rest is reserved for existing ones.
    pub memory_max: GroupMemory,
    /// `offset.metadata.max.bytes`
    pub metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in ms; `i64::MAX` if offsets do not expire.
    pub offsets_retention_ms: i64,
}

/// What the driver has to do.
#[derive(Clone, Debug)]
pub enum Output {
    /// Append records to the group's partition of `__consumer_offsets`. They have to be durable
    /// before the next response is sent.
    Persist {
        /// Group id.
        group: String,
        /// Key and value of each record.
        records: Vec<(Bytes, Option<Bytes>)>,
        /// Whether they have a member id of a static member that the log lacks, or a change of a
        /// consumer or share group. If they cannot be written,
        /// [`Coordinator::static_id_refused`] has to be called.
        has_new_static_id: bool,
    },
    /// Send the response to a JoinGroup request of a group; after an error with a member id.
    Joined(String, ReplyId, Result<Joined, (GroupError, String)>),
    /// Send the response to a SyncGroup request of a group.
    Synced(String, ReplyId, Result<Synced, GroupError>),
    /// Send the response to a heartbeat of a consumer or share group.
    Heartbeat(String, ReplyId, HeartbeatResult),
}

impl Output {
    /// Id of the group that it is of.
    #[must_use]
    pub fn group(&self) -> &str {
        match self {
            Self::Persist { group, .. }
            | Self::Joined(group, ..)
            | Self::Synced(group, ..)
            | Self::Heartbeat(group, ..) => group,
        }
    }

    /// Turns a response that grants something into [`GroupError::NotCoordinator`]: if the records
    /// before it are lost, the next coordinator does not know what was granted.
    pub fn revoke(&mut self) {
        match self {
            Self::Joined(_, _, response) => revoke_join(response),
            Self::Synced(_, _, response) => revoke_sync(response),
            Self::Heartbeat(_, _, response) => revoke_heartbeat(response),
            Self::Persist { .. } => {}
        }
    }
}

/// [`Output::revoke`] for the response to a JoinGroup request.
pub fn revoke_join(response: &mut Result<Joined, (GroupError, String)>) {
    if let Ok(joined) = response {
        let member_id = std::mem::take(&mut joined.member_id);
        *response = Err((GroupError::NotCoordinator, member_id));
    }
}

/// [`Output::revoke`] for the response to a SyncGroup request.
pub fn revoke_sync(response: &mut Result<Synced, GroupError>) {
    if response.is_ok() {
        *response = Err(GroupError::NotCoordinator);
    }
}

/// [`Output::revoke`] for the response to a heartbeat of a consumer or share group.
pub fn revoke_heartbeat(response: &mut HeartbeatResult) {
    if response.is_ok() {
        *response = Err(GroupError::NotCoordinator.into());
    }
}

/// Memory that groups take, bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct GroupMemory {
    /// For members: subscriptions, assignments and names.
    pub members: usize,
    /// For committed and pending offsets.
    pub offsets: usize,
}

impl GroupMemory {
    fn of(group: &Group) -> Self {
        Self {
            members: group.members_bytes(),
            offsets: group.offsets_bytes(),
        }
    }
}

/// The groups that a node coordinates.
pub struct Coordinator {
    config: GroupConfig,
    /// Ordered, so that a simulation can be repeated.
    groups: BTreeMap<String, Group>,
    /// When each group is due for [`tick`](Self::tick). Entries that are out of date do no harm.
    deadlines: BTreeSet<(i64, String)>,
    /// The earliest entry of each group in `deadlines`. Later ones are not needed: the group is
    /// looked at then.
    armed: HashMap<String, i64>,
    /// Producer id and group id of each transaction in a group's `pending_offsets`.
    transactions: BTreeSet<(i64, String)>,
    accounts: Accounts,
    outputs: VecDeque<Output>,
    modern: Modern,
    history: History,
}

impl Coordinator {
    /// A coordinator without groups.
    #[must_use]
    pub fn new(config: GroupConfig) -> Self {
        Self {
            config,
            groups: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            armed: HashMap::new(),
            transactions: BTreeSet::new(),
            accounts: Accounts::default(),
            outputs: VecDeque::new(),
            modern: Modern::default(),
            history: History::default(),
        }
    }

    /// A coordinator without groups that shares this one's settings and memory. Its groups take
    /// their part of that until they are [unloaded](Self::unload).
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self {
            accounts: self.accounts.sibling(),
            modern: self.modern.sibling(),
            ..Self::new(self.config.clone())
        }
    }

    /// Replaces the settings. They hold from the next request on.
    pub fn set_config(&mut self, config: GroupConfig) {
        self.config = config;
    }

    /// The next thing to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Reports that the log refused a static member's new id, or a change of a consumer or share
    /// group. Waiting requests are told to retry, because a static member with an id that the next
    /// coordinator does not know would be fenced permanently. A consumer or share group is written
    /// whole before any member learns something new.
    pub fn static_id_refused(&mut self, id: &str) {
        if let Some(group) = self.groups.get_mut(id) {
            group.has_unwritten_static_id = true;
            if let Some(modern) = &mut group.modern {
                modern.refused();
                self.arm(id);
            }
        }
        let responses = self.outputs.iter_mut().filter(|output| output.group() == id);
        responses.for_each(Output::revoke);
    }

    /// When [`tick`](Self::tick) has to be called next, ms.
    #[must_use]
    pub fn next_deadline(&self) -> Option<i64> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Memory of all groups, with those of [siblings](Self::sibling).
    #[must_use]
    pub fn taken(&self) -> GroupMemory {
        self.accounts.taken()
    }

    /// Overrides [`GroupConfig::memory_max`] from now on, also for the siblings.
    pub fn set_memory_max(&self, max: GroupMemory) {
        self.accounts.set_max(max);
    }

    /// The [taken](Self::taken) memory from which new members, or the offsets of new groups, may be
    /// refused.
    #[must_use]
    pub fn memory_max_for_new(&self) -> GroupMemory {
        self.accounts.max_for_new(self.config.memory_max)
    }

    /// Counts the memory of a group towards `user`, if the group exists.
    pub fn charge(&mut self, id: &str, user: &Arc<str>) {
        if self.groups.contains_key(id) {
            self.accounts.set_user(id, user);
        }
    }

    /// A group by its id.
    #[must_use]
    pub fn group(&self, id: &str) -> Option<&Group> {
        self.groups.get(id)
    }

    /// The recent joins, departures and rebalances of a group.
    #[must_use]
    pub fn history(&self, id: &str, now: i64) -> GroupHistory {
        self.history.of(id, now)
    }

    /// All groups, sorted by id.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.values()
    }

    /// The groups from the id `first` on, sorted by id.
    pub fn groups_from(&self, first: &str) -> impl Iterator<Item = &Group> {
        let groups = self.groups.range::<str, _>((Included(first), Unbounded));
        groups.map(|(_, group)| group)
    }

    /// Ids of all groups, sorted.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.groups.keys().cloned().collect()
    }

    /// Loads a record of `__consumer_offsets`.
    pub fn load(&mut self, record: GroupRecord, now: i64) {
        match record {
            GroupRecord::Offset {
                group,
                topic,
                partition,
                committed,
            } => match committed {
                Some(committed) => self.put_committed(group, (&topic, partition), committed, false, now),
                None => {
                    if let Some(g) = self.groups.get_mut(&group) {
                        g.remove_offset(&topic, partition);
                    }
                }
            },
            GroupRecord::Group { group, state } => {
                if state.is_none() && !self.groups.get(&group).is_some_and(Group::has_offsets) {
                    self.take_group(&group);
                    return;
                }
                let mut state = state.map_or_else(|| Group::new(group.clone(), now), |state| *state);
                if let Some(old) = self.groups.remove(&group) {
                    state.offsets = old.offsets;
                    state.pending_offsets = old.pending_offsets;
                }
                self.groups.insert(group, state);
            }
        }
    }

    /// Stores a committed offset. It replaces the pending ones, unless a snapshot only `repeats`
    /// it.
    fn put_committed(
        &mut self,
        id: String,
        (topic, partition): (&str, i32),
        offset: Committed,
        repeats: bool,
        now: i64,
    ) {
        let group = self
            .groups
            .entry(id)
            .or_insert_with_key(|id| Group::new(id.clone(), now));
        group.offsets.put(topic, partition, offset);
        if !repeats {
            group.pending_offsets.remove(topic, partition);
        }
    }

    /// Takes a group out of the state, with its transactions.
    fn take_group(&mut self, id: &str) -> Option<Group> {
        let group = self.groups.remove(id)?;
        self.history.forget(id);
        for producer_id in group.pending_offsets.producer_ids() {
            self.transactions.remove(&(producer_id, id.to_owned()));
        }
        Some(group)
    }

    /// Removes all groups, which another node coordinates. Waiting requests are told so; nothing is
    /// written to the log.
    pub fn unload(&mut self) {
        self.transactions.clear();
        self.history = History::default();
        self.modern.drop_partial();
        // The next coordinator will not have these records, so no client may learn of them.
        self.outputs.retain(|output| !matches!(output, Output::Persist { .. }));
        self.outputs.iter_mut().for_each(Output::revoke);
        for group in std::mem::take(&mut self.groups).into_values() {
            self.count(&group.id);
            for member in group.members.iter() {
                self.refuse_waiting(&group.id, member, GroupError::NotCoordinator);
            }
        }
    }

    /// Fails the waiting JoinGroup and SyncGroup requests of a member.
    fn refuse_waiting(&mut self, id: &str, member: &GroupMember, error: GroupError) {
        if let Some(reply) = member.awaiting_join {
            let response = Err((error, member.id.clone()));
            self.outputs.push_back(Output::Joined(id.to_owned(), reply, response));
        }
        if let Some(reply) = member.awaiting_sync {
            self.outputs.push_back(Output::Synced(id.to_owned(), reply, Err(error)));
        }
    }

    /// Ends loading. The sessions of the loaded members begin now, and so do the rebalances of
    /// groups that were written during one.
    pub fn loaded(&mut self, now: i64) {
        self.history.on_loaded(now);
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        self.modern.drop_partial();
        for id in ids {
            self.modern_loaded(&id, now);
            if let Some(group) = self.groups.get_mut(&id) {
                group.members.change_all(|member| member.prolong(now));
                if group.state == GroupState::PreparingRebalance {
                    group.rebalance_deadline = now + group.rebalance_timeout_ms();
                }
            }
            self.arm(&id);
        }
    }

    /// Notes that requests were refused until `refused_ms`. Each member's timeouts count from then at the earliest.
    pub fn excuse_members(&mut self, refused_ms: i64) {
        for group in self.groups.values_mut() {
            if let Some(modern) = &mut group.modern {
                modern.excuse_members(refused_ms);
            }
            group.members.change_all(|member| {
                let earliest = refused_ms + i64::from(member.session_timeout_ms);
                member.session_deadline = member.session_deadline.max(earliest);
            });
            let earliest = refused_ms + group.rebalance_timeout_ms();
            group.rebalance_deadline = group.rebalance_deadline.max(earliest);
            group.sync_deadline = group.sync_deadline.max(earliest);
        }
    }

    /// The state of these groups as records, without their
    /// [pending offsets](Self::snapshot_transactions).
    #[must_use]
    pub fn snapshot(&self, ids: &[String]) -> Vec<(Bytes, Option<Bytes>)> {
        let mut out = Vec::new();
        for group in ids.iter().filter_map(|id| self.groups.get(id)) {
            if let Some(modern) = group.any_modern() {
                modern.write_whole(&mut out);
            } else if group.protocol_type.is_some() {
                out.push((records::group_key(&group.id), Some(records::group_value(group))));
            }
            for (topic, partition, committed) in group.offsets.iter().chain(group.offsets.marks()) {
                let value = match group.pending_offsets.contains(topic, partition) {
                    true => records::repeated_offset_value(committed),
                    false => records::offset_value(committed),
                };
                out.push((records::offset_key(&group.id, topic, partition), Some(value)));
            }
        }
        out
    }

    /// Updates the memory of a group after a change.
    fn count(&mut self, id: &str) {
        let now = self.groups.get(id).map(GroupMemory::of);
        self.accounts.set_memory(id, now);
    }

    /// The same after a change of its offsets only, which costs less.
    fn offsets_changed(&mut self, id: &str) {
        let before = self.accounts.of_group(id).filter(|taken| taken.members > 0);
        let now = self.groups.get(id).map(|group| match before {
            Some(before) if !group.members.is_empty() => GroupMemory {
                offsets: group.stored_offsets_bytes(),
                ..before
            },
            _ => GroupMemory::of(group),
        });
        self.accounts.set_memory(id, now);
    }

    /// Whether the members of a group may take `more` bytes.
    fn has_room(&self, id: &str, purpose: Purpose, more: usize) -> bool {
        let members = |memory: GroupMemory| memory.members;
        self.accounts.has_room(
            self.accounts.user_of(id),
            purpose,
            more,
            (members, self.config.memory_max),
        )
    }

    fn arm(&mut self, id: &str) {
        self.count(id);
        let Some(group) = self.groups.get(id) else { return };
        group.assert_consistent();
        let mut next = group.any_modern().map_or(i64::MAX, ModernGroup::next_deadline);
        match group.state {
            GroupState::PreparingRebalance => {
                next = next.min(group.initial_delay_until.unwrap_or(group.rebalance_deadline));
            }
            GroupState::CompletingRebalance => next = next.min(group.sync_deadline),
            GroupState::Empty | GroupState::Stable => {}
        }
        if let Some(expiry) = group.members.first_expiry() {
            next = next.min(expiry);
        }
        if let Some(expiry) = group.offered_ids.first_expiry() {
            next = next.min(expiry);
        }
        if next < self.armed.get(id).copied().unwrap_or(i64::MAX) {
            self.armed.insert(id.to_owned(), next);
            self.deadlines.insert((next, id.to_owned()));
        }
    }

    /// Ends sessions, rebalances and delays that are due.
    pub fn tick(&mut self, now: i64) {
        while let Some((at, id)) = self.deadlines.first().cloned() {
            if at > now {
                break;
            }
            self.deadlines.pop_first();
            self.armed.remove(&id);
            self.tick_group(&id, now);
            self.arm(&id);
        }
    }

    fn tick_group(&mut self, id: &str, now: i64) {
        if self.change(id, now, ModernGroup::tick).is_some() {
            return self.downgrade_if_due(id, now);
        }
        let Some(group) = self.groups.get_mut(id) else { return };
        group.offered_ids.expire(now);
        let late_to_sync = group.state == GroupState::CompletingRebalance && group.sync_deadline <= now;
        let change = |member: &GroupMember| {
            if member.session_deadline <= now {
                Change::SessionExpired
            } else {
                Change::MissedRebalance
            }
        };
        let expired: Vec<(String, Change)> = group
            .members
            .iter()
            .filter(|m| m.can_expire() && (m.session_deadline <= now || late_to_sync))
            .map(|m| (m.id.clone(), change(m)))
            .collect();
        for (member, change) in expired {
            self.remove_member(id, &member, change, None, now);
        }
        let Some(group) = self.groups.get_mut(id) else { return };
        group.members.find_first_expiry();
        if group.state != GroupState::PreparingRebalance {
            return;
        }
        match group.initial_delay_until {
            Some(until) if until <= now => {
                let room = group.rebalance_deadline - now;
                if group.joined_during_delay && room > 0 {
                    // More members came: wait again, up to the rebalance timeout in all (KIP-134).
                    group.joined_during_delay = false;
                    group.initial_delay_until = Some(now + self.config.initial_rebalance_delay_ms.min(room));
                } else {
                    group.initial_delay_until = None;
                    self.complete_join(id, now);
                }
            }
            Some(_) => {}
            None if group.rebalance_deadline <= now => self.complete_join(id, now),
            None => self.try_complete_join(id, now),
        }
    }

    fn check_member(&self, id: &str, caller: Caller<'_>) -> Result<(), GroupError> {
        let group = self.groups.get(id).ok_or(GroupError::UnknownMember)?;
        if let Some(instance) = caller.instance_id {
            match group.instances.get(instance) {
                None => return Err(GroupError::UnknownMember),
                Some(holder) if holder != caller.member_id => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        if !group.members.contains(caller.member_id) {
            return Err(GroupError::UnknownMember);
        }
        if caller.generation != group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(())
    }
}

fn persist(group: &mut Group) -> Output {
    Output::Persist {
        group: group.id.clone(),
        records: vec![(records::group_key(&group.id), Some(records::group_value(group)))],
        has_new_static_id: std::mem::take(&mut group.has_unwritten_static_id),
    }
}
