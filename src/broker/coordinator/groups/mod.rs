//! Groups of all types on the coordinator [`runtime`](super::runtime): finds the instance that has
//! a group, and turns requests into calls of its state machine, `cluster::group`.
//!
//! This file has the classic protocol, `members.rs` the heartbeats of consumer and share groups, and
//! `streams.rs` those of streams groups. `machine.rs` adapts the state machine to the runtime, and
//! `jobs.rs` runs what it asks for. `offsets.rs` commits and removes offsets, `transactions.rs` has
//! those of transactions, `share_offsets.rs` those of share groups, and `added_partitions.rs`
//! the first ones of new partitions. `positions.rs` tells partitions where the groups stand.

mod added_partitions;
mod jobs;
mod machine;
mod members;
mod offsets;
mod positions;
mod share_offsets;
mod streams;
mod transactions;

use std::{cell::OnceCell, collections::HashSet, pin::pin, rc::Rc, sync::Arc};

use bytes::Bytes;
use futures_lite::future::{self, BoxedLocal};
use millrace_cluster::{
    controller::topics::NewTopic,
    group::{
        Coordinator, GroupConfig, GroupError, GroupMemory,
        classic::Group,
        coordinator::{Caller, Join, Joined, Leave, Synced},
    },
    metadata::Image,
};
use millrace_engine::{
    host::Host,
    sync::{Budget, Permit},
};
use millrace_settings::BrokerSettings;
use uuid::Uuid;

pub(crate) use self::added_partitions::unstored_starts;
use self::{jobs::Jobs, machine::Response};
pub use self::{offsets::RequestedOffset, transactions::TransactionalCommit};
use super::runtime::{Instance, Runtime, memory_of_shard};
use crate::{
    error::BrokerError,
    hangups::Hangup,
    log_rate_limiter::LogRateLimiter,
    replication::{
        Replication,
        services::{LinuxQuic, Platform},
    },
    shard::topics::{OFFSETS, OFFSETS_TOPIC},
    share::store::Store,
};

/// The user that is charged for the memory of a call without a user. No principal is empty.
pub const NO_USER: &str = "";

/// Bytes of all members of a group are one record at times, which must be far below 2 GiB.
const MEMBERS_BYTES_MAX: usize = 1 << 30;

/// The groups of one partition of the offsets topic.
type Groups<P> = Rc<Instance<Coordinator, P>>;

/// What groups need of the controller.
pub trait Metadata {
    /// Waits until this node has all metadata that was committed before the call. False if the
    /// quorum does not respond in time.
    fn catch_up(&self) -> BoxedLocal<bool>;

    /// Creates an internal topic unless it exists, with fewer replicas if there are fewer brokers.
    fn create_internal(&self, topic: NewTopic) -> BoxedLocal<Result<(), BrokerError>>;
}

/// The group coordinator of a shard.
pub struct GroupsDriver<P: Platform = LinuxQuic> {
    runtime: Runtime<Coordinator, P>,
    /// An empty state. The states of all partitions are created as its siblings, and share its
    /// memory limit.
    empty: Coordinator,
    /// Memory limit of the groups while this node leads only its preferred partitions.
    memory_max: GroupMemory,
    metadata: OnceCell<Rc<dyn Metadata>>,
    jobs: Rc<Jobs<P>>,
    creating: Rc<Budget>,
    no_room: LogRateLimiter,
    /// Memory for the copies of offsets that surveys of lag make.
    surveys: Rc<Budget>,
}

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
        offsets_retention_ms: offsets_retention_ms(settings),
    }
}

/// `i64::MAX` if offsets do not expire.
fn offsets_retention_ms(settings: &BrokerSettings) -> i64 {
    (settings.offsets_retention).map_or(i64::MAX, |time| time.as_millis().try_into().unwrap_or(i64::MAX))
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

impl<P: Platform> GroupsDriver<P> {
    /// A coordinator without groups.
    #[must_use]
    pub fn new(settings: &BrokerSettings, memory_max: GroupMemory) -> Self {
        Self {
            runtime: Runtime::default(),
            empty: Coordinator::new(config(settings, memory_max)),
            memory_max,
            metadata: OnceCell::new(),
            jobs: Jobs::new(),
            creating: Budget::new(1),
            no_room: LogRateLimiter::default(),
            surveys: Budget::new(memory_max.offsets as u64),
        }
    }

    /// Sets how the controller is reached. Call it once, before anything else.
    pub(crate) fn controlled_by(&self, metadata: impl Metadata + 'static) {
        let first = self.metadata.set(Rc::new(metadata));
        assert!(first.is_ok(), "there is one controller");
    }

    /// Sets how the state of share partitions is reached. Call it once, before the first request.
    pub(crate) fn keep_shares_in(&self, store: Rc<Store<P>>) {
        assert!(self.jobs.store.set(store).is_ok(), "there is one store");
    }

    fn metadata(&self) -> &Rc<dyn Metadata> {
        self.metadata.get().expect("set before the first request")
    }

    /// Follows the shard's new view, whose metadata is `image`: loads groups of partitions that it
    /// now leads, drops those of others, and removes offsets of the topics that were `removed`,
    /// given by name and id. Assignments follow at the next heartbeat.
    pub(crate) fn metadata_changed(
        &self,
        replication: &Rc<Replication<P>>,
        image: &Image,
        removed: HashSet<(String, Uuid)>,
    ) {
        let context = &replication.context;
        let of_shard = |of_node| memory_of_shard(&context.view(), context.shard, OFFSETS_TOPIC, of_node);
        self.empty.set_memory_max(GroupMemory {
            members: of_shard(self.memory_max.members).min(MEMBERS_BYTES_MAX),
            offsets: of_shard(self.memory_max.offsets),
        });
        for groups in self.runtime.follow(replication, || self.empty.sibling()) {
            // Keep the current view: the log may have offsets of topics that are deleted during the
            // load.
            let (shard, metadata, before) = (Rc::clone(context), Rc::clone(self.metadata()), context.view());
            // The previous coordinator may not have removed the offsets of a deleted topic. No
            // commit is in flight that could bring them back: it would have been refused.
            let prepare = async move |groups: &Instance<Coordinator, P>| {
                let topics = groups.look(|state| state.committed_topics());
                let deleted = offsets::deleted_among(&shard, &*metadata, topics, &before).await;
                groups.with(|state, _| state.configure(|group| shard.group_settings(group)));
                groups
                    .with(|state, _| state.configure_streams(|group| Arc::clone(&shard.group_settings(group).streams)));
                let wall_ms = shard.wall_ms();
                move |state: &mut Coordinator| state.topics_deleted(&deleted, wall_ms)
            };
            context.host.spawn(async move { groups.run(prepare).await });
        }
        for groups in self.runtime.instances() {
            groups.with(|state, _| state.set_image(image));
        }
        if !removed.is_empty() {
            self.topics_deleted(context, removed);
        }
    }

    /// The memory of all groups, and the amounts from which something new may be refused.
    pub(crate) fn memory(&self) -> (GroupMemory, GroupMemory) {
        (self.empty.taken(), self.empty.memory_max_for_new())
    }

    /// Waits until there is memory for a copy of all offsets. The copies take no more than the offsets may.
    pub(crate) async fn reserve_survey(&self) -> Permit {
        self.surveys.acquire(self.empty.taken().offsets as u64).await
    }

    /// Creates `__consumer_offsets` unless it exists.
    ///
    /// # Errors
    /// [`BrokerError`].
    pub async fn create_topic(&self, replication: &Rc<Replication<P>>) -> Result<(), BrokerError> {
        let _turn = self.creating.acquire(1).await;
        let topic = OFFSETS.new_topic(&replication.context.settings());
        self.metadata().create_internal(topic).await
    }

    /// The instance that has a group; `None` if there is no offsets topic, and so no group.
    async fn find(&self, replication: &Replication<P>, group: &str) -> Result<Option<Groups<P>>, GroupError> {
        let context = &replication.context;
        context.wait_for_lease().await;
        let partitions = context
            .view()
            .image
            .topic(OFFSETS_TOPIC)
            .map(|topic| topic.partitions.len());
        match partitions {
            Some(partitions) => Ok(Some(
                self.runtime.get(replication, partition_of(group, partitions)).await?,
            )),
            None if context.has_lease() => Ok(None),
            None => Err(GroupError::NotCoordinator),
        }
    }

    /// As [`find`](Self::find), and creates the offsets topic if it does not exist.
    async fn find_or_create(&self, replication: &Rc<Replication<P>>, group: &str) -> Result<Groups<P>, GroupError> {
        if replication.context.view().image.topic(OFFSETS_TOPIC).is_none()
            && let Err(failure) = self.create_topic(replication).await
        {
            tracing::warn!(error = %failure, "cannot create {OFFSETS_TOPIC}");
            return Err(GroupError::Loading);
        }
        self.find(replication, group).await?.ok_or(GroupError::NotCoordinator)
    }

    /// Waits for the load of a group's coordinator, and refuses a join whose client hangs up meanwhile. Held requests
    /// go on in any order, so that join could take the place of a later one with its member id or instance id.
    pub(crate) async fn hold_join(
        &self,
        replication: &Replication<P>,
        group: &str,
        hangup: &Hangup,
    ) -> Result<(), GroupError> {
        let mut finding = pin!(self.find(replication, group));
        if future::poll_once(&mut finding).await.is_none() {
            finding.await?;
            if hangup.has_happened() {
                return Err(GroupError::Loading);
            }
        }
        Ok(())
    }

    /// Handles JoinGroup. The member takes memory from the share of `user`.
    ///
    /// # Errors
    /// The error, and the member id for the response.
    pub async fn join(
        &self,
        replication: &Rc<Replication<P>>,
        user: &Arc<str>,
        join: Join,
        hangup: &Hangup,
    ) -> Result<Joined, (GroupError, String)> {
        let (group, member_id) = (join.group.clone(), join.member_id.clone());
        let found = async {
            if group.is_empty() {
                return Err(GroupError::InvalidGroupId);
            }
            self.hold_join(replication, &group, hangup).await?;
            self.find_or_create(replication, &group).await
        };
        let groups = found.await.map_err(|error| (error, member_id.clone()))?;
        let response = groups.request(
            hangup,
            |state, reply, now| state.join(Some(user), reply, join, now),
            |state, reply, now| state.hung_up(&group, reply, now),
        );
        // A consumer group may ask for a job, and responds to its classic members without waiting
        // for it.
        let response = response.await;
        self.jobs.start(replication, &groups);
        match response {
            Some(Response::Joined(answer)) => answer.inspect_err(|(error, _)| self.log_if_no_room(*error)),
            Some(_) => unreachable!("reply ids are given once"),
            None => Err((GroupError::RebalanceInProgress, member_id)),
        }
    }

    fn log_if_no_room(&self, error: GroupError) {
        if matches!(error, GroupError::NoRoom | GroupError::NoRoomForOffsets)
            && let Some(before) = self.no_room.note()
        {
            tracing::warn!(before, "refused a member of a group, or its commit: {error}");
        }
    }

    /// Handles SyncGroup.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn sync(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        caller: Caller<'_>,
        protocol: (Option<&str>, Option<&str>),
        assignments: Vec<(String, Bytes)>,
        hangup: &Hangup,
    ) -> Result<Synced, GroupError> {
        let Some(groups) = self.find(replication, group).await? else {
            return Err(if group.is_empty() {
                GroupError::InvalidGroupId
            } else {
                GroupError::UnknownMember
            });
        };
        let sync = |state: &mut Coordinator, reply, now| state.sync(reply, group, caller, protocol, assignments, now);
        match groups.request(hangup, sync, |_, _, _| ()).await {
            Some(Response::Synced(answer)) => answer.inspect_err(|error| self.log_if_no_room(*error)),
            Some(_) => unreachable!("reply ids are given once"),
            None => Err(GroupError::RebalanceInProgress),
        }
    }

    /// Handles LeaveGroup, with a result for each member.
    ///
    /// # Errors
    /// [`GroupError::NotCoordinator`] or [`GroupError::Loading`].
    pub async fn leave(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        members: &[Leave<'_>],
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let leave = |state: &mut Coordinator, now| {
            let members = members.iter();
            members
                .map(|member| state.leave_with_reason(group, *member, now))
                .collect()
        };
        Ok(match self.find(replication, group).await? {
            Some(groups) => groups.change(leave).await,
            None => leave(&mut self.empty.sibling(), 0),
        })
    }

    /// Handles a request about one group that is answered at once and has no
    /// [`Output`](millrace_cluster::group::Output), such as a heartbeat. It does not wait for the
    /// log: another group's records may take long.
    ///
    /// # Errors
    /// The group's error, [`GroupError::NotCoordinator`] or [`GroupError::Loading`].
    pub async fn with<T>(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        act: impl FnOnce(&mut Coordinator, i64) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        match self.find(replication, group).await? {
            Some(groups) => groups.with(act),
            None => act(&mut self.empty.sibling(), replication.context.monotonic_ms()),
        }
    }

    /// Reads a group for a client, which sees only committed offsets and committed removals.
    ///
    /// # Errors
    /// [`GroupError::NotCoordinator`] or [`GroupError::Loading`].
    pub async fn read<T>(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        look: impl FnOnce(Option<&Group>) -> T,
    ) -> Result<T, GroupError> {
        match self.find(replication, group).await? {
            Some(groups) => Ok(groups.read(group, |state| look(state.group(group))).await?),
            None => Ok(look(None)),
        }
    }

    /// Visits all groups of this shard, for metrics. Those that are being loaded may be missing.
    pub fn for_each(&self, mut visit: impl FnMut(&Group)) {
        for groups in self.runtime.instances() {
            groups.look(|state| state.groups().for_each(&mut visit));
        }
    }

    /// The groups of each partition that this shard serves now, for a reader that yields as it
    /// goes.
    #[must_use]
    pub fn serving(&self) -> Vec<Rc<Instance<Coordinator, P>>> {
        self.runtime.serving()
    }

    /// Reads a group of this shard as it is, for metrics. `image` is the shard's metadata.
    pub fn look_at<T>(&self, image: &Image, group: &str, look: impl FnOnce(&Group) -> T) -> Option<T> {
        let partitions = image.topic(OFFSETS_TOPIC)?.partitions.len();
        let groups = self.runtime.instance(partition_of(group, partitions))?;
        groups.look(|state| state.group(group).map(look))
    }

    /// Lists all groups of this shard for a client, once they are loaded.
    ///
    /// # Errors
    /// [`GroupError::Loading`], after a while. ListGroups has no other error for a coordinator that
    /// may have been deposed.
    pub async fn list<T>(
        &self,
        replication: &Rc<Replication<P>>,
        describe: impl Fn(&Group) -> T,
    ) -> Result<Vec<T>, GroupError> {
        let mut listed = Vec::new();
        for groups in self
            .runtime
            .get_all(replication)
            .await
            .map_err(|_| GroupError::Loading)?
        {
            groups.look(|state| listed.extend(state.groups().map(&describe)));
        }
        Ok(listed)
    }

    /// Reads the groups of one partition, which this node must coordinate.
    pub(crate) async fn look_at_partition<T>(
        &self,
        replication: &Rc<Replication<P>>,
        partition: u32,
        look: impl FnOnce(&Coordinator) -> T,
    ) -> Result<T, GroupError> {
        Ok(self.runtime.get(replication, partition).await?.look(look))
    }

    /// Replaces the logs of all partitions that this shard leads by snapshots.
    pub async fn snapshot(&self) {
        for groups in self.runtime.instances() {
            groups.snapshot().await;
        }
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
