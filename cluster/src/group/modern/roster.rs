//! The members of a consumer, share or streams group, with the indexes that keep a heartbeat's cost
//! independent of their number.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::Hash,
    sync::Arc,
};

use super::{
    ModernMember, Profile,
    member::{PARTITION_BYTES, Partition, Phase},
    subscriptions::Subscriptions,
};
use crate::{
    group::{
        GroupError,
        assignors::Assignor,
        member::Protocols,
        streams::{TaskOffsets, tasks::in_other_role},
    },
    is_fully_checked,
};

/// Lowers a count, and removes it at 0. Returns whether it is gone.
pub(super) fn uncount<K: Ord + Borrow<Q>, Q: Ord + ?Sized>(counts: &mut BTreeMap<K, usize>, key: &Q) -> bool {
    let count = counts.get_mut(key).expect("it was counted");
    *count -= 1;
    *count == 0 && counts.remove(key).is_some()
}

/// How many members hold each partition. Only a load or an upgrade can give a partition several
/// holders, and all of them then revoke it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Holders {
    /// Without standby tasks, which have several holders.
    exclusive: HashMap<Partition, u32>,
    /// The tasks of a streams group, by process id.
    in_process: HashMap<(Arc<str>, Partition), u32>,
}

impl Holders {
    fn is_free(&self, partition: &Partition) -> bool {
        !self.exclusive.contains_key(partition)
    }

    /// The holdings that keep a member with this profile from getting a partition.
    pub(super) fn rivals(&self, profile: &Profile, partition: &Partition) -> u32 {
        let anywhere = self.exclusive.get(partition).copied().unwrap_or(0);
        let Some(process) = &profile.process else {
            return anywhere;
        };
        let roles = [*partition, (in_other_role(&partition.0), partition.1)];
        let in_process = roles.map(|task| self.in_process.get(&(Arc::clone(&process.id), task)));
        anywhere + in_process.into_iter().flatten().sum::<u32>()
    }

    fn add(&mut self, member: &ModernMember) {
        for partition in member.held() {
            if !member.profile.is_standby(partition) {
                *self.exclusive.entry(*partition).or_default() += 1;
            }
            if let Some(process) = &member.profile.process {
                *self
                    .in_process
                    .entry((Arc::clone(&process.id), *partition))
                    .or_default() += 1;
            }
        }
    }

    fn remove(&mut self, member: &ModernMember) {
        for partition in member.held() {
            release(&mut self.exclusive, partition);
            if let Some(process) = &member.profile.process {
                release(&mut self.in_process, &(Arc::clone(&process.id), *partition));
            }
        }
    }
}

fn release<K: Hash + Eq>(holders: &mut HashMap<K, u32>, key: &K) {
    match holders.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => _ = holders.remove(key),
    }
}

/// Sums over the members' progress.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct Tally {
    /// Whether a partition may have one holder only. Share groups track no holders.
    is_exclusive: bool,
    holders: Holders,
    /// How many members are in the phase `Stable`, by their epoch.
    stable: BTreeMap<i32, usize>,
    target_partitions: usize,
    endpoints: usize,
    bytes: usize,
}

impl Tally {
    fn add(&mut self, member: &ModernMember) {
        if self.is_exclusive {
            self.holders.add(member);
        }
        if member.phase == Phase::Stable {
            *self.stable.entry(member.epoch).or_default() += 1;
        }
        self.target_partitions += member.target_len();
        self.endpoints += usize::from(member.profile.has_endpoint());
        self.bytes += member.bytes();
    }

    fn remove(&mut self, member: &ModernMember) {
        if self.is_exclusive {
            self.holders.remove(member);
        }
        if member.phase == Phase::Stable {
            uncount(&mut self.stable, &member.epoch);
        }
        self.target_partitions -= member.target_len();
        self.endpoints -= usize::from(member.profile.has_endpoint());
        self.bytes -= member.bytes();
    }
}

/// Invariant: all other fields but `endpoint_changes` follow from `by_id`.
#[derive(Clone, Default, Debug)]
pub(super) struct Roster {
    by_id: BTreeMap<String, ModernMember>,
    /// Member ids by instance id.
    instances: BTreeMap<String, String>,
    /// A heartbeat only moves a member's deadline; its entry follows when it comes due.
    timers: BTreeSet<(i64, String)>,
    tally: Tally,
    pub(super) subscriptions: Subscriptions,
    votes: BTreeMap<Assignor, usize>,
    classic_members: usize,
    /// How many classic members support each protocol.
    classic_protocols: BTreeMap<String, usize>,
    /// Counts the changes of members that have an endpoint, and wraps.
    endpoint_changes: i32,
}

impl Roster {
    pub(super) fn new(is_exclusive: bool) -> Self {
        let mut roster = Self::default();
        roster.tally.is_exclusive = is_exclusive;
        roster
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, id: &str) -> Option<&ModernMember> {
        self.by_id.get(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ModernMember> {
        self.by_id.values()
    }

    pub(super) fn of_instance(&self, instance_id: &str) -> Option<&ModernMember> {
        self.by_id.get(self.instances.get(instance_id)?)
    }

    /// The member that a request names.
    pub(super) fn find(&self, id: &str, instance_id: Option<&str>) -> Result<&ModernMember, GroupError> {
        let member = instance_id.map_or_else(|| self.get(id), |instance| self.of_instance(instance));
        let member = member.ok_or(GroupError::UnknownMember)?;
        (member.id == id).then_some(member).ok_or(GroupError::FencedInstance)
    }

    pub(super) fn holders(&self) -> &Holders {
        &self.tally.holders
    }

    pub(super) fn are_all_stable_at(&self, epoch: i32) -> bool {
        self.tally.stable.get(&epoch).copied().unwrap_or(0) == self.len()
    }

    pub(super) fn are_all_classic(&self) -> bool {
        self.classic_members == self.len()
    }

    pub(super) fn target_partitions(&self) -> usize {
        self.tally.target_partitions
    }

    pub(super) fn bytes(&self) -> usize {
        self.tally.bytes + self.subscriptions.bytes()
    }

    pub(super) fn has_endpoints(&self) -> bool {
        self.tally.endpoints > 0
    }

    pub(super) fn endpoint_changes(&self) -> i32 {
        self.endpoint_changes
    }

    pub(super) fn set_task_offsets(&mut self, id: &str, offsets: TaskOffsets) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        self.tally.bytes = self.tally.bytes - member.task_offsets.bytes() + offsets.bytes();
        member.task_offsets = offsets;
    }

    pub(super) fn votes_for(&self, assignor: Assignor) -> usize {
        self.votes.get(&assignor).copied().unwrap_or(0)
    }

    /// Whether all classic members but `replaced` support one of these protocols.
    pub(super) fn have_common_protocol(&self, protocols: &Protocols, replaced: Option<&ModernMember>) -> bool {
        let replaced = replaced.and_then(|member| member.profile.classic.as_ref());
        let own = replaced.map(|classic| classic.protocols.distinct()).unwrap_or_default();
        let others = self.classic_members - usize::from(replaced.is_some());
        let count = |name: &str| self.classic_protocols.get(name).copied().unwrap_or(0);
        protocols
            .names()
            .any(|name| count(name) - usize::from(own.contains(name)) == others)
    }

    /// Adds a member or replaces its profile.
    pub(super) fn set_profile(&mut self, id: &str, mut profile: Profile) {
        // The new subscription is added first, so that an unchanged pattern keeps its topics.
        self.subscriptions.add(&mut profile);
        let member = match self.remove(id) {
            Some(member) => ModernMember {
                profile: Arc::new(profile),
                ..member
            },
            None => ModernMember::new(id.to_owned(), profile),
        };
        self.link(member);
    }

    /// Gives a member an id that no other has.
    pub(super) fn rename(&mut self, id: &str, new_id: &str) {
        if let Some(member) = self.unlink(id) {
            let id = new_id.to_owned();
            self.link(ModernMember { id, ..member });
        }
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<ModernMember> {
        let member = self.unlink(id)?;
        self.subscriptions.remove(&member.profile);
        Some(member)
    }

    fn link(&mut self, member: ModernMember) {
        let profile = &member.profile;
        if let Some(instance) = &profile.instance_id {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        if let Some(assignor) = profile.assignor {
            *self.votes.entry(assignor).or_default() += 1;
        }
        if let Some(classic) = &profile.classic {
            self.classic_members += 1;
            for name in classic.protocols.distinct() {
                *self.classic_protocols.entry(name.to_owned()).or_default() += 1;
            }
        }
        self.timers.insert((member.armed, member.id.clone()));
        self.tally.add(&member);
        self.endpoint_changes = self.endpoint_changes.wrapping_add(member.profile.has_endpoint().into());
        let replaced = self.by_id.insert(member.id.clone(), member);
        assert!(replaced.is_none(), "another member takes the id of {replaced:?}");
    }

    fn unlink(&mut self, id: &str) -> Option<ModernMember> {
        let (id, member) = self.by_id.remove_entry(id)?;
        let profile = &member.profile;
        if let Some(instance) = &profile.instance_id
            && self.instances.get(instance) == Some(&id)
        {
            self.instances.remove(instance);
        }
        if let Some(assignor) = &profile.assignor {
            uncount(&mut self.votes, assignor);
        }
        if let Some(classic) = &profile.classic {
            self.classic_members -= 1;
            for name in classic.protocols.distinct() {
                uncount(&mut self.classic_protocols, name);
            }
        }
        self.timers.remove(&(member.armed, id));
        self.tally.remove(&member);
        self.endpoint_changes = self.endpoint_changes.wrapping_add(member.profile.has_endpoint().into());
        Some(member)
    }

    /// Changes a member's epoch, partitions or deadlines. The holders that `change` sees are the
    /// others.
    pub(super) fn update(&mut self, id: &str, change: impl FnOnce(&mut ModernMember, &Holders)) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        let served = (member.profile.has_endpoint()).then(|| Vec::from_iter(member.assigned.keys().copied()));
        self.tally.remove(member);
        change(member, &self.tally.holders);
        assert!(
            member.revoking.is_empty() || member.phase == Phase::Unrevoked,
            "{member:?} has partitions to revoke in another phase"
        );
        debug_assert!(
            !member
                .revoking
                .keys()
                .any(|partition| member.assigned.contains_key(partition)),
            "{member:?} revokes a partition that it is assigned"
        );
        self.tally.add(member);
        let has_other_tasks = served.is_some_and(|before| !before.iter().eq(member.assigned.keys()));
        self.endpoint_changes = self.endpoint_changes.wrapping_add(has_other_tasks.into());
        self.touch(id, |_| ());
    }

    /// As [`update`](Self::update), for a change of only its deadlines or of other fields that are not
    /// stored.
    pub(super) fn touch(&mut self, id: &str, change: impl FnOnce(&mut ModernMember)) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        change(member);
        if member.deadline() < member.armed {
            self.timers.remove(&(member.armed, id.to_owned()));
            member.armed = member.deadline();
            self.timers.insert((member.armed, id.to_owned()));
        }
    }

    /// Checks that no other member holds a partition that is assigned to `member`.
    pub(super) fn assert_exclusive(&self, group: &str, member: &ModernMember) {
        let is_shared = |partition: &Partition| {
            !member.profile.is_standby(partition) && self.tally.holders.exclusive.get(partition) != Some(&1)
        };
        debug_assert!(
            !self.tally.is_exclusive || !member.assigned.keys().any(is_shared),
            "in group {group:?} another member holds a partition of {member:?}"
        );
    }

    /// Checks the members, and the indexes against them.
    pub(super) fn assert_consistent(&self, group: &str, assignment_epoch: i32) {
        assert_eq!(
            self.timers.len(),
            self.len(),
            "group {group:?} needs one timer for each member"
        );
        // The memory grows with the members and with their partitions.
        if !is_fully_checked(self.tally.bytes / (2 * PARTITION_BYTES)) {
            return;
        }
        let mut tally = Self::new(self.tally.is_exclusive).tally;
        for member in self.iter() {
            let has_timer =
                member.armed <= member.deadline() && self.timers.contains(&(member.armed, member.id.clone()));
            assert!(has_timer, "in group {group:?} no timer ends the session of {member:?}");
            assert!(
                member.epoch <= assignment_epoch,
                "group {group:?} has assignment epoch {assignment_epoch}, but {member:?}"
            );
            self.assert_exclusive(group, member);
            tally.add(member);
        }
        assert_eq!(self.tally, tally, "the members of group {group:?} are miscounted");
    }

    pub(super) fn next_deadline(&self) -> i64 {
        self.timers.first().map_or(i64::MAX, |(at, _)| *at)
    }

    /// A member whose session or rebalance has timed out. The caller must remove it.
    pub(super) fn next_expired(&mut self, now: i64) -> Option<String> {
        while self.next_deadline() <= now {
            let (_, id) = self.timers.pop_first()?;
            let member = self.by_id.get_mut(&id).expect("a timer goes with its member");
            if member.deadline() <= now {
                return Some(id);
            }
            member.armed = member.deadline();
            self.timers.insert((member.armed, id));
        }
        None
    }

    /// Makes all holders of a contested partition revoke it. Returns whether there were any.
    pub(super) fn revoke_contested(&mut self) -> bool {
        let is_contested = |partition: &Partition| {
            self.tally
                .holders
                .exclusive
                .get(partition)
                .is_some_and(|count| *count > 1)
        };
        let holders = self.iter().filter(|member| member.assigned.keys().any(is_contested));
        let ids: Vec<String> = holders.map(|member| member.id.clone()).collect();
        for id in &ids {
            self.update(id, |member, others| {
                let contested = member.assigned.extract_if(.., |p, _| !others.is_free(p));
                member.revoking.extend(contested);
                member.phase = Phase::Unrevoked;
            });
        }
        !ids.is_empty()
    }
}
