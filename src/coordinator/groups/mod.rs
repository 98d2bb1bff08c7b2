//! Driver of the group coordinator: writes its records, answers waiting requests, and keeps its
//! clock. The state machine is `cluster::group`.

mod log;
mod outputs;

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::{
    group::{
        Coordinator, GroupConfig, GroupError, GroupMemory, ReplyId,
        coordinator::{Caller, Join, Joined, Synced},
        offsets::TopicIds,
    },
    metadata::{Image, TopicImage},
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    host::Host,
    sync::{Budget, WaitList},
};
use uuid::Uuid;

use self::{
    log::LoadedPartition,
    outputs::{Answer, Pending},
};
use crate::{
    config::BrokerSettings, coordinator::node::Node, hangups::Hangup, log_rate_limiter::LogRateLimiter,
    shard::topics::OFFSETS_TOPIC,
};

/// Permits of all appends together. Each commit holds one until the state has changed; taking all
/// waits for the commits in flight.
const APPENDS: u64 = 1 << 20;
/// Groups whose offsets expire before other tasks have their turn.
const EXPIRED_AT_ONCE: usize = 64;
/// Time between two looks for expired offsets.
const EXPIRY_PAUSE: Duration = Duration::from_mins(1);
/// Pause before a partition that could not be loaded is loaded again.
const LOAD_RETRY: Duration = Duration::from_secs(1);
/// Time that a request waits for its group to be loaded.
const LOAD_PATIENCE: Duration = Duration::from_secs(1);

/// Whose share of memory a call takes that names no user. No principal is empty.
const NO_USER: &str = "";

/// The group coordinator of this node.
pub struct GroupsDriver {
    state: RefCell<Coordinator>,
    /// Responses by request. A client that hangs up removes its entry.
    answers: RefCell<HashMap<ReplyId, Pending>>,
    next_reply: Cell<ReplyId>,
    clock_changed: WaitList,
    clock_generation: Cell<u64>,
    /// The clock may have made outputs.
    are_outputs_due: Cell<bool>,
    outputs_due: WaitList,
    /// Held by whoever carries out outputs of the state machine or appends a commit.
    turn: Rc<Budget>,
    creating: Rc<Budget>,
    appends: Rc<Budget>,
    /// Partitions of the offsets topic whose groups this node has, with the leader epoch; `false`
    /// while they are being loaded.
    loaded: RefCell<HashMap<PartitionKey, (LeaderEpoch, bool)>>,
    loads: WaitList,
    /// Length of a partition's log at which it is replaced by a snapshot, bytes. 0: the log has
    /// refused records, and lacks what the state has, or the reverse.
    snapshot_at: RefCell<HashMap<u32, u64>>,
    /// End offsets of records that were not durable on the in-sync replicas in time, by partition.
    /// Until the high watermark is there, the log takes no more.
    stuck: RefCell<HashMap<u32, Offset>>,
    no_room: LogRateLimiter,
}

/// Bytes of all members of a group are one record at times, which must be far below 2 GiB.
const MEMBERS_BYTES_MAX: usize = 1 << 30;

fn config(settings: &BrokerSettings, memory_max: GroupMemory) -> GroupConfig {
    GroupConfig {
        min_session_timeout_ms: settings.group_min_session_timeout.as_millis() as i32,
        max_session_timeout_ms: settings.group_max_session_timeout.as_millis() as i32,
        initial_rebalance_delay_ms: settings.group_initial_rebalance_delay.as_millis() as i64,
        max_size: settings.group_max_size,
        memory_max: GroupMemory {
            members: memory_max.members.min(MEMBERS_BYTES_MAX),
            ..memory_max
        },
        metadata_max_bytes: settings.offset_metadata_max_bytes.as_usize(),
        offsets_retention_ms: settings.offsets_retention.as_millis() as i64,
    }
}

/// Java's `String.hashCode`, by which Kafka assigns groups to partitions.
fn java_hash(s: &str) -> i32 {
    s.encode_utf16()
        .fold(0_i32, |h, c| h.wrapping_mul(31).wrapping_add(i32::from(c)))
}

/// Partition of `__consumer_offsets` that a group belongs to.
#[must_use]
pub fn partition_of(group: &str, partitions: usize) -> u32 {
    (java_hash(group) & i32::MAX) as u32 % partitions.max(1) as u32
}

/// Fails if another node may coordinate the groups of a partition by now.
fn check_not_deposed(node: &Node, (key, _): LoadedPartition) -> Result<(), GroupError> {
    let slot = node.replication.slot(&key).ok_or(GroupError::NotCoordinator)?;
    (slot.check_not_deposed(&node.replication)).map_err(|_| GroupError::NotCoordinator)
}

impl GroupsDriver {
    /// A coordinator without groups.
    #[must_use]
    pub fn new(settings: &BrokerSettings, memory_max: GroupMemory) -> Self {
        Self {
            state: RefCell::new(Coordinator::new(config(settings, memory_max))),
            answers: RefCell::default(),
            next_reply: Cell::new(0),
            clock_changed: WaitList::default(),
            clock_generation: Cell::new(0),
            are_outputs_due: Cell::new(false),
            outputs_due: WaitList::default(),
            turn: Budget::new(1),
            creating: Budget::new(1),
            appends: Budget::new(APPENDS),
            loaded: RefCell::default(),
            loads: WaitList::default(),
            snapshot_at: RefCell::default(),
            stuck: RefCell::default(),
            no_room: LogRateLimiter::default(),
        }
    }

    /// Follows new metadata: loads groups of partitions that this node now leads, drops those of
    /// others, and removes offsets of the topics that were `removed`, given by name and id.
    pub fn metadata_changed(&self, node: &Rc<Node>, image: &Image, removed: HashSet<(String, Uuid)>) {
        let topic = image.topic(OFFSETS_TOPIC);
        let is_deleted = |key: &PartitionKey| topic.is_none_or(|topic| topic.id != key.topic);
        let has_deleted = self.loaded.borrow().keys().any(is_deleted);
        if has_deleted {
            // All groups were in that topic, however many partitions it had.
            self.unload(node, 1, |_| true);
        }
        if let Some(topic) = topic {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let (index, epoch) = (index as u32, partition.leader_epoch);
                let key = topic.key(index);
                let leads = partition.leader == Some(node.shared.node_id);
                let known = self.loaded.borrow().get(&key).map(|(epoch, _)| *epoch);
                if known.is_some() && (!leads || known != Some(epoch)) {
                    self.unload(node, topic.partitions.len(), |partition| partition == index);
                }
                if leads && known != Some(epoch) {
                    self.loaded.borrow_mut().insert(key, (epoch, false));
                    // Topics as they were before: the log may have offsets of those that are deleted
                    // meanwhile.
                    let (node, before) = (Rc::clone(node), node.view());
                    millrace_runtime::spawn(async move {
                        let groups = &node.coordinator().groups;
                        while let Err(failure) = groups.load(&node, key, epoch, &before).await {
                            if groups.loaded.borrow().get(&key) != Some(&(epoch, false)) || node.is_stopping() {
                                // Another node coordinates them now.
                                break;
                            }
                            tracing::warn!(
                                partition = index,
                                error = %failure,
                                "cannot load groups; trying again"
                            );
                            node.host.sleep(LOAD_RETRY).await;
                        }
                        groups.loads.wake_all();
                    })
                    .detach();
                }
            }
        }
        if !removed.is_empty() {
            // In a task of its own: the groups may themselves be waiting for a change of the
            // metadata.
            let node = Rc::clone(node);
            let with_ids = |(name, id)| (name, HashSet::from([None, Some(id)]));
            let removed: TopicIds = removed.into_iter().map(with_ids).collect();
            millrace_runtime::spawn(async move { node.coordinator().groups.topics_deleted(&node, &removed).await })
                .detach();
        }
    }

    /// Drops the groups of some partitions of the offsets topic, which has `partitions` in all.
    fn unload(&self, node: &Rc<Node>, partitions: usize, of: impl Fn(u32) -> bool) {
        self.loaded.borrow_mut().retain(|key, _| !of(key.partition));
        self.snapshot_at.borrow_mut().retain(|index, _| !of(*index));
        self.stuck.borrow_mut().retain(|index, _| !of(*index));
        (self.state.borrow_mut()).unload(|group| of(partition_of(group, partitions)));
        self.loads.wake_all();
        let node = Rc::clone(node);
        millrace_runtime::spawn(async move { node.coordinator().groups.after_change(&node).await }).detach();
    }

    fn wake_clock(&self) {
        self.clock_generation.set(self.clock_generation.get() + 1);
        self.clock_changed.wake_all();
    }

    /// Advances the clock of all groups, and removes what expires, while the broker runs.
    pub async fn run_clock(&self, node: &Rc<Node>) {
        let outputs = async {
            loop {
                self.outputs_due
                    .wait(|| self.are_outputs_due.take().then_some(()))
                    .await;
                self.drain(node).await;
            }
        };
        let expiry = async {
            loop {
                node.host.sleep(EXPIRY_PAUSE).await;
                self.expire(node).await;
                self.make_snapshots(node).await;
            }
        };
        // Members are timed out, too, while records wait for a slow replica.
        let other = future::or(outputs, expiry);
        future::or(self.run_ticks(node), other).await;
    }

    async fn run_ticks(&self, node: &Rc<Node>) {
        while !node.is_stopping() {
            let seen = self.clock_generation.get();
            let now = node.monotonic_ms();
            self.state.borrow_mut().tick(now);
            self.are_outputs_due.set(true);
            self.outputs_due.wake_all();
            let due = self.state.borrow().next_deadline().unwrap_or(i64::MAX);
            let wait = Duration::from_millis((due - node.monotonic_ms()).clamp(1, 60_000) as u64);
            let changed = || (self.clock_generation.get() != seen).then_some(());
            future::or(self.clock_changed.wait(changed), node.host.sleep(wait)).await;
        }
    }

    async fn expire(&self, node: &Rc<Node>) {
        let ids = self.state.borrow().ids();
        // While a group is being loaded, its latest records may be missing.
        let is_whole = |group: &str| self.loaded_partition(node, group) != Err(GroupError::Loading);
        // Commits have the wall clock's time, which may have been set back since the start.
        let now = node.monotonic_ms().min(node.wall_ms());
        for some in ids.chunks(EXPIRED_AT_ONCE) {
            let expiring = self.state.borrow().expiring(some, now);
            if !expiring.is_empty() {
                self.alone(node, |state| state.expire_offsets(is_whole, &expiring, now))
                    .await;
            }
            node.host.yield_now().await;
        }
    }

    /// Waits a while until this node has loaded a group that it coordinates. `create` creates the
    /// offsets topic if it does not exist; without the topic there are no groups, and nothing to
    /// wait for. Fails if another node may have taken over.
    async fn ready(&self, node: &Rc<Node>, group: &str, create: bool) -> Result<(), GroupError> {
        node.wait_for_lease().await;
        if node.view().image.topic(OFFSETS_TOPIC).is_none() {
            if !create {
                return node.has_lease().then_some(()).ok_or(GroupError::NotCoordinator);
            }
            if let Err(failure) = self.create_topic(node).await {
                tracing::warn!(error = %failure, "cannot create {OFFSETS_TOPIC}");
                return Err(GroupError::Loading);
            }
        }
        let is_ready = || check_not_deposed(node, self.loaded_partition(node, group)?);
        self.wait_loaded(node, is_ready).await
    }

    /// Waits a while for loads to end.
    async fn wait_loaded(
        &self,
        node: &Rc<Node>,
        is_loaded: impl Fn() -> Result<(), GroupError>,
    ) -> Result<(), GroupError> {
        let loading = self.loads.wait(|| match is_loaded() {
            Err(GroupError::Loading) => None,
            other => Some(other),
        });
        let patience = async {
            node.host.sleep(LOAD_PATIENCE).await;
            Err(GroupError::Loading)
        };
        future::or(loading, patience).await
    }

    /// Partition and leader epoch of a group, if this node coordinates it and has loaded it.
    ///
    /// # Errors
    /// [`GroupError::NotCoordinator`], [`GroupError::Loading`].
    fn loaded_partition(&self, node: &Node, group: &str) -> Result<LoadedPartition, GroupError> {
        let view = node.view();
        let topic = view.image.topic(OFFSETS_TOPIC).ok_or(GroupError::NotCoordinator)?;
        self.loaded_at(node, topic, partition_of(group, topic.partitions.len()))
    }

    /// As [`loaded_partition`](Self::loaded_partition), for all groups of a partition of the
    /// offsets topic.
    fn loaded_at(&self, node: &Node, topic: &TopicImage, index: u32) -> Result<LoadedPartition, GroupError> {
        let partition = topic.partitions.get(index as usize);
        let led = partition.filter(|p| p.leader == Some(node.shared.node_id));
        let epoch = led.ok_or(GroupError::NotCoordinator)?.leader_epoch;
        // The log takes no appends of earlier epochs, although their groups are here until
        // `metadata_changed` is called.
        let key = topic.key(index);
        match self.loaded.borrow().get(&key) == Some(&(epoch, true)) {
            true => Ok((key, epoch)),
            false => Err(GroupError::Loading),
        }
    }

    /// Handles JoinGroup.
    ///
    /// # Errors
    /// The error, and the member id for the response. A client that hangs up while it waits stays a
    /// member until its session expires.
    pub async fn join(&self, node: &Rc<Node>, join: Join, hangup: &Hangup) -> Result<Joined, (GroupError, String)> {
        self.join_as(node, &NO_USER.into(), join, hangup).await
    }

    /// As [`join`](Self::join), within the share of memory of `user`.
    ///
    /// # Errors
    /// The error, and the member id for the response.
    pub async fn join_as(
        &self,
        node: &Rc<Node>,
        user: &Arc<str>,
        join: Join,
        hangup: &Hangup,
    ) -> Result<Joined, (GroupError, String)> {
        let ready = self.ready(node, &join.group, !join.group.is_empty()).await;
        ready.map_err(|e| (e, join.member_id.clone()))?;
        let awaited = self.awaited();
        let (group, member_id) = (join.group.clone(), join.member_id.clone());
        self.state
            .borrow_mut()
            .join_as(user, awaited.reply, join, node.monotonic_ms());
        self.after_change(node).await;
        match awaited.answer(hangup).await {
            Some(Answer::Joined(answer)) => {
                if let Err((error @ GroupError::NoRoom, _)) = answer {
                    self.say_no_room(error);
                }
                answer
            }
            Some(Answer::Synced(_)) => unreachable!("reply ids are given once"),
            None => {
                (self.state.borrow_mut()).hung_up(&group, awaited.reply, node.monotonic_ms());
                self.wake_clock();
                Err((GroupError::RebalanceInProgress, member_id))
            }
        }
    }

    fn say_no_room(&self, error: GroupError) {
        if let Some(before) = self.no_room.note() {
            tracing::warn!(before, "refused a member of a group, or its commit: {error}");
        }
    }

    /// Handles SyncGroup.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn sync(
        &self,
        node: &Rc<Node>,
        group: &str,
        caller: Caller<'_>,
        protocol: (Option<&str>, Option<&str>),
        assignments: Vec<(String, Bytes)>,
        hangup: &Hangup,
    ) -> Result<Synced, GroupError> {
        self.ready(node, group, false).await?;
        let awaited = self.awaited();
        let now = node.monotonic_ms();
        (self.state.borrow_mut()).sync(awaited.reply, group, caller, protocol, assignments, now);
        self.after_change(node).await;
        match awaited.answer(hangup).await {
            Some(Answer::Synced(answer)) => {
                if let Err(error @ GroupError::NoRoom) = answer {
                    self.say_no_room(error);
                }
                answer
            }
            Some(Answer::Joined(_)) => unreachable!("reply ids are given once"),
            None => Err(GroupError::RebalanceInProgress),
        }
    }

    /// Reads the state of all groups on this node. Those that are being loaded are missing.
    pub fn look<T>(&self, look: impl FnOnce(&Coordinator) -> T) -> T {
        look(&self.state.borrow())
    }

    /// Reads the state of all groups that this node coordinates, once they are loaded.
    ///
    /// # Errors
    /// [`GroupError::Loading`], after a while.
    pub async fn look_at_all<T>(&self, node: &Rc<Node>, look: impl FnOnce(&Coordinator) -> T) -> Result<T, GroupError> {
        node.wait_for_lease().await;
        let are_loaded = || {
            let view = node.view();
            let Some(topic) = view.image.topic(OFFSETS_TOPIC) else {
                return Ok(());
            };
            // ListGroups has no error for a coordinator that may have been deposed.
            let is_loading = |index| match self.loaded_at(node, topic, index) {
                Ok(partition) => check_not_deposed(node, partition).is_err(),
                Err(error) => error == GroupError::Loading,
            };
            match (0..topic.partitions.len() as u32).any(is_loading) {
                true => Err(GroupError::Loading),
                false => Ok(()),
            }
        };
        self.wait_loaded(node, are_loaded).await?;
        Ok(self.look(look))
    }

    /// Handles a request about one group that is answered at once and has no
    /// [`Output`](millrace_cluster::group::Output), such as a heartbeat. It does not wait for the
    /// log: another group's records may take long.
    ///
    /// # Errors
    /// The group's error, [`GroupError::NotCoordinator`] or [`GroupError::Loading`].
    pub async fn with<T>(
        &self,
        node: &Rc<Node>,
        group: &str,
        act: impl FnOnce(&mut Coordinator, i64) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        self.ready(node, group, false).await?;
        act(&mut self.state.borrow_mut(), node.monotonic_ms())
    }

    /// Handles LeaveGroup, with a result for each member, given by member id and instance id.
    ///
    /// # Errors
    /// [`GroupError::NotCoordinator`] or [`GroupError::Loading`].
    pub async fn leave(
        &self,
        node: &Rc<Node>,
        group: &str,
        members: &[(&str, Option<&str>)],
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let leave = |state: &mut Coordinator, now| {
            let members = members.iter();
            Ok(members
                .map(|(id, instance)| state.leave(group, id, *instance, now))
                .collect())
        };
        let results = self.with(node, group, leave).await?;
        self.after_change(node).await;
        Ok(results)
    }

    /// Like [`with`](Self::with), for requests that remove offsets. Commits in flight are finished
    /// first, and their offsets removed, too.
    ///
    /// # Errors
    /// The group's error, [`GroupError::NotCoordinator`] or [`GroupError::Loading`]. A coordinator
    /// that has followed meanwhile may still have the offsets, and so may the log if it has refused
    /// their removal.
    pub async fn remove<T>(
        &self,
        node: &Rc<Node>,
        group: &str,
        act: impl FnOnce(&mut Coordinator) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        self.ready(node, group, false).await?;
        if let Ok(partition) = self.loaded_partition(node, group) {
            self.check_takes_records(node, partition).await?;
        }
        let act_if_still_here = |state: &mut Coordinator| -> Result<_, GroupError> {
            let partition = self.loaded_partition(node, group);
            if node.view().image.topic(OFFSETS_TOPIC).is_some() {
                partition?;
            }
            Ok((act(state)?, partition))
        };
        let removed = self.alone(node, act_if_still_here).await;
        self.wake_clock();
        let (result, partition) = removed?;
        if self.loaded_partition(node, group) != partition {
            return Err(GroupError::NotCoordinator);
        }
        if partition.is_ok_and(|partition| self.lacks_snapshot(partition)) {
            return Err(GroupError::Loading);
        }
        Ok(result)
    }

    /// Removes the committed offsets of deleted topics. [`load`](Self::load) sees to the groups that
    /// are being loaded.
    async fn topics_deleted(&self, node: &Rc<Node>, topics: &TopicIds) {
        let is_loaded = |group: &str| self.loaded_partition(node, group).is_ok();
        self.alone(node, |state| state.topics_deleted(is_loaded, topics)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_belong_to_the_partitions_that_kafka_gives_them() {
        // Hash codes of Java: 99162322, and the smallest integer.
        assert_eq!(partition_of("hello", 50), 22);
        assert_eq!(partition_of("polygenelubricants", 50), 0);
    }
}
