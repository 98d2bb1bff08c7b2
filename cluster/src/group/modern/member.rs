//! One member of a consumer, share or streams group, and its reconciliation with the target.
//!
//! ```text
//!              must give partitions up               has done so
//!  Stable ─────────────────────────────► Unrevoked ──────────────► Unreleased ──► Stable
//!  (its epoch is the target's)           (keeps its epoch)         (has the target's epoch, and waits
//!                                                                   for partitions that others hold)
//! ```
//! A step with nothing to do is skipped.
//!
//! The partitions of a streams group are its tasks. A task changes between active and standby in one
//! step, so that its state stays open, and a standby stays until its active task is free.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use uuid::Uuid;

use super::{Assignment, Heartbeat};
use crate::group::{
    assignors::Assignor,
    history::Client,
    member::Protocols,
    streams::{
        Process, TaskOffsets,
        tasks::{self, Role},
    },
};

/// The epoch of a static member that has left, and keeps its partitions until its session ends.
pub(super) const AWAY: i32 = -2;

/// Time after which [disowned](ModernMember::disowned_ms) partitions count as revoked, ms. The
/// request to revoke is repeated twice meanwhile.
const DISOWNED_WAIT_MS: i64 = 3000;

/// Memory of a member without names and partitions, bytes. The nodes of a map may be half empty,
/// and its own three maps begin with a node each.
const MEMBER_BYTES: usize = 2 * size_of::<(String, ModernMember)>() + size_of::<Profile>() + 1024;
/// Memory of a partition in a member's assignment, its target and the index of holders, bytes.
pub(super) const PARTITION_BYTES: usize = 128;

/// Topic id and partition index.
pub(super) type Partition = (Uuid, i32);
/// Partitions, each with the member epoch at which it was assigned (KIP-1251).
pub(super) type Held = BTreeMap<Partition, i32>;

pub(super) fn partitions_of(assignment: &Assignment) -> impl Iterator<Item = Partition> {
    assignment
        .iter()
        .flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index)))
}

/// The partitions must be in order.
pub(super) fn assignment_of(partitions: impl IntoIterator<Item = Partition>) -> Assignment {
    let mut assignment = Assignment::new();
    for (topic, index) in partitions {
        assignment.entry(topic).or_default().push(index);
    }
    assignment
}

/// The settings and subscription that a member has sent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Profile {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.rack` of the client.
    pub rack: Option<String>,
    /// `client.id` of the client.
    pub client_id: String,
    /// Address that the client connects from.
    pub client_host: String,
    /// Names of the topics that it subscribes to, sorted.
    pub topics: Arc<[String]>,
    /// The regular expression that it subscribes to.
    pub pattern: Option<String>,
    /// Time that it has to revoke partitions, ms.
    pub rebalance_timeout_ms: i32,
    /// The assignor that it prefers.
    pub assignor: Option<Assignor>,
    pub(super) classic: Option<Classic>,
    /// Only a member of a streams group has one.
    pub(super) process: Option<Arc<Process>>,
}

/// The JoinGroup fields of a classic member of a consumer group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Classic {
    pub(super) session_timeout_ms: i32,
    pub(super) protocols: Protocols,
}

/// A subscription in the form in which two are compared.
pub(super) fn sorted(mut topics: Vec<String>) -> Arc<[String]> {
    topics.sort_unstable();
    topics.dedup();
    topics.into()
}

impl Profile {
    /// The member with this id, as histories and causes of lag name it.
    pub(crate) fn client(&self, id: &str) -> Client {
        Client::new(id, &self.client_id, &self.client_host)
    }

    /// This profile with what a heartbeat states. A member cannot become static later.
    pub(super) fn updated(&self, heartbeat: &Heartbeat) -> Self {
        let pattern = heartbeat.pattern.as_ref().or(self.pattern.as_ref());
        let instance_id = match heartbeat.member_epoch {
            0 => &heartbeat.instance_id,
            _ => &self.instance_id,
        };
        Self {
            instance_id: instance_id.clone(),
            rack: heartbeat.rack.as_ref().or(self.rack.as_ref()).cloned(),
            client_id: heartbeat.client_id.clone(),
            client_host: heartbeat.client_host.clone(),
            topics: heartbeat
                .topics
                .clone()
                .map_or_else(|| Arc::clone(&self.topics), sorted),
            pattern: pattern.filter(|text| !text.is_empty()).cloned(),
            rebalance_timeout_ms: heartbeat.rebalance_timeout_ms.unwrap_or(self.rebalance_timeout_ms),
            assignor: (heartbeat.assignor.as_deref().and_then(Assignor::from_name)).or(self.assignor),
            classic: None,
            process: self.process.clone(),
        }
    }

    /// Whether a member of a streams group has another process, rack or tags than in `other`.
    pub(super) fn runs_elsewhere_than(&self, other: &Self) -> bool {
        let processes = self.process.as_ref().zip(other.process.as_ref());
        processes.is_some_and(|(own, new)| own.id != new.id || own.tags != new.tags || self.rack != other.rack)
    }

    /// Memory of one of the member's partitions, bytes. A task is also in the index of its process.
    pub(super) fn partition_bytes(&self) -> usize {
        PARTITION_BYTES * (1 + usize::from(self.process.is_some()))
    }

    pub(super) fn is_standby(&self, (key, _): &Partition) -> bool {
        self.process.is_some() && Role::of(key) == Role::Standby
    }

    pub(super) fn has_endpoint(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.endpoint.is_some())
    }

    /// Memory of a member with this profile and id, bytes, without its partitions. Members share
    /// equal lists of topics, but each one's record has a copy, which a snapshot holds in memory.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let optional = [&self.instance_id, &self.rack, &self.pattern];
        let names = optional.into_iter().flatten().map(String::len).sum::<usize>();
        let protocols = self.classic.as_ref().map_or(0, |classic| classic.protocols.bytes());
        let topics = self.topics.iter().map(|name| name.len() + 1).sum::<usize>();
        let client = self.client_id.len() + self.client_host.len() + self.process.as_deref().map_or(0, Process::bytes);
        // The ids are in maps, too.
        MEMBER_BYTES + 4 * id.len() + 2 * names + client + protocols + topics
    }
}

/// A member's progress towards the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase {
    #[default]
    Stable,
    Unrevoked,
    Unreleased,
}

/// A member of a consumer or share group.
///
/// Invariants: `assigned` and `revoking` are disjoint; `revoking` is empty unless the phase is
/// `Unrevoked`.
#[derive(Clone, Debug)]
pub struct ModernMember {
    /// Member id.
    pub id: String,
    /// Member epoch; -2 while a static member is away.
    pub epoch: i32,
    /// The member's settings and subscription.
    pub profile: Arc<Profile>,
    /// The epoch that it stated when it was given `epoch`. It repeats that if the response was
    /// lost.
    pub(super) previous_epoch: i32,
    pub(super) phase: Phase,
    pub(super) assigned: Held,
    pub(super) revoking: Held,
    pub(super) target: Arc<Assignment>,
    pub(super) task_offsets: TaskOffsets,
    /// Whether this coordinator has sent the member its assignment.
    pub(super) was_sent_assignment: bool,
    /// When the member was asked to revoke partitions that the same heartbeat did not list. It may
    /// have been about to take them, so its next list of owned partitions decides. A client with
    /// nothing to revoke may send no list.
    pub(super) disowned_ms: Option<i64>,
    /// The member was loaded with partitions to revoke or with tasks, and has sent no heartbeat since. The log
    /// lacks `disowned_ms` and `given_ms`, so only a list of owned partitions can say where the member is.
    pub(super) is_list_due: bool,
    /// When the member was last assigned partitions, until it lists them all as owned.
    pub(super) given_ms: Option<i64>,
    pub(super) session_deadline: i64,
    /// When it is removed unless it has revoked its partitions or, as a classic member, joined or
    /// synced.
    pub(super) rebalance_deadline: i64,
    /// The time of the member's timer in the roster. It is not after either deadline.
    pub(super) armed: i64,
}

impl ModernMember {
    pub(super) fn new(id: String, profile: Profile) -> Self {
        Self {
            id,
            epoch: 0,
            profile: Arc::new(profile),
            previous_epoch: 0,
            phase: Phase::Stable,
            assigned: Held::new(),
            revoking: Held::new(),
            target: Arc::default(),
            task_offsets: TaskOffsets::default(),
            was_sent_assignment: false,
            given_ms: None,
            disowned_ms: None,
            is_list_due: false,
            session_deadline: i64::MAX,
            rebalance_deadline: i64::MAX,
            armed: i64::MAX,
        }
    }

    /// The partitions that it may use.
    #[must_use]
    pub fn assignment(&self) -> Assignment {
        assignment_of(self.assigned.keys().copied())
    }

    /// The partitions that it is to get.
    #[must_use]
    pub fn target(&self) -> &Assignment {
        &self.target
    }

    /// The topics of its assignment and of its target. An id may come more than once.
    pub fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        let first = self.assigned.keys().next();
        let assigned = std::iter::successors(first, |(topic, _)| {
            let mut later = self.assigned.range((Excluded((*topic, i32::MAX)), Unbounded));
            later.next().map(|(partition, _)| partition)
        });
        assigned.map(|(topic, _)| *topic).chain(self.target.keys().copied())
    }

    /// Whether it uses JoinGroup and SyncGroup.
    #[must_use]
    pub fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }

    pub(super) fn deadline(&self) -> i64 {
        self.session_deadline.min(self.rebalance_deadline)
    }

    pub(super) fn begin_rebalance(&mut self, now: i64) {
        self.rebalance_deadline = now + i64::from(self.profile.rebalance_timeout_ms.max(1));
    }

    /// The partitions that no other member may be assigned.
    pub(super) fn held(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The epoch since which it has held a partition.
    pub(super) fn held_since(&self, partition: &Partition) -> Option<i32> {
        self.assigned.get(partition).or(self.revoking.get(partition)).copied()
    }

    /// A task in its other role; `None` outside streams groups.
    pub(super) fn in_other_role(&self, (key, index): &Partition) -> Option<Partition> {
        self.profile
            .process
            .as_ref()
            .map(|_| (tasks::in_other_role(key), *index))
    }

    pub(super) fn holds_in_any_role(&self, partition: &Partition) -> bool {
        let mut roles = std::iter::once(*partition).chain(self.in_other_role(partition));
        roles.any(|partition| self.held_since(&partition).is_some())
    }

    pub(super) fn target_len(&self) -> usize {
        self.target.values().map(Vec::len).sum()
    }

    pub(super) fn bytes(&self) -> usize {
        let partitions = self.target_len().max(self.assigned.len() + self.revoking.len());
        self.profile.bytes(&self.id) + partitions * self.profile.partition_bytes() + self.task_offsets.bytes()
    }

    /// Whether a heartbeat states the member's epoch, or its epoch before a lost response. Without
    /// a list of owned partitions, the member owns those that it last listed, and none of them has
    /// gone to another member.
    pub(super) fn accepts_epoch(&self, epoch: i32, owned: Option<&BTreeSet<Partition>>) -> bool {
        // The lost response may have made a standby active.
        let may_own =
            |p: &Partition| self.held_since(p).is_some() || self.profile.is_standby(p) && self.holds_in_any_role(p);
        let owns_no_more = |owned: &BTreeSet<Partition>| owned.iter().all(may_own);
        epoch == self.epoch || (epoch < self.epoch && epoch == self.previous_epoch && owned.is_none_or(owns_no_more))
    }

    fn has_revoked(&self, owned: Option<&BTreeSet<Partition>>) -> bool {
        self.revoking.keys().all(|partition| {
            // The member may list a task in the role that it had before its last assignment.
            let other_role = self.in_other_role(partition).filter(|p| !self.assigned.contains_key(p));
            owned.is_some_and(|owned| !owned.contains(partition) && other_role.is_none_or(|p| !owned.contains(&p)))
        })
    }

    /// Whether [`advance`](Self::advance) would change it.
    pub(super) fn can_advance(
        &self,
        target_epoch: i32,
        owned: Option<&BTreeSet<Partition>>,
        is_free: impl Fn(&Partition) -> bool,
        now: i64,
    ) -> bool {
        match self.phase {
            Phase::Unrevoked if owned.is_none() && self.disowned_ms.is_some_and(|at| now >= at + DISOWNED_WAIT_MS) => {
                true
            }
            Phase::Unrevoked => self.has_revoked(owned),
            _ if self.epoch != target_epoch => true,
            Phase::Unreleased => partitions_of(&self.target).any(|partition| is_free(&partition)),
            Phase::Stable => false,
        }
    }

    /// Moves the member as far towards the target as is safe. Partitions that it had to revoke
    /// count as revoked. `is_idle` means that it cannot be taking up an earlier assignment while it
    /// waits for the response.
    pub(super) fn advance(
        &mut self,
        target_epoch: i32,
        (owned, is_idle): (Option<&BTreeSet<Partition>>, bool),
        is_free: impl Fn(&Partition) -> bool,
        now: i64,
    ) {
        self.revoking = self.take_unwanted();
        let other_roles = self.revoking.keys().filter_map(|task| self.in_other_role(task));
        for standby in Vec::from_iter(other_roles.filter(|task| contains(&self.target, task) && is_free(task))) {
            self.assigned.insert(standby, self.epoch);
            self.given_ms = Some(now);
        }
        (self.disowned_ms, self.rebalance_deadline) = (None, i64::MAX);
        if !self.has_revoked(owned) {
            self.phase = Phase::Unrevoked;
            return self.begin_rebalance(now);
        }
        if !self.revoking.is_empty() && !is_idle {
            (self.phase, self.disowned_ms) = (Phase::Unrevoked, Some(now));
            return;
        }
        self.revoking.clear();
        (self.epoch, self.phase) = (target_epoch, Phase::Stable);
        for partition in partitions_of(&self.target) {
            if is_free(&partition) {
                self.assigned.entry(partition).or_insert_with(|| {
                    self.given_ms = Some(now);
                    target_epoch
                });
                if let Some(standby) = self.in_other_role(&partition) {
                    self.assigned.remove(&standby);
                }
            } else if !self.assigned.contains_key(&partition) {
                self.phase = Phase::Unreleased;
            }
        }
    }

    /// Takes the partitions that are not in the target out of its assignment.
    pub(super) fn take_unwanted(&mut self) -> Held {
        let is_unwanted = |partition: &Partition, _: &mut i32| !is_wanted(&self.profile, &self.target, partition);
        self.assigned.extract_if(.., is_unwanted).collect()
    }

    pub(super) fn has_unwanted(&self) -> bool {
        self.assigned
            .keys()
            .any(|partition| !is_wanted(&self.profile, &self.target, partition))
    }

    pub(super) fn lists_all(&self, owned: Option<&BTreeSet<Partition>>) -> bool {
        owned.is_some_and(|owned| self.assigned.keys().all(|partition| owned.contains(partition)))
    }
}

/// Whether a member keeps a partition: it is in the target, or is a standby that is to become active.
fn is_wanted(profile: &Profile, target: &Assignment, partition: &Partition) -> bool {
    contains(target, partition)
        || profile.is_standby(partition) && contains(target, &(tasks::in_other_role(&partition.0), partition.1))
}

pub(super) fn contains(assignment: &Assignment, (topic, index): &Partition) -> bool {
    (assignment.get(topic)).is_some_and(|indexes| indexes.binary_search(index).is_ok())
}
