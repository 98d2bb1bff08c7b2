//! Members come, are given their assignments, and go: joins, rebalances, syncs, heartbeats, leaves.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    super::{
        classic::{Group, GroupState, group_bytes, parse_subscription},
        error::GroupError,
        history::{Change, Client, Event},
        member::member_bytes,
        modern::GroupType,
    },
    Caller, Coordinator, Join, Joined, Leave, Output, Purpose, ReplyId, Synced, persist,
};

impl Coordinator {
    /// Handles a JoinGroup request, within the share of memory of `user`. [`Output::Joined`] has the response.
    pub fn join(&mut self, user: Option<&Arc<str>>, reply: ReplyId, join: Join, now: i64) {
        if let Some(user) = user {
            // If the join makes no group, its end removes the account again.
            self.accounts.set_user(&join.group, user);
        }
        let id = join.group.clone();
        let member_id = join.member_id.clone();
        if let Err((error, member_id)) = self.join_inner(reply, join, now).map_err(|e| match e {
            (error, None) => (error, member_id),
            (error, Some(given)) => (error, given),
        }) {
            let response = Err((error, member_id));
            self.outputs.push_back(Output::Joined(id.clone(), reply, response));
        }
        self.arm(&id);
    }

    fn join_inner(&mut self, reply: ReplyId, join: Join, now: i64) -> Result<(), (GroupError, Option<String>)> {
        let refuse = |error| Err((error, None));
        if join.group.is_empty() {
            return refuse(GroupError::InvalidGroupId);
        }
        if join.session_timeout_ms < self.config.min_session_timeout_ms
            || join.session_timeout_ms > self.config.max_session_timeout_ms
        {
            return refuse(GroupError::InvalidSessionTimeout);
        }
        if join.protocol_type.is_empty() || join.protocols.is_empty() {
            return refuse(GroupError::InconsistentProtocol);
        }
        match self
            .modern(&join.group)
            .map(|modern| (modern.group_type(), modern.is_empty()))
        {
            Some((GroupType::Share, _) | (GroupType::Streams, false)) => {
                return refuse(GroupError::InconsistentProtocol);
            }
            Some((_, false)) => return self.join_consumer_group(reply, join, now),
            Some(_) if !join.member_id.is_empty() => return refuse(GroupError::UnknownMember),
            Some(_) => self.downgrade(&join.group, now),
            None => {}
        }
        if !self.groups.contains_key(&join.group) {
            if !join.member_id.is_empty() {
                return refuse(GroupError::UnknownMember);
            }
            if !self.has_room_for(&join) {
                return refuse(GroupError::NoRoom);
            }
            self.groups
                .insert(join.group.clone(), Group::new(join.group.clone(), now));
        }
        let max_size = self.config.max_size;
        let Some(group) = self.groups.get_mut(&join.group) else {
            return refuse(GroupError::GroupNotFound);
        };
        if !group.supports(&join.member_id, &join.protocol_type, &join.protocols) {
            return refuse(GroupError::InconsistentProtocol);
        }
        let known = group.members.contains(&join.member_id);
        if !known && group.members.len() >= max_size {
            // The rebalance no longer waits for this member.
            if group.offered_ids.remove(&join.member_id) {
                self.try_complete_join(&join.group, now);
            }
            return refuse(GroupError::GroupFull);
        }
        let has_room = self.has_room_for(&join);
        if join.member_id.is_empty() {
            return if has_room {
                self.join_as_new(reply, join, now)
            } else {
                refuse(GroupError::NoRoom)
            };
        }
        let Some(group) = self.groups.get_mut(&join.group) else {
            return refuse(GroupError::GroupNotFound);
        };
        if group.offered_ids.remove(&join.member_id) {
            if !has_room {
                // The rebalance no longer waits for this member.
                self.try_complete_join(&join.group, now);
                return refuse(GroupError::NoRoom);
            }
            let id = join.member_id.clone();
            self.add_member(reply, join, id, now);
            return Ok(());
        }
        if let Some(instance) = &join.instance_id {
            match group.instances.get(instance) {
                None => return refuse(GroupError::UnknownMember),
                Some(holder) if *holder != join.member_id => return refuse(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        if !known {
            return refuse(GroupError::UnknownMember);
        }
        if !has_room {
            return refuse(GroupError::NoRoom);
        }
        self.rejoin(reply, join, now);
        Ok(())
    }

    fn join_consumer_group(
        &mut self,
        reply: ReplyId,
        join: Join,
        now: i64,
    ) -> Result<(), (GroupError, Option<String>)> {
        let id = join.group.clone();
        let joined = self.change(&id, now, |modern, context| modern.classic_join(context, join));
        let joined = joined.expect("it is a consumer group")?;
        if self.is_unwritten(&id) {
            return Err((GroupError::Loading, None));
        }
        self.outputs.push_back(Output::Joined(id, reply, Ok(joined)));
        Ok(())
    }

    /// Whether there is memory for the data of a joining member, which replaces its earlier data.
    fn has_room_for(&self, join: &Join) -> bool {
        let group = self.groups.get(&join.group);
        // A static member that is back takes the place of the one before.
        let before = group.and_then(|group| {
            let holder = join.instance_id.as_ref().and_then(|i| group.instances.get(i));
            group.members.get(holder.unwrap_or(&join.member_id))
        });
        let id = if join.member_id.is_empty() {
            &join.new_member_id
        } else {
            &join.member_id
        };
        let instance = join.instance_id.as_ref().map_or(0, String::len);
        let names = id.len() + instance + join.client_id.len() + join.client_host.len();
        let assignment = before.map_or(0, |m| m.assignment.len());
        let bytes = member_bytes(names, &join.protocols, assignment);
        match before {
            Some(member) => self.has_room(&join.group, Purpose::Growth, bytes.saturating_sub(member.bytes())),
            None => {
                let of_group = if group.is_some() { 0 } else { group_bytes(&join.group) };
                self.has_room(&join.group, Purpose::New, of_group + bytes)
            }
        }
    }

    fn join_as_new(&mut self, reply: ReplyId, join: Join, now: i64) -> Result<(), (GroupError, Option<String>)> {
        let Some(group) = self.groups.get_mut(&join.group) else {
            return Err((GroupError::GroupNotFound, None));
        };
        let new_id = join.new_member_id.clone();
        if let Some(instance) = &join.instance_id {
            match group.instances.get(instance).cloned() {
                Some(old_id) => self.replace_static(reply, join, &old_id, new_id, now),
                None => self.add_member(reply, join, new_id, now),
            }
            return Ok(());
        }
        if join.require_member_id {
            // Until it joins with the id, it holds a rebalance up no longer than its session
            // (KIP-394).
            group
                .offered_ids
                .insert(&new_id, now + i64::from(join.session_timeout_ms));
            return Err((GroupError::MemberIdRequired, Some(new_id)));
        }
        self.add_member(reply, join, new_id, now);
        Ok(())
    }

    fn add_member(&mut self, reply: ReplyId, join: Join, id: String, now: i64) {
        let Some(group) = self.groups.get_mut(&join.group) else {
            return;
        };
        if group.members.is_empty() {
            group.protocol_type = Some(join.protocol_type.clone());
        }
        if group.leader.is_none() {
            group.leader = Some(id.clone());
        }
        if let Some(instance) = &join.instance_id {
            group.instances.insert(instance.clone(), id.clone());
            group.has_unwritten_static_id = true;
        }
        let group_id = join.group.clone();
        let client = Client::new(&id, &join.client_id, &join.client_host);
        self.history.add(&group_id, upset(group, Change::Joined, client), now);
        group.members.insert(join.into_member(id, Some(reply), now));
        group.joined_during_delay = true;
        self.prepare_rebalance(&group_id, now);
    }

    /// Gives a static member that has returned a new member id (KIP-345). If it subscribes to the
    /// same topics, no rebalance begins.
    fn replace_static(&mut self, reply: ReplyId, join: Join, old_id: &str, new_id: String, now: i64) {
        let id = join.group.clone();
        let Some(group) = self.groups.get_mut(&id) else { return };
        let Some(mut member) = group.members.remove(old_id) else {
            return;
        };
        if let Some(waiting) = member.awaiting_join.take() {
            let response = Err((GroupError::FencedInstance, old_id.to_owned()));
            self.outputs.push_back(Output::Joined(id.clone(), waiting, response));
        }
        if let Some(waiting) = member.awaiting_sync.take() {
            let response = Err(GroupError::FencedInstance);
            self.outputs.push_back(Output::Synced(id.clone(), waiting, response));
        }
        let changed = group.protocol.as_deref().is_none_or(|protocol| {
            let [before, now] = [&member.protocols, &join.protocols].map(|p| p.subscription(protocol));
            !have_same_topics(&before, &now)
        });
        member.id.clone_from(&new_id);
        member.client_id = join.client_id;
        member.client_host = join.client_host;
        member.session_timeout_ms = join.session_timeout_ms;
        member.rebalance_timeout_ms = join.rebalance_timeout_ms;
        member.protocols = join.protocols;
        member.session_deadline = now + i64::from(join.session_timeout_ms);
        if let Some(instance) = &member.instance_id {
            group.instances.insert(instance.clone(), new_id.clone());
            group.has_unwritten_static_id = true;
        }
        let was_leader = group.leader.as_deref() == Some(old_id);
        let old_leader = group.leader.clone().unwrap_or_default();
        if was_leader {
            group.leader = Some(new_id.clone());
        }
        member.has_hung_up = false;
        let mut event = upset(group, Change::Returned, Client::of_classic(&member));
        group.members.insert(member);
        let is_seamless = group.state == GroupState::Stable && !changed && group.members.vote() == group.protocol;
        event.begins_rebalance &= !is_seamless;
        self.history.add(&id, event, now);
        if is_seamless {
            let mut response = joined(group, &new_id, was_leader);
            if !join.knows_skip_assignment {
                // A leader would compute an assignment that no member would fetch, so it is not
                // told that it leads.
                response.leader = old_leader;
                response.members.clear();
                response.skip_assignment = false;
            }
            let record = persist(group);
            self.outputs.push_back(record);
            self.outputs.push_back(Output::Joined(id, reply, Ok(response)));
            return;
        }
        (group.members).change(&new_id, |member| member.awaiting_join = Some(reply));
        self.prepare_rebalance(&id, now);
    }

    fn rejoin(&mut self, reply: ReplyId, join: Join, now: i64) {
        let id = join.group.clone();
        let Some(group) = self.groups.get_mut(&id) else { return };
        let is_leader = group.leader.as_deref() == Some(join.member_id.as_str());
        let state = group.state;
        let same = group.members.change(&join.member_id, |member| {
            member.session_deadline = now + i64::from(join.session_timeout_ms);
            member.protocols == join.protocols
        });
        let Some(same) = same else { return };
        let responds_at_once = same
            && match state {
                // The member seems to have missed the response, so it is repeated.
                GroupState::CompletingRebalance => true,
                GroupState::Stable => !is_leader,
                GroupState::Empty | GroupState::PreparingRebalance => false,
            };
        if responds_at_once {
            let response = joined(group, &join.member_id, false);
            self.outputs.push_back(Output::Joined(id, reply, Ok(response)));
            return;
        }
        if state != GroupState::PreparingRebalance {
            self.history.add(&id, rejoin_event(group, &join), now);
        }
        let older = group.members.change(&join.member_id, |member| {
            member.client_id = join.client_id;
            member.client_host = join.client_host;
            member.session_timeout_ms = join.session_timeout_ms;
            member.rebalance_timeout_ms = join.rebalance_timeout_ms;
            member.has_hung_up = false;
            member.awaiting_join.replace(reply)
        });
        group.members.set_protocols(&join.member_id, join.protocols);
        if let Some(older) = older.flatten() {
            let response = Err((GroupError::UnknownMember, join.member_id));
            self.outputs.push_back(Output::Joined(id.clone(), older, response));
        }
        self.prepare_rebalance(&id, now);
    }

    /// The client of a JoinGroup request has hung up. If the member has not joined again when its
    /// session ends, it is removed; the rebalance may end much later.
    pub fn hung_up(&mut self, id: &str, reply: ReplyId, now: i64) {
        if let Some(group) = self.groups.get_mut(id)
            && let Some(member_id) = group.members.joining_with(reply)
        {
            group.members.change(&member_id, |member| {
                member.has_hung_up = true;
                member.prolong(now);
            });
        }
        self.arm(id);
    }

    fn prepare_rebalance(&mut self, id: &str, now: i64) {
        let delay = self.config.initial_rebalance_delay_ms;
        let Some(group) = self.groups.get_mut(id) else { return };
        match group.state {
            GroupState::PreparingRebalance => {}
            GroupState::Empty => {
                let timeout = group.rebalance_timeout_ms();
                group.rebalance_deadline = now + timeout;
                group.initial_delay_until = (delay > 0).then(|| now + delay.min(timeout));
                group.joined_during_delay = false;
                group.enter(GroupState::PreparingRebalance, now);
            }
            GroupState::Stable | GroupState::CompletingRebalance => {
                group.members.change_all(|member| {
                    if let Some(waiting) = member.awaiting_sync.take() {
                        let response = Err(GroupError::RebalanceInProgress);
                        self.outputs.push_back(Output::Synced(id.to_owned(), waiting, response));
                    }
                    if group.state == GroupState::CompletingRebalance {
                        member.assignment = Bytes::new();
                    }
                });
                group.rebalance_deadline = now + group.rebalance_timeout_ms();
                group.initial_delay_until = None;
                group.enter(GroupState::PreparingRebalance, now);
            }
        }
        self.try_complete_join(id, now);
    }

    pub(super) fn try_complete_join(&mut self, id: &str, now: i64) {
        let Some(group) = self.groups.get(id) else { return };
        if group.state == GroupState::PreparingRebalance && group.initial_delay_until.is_none() && group.all_joined() {
            self.complete_join(id, now);
        }
    }

    pub(super) fn complete_join(&mut self, id: &str, now: i64) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if group.has_unwritten_static_id {
            // A coordinator that has another id of the member would fence it for good. The record
            // still has the last generation: a coordinator that loads it sees a rebalance in
            // progress, and members that know the next generation have to join again.
            let record = persist(group);
            self.outputs.push_back(record);
        }
        // Dynamic members that did not come back are out; static ones keep their place until their
        // session ends.
        let gone: Vec<String> = group
            .members
            .iter()
            .filter(|m| m.awaiting_join.is_none() && m.instance_id.is_none())
            .map(|m| m.id.clone())
            .collect();
        for member in gone {
            let client = group.members.remove(&member).as_ref().map(Client::of_classic);
            self.history
                .add(id, Event::new(Change::MissedRebalance, client, false), now);
        }
        if !group.members.is_empty() && group.members.joining() == 0 {
            // Only static members, none of them here: nobody could assign. Wait on.
            group.rebalance_deadline = now + group.rebalance_timeout_ms();
            return;
        }
        group.generation += 1;
        group.offered_ids.expire(now);
        if group.members.is_empty() {
            group.leader = None;
            group.protocol = None;
            group.enter(GroupState::Empty, now);
            let record = persist(group);
            self.outputs.push_back(record);
            return;
        }
        let leader_here = group
            .leader
            .as_ref()
            .and_then(|l| group.members.get(l))
            .is_some_and(|m| m.awaiting_join.is_some());
        if !leader_here {
            group.leader = group
                .members
                .iter()
                .find(|m| m.awaiting_join.is_some())
                .map(|m| m.id.clone());
        }
        group.protocol = group.members.vote();
        group.sync_deadline = now + group.rebalance_timeout_ms();
        group.enter(GroupState::CompletingRebalance, now);
        let ids: Vec<String> = group.members.iter().map(|m| m.id.clone()).collect();
        for member_id in ids {
            let response = joined(group, &member_id, false);
            let waiting = group.members.change(&member_id, |member| {
                member.prolong(now);
                member.has_hung_up = false;
                member.awaiting_join.take()
            });
            if let Some(reply) = waiting.flatten() {
                self.outputs
                    .push_back(Output::Joined(id.to_owned(), reply, Ok(response)));
            }
        }
    }

    /// Handles a SyncGroup request. [`Output::Synced`] has the response.
    pub fn sync(
        &mut self,
        reply: ReplyId,
        id: &str,
        caller: Caller<'_>,
        protocol: (Option<&str>, Option<&str>),
        assignments: Vec<(String, Bytes)>,
        now: i64,
    ) {
        if let Err(error) = self.sync_inner(reply, id, caller, protocol, assignments, now) {
            self.outputs.push_back(Output::Synced(id.to_owned(), reply, Err(error)));
        }
        self.arm(id);
    }

    fn sync_inner(
        &mut self,
        reply: ReplyId,
        id: &str,
        caller: Caller<'_>,
        (protocol_type, protocol): (Option<&str>, Option<&str>),
        assignments: Vec<(String, Bytes)>,
        now: i64,
    ) -> Result<(), GroupError> {
        if id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let named = (protocol_type, protocol);
        if let Some(synced) = self.change(id, now, |modern, context| modern.classic_sync(context, caller, named)) {
            // Clients do not expect `Loading` from SyncGroup.
            if self.is_unwritten(id) {
                return Err(GroupError::NotCoordinator);
            }
            self.outputs
                .push_back(Output::Synced(id.to_owned(), reply, Ok(synced?)));
            self.downgrade_if_due(id, now);
            return Ok(());
        }
        self.check_member(id, caller)?;
        let group = self.groups.get_mut(id).ok_or(GroupError::UnknownMember)?;
        let differs = |given: Option<&str>, held: &Option<String>| given.is_some_and(|g| Some(g) != held.as_deref());
        let is_inconsistent = differs(protocol_type, &group.protocol_type) || differs(protocol, &group.protocol);
        match group.state {
            GroupState::Empty => return Err(GroupError::UnknownMember),
            // Whichever protocol the member knows: the next one is yet to be chosen.
            GroupState::PreparingRebalance => return Err(GroupError::RebalanceInProgress),
            _ if is_inconsistent => return Err(GroupError::InconsistentProtocol),
            GroupState::Stable => {
                let assignment = group.members.change(caller.member_id, |member| {
                    member.prolong(now);
                    member.assignment.clone()
                });
                let response = synced(group, assignment.ok_or(GroupError::UnknownMember)?);
                self.outputs
                    .push_back(Output::Synced(id.to_owned(), reply, Ok(response)));
                return Ok(());
            }
            GroupState::CompletingRebalance => {}
        }
        let is_leader = group.leader.as_deref() == Some(caller.member_id);
        if is_leader {
            let assigned: HashMap<&str, usize> = assignments.iter().map(|(id, a)| (id.as_str(), a.len())).collect();
            let after = group
                .members
                .iter()
                .map(|m| m.bytes_with(assigned.get(m.id.as_str()).copied().unwrap_or(0)));
            let more = after.sum::<usize>().saturating_sub(group.members.bytes());
            if !self.has_room(id, Purpose::Growth, more) {
                return Err(GroupError::NoRoom);
            }
        }
        let group = self.groups.get_mut(id).ok_or(GroupError::UnknownMember)?;
        let older = (group.members).change(caller.member_id, |member| member.awaiting_sync.replace(reply));
        if let Some(older) = older.flatten() {
            let response = Err(GroupError::RebalanceInProgress);
            self.outputs.push_back(Output::Synced(id.to_owned(), older, response));
        }
        if !is_leader {
            return Ok(());
        }
        group.members.change_all(|member| member.assignment = Bytes::new());
        for (member_id, assignment) in assignments {
            group
                .members
                .change(&member_id, |member| member.assignment = assignment);
        }
        group.enter(GroupState::Stable, now);
        group.sync_deadline = i64::MAX;
        let record = persist(group);
        self.outputs.push_back(record);
        let mut responses = Vec::new();
        group.members.change_all(|member| {
            if let Some(waiting) = member.awaiting_sync.take() {
                member.prolong(now);
                responses.push((waiting, member.assignment.clone()));
            }
        });
        for (waiting, assignment) in responses {
            let response = synced(group, assignment);
            self.outputs
                .push_back(Output::Synced(id.to_owned(), waiting, Ok(response)));
        }
        Ok(())
    }

    /// Handles a heartbeat, which prolongs the member's session.
    ///
    /// # Errors
    /// [`GroupError`]; `RebalanceInProgress` asks the member to join again.
    pub fn heartbeat(&mut self, id: &str, caller: Caller<'_>, now: i64) -> Result<(), GroupError> {
        if id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        if let Some(modern) = self.groups.get_mut(id).and_then(|group| group.modern.as_mut()) {
            let response = modern.classic_heartbeat(&self.modern.environment, caller, now);
            if response == Err(GroupError::RebalanceInProgress) {
                // The time to join has begun. If the driver sleeps longer, the member has more.
                self.arm(id);
            }
            return response;
        }
        self.check_member(id, caller)?;
        let group = self.groups.get_mut(id).ok_or(GroupError::UnknownMember)?;
        group.members.change(caller.member_id, |member| member.prolong(now));
        match group.state {
            GroupState::Empty => Err(GroupError::UnknownMember),
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
        }
    }

    /// Removes a member, named by its member id, or a static one by its instance id.
    ///
    /// # Errors
    /// [`GroupError`].
    pub fn leave(&mut self, id: &str, member_id: &str, instance_id: Option<&str>, now: i64) -> Result<(), GroupError> {
        let leave = Leave {
            member_id,
            instance_id,
            reason: None,
        };
        self.leave_with_reason(id, leave, now)
    }

    /// As [`leave`](Self::leave), and the group's history keeps the reason.
    ///
    /// # Errors
    /// [`GroupError`].
    pub fn leave_with_reason(&mut self, id: &str, leave: Leave<'_>, now: i64) -> Result<(), GroupError> {
        let Leave {
            member_id,
            instance_id,
            reason,
        } = leave;
        if let Some(left) = self.change(id, now, |modern, context| modern.classic_leave(context, leave)) {
            self.downgrade_if_due(id, now);
            return left;
        }
        let group = self.groups.get_mut(id).ok_or(GroupError::UnknownMember)?;
        let member_id = match instance_id {
            Some(instance) => {
                let holder = group.instances.get(instance).ok_or(GroupError::UnknownMember)?;
                if !member_id.is_empty() && holder != member_id {
                    return Err(GroupError::FencedInstance);
                }
                holder.clone()
            }
            None => member_id.to_owned(),
        };
        if group.offered_ids.remove(&member_id) {
            self.try_complete_join(id, now);
        } else if group.members.contains(&member_id) {
            self.remove_member(id, &member_id, Change::Left, reason, now);
        } else {
            return Err(GroupError::UnknownMember);
        }
        self.arm(id);
        Ok(())
    }

    pub(super) fn remove_member(&mut self, id: &str, member_id: &str, change: Change, reason: Option<&str>, now: i64) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let Some(member) = group.members.remove(member_id) else {
            return;
        };
        let mut event = upset(group, change, Client::of_classic(&member));
        if group.members.is_empty() {
            event = event.with_topics(group.wanted_topics(&member));
        }
        self.history.add(id, event.with_reason(reason), now);
        if let Some(instance) = &member.instance_id {
            group.instances.remove(instance);
        }
        if group.leader.as_deref() == Some(member_id) {
            group.leader = group.members.iter().next().map(|m| m.id.clone());
        }
        let state = group.state;
        self.refuse_waiting(id, &member, GroupError::UnknownMember);
        match state {
            GroupState::Empty => {}
            GroupState::PreparingRebalance => self.try_complete_join(id, now),
            GroupState::CompletingRebalance | GroupState::Stable => self.prepare_rebalance(id, now),
        }
    }
}

/// A change that begins a rebalance, unless the group is preparing one.
fn upset(group: &Group, change: Change, client: Client) -> Event {
    Event::new(change, Some(client), group.state != GroupState::PreparingRebalance)
}

fn rejoin_event(group: &Group, join: &Join) -> Event {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let subscription = join.protocols.subscription(protocol);
    let before = group
        .members
        .get(&join.member_id)
        .map(|member| member.protocols.subscription(protocol));
    let change = if before.is_some_and(|before| have_same_topics(&before, &subscription)) {
        Change::Rejoined
    } else {
        Change::Resubscribed
    };
    upset(
        group,
        change,
        Client::new(&join.member_id, &join.client_id, &join.client_host),
    )
}

/// Whether two subscriptions name the same topics. After a restart the rest differs: the partitions
/// that the client owned, its generation, and data of the assignor.
fn have_same_topics(a: &Bytes, b: &Bytes) -> bool {
    let topics = |subscription| parse_subscription(subscription).map(HashSet::<String>::from_iter);
    match (topics(a), topics(b)) {
        (Some(a), Some(b)) => a == b,
        _ => a == b,
    }
}

fn synced(group: &Group, assignment: Bytes) -> Synced {
    Synced {
        protocol_type: group.protocol_type.clone(),
        protocol: group.protocol.clone(),
        assignment,
    }
}

fn joined(group: &Group, member_id: &str, skip_assignment: bool) -> Joined {
    let leader = group.leader.clone().unwrap_or_default();
    let protocol = group.protocol.as_deref().unwrap_or("");
    let members = if leader == member_id {
        group
            .members
            .iter()
            .map(|m| (m.id.clone(), m.instance_id.clone(), m.protocols.subscription(protocol)))
            .collect()
    } else {
        Vec::new()
    };
    Joined {
        generation: group.generation,
        protocol_type: group.protocol_type.clone(),
        protocol: group.protocol.clone(),
        leader,
        member_id: member_id.to_owned(),
        members,
        skip_assignment,
    }
}
