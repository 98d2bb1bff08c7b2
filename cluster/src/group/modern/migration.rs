//! Classic members of a consumer group, and the conversions between the two types.
//!
//! Such a member's generation is its member epoch. It reconciles in JoinGroup, which gets its
//! response at once and names no leader, and fetches the result with SyncGroup. Heartbeat asks it
//! to join when it can advance.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use uuid::Uuid;

use super::{
    ChangeContext, Environment, GroupType, MayDescribe, ModernGroup, ModernMember, Profile,
    embedded::{self, Subscription},
    group::check_epoch,
    member::{Classic, Partition, Phase, assignment_of, sorted},
};
use crate::{
    group::{
        GroupError,
        history::Change,
        member::{GroupMember, Members, Protocols},
        requests::{Caller, Join, Joined, Leave, Synced},
        settings::GroupSettings,
    },
    metadata::Image,
};

/// Their members need no user data in an assignment, although librdkafka's leader puts some there.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// What an upgrade takes from a classic group.
#[derive(Clone, Copy)]
pub(crate) struct ClassicGroup<'a> {
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<&'a str>,
    pub(crate) protocol: Option<&'a str>,
    pub(crate) members: &'a Members,
}

/// The subscription under a member's preferred protocol.
fn preferred(protocols: &Protocols, image: &Image) -> Option<Subscription> {
    embedded::subscription(&protocols.iter().next()?.1, image)
}

/// The profile of a classic member, and the partitions that it says it owns.
fn profile_of(member: &GroupMember, image: &Image) -> Option<(Profile, BTreeSet<Partition>)> {
    let subscription = preferred(&member.protocols, image)?;
    let profile = Profile {
        instance_id: member.instance_id.clone(),
        rack: subscription.rack,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: sorted(subscription.topics),
        pattern: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(Classic {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
        process: None,
    };
    Some((profile, subscription.owned))
}

/// The existing topics to which the members subscribe.
fn subscribed_by<'a>(members: &'a Members, image: &'a Image) -> impl Iterator<Item = Uuid> {
    let subscriptions = members.iter().filter_map(|member| preferred(&member.protocols, image));
    let names = subscriptions.flat_map(|subscription| subscription.topics);
    names.filter_map(|name| Some(image.topic(&name)?.id))
}

impl ModernGroup {
    /// Takes over the members of a classic group, with every partition that they may still be
    /// using. `may_describe` is that of the consumer whose join causes this.
    ///
    /// # Errors
    /// The settings forbid the upgrade, the group is too large, or its members are not consumers
    /// with a standard assignor. The text tells the operator what to do.
    pub(crate) fn upgrade(
        &mut self,
        classic: ClassicGroup<'_>,
        may_describe: &MayDescribe,
        settings: &Arc<GroupSettings>,
        image: &Image,
        now: i64,
    ) -> Result<(), &'static str> {
        const UNREADABLE: &str = "a member's subscription or assignment is not in the format of consumers";
        self.set_settings(settings);
        let generation = classic.generation;
        (self.epoch, self.assignment_epoch) = (generation.max(1), generation.max(1));
        if classic.members.is_empty() {
            return Ok(());
        }
        if !settings.consumer.migration_policy.allows_upgrade() {
            return Err("group.consumer.migration.policy does not allow it; stop the classic members first");
        }
        if classic.protocol_type != Some(GroupType::Consumer.name()) {
            return Err("its members are not consumers; use another group.id");
        }
        if classic.members.len() > settings.consumer.max_size {
            return Err("it has more members than group.consumer.max.size");
        }
        // A leader can assign any name, and a member claim it. Only existing topics are kept, which errors and epochs
        // would then give away. So those go that no member subscribes to, and that the new one cannot.
        let mut is_kept: HashMap<Uuid, bool> = subscribed_by(classic.members, image).map(|id| (id, true)).collect();
        let is_visible = |id: &Uuid| (image.topic_by_id(id)).is_some_and(|topic| may_describe(image, &topic.name));
        for member in classic.members.iter() {
            let (profile, mut held) = profile_of(member, image).ok_or(UNREADABLE)?;
            let (assigned, has_user_data) = embedded::assignment(&member.assignment, image).ok_or(UNREADABLE)?;
            if has_user_data && !STANDARD_ASSIGNORS.contains(&classic.protocol.unwrap_or_default()) {
                return Err("its members use a custom assignor; change them to a standard one first");
            }
            held.extend(assigned);
            held.retain(|(id, _)| *is_kept.entry(*id).or_insert_with_key(is_visible));
            self.roster.set_profile(&member.id, profile);
            self.roster.update(&member.id, |member, _| {
                (member.epoch, member.previous_epoch) = (generation, generation);
                member.assigned = held.iter().map(|partition| (*partition, generation)).collect();
                member.target = Arc::new(assignment_of(held));
            });
            if self.members_bytes() > Self::BYTES_MAX {
                return Err("its members would take more than 128 MiB; stop some of them first");
            }
        }
        self.roster.revoke_contested();
        self.begin_sessions(now);
        // Also if the new member only takes the place of a static one: a rebalance may have been
        // under way.
        self.epoch = self.epoch.saturating_add(1);
        self.planning.is_urgent = true;
        Ok(())
    }

    /// Whether only classic members are left, and the group may become classic. It waits until they
    /// have one epoch: that is the generation, and a member with another would lose its partitions.
    pub(crate) fn should_downgrade(&self, classic_max_size: usize) -> bool {
        (1..=classic_max_size).contains(&self.member_count())
            && self.roster.are_all_classic()
            && self.roster.are_all_stable_at(self.assignment_epoch)
            && self.settings.consumer.migration_policy.allows_downgrade()
    }

    /// Its classic members as those of a classic group.
    pub(crate) fn classic_members(&self, image: &Image) -> impl Iterator<Item = GroupMember> {
        self.members().filter_map(|member| {
            let (profile, classic) = (&member.profile, member.profile.classic.as_ref()?);
            Some(GroupMember {
                id: member.id.clone(),
                instance_id: profile.instance_id.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                session_timeout_ms: classic.session_timeout_ms,
                rebalance_timeout_ms: profile.rebalance_timeout_ms,
                protocols: classic.protocols.clone(),
                assignment: synced(member, image).assignment,
                awaiting_join: None,
                awaiting_sync: None,
                has_hung_up: false,
                session_deadline: member.session_deadline,
            })
        })
    }

    /// Handles JoinGroup. An error may come with the member id to use.
    pub(crate) fn classic_join(
        &mut self,
        context: &mut ChangeContext<'_>,
        join: Join,
    ) -> Result<Joined, (GroupError, Option<String>)> {
        let refuse = |error| (error, None);
        let is_unnamed = join.member_id.is_empty();
        let before = match &join.instance_id {
            Some(instance) if is_unnamed => self.roster.of_instance(instance),
            Some(instance) => Some(self.roster.find(&join.member_id, Some(instance)).map_err(refuse)?),
            None => self.member(&join.member_id),
        };
        if !is_unnamed && before.is_some_and(|m| !m.is_classic() || m.profile.instance_id != join.instance_id) {
            return Err(refuse(GroupError::UnknownMember));
        }
        if join.protocol_type != GroupType::Consumer.name()
            || !self.roster.have_common_protocol(&join.protocols, before)
        {
            return Err(refuse(GroupError::InconsistentProtocol));
        }
        let (before, epoch) = (before.map(|m| m.id.clone()), before.map_or(0, |m| m.epoch.max(0)));
        let asks_for_id = is_unnamed && join.instance_id.is_none() && join.require_member_id;
        let id = if is_unnamed {
            &join.new_member_id
        } else {
            &join.member_id
        }
        .clone();
        let member = join.into_member(id, None, context.now);
        let (profile, owned) =
            profile_of(&member, &context.environment.image).ok_or(refuse(GroupError::InconsistentProtocol))?;
        let id = member.id;
        if asks_for_id {
            return Err((GroupError::MemberIdRequired, Some(id)));
        }
        self.put_member(context, before.as_deref(), &id, profile)
            .map_err(refuse)?;
        self.catch_up(context);
        self.reconcile(context, &id, epoch, Some(&owned));
        self.prolong_session(&id, context.now);
        // The time for its SyncGroup request.
        self.roster.touch(&id, |member| member.begin_rebalance(context.now));
        Ok(Joined {
            generation: self.member(&id).map_or(0, |member| member.epoch),
            protocol_type: Some(GroupType::Consumer.name().to_owned()),
            protocol: member.protocols.names().next().map(str::to_owned),
            leader: String::new(),
            member_id: id,
            members: Vec::new(),
            skip_assignment: false,
        })
    }

    fn find_classic(&self, caller: Caller<'_>) -> Result<&ModernMember, GroupError> {
        let member = self.roster.find(caller.member_id, caller.instance_id)?;
        if !member.is_classic() {
            return Err(GroupError::UnknownMember);
        }
        check_epoch(member, caller.generation).map(|()| member)
    }

    fn ask_to_join(&mut self, id: &str, now: i64) -> GroupError {
        self.roster.touch(id, |member| {
            if member.rebalance_deadline == i64::MAX {
                member.begin_rebalance(now);
            }
        });
        GroupError::RebalanceInProgress
    }

    /// Handles SyncGroup.
    pub(crate) fn classic_sync(
        &mut self,
        context: &ChangeContext<'_>,
        caller: Caller<'_>,
        (protocol_type, protocol): (Option<&str>, Option<&str>),
    ) -> Result<Synced, GroupError> {
        let member = self.find_classic(caller)?;
        // A member that has to revoke partitions keeps its epoch until it has.
        if member.epoch < self.assignment_epoch && member.phase != Phase::Unrevoked {
            return Err(self.ask_to_join(caller.member_id, context.now));
        }
        let mut response = synced(member, &context.environment.image);
        // Before an upgrade it may have been told any of its protocols.
        let supports = |name: &str| {
            member
                .profile
                .classic
                .iter()
                .any(|c| c.protocols.names().any(|own| own == name))
        };
        if protocol_type.is_some_and(|given| given != GroupType::Consumer.name()) || !protocol.is_none_or(supports) {
            return Err(GroupError::InconsistentProtocol);
        }
        response.protocol = protocol.map(str::to_owned).or(response.protocol);
        self.prolong_session(caller.member_id, context.now);
        self.roster
            .touch(caller.member_id, |member| member.rebalance_deadline = i64::MAX);
        Ok(response)
    }

    /// Handles Heartbeat, which writes nothing. Pending changes happen when the member joins.
    pub(crate) fn classic_heartbeat(
        &mut self,
        environment: &Environment,
        caller: Caller<'_>,
        now: i64,
    ) -> Result<(), GroupError> {
        let member = self.find_classic(caller)?;
        let can_advance = member.phase == Phase::Unrevoked || self.can_reconcile(member, None, now);
        self.prolong_session(caller.member_id, now);
        if can_advance || self.has_other_topics(environment) || self.is_target_due(now) {
            return Err(self.ask_to_join(caller.member_id, now));
        }
        Ok(())
    }

    /// Handles LeaveGroup, with which an operator may also remove a member of the consumer
    /// protocol.
    pub(crate) fn classic_leave(
        &mut self,
        context: &mut ChangeContext<'_>,
        leave: Leave<'_>,
    ) -> Result<(), GroupError> {
        let id = leave.member_id;
        let member = match leave.instance_id {
            _ if self.is_share() => None,
            Some(instance) if id.is_empty() => self.roster.of_instance(instance),
            _ => Some(self.roster.find(id, leave.instance_id)?),
        };
        let id = member.ok_or(GroupError::UnknownMember)?.id.clone();
        self.remove_member(context, &id, Change::Left, leave.reason);
        Ok(())
    }
}

fn synced(member: &ModernMember, image: &Image) -> Synced {
    let preferred = member
        .profile
        .classic
        .as_ref()
        .and_then(|classic| classic.protocols.iter().next());
    let subscription = preferred.map_or(&[][..], |(_, subscription)| subscription);
    // A classic leader may have assigned any name. Only for its subscription has the member shown the right to learn
    // whether a topic exists.
    let is_subscribed = |name: &String| member.profile.topics.binary_search(name).is_ok();
    let mut assignment = member.assignment();
    assignment.retain(|id, _| image.topic_by_id(id).is_some_and(|topic| is_subscribed(&topic.name)));
    Synced {
        protocol_type: Some(GroupType::Consumer.name().to_owned()),
        protocol: preferred.map(|(name, _)| name.clone()),
        assignment: embedded::encode_assignment(&assignment, subscription, image),
    }
}
