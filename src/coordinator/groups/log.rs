//! The log of the group coordinator, `__consumer_offsets`. It is read when this node begins to lead
//! a partition, appended to by commits and by the state machine, and replaced by a snapshot when it
//! has become long.
//!
//! The log must have the order in which the state in memory changes, since the next coordinator has
//! only the log. So appends are made one at a time, under the permit `turn`. A commit changes the
//! state only when it is durable, and holds one permit of [`APPENDS`] until then. Whatever removes
//! offsets or copies the state takes `turn` first and then all permits of `APPENDS`.

use std::{collections::HashSet, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    controller::{
        leadership,
        topics::{self, NewTopic},
    },
    group::{
        GroupError,
        coordinator::Caller,
        offsets::{Committed, TopicIds},
        records,
    },
};
use millrace_engine::{
    AppendError, LeaderEpoch, PartitionKey,
    host::Host,
    kafka_batch::{self, BATCH_HEADER_LEN, NewRecord},
    shard::Partition,
};
use uuid::Uuid;

use super::{APPENDS, GroupsDriver, NO_USER, partition_of};
use crate::{
    config::Alterable,
    coordinator::{
        controller::{self, CaughtUp},
        node::Node,
    },
    error::BrokerError,
    replication::partition_operations::{self, Append, Appended},
    shard::{topics::OFFSETS_TOPIC, view::View},
};

/// Time that the controller may take to remove a replica from the ISR.
const ISR_CHANGE: Duration = Duration::from_secs(5);
/// Length of a partition's log at which it is replaced by a snapshot, bytes. Bounds disk space and
/// loading time.
const SNAPSHOT_BYTES: u64 = 16 << 20;
/// Bytes of records in one batch of a snapshot.
const SNAPSHOT_BATCH_BYTES: usize = 256 << 10;

/// Groups of a snapshot that are written before other tasks have their turn.
const SNAPSHOT_GROUPS: usize = 256;

/// Bytes of a commit's record without names and metadata.
const RECORD_BYTES: usize = 64;

/// Largest batch of a commit, bytes: `max.message.bytes` of the offsets topic, as in Kafka.
///
/// # Errors
/// [`GroupError::NotCoordinator`]: there is no such topic before a client looks for a coordinator.
fn batch_bytes_max(node: &Node) -> Result<usize, GroupError> {
    let view = node.view();
    let topic = view.image.topic(OFFSETS_TOPIC).ok_or(GroupError::NotCoordinator)?;
    Ok(node.topic_settings(topic).max_message_bytes.as_usize())
}

/// Whether a log takes no records for now.
fn is_refusal(error: &BrokerError) -> bool {
    matches!(
        error,
        BrokerError::NotEnoughReplicas { .. }
            | BrokerError::NotEnoughReplicasAfterAppend { .. }
            | BrokerError::AcknowledgementTimeout
            | BrokerError::Append(AppendError::DiskFull { .. })
    )
}

/// What the client of a failed commit is told. Java consumers give up on the errors of a log; after
/// these they commit again, if need be to another coordinator.
fn commit_error(error: &BrokerError) -> GroupError {
    match error {
        BrokerError::Group(error) => *error,
        BrokerError::NotEnoughReplicas { .. }
        | BrokerError::NotEnoughReplicasAfterAppend { .. }
        | BrokerError::AcknowledgementTimeout => GroupError::Loading,
        _ => GroupError::NotCoordinator,
    }
}

/// A group's partition, and the leader epoch under which it was loaded.
pub(super) type LoadedPartition = (PartitionKey, LeaderEpoch);

/// Id of the topic that an offset was committed for, if it exists. Without the id in the offset's
/// record it is the one that has its name.
fn existing(view: &View, name: &str, committed: Option<Uuid>) -> Option<Uuid> {
    let topic = match committed {
        Some(id) => view.image.topic_by_id(&id),
        None => view.image.topic(name),
    };
    topic.map(|topic| topic.id)
}

/// Those of these topics that were deleted. `before` is the metadata from before their offsets were
/// read from the log.
async fn deleted_among(node: &Rc<Node>, mut topics: TopicIds, before: &View) -> TopicIds {
    let view = node.view();
    let exist = |(name, ids): (&String, &HashSet<_>)| ids.iter().all(|id| existing(&view, name, *id).is_some());
    // The last coordinator may have heard of a new topic earlier than this node.
    let knows_all = topics.iter().all(exist) || node.coordinator().controller.catch_up(node).await == CaughtUp::Yes;
    let view = node.view();
    for (name, ids) in &mut topics {
        ids.retain(|id| is_deleted(existing(before, name, *id), existing(&view, name, *id), knows_all));
    }
    topics.retain(|_, ids| !ids.is_empty());
    topics
}

/// Whether a topic was deleted, by its id `before` and `now`. A new one of the same name is another
/// topic. `knows_all` says that this node has heard of every topic that there is.
fn is_deleted(before: Option<Uuid>, now: Option<Uuid>, knows_all: bool) -> bool {
    match before {
        Some(_) => now != before,
        None => now.is_none() && knows_all,
    }
}

impl GroupsDriver {
    /// Loads the groups of a partition that this node leads, once the end of its log is known.
    /// `before` is the metadata with which its leadership began.
    pub(super) async fn load(
        &self,
        node: &Rc<Node>,
        key: PartitionKey,
        epoch: LeaderEpoch,
        before: &View,
    ) -> Result<(), BrokerError> {
        let gone = || BrokerError::from(GroupError::NotCoordinator);
        let slot = node.replication.slot(&key).ok_or_else(gone)?;
        slot.wait_end_known(epoch).await?;
        let now = node.monotonic_ms();
        let start = slot.partition.status().log_start;
        let index = key.partition;
        // If the leadership is lost, or won again, during the load, its groups are unloaded, and those
        // of the next load must be left alone.
        let is_current = || self.loaded.borrow().get(&key) == Some(&(epoch, false));
        let mut bytes = 0;
        node.engine
            .visit(key, start, |batch| {
                if is_current() {
                    bytes += batch.payload.len();
                    self.load_batch(&batch.payload, now);
                }
                is_current()
            })
            .await?;
        // Who coordinated these groups when a topic was deleted may not have got to its offsets. No
        // commit is in flight that could bring them back: it would have been refused.
        let partitions = before.image.topic(OFFSETS_TOPIC).map_or(1, |t| t.partitions.len());
        let is_here = |group: &str| partition_of(group, partitions) == index;
        let topics = self.state.borrow().committed_topics(is_here);
        let deleted = deleted_among(node, topics, before).await;
        if !is_current() {
            return Err(gone());
        }
        let mut state = self.state.borrow_mut();
        state.loaded(is_here, node.monotonic_ms());
        state.topics_deleted(is_here, &deleted);
        drop(state);
        self.loaded.borrow_mut().insert(key, (epoch, true));
        self.wake_clock();
        tracing::debug!(
            partition = index,
            %epoch,
            bytes,
            ms = node.monotonic_ms() - now,
            "groups loaded"
        );
        Ok(())
    }

    fn load_batch(&self, payload: &[u8], now: i64) {
        let Ok((info, len)) = kafka_batch::parse(payload) else {
            return;
        };
        let visited = kafka_batch::for_each_record(&payload[BATCH_HEADER_LEN..len], &info, |record| {
            if let Some(decoded) = record.key.and_then(|key| records::decode(key, record.value, now)) {
                self.state.borrow_mut().load(decoded, now);
            }
            true
        });
        if let Err(error) = visited {
            tracing::error!(%error, "a batch of {OFFSETS_TOPIC} cannot be decoded; its commits are lost");
        }
    }

    /// Commits offsets, given with topic and partition, durably, if the member may still do so when
    /// they are appended.
    ///
    /// # Errors
    /// The group's error; [`GroupError::NotCoordinator`] or [`GroupError::Loading`] if the log
    /// takes no records.
    pub async fn commit(
        &self,
        node: &Rc<Node>,
        group: &str,
        caller: Caller<'_>,
        offsets: Vec<(String, i32, Committed)>,
    ) -> Result<(), GroupError> {
        self.commit_as(node, &NO_USER.into(), group, caller, offsets).await
    }

    /// As [`commit`](Self::commit), within the share of memory of `user`.
    ///
    /// # Errors
    /// As [`commit`](Self::commit).
    pub async fn commit_as(
        &self,
        node: &Rc<Node>,
        user: &Arc<str>,
        group: &str,
        caller: Caller<'_>,
        offsets: Vec<(String, i32, Committed)>,
    ) -> Result<(), GroupError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let of_group = RECORD_BYTES + group.len();
        let bytes = (offsets.iter())
            .map(|(topic, _, committed)| of_group + topic.len() + committed.metadata.len())
            .sum::<usize>();
        if bytes > batch_bytes_max(node)? {
            return Err(GroupError::CommitTooLarge);
        }
        let records: Vec<NewRecord> = (offsets.iter())
            .map(|(topic, partition, committed)| NewRecord {
                key: Some(records::offset_key(group, topic, *partition)),
                value: Some(records::offset_value(committed)),
                timestamp: committed.commit_ms,
            })
            .collect();
        self.ready(node, group, true).await?;
        let turn = self.turn.acquire(1).await;
        // Earlier removals go to the log first.
        self.carry_out(node, false).await;
        let one = self.appends.acquire(1).await;
        let partition = self.loaded_partition(node, group)?;
        let check = || {
            if self.loaded_partition(node, group)? != partition {
                return Err(GroupError::NotCoordinator);
            }
            let view = node.view();
            let exists =
                |(topic, _, committed): &(String, i32, Committed)| existing(&view, topic, None) == committed.topic_id;
            if !offsets.iter().all(exists) {
                // The client retries, and learns which topic is gone.
                return Err(GroupError::Loading);
            }
            let mut state = self.state.borrow_mut();
            state.check_commit(group, caller, node.monotonic_ms())?;
            state
                .check_room_of(Some(user), group, &offsets)
                .inspect_err(|error| self.say_no_room(*error))
        };
        let appended = self.append_if(node, partition, &records, check).await;
        drop(turn);
        let appended = appended.map_err(|error| commit_error(&error))?;
        if let Err(error) = self.committed(node, partition, &appended, node.host.uptime()).await {
            if is_refusal(&error) {
                // It stays in the log, and the state lacks it.
                self.needs_snapshot(partition);
            }
            return Err(commit_error(&error));
        }
        // If the leadership has changed, the group was or will be loaded from the log.
        if self.loaded_partition(node, group) == Ok(partition) {
            let (mut state, now) = (self.state.borrow_mut(), node.monotonic_ms());
            for (topic, partition, committed) in offsets {
                state.committed(group, &topic, partition, committed, now);
            }
            state.charge(group, user);
        }
        drop(one);
        if self.long_log(node, partition).is_some() {
            let _turn = self.turn.acquire(1).await;
            self.snapshot_if_due(node, partition, false).await;
        }
        Ok(())
    }

    /// Notes that a log lacks what the state has, or the reverse. The next append to it has it
    /// replaced by a snapshot, or else the clock.
    pub(super) fn needs_snapshot(&self, (key, _): LoadedPartition) {
        self.snapshot_at.borrow_mut().insert(key.partition, 0);
    }

    /// Whether a log [needs a snapshot](Self::needs_snapshot).
    pub(super) fn lacks_snapshot(&self, (key, _): LoadedPartition) -> bool {
        self.snapshot_at.borrow().get(&key.partition) == Some(&0)
    }

    /// Whether a log takes records now, and has all that the state has.
    ///
    /// # Errors
    /// [`GroupError::Loading`], which clients try again after; [`GroupError::NotCoordinator`].
    pub(super) async fn check_takes_records(
        &self,
        node: &Rc<Node>,
        partition: LoadedPartition,
    ) -> Result<(), GroupError> {
        let (key, _) = partition;
        if self.lacks_snapshot(partition) {
            let _turn = self.turn.acquire(1).await;
            self.snapshot_if_due(node, partition, false).await;
        }
        let view = node.view();
        let (topic, of_partition) = (view.image.find(&key.topic, key.partition)).ok_or(GroupError::NotCoordinator)?;
        let has_replicas = of_partition.isr.len() >= leadership::min_insync(&view.image, topic, of_partition);
        let has_room = (node.engine.partition(&key)).is_some_and(|log| !node.engine.lacks_room(&log));
        let takes = has_replicas && has_room && !self.lacks_snapshot(partition) && self.check_moves(node, key).is_ok();
        takes.then_some(()).ok_or(GroupError::Loading)
    }

    /// Replaces the logs that [need a snapshot](Self::needs_snapshot), even if nobody appends to
    /// them.
    pub(super) async fn make_snapshots(&self, node: &Rc<Node>) {
        let needs_one = |(index, at): (&u32, &u64)| (*at == 0).then_some(*index);
        let needing: Vec<u32> = self.snapshot_at.borrow().iter().filter_map(needs_one).collect();
        for index in needing {
            let _turn = self.turn.acquire(1).await;
            let view = node.view();
            let topic = view.image.topic(OFFSETS_TOPIC);
            if let Some(Ok(partition)) = topic.map(|topic| self.loaded_at(node, topic, index)) {
                self.snapshot_if_due(node, partition, false).await;
            }
        }
    }

    /// Appends records once there is room in the queue, if `check` allows it then. The caller holds
    /// `turn`.
    pub(super) async fn append_if(
        &self,
        node: &Rc<Node>,
        (key, epoch): LoadedPartition,
        records: &[NewRecord],
        check: impl FnOnce() -> Result<(), GroupError>,
    ) -> Result<Appended, BrokerError> {
        self.check_moves(node, key)?;
        // Too few replicas in sync are an error at once: waiting for them would hold up all groups.
        let view = node.view();
        let found = view.image.find(&key.topic, key.partition);
        let (topic, of_partition) = found.ok_or(GroupError::NotCoordinator)?;
        let min_insync = leadership::min_insync(&view.image, topic, of_partition);
        let payload = kafka_batch::build(records, (-1, -1, -1));
        let (info, _) = kafka_batch::parse(&payload)?;
        let append = Append {
            key,
            epoch,
            batches: vec![(info, payload)],
            min_insync,
        };
        partition_operations::append_if(node, append, || Ok(check()?)).await
    }

    /// Waits until records that were appended at uptime `since` are durable on the in-sync replicas.
    /// The groups of all partitions wait meanwhile, so there is a limit: without a metadata quorum a
    /// dead replica stays in the ISR.
    ///
    /// # Errors
    /// [`BrokerError`]. After [`BrokerError::AcknowledgementTimeout`] the records may still become
    /// durable, and the log takes no more until then.
    pub(super) async fn committed(
        &self,
        node: &Rc<Node>,
        (key, _): LoadedPartition,
        appended: &Appended,
        since: Duration,
    ) -> Result<(), BrokerError> {
        let until = since + node.settings().replica_lag_time_max + ISR_CHANGE;
        let patience = until.saturating_sub(node.host.uptime());
        let committed = appended.committed_within(&node.host, patience).await;
        if let Err(BrokerError::AcknowledgementTimeout) = committed {
            self.stuck.borrow_mut().insert(key.partition, appended.end_offset);
        }
        committed
    }

    /// Refuses records while earlier ones wait for a replica, which was waited for in vain.
    fn check_moves(&self, node: &Node, key: PartitionKey) -> Result<(), BrokerError> {
        let mut stuck = self.stuck.borrow_mut();
        let log = node.engine.partition(&key);
        match (stuck.get(&key.partition), log) {
            (Some(end), Some(log)) if log.status().high_watermark < *end => Err(BrokerError::AcknowledgementTimeout),
            _ => {
                stuck.remove(&key.partition);
                Ok(())
            }
        }
    }

    /// The log of a partition, if it is due for a snapshot.
    fn long_log(&self, node: &Node, (key, _): LoadedPartition) -> Option<Rc<Partition>> {
        let log = node.engine.partition(&key)?;
        let due = *self.snapshot_at.borrow().get(&key.partition).unwrap_or(&SNAPSHOT_BYTES);
        (log.size_bytes() >= due).then_some(log)
    }

    /// Replaces the log of a partition if it is long or [needs it](Self::needs_snapshot). The
    /// caller holds `turn`; `alone` says that it holds all permits of [`APPENDS`], too.
    pub(super) async fn snapshot_if_due(&self, node: &Rc<Node>, partition: LoadedPartition, alone: bool) {
        let Some(log) = self.long_log(node, partition) else {
            return;
        };
        let _all = match alone {
            true => None,
            false => Some(self.appends.acquire(APPENDS).await),
        };
        if let Err(failure) = self.snapshot(node, partition, &log).await {
            if is_refusal(&failure) {
                // It stays due.
                return;
            }
            tracing::warn!(
                partition = partition.0.partition,
                error = %failure,
                "cannot replace the log of the group coordinator by a snapshot; trying again when it has grown"
            );
        }
        let due = log.size_bytes() + SNAPSHOT_BYTES;
        self.snapshot_at.borrow_mut().insert(partition.0.partition, due);
    }

    /// Writes a snapshot and deletes the log before it.
    async fn snapshot(
        &self,
        node: &Rc<Node>,
        partition: LoadedPartition,
        log: &Rc<Partition>,
    ) -> Result<(), BrokerError> {
        let (key, epoch) = partition;
        let partitions = node.view().image.topic(OFFSETS_TOPIC).map_or(1, |t| t.partitions.len());
        let now = node.monotonic_ms();
        let mut ids = self.state.borrow().ids();
        ids.retain(|group| partition_of(group, partitions) == key.partition);
        let (mut first, mut last) = (None, None);
        for some in ids.chunks(SNAPSHOT_GROUPS) {
            let state = self.state.borrow().snapshot(some).into_iter();
            let state: Vec<NewRecord> = state
                .map(|(k, value)| NewRecord {
                    key: Some(k),
                    value,
                    timestamp: now,
                })
                .collect();
            let mut rest = state.as_slice();
            while !rest.is_empty() {
                let mut bytes = 0;
                let take = rest
                    .iter()
                    .take_while(|r| {
                        bytes += r.key.as_ref().map_or(0, Bytes::len) + r.value.as_ref().map_or(0, Bytes::len) + 32;
                        bytes <= SNAPSHOT_BATCH_BYTES
                    })
                    .count()
                    .max(1);
                let (batch, after) = rest.split_at(take);
                let appended = self.append_if(node, partition, batch, || Ok(())).await?;
                first.get_or_insert(appended.base_offset);
                last = Some(appended);
                rest = after;
            }
            node.host.yield_now().await;
        }
        if let Some(last) = last {
            self.committed(node, partition, &last, node.host.uptime()).await?;
        }
        // Groups that were unloaded meanwhile would look like none.
        let slot = node.replication.slot(&key).ok_or(BrokerError::NotLeader)?;
        slot.check_leads(epoch)?;
        // Without groups nothing of the log is needed.
        let start = first.unwrap_or_else(|| log.status().high_watermark);
        node.engine.delete_records(log, start).await?;
        Ok(())
    }

    /// Creates `__consumer_offsets` unless it exists.
    ///
    /// # Errors
    /// [`BrokerError`].
    pub async fn create_topic(&self, node: &Rc<Node>) -> Result<(), BrokerError> {
        let _turn = self.creating.acquire(1).await;
        let topic = NewTopic {
            name: OFFSETS_TOPIC.into(),
            partitions: node.settings().offsets_topic_num_partitions,
            replication_factor: 1,
            assignments: Vec::new(),
            configs: vec![
                (
                    "segment.bytes".into(),
                    Some(node.settings().offsets_topic_segment_bytes.0.to_string()),
                ),
                // What the coordinator does by snapshots, as tools know it.
                ("cleanup.policy".into(), Some("compact".into())),
            ],
        };
        let wanted = node.settings().offsets_topic_replication_factor;
        node.coordinator()
            .controller
            .change(node, |image| {
                if image.topic(OFFSETS_TOPIC).is_some() {
                    return (Vec::new(), Ok(()));
                }
                let defaults = controller::defaults(node, image);
                let topic = NewTopic {
                    // A cluster may have fewer brokers than replicas configured.
                    replication_factor: wanted.min(defaults.brokers.len() as i16),
                    ..topic.clone()
                };
                match topics::create(image, &defaults, &Alterable, &topic, Uuid::new_v4()) {
                    Ok(records) => (records, Ok(())),
                    Err(error) => (Vec::new(), Err(BrokerError::from(error))),
                }
            })
            .await?
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::StorageError;

    use super::*;

    #[test]
    fn a_topic_that_was_deleted_or_made_anew_is_told_from_one_that_is_not_known_yet() {
        let [old, new] = [1, 2].map(|n| Some(Uuid::from_u128(n)));
        assert!(!is_deleted(old, old, true));
        assert!(is_deleted(old, None, false) && is_deleted(old, new, false));
        assert!(!is_deleted(None, new, true), "it was not known before");
        assert!(is_deleted(None, None, true) && !is_deleted(None, None, false));
    }

    #[test]
    fn clients_commit_again_what_the_log_did_not_take() {
        let (in_sync, min_insync) = (1, 2);
        for (error, told) in [
            (BrokerError::NotLeader, GroupError::NotCoordinator),
            (
                AppendError::DiskFull { reason: String::new() }.into(),
                GroupError::NotCoordinator,
            ),
            (
                StorageError::Offline { cause: String::new() }.into(),
                GroupError::NotCoordinator,
            ),
            (
                BrokerError::NotEnoughReplicas { in_sync, min_insync },
                GroupError::Loading,
            ),
            (BrokerError::AcknowledgementTimeout, GroupError::Loading),
            (GroupError::IllegalGeneration.into(), GroupError::IllegalGeneration),
        ] {
            assert_eq!(commit_error(&error), told, "{error}");
        }
    }
}
