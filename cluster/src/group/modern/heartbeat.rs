//! Handles a heartbeat: admits the member, updates its profile, lets the group catch up with its
//! topics, and moves the member towards the target. Only the third step looks at other members.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    ChangeContext, Environment, Heartbeat, HeartbeatError, HeartbeatResponse, HeartbeatResult, MayDescribe, MemoryNeed,
    ModernGroup, ModernMember, Profile,
    member::{AWAY, PARTITION_BYTES, Partition, Phase},
    subscriptions::list_bytes,
};
use crate::group::{GroupError, history::Change, pattern::Pattern, streams::Process};

type Owned<'a> = Option<&'a BTreeSet<Partition>>;

impl ModernGroup {
    /// Responds to a heartbeat that changes nothing and learns nothing new, so that it need not
    /// wait for the log. It makes no deadline earlier.
    pub(crate) fn quick_heartbeat(
        &mut self,
        environment: &Environment,
        heartbeat: &Heartbeat,
        now: i64,
    ) -> Option<HeartbeatResponse> {
        self.set_settings(&heartbeat.settings);
        let id = heartbeat.member_id.as_str();
        let member = self.roster.find(id, heartbeat.instance_id.as_deref()).ok()?;
        let owned = heartbeat.owned_partitions();
        let knows_assignment = || {
            let is_assigned = |owned: &BTreeSet<Partition>| owned.iter().eq(member.assigned.keys());
            self.is_up_to_date(member, owned.as_ref())
                && (!heartbeat.is_full() || owned.as_ref().is_some_and(is_assigned))
        };
        // While the log refuses records, pending work of the group must not fail the heartbeat of a
        // member that has no work.
        let has_work = || !self.is_unwritten() && self.has_work(environment, member, now);
        let is_quick = heartbeat.member_epoch > 0
            && heartbeat.member_epoch == member.epoch
            && now + self.session_timeout_ms(member) >= member.armed
            && knows_assignment()
            && member.profile.updated(heartbeat) == *member.profile
            && (member.disowned_ms.is_none() || owned.is_none())
            && !self.can_reconcile(member, owned.as_ref(), now)
            && !has_work();
        is_quick.then(|| self.respond(environment, heartbeat, owned.as_ref(), heartbeat.is_full(), now))
    }

    /// Whether a member is known to have its assignment. A change within an epoch is repeated until
    /// the member confirms it, because librdkafka drops a late response and does not ask again.
    fn is_up_to_date(&self, member: &ModernMember, owned: Owned<'_>) -> bool {
        let has_confirmed = member.phase != Phase::Unrevoked && (member.given_ms.is_none() || member.lists_all(owned));
        member.was_sent_assignment && (self.is_share() || has_confirmed)
    }

    fn has_work(&self, environment: &Environment, member: &ModernMember, now: i64) -> bool {
        self.is_behind(environment, now)
            || self.share.wants_work()
            || self.due_pattern(environment, member, now).is_some()
    }

    /// Handles any heartbeat that has passed its own checks. After an error the group is unchanged.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut ChangeContext<'_>,
        heartbeat: &Heartbeat,
        may_describe: &MayDescribe,
    ) -> HeartbeatResult {
        self.set_settings(&heartbeat.settings);
        if heartbeat.member_epoch < 0 {
            return Ok(self.leave(context, heartbeat)?);
        }
        let owned = heartbeat.owned_partitions();
        self.accept(context, heartbeat, owned.as_ref(), None)?;
        self.resolve_if_due(context, &heartbeat.member_id, may_describe);
        Ok(self.advance_member(context, heartbeat, owned.as_ref()))
    }

    /// Admits or finds the sender of a heartbeat that does not leave, and updates its profile. A member of
    /// a streams group has a `process`.
    pub(super) fn accept(
        &mut self,
        context: &mut ChangeContext<'_>,
        heartbeat: &Heartbeat,
        owned: Owned<'_>,
        process: Option<Arc<Process>>,
    ) -> Result<(), HeartbeatError> {
        let id = heartbeat.member_id.as_str();
        let epoch = heartbeat.member_epoch;
        let mut is_list_due = false;
        (self.roster).touch(id, |member| is_list_due = std::mem::take(&mut member.is_list_due));
        if is_list_due && owned.is_none() {
            // The client has not noticed the load. After this error it sends all fields, whereas librdkafka repeats
            // the same request after COORDINATOR_LOAD_IN_PROGRESS.
            return Err(GroupError::NotCoordinator.into());
        }
        let (before, profile) = match epoch {
            0 => (self.admit(heartbeat)?, Profile::default().updated(heartbeat)),
            _ => {
                let member = self.find_sender(heartbeat)?;
                if !member.accepts_epoch(epoch, owned) {
                    return Err(GroupError::FencedMemberEpoch.into());
                }
                (Some(member), member.profile.updated(heartbeat))
            }
        };
        if let Some(text) = &profile.pattern
            && !heartbeat.is_pattern_checked
            && !self.has_pattern(text)
        {
            Pattern::check(text)?;
        }
        let before = before.map(|member| member.id.clone());
        Ok(self.put_member(context, before.as_deref(), id, Profile { process, ..profile })?)
    }

    /// Lets the group catch up, and moves the sender of an accepted heartbeat towards the target.
    pub(super) fn advance_member(
        &mut self,
        context: &mut ChangeContext<'_>,
        heartbeat: &Heartbeat,
        owned: Owned<'_>,
    ) -> HeartbeatResponse {
        let id = heartbeat.member_id.as_str();
        let epoch = heartbeat.member_epoch;
        self.catch_up(context);
        let waits = epoch > 0 && (self.member(id)).is_some_and(|m| self.is_taking_up(m, owned, context.now));
        let has_advanced = !waits && self.reconcile(context, id, epoch, owned);
        let is_up_to_date = (self.member(id)).is_some_and(|m| self.is_up_to_date(m, owned) && m.epoch == epoch);
        let sends_assignment = has_advanced || !is_up_to_date || heartbeat.is_full();
        self.respond(context.environment, heartbeat, owned, sends_assignment, context.now)
    }

    /// The member that sends a heartbeat other than a join.
    fn find_sender(&self, heartbeat: &Heartbeat) -> Result<&ModernMember, GroupError> {
        let member = self
            .roster
            .find(&heartbeat.member_id, heartbeat.instance_id.as_deref())?;
        (!member.is_classic())
            .then_some(member)
            .ok_or(GroupError::UnknownMember)
    }

    /// The existing member that a join takes over: the member with the same id after it was fenced,
    /// or an earlier member with the same instance id.
    fn admit(&self, heartbeat: &Heartbeat) -> Result<Option<&ModernMember>, HeartbeatError> {
        if self.share.is_changing() {
            return Err(GroupError::Loading.into());
        }
        if let Some(same) = self.member(&heartbeat.member_id) {
            let reason = "the member id is in use with another instance id";
            let has_same_instance = same.profile.instance_id == heartbeat.instance_id;
            return has_same_instance
                .then_some(Some(same))
                .ok_or(HeartbeatError::Invalid { reason });
        }
        let earlier = heartbeat
            .instance_id
            .as_ref()
            .and_then(|instance| self.roster.of_instance(instance));
        // A classic member does not say that it leaves.
        if earlier.is_some_and(|member| member.epoch != AWAY && !member.is_classic()) {
            return Err(GroupError::UnreleasedInstance.into());
        }
        Ok(earlier)
    }

    /// Sets the profile of the member `id`, which is new or takes over from the member `before`.
    pub(super) fn put_member(
        &mut self,
        context: &mut ChangeContext<'_>,
        before: Option<&str>,
        id: &str,
        profile: Profile,
    ) -> Result<(), GroupError> {
        let earlier = before.and_then(|before| self.member(before));
        if earlier.is_some_and(|member| member.id == id && *member.profile == profile) {
            return Ok(());
        }
        self.check_room(context, earlier, id, &profile)?;
        let subscriptions = &self.roster.subscriptions;
        let is_known = subscriptions.has_list(&profile.topics)
            && profile
                .pattern
                .as_ref()
                .is_none_or(|text| subscriptions.pattern(text).is_some());
        let resubscribes =
            earlier.is_some_and(|m| m.profile.topics != profile.topics || m.profile.pattern != profile.pattern);
        let has_moved = earlier.is_some_and(|member| member.profile.runs_elsewhere_than(&profile));
        let (is_new, is_classic, assignor) = (earlier.is_none(), profile.classic.is_some(), self.assignor());

        let replaced = before.filter(|before| *before != id);
        if let Some(replaced) = replaced {
            self.roster.rename(replaced, id);
            self.roster
                .update(id, |member, _| (member.epoch, member.previous_epoch) = (0, 0));
            self.planning.discard_job();
        }
        context.effects.records.push(self.keys.profile(id, &profile));
        self.roster.set_profile(id, profile);
        if let (Some(replaced), Some(member)) = (replaced, self.member(id)) {
            context.effects.records.push(self.keys.target(id, &member.target));
            context.effects.records.push(self.keys.progress(member));
            context.effects.records.extend(self.keys.member_tombstones(replaced));
        }
        let rebalances = is_new || resubscribes || has_moved || self.assignor() != assignor;
        let change = match replaced {
            _ if is_new => Some(Change::Joined),
            Some(_) => Some(Change::Returned),
            None if resubscribes => Some(Change::Resubscribed),
            None => rebalances.then_some(Change::Rejoined),
        };
        (context.effects.events).extend(change.map(|change| self.event(change, id, rebalances)));
        if rebalances {
            // A classic member would have to join a second time for a target that comes later.
            self.bump_epoch(context, resubscribes || !is_known || is_classic);
        }
        Ok(())
    }

    fn check_room(
        &self,
        context: &ChangeContext<'_>,
        earlier: Option<&ModernMember>,
        id: &str,
        profile: &Profile,
    ) -> Result<(), GroupError> {
        if earlier.is_none() && self.member_count() >= self.common_settings().max_size {
            return Err(GroupError::GroupFull);
        }
        let mut more = (profile.bytes(id)).saturating_sub(earlier.map_or(0, |m| m.profile.bytes(&m.id)));
        more += earlier.map_or(self.key_bytes(), |_| 0);
        if !self.roster.subscriptions.has_list(&profile.topics) {
            let topics = profile
                .topics
                .iter()
                .filter_map(|name| context.environment.image.topic(name));
            let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
            more += list_bytes(&profile.topics);
            more += partitions.saturating_sub(self.roster.target_partitions()) * PARTITION_BYTES;
        }
        if more > 0 && self.members_bytes() + more > Self::BYTES_MAX {
            return Err(GroupError::GroupFull);
        }
        let need = earlier.map_or(MemoryNeed::NewMember, |_| MemoryNeed::Growth);
        (context.has_room)(need, more).then_some(()).ok_or(GroupError::NoRoom)
    }

    /// Whether a member would have to give up partitions before it has taken up its last ones. It
    /// has the configured heartbeat interval for that, as with Kafka: librdkafka drops an
    /// assignment that is taken back while it looks up the topics, and then never says that it has
    /// revoked anything.
    ///
    /// A member of a streams group has its rebalance timeout. It takes up every assignment, however
    /// late, and until then its list of tasks looks as if it had revoked them.
    fn is_taking_up(&self, member: &ModernMember, owned: Owned<'_>, now: i64) -> bool {
        let wait_ms = i64::from(match self.streams {
            Some(_) => member.profile.rebalance_timeout_ms,
            None => self.settings.consumer.heartbeat_interval_ms,
        });
        !self.is_share()
            && member.given_ms.is_some_and(|at| now < at + wait_ms)
            && !member.lists_all(owned)
            && member.has_unwanted()
    }

    pub(super) fn can_reconcile(&self, member: &ModernMember, owned: Owned<'_>, now: i64) -> bool {
        let is_free = |partition: &Partition| {
            let holds_other_role = member
                .in_other_role(partition)
                .is_some_and(|p| member.held_since(&p).is_some());
            self.roster.holders().rivals(&member.profile, partition) == u32::from(holds_other_role)
        };
        member.can_advance(self.assignment_epoch, owned, is_free, now)
    }

    /// Moves a member, which has stated `epoch`, towards the target. Returns whether it has moved.
    pub(super) fn reconcile(
        &mut self,
        context: &mut ChangeContext<'_>,
        id: &str,
        epoch: i32,
        owned: Owned<'_>,
    ) -> bool {
        if !self
            .member(id)
            .is_some_and(|member| self.can_reconcile(member, owned, context.now))
        {
            self.roster.touch(id, |member| {
                // The member had taken the partitions after all.
                if member.disowned_ms.take_if(|_| owned.is_some()).is_some() {
                    member.begin_rebalance(context.now);
                }
            });
            return false;
        }
        let is_share = self.is_share();
        self.roster.update(id, |member, others| {
            let is_idle = epoch == 0 || member.is_classic() || is_share;
            assert!(
                member.epoch <= self.assignment_epoch,
                "{member:?} would go back to the assignment epoch {}",
                self.assignment_epoch
            );
            let profile = Arc::clone(&member.profile);
            member.advance(
                self.assignment_epoch,
                (owned, is_idle),
                |p| others.rivals(&profile, p) == 0,
                context.now,
            );
            if member.epoch != epoch {
                member.previous_epoch = epoch;
            }
            context.effects.records.push(self.keys.progress(member));
        });
        if let Some(member) = self.member(id) {
            self.roster.assert_exclusive(self.keys.group(), member);
        }
        self.changed_ms = context.now;
        true
    }

    fn respond(
        &mut self,
        environment: &Environment,
        heartbeat: &Heartbeat,
        owned: Owned<'_>,
        sends_assignment: bool,
        now: i64,
    ) -> HeartbeatResponse {
        let id = &heartbeat.member_id;
        self.prolong_session(id, now);
        self.roster.touch(id, |member| {
            member.was_sent_assignment |= sends_assignment;
            if member.lists_all(owned) {
                member.given_ms = None;
            } else if heartbeat.member_epoch == 0 {
                member.given_ms = Some(now);
            }
        });
        let member = self.member(id).expect("it was found or placed");
        let pattern = member
            .profile
            .pattern
            .as_ref()
            .and_then(|text| self.roster.subscriptions.pattern(text));
        let expects_change = !self.is_stable() || self.share.is_pending() || pattern.is_some_and(|p| p.is_resolving);
        let stable_ms = if expects_change { 0 } else { now - self.changed_ms };
        let is_waiting = member.phase != Phase::Stable || (member.assigned.is_empty() && member.epoch < self.epoch);
        let configured_ms = self.common_settings().heartbeat_interval_ms;
        HeartbeatResponse {
            member_id: id.clone(),
            member_epoch: member.epoch,
            interval_ms: environment.pace.interval_ms(stable_ms, is_waiting, configured_ms, now),
            assignment: sends_assignment.then(|| member.assignment()),
        }
    }

    pub(super) fn leave(
        &mut self,
        context: &mut ChangeContext<'_>,
        heartbeat: &Heartbeat,
    ) -> Result<HeartbeatResponse, GroupError> {
        let id = &heartbeat.member_id;
        let is_away = self.find_sender(heartbeat)?.epoch == AWAY;
        if heartbeat.member_epoch != AWAY {
            self.remove_member(context, id, Change::Left, None);
        } else if !is_away {
            context.effects.events.push(self.event(Change::Paused, id, false));
            self.roster.update(id, |member, _| {
                member.take_unwanted();
                member.revoking.clear();
                (member.epoch, member.phase, member.rebalance_deadline) = (AWAY, Phase::Stable, i64::MAX);
                context.effects.records.push(self.keys.progress(member));
            });
        }
        Ok(HeartbeatResponse {
            member_id: id.clone(),
            member_epoch: heartbeat.member_epoch,
            interval_ms: 0,
            assignment: None,
        })
    }
}
