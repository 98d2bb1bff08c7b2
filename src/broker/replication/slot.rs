//! One replica on this shard: its log, the state machine that decides for it ([`Replica`]), and the
//! waits of clients for either of them.
//!
//! Invariants: a leader that is stopping or handing over serves no reads, and only a leader reports
//! log divergence.

use std::{
    cell::{Cell, Ref, RefCell},
    collections::HashMap,
    ops::ControlFlow,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use millrace_cluster::{
    lag::append_times::AppendTimes,
    lease,
    metadata::{
        NodeId,
        tier::{Catalog, TierPart},
    },
    replica::{Leader, Replica, ReplicaError, Timing, follower::FollowerLog, sequence_gap_grace},
};
use millrace_engine::{
    AppendError, LeaderEpoch, Offset, PartitionKey, ShardId,
    host::Host,
    kafka_batch::BatchInfo,
    shard::Partition,
    sync::{Budget, Permit},
};

use super::{
    Replication, backpressure::PartitionBackpressure, handover::Handover, outbox::LastRequest, read_back::ReadBack,
    removals::Removal, services::Platform, stall::Stall,
};
use crate::{error::BrokerError, shard::context::Context};

/// A replica on this shard.
pub struct Slot {
    /// The partition.
    pub key: PartitionKey,
    /// Its log.
    pub partition: Rc<Partition>,
    replica: RefCell<Replica>,
    /// The latest catalog, if the partition is tiered.
    pub(super) catalog: RefCell<Option<Arc<Catalog>>>,
    /// The last restore point needs the records below this offset in the store. Until this uptime, the
    /// catalog is not to lose any.
    pub(crate) owed: Cell<Option<(Offset, Duration)>>,
    /// The missing or altered object that holds up the refill of this new leader.
    pub(crate) refill_damage: RefCell<Option<String>>,
    pub(super) read_back: RefCell<ReadBack>,
    /// This leader's check of the reassignment that is in progress.
    pub(super) removal: RefCell<Option<Rc<Removal>>>,
    /// An object that could not be read back, until the leader's scrub takes it on.
    pub(crate) damaged_object: Cell<Option<TierPart>>,
    /// The offset that share groups had reached under a leader epoch, until the retention of the tier takes it.
    pub(crate) finished_below: Cell<Option<(LeaderEpoch, Offset)>>,
    /// Held by whoever changes the log of a follower or makes it the leader's log.
    pub(super) turn: Rc<Budget>,
    /// The turn, while the partition is transferred to another core.
    pub(super) transfer: RefCell<Option<Permit>>,
    /// The last request of the leader could not be carried out, which was logged.
    pub(super) failed: Cell<bool>,
    /// The log has failed and is kept for the repair of the leader's log. This has been logged.
    pub(super) is_kept_for_repair: Cell<bool>,
    /// Since when the failed log has been kept for another reason ([`Host::uptime`]).
    pub(super) waits_since: Cell<Option<Duration>>,
    /// That reason was logged.
    pub(super) is_wait_logged: Cell<bool>,
    /// The last leader epoch in which this process led, found the log to be a prefix of the leader's, or set
    /// aside the rest.
    pub(super) checked_in: Cell<LeaderEpoch>,
    /// The last leader epoch in which the failed log has set aside what it had to.
    pub(super) prepared_rebuild_in: Cell<LeaderEpoch>,
    /// Bytes that the last attempt to set records aside had reached when it ran out of room.
    pub(super) set_aside_bytes_min: Cell<u64>,
    /// Node → the shard that has the follower there, or that is being asked for it.
    pub(super) shards: RefCell<HashMap<NodeId, ShardId>>,
    pub(super) backpressure: PartitionBackpressure,
    pub(crate) handover: Handover,
    pub(super) stall: Stall,
    pub(super) last_request: LastRequest,
    /// It is in [`Replication::unsettled`].
    pub(super) is_unsettled: Cell<bool>,
    /// This leader has asked for a change that takes it out of the ISR, so that its successor does
    /// not wait for it.
    pub(super) is_handing_over: Cell<bool>,
    /// When this replica last began to lead, by the monotonic clock.
    pub(crate) led_since_ms: Cell<i64>,
    /// What was read for the ages of groups' lag, and under which leader epoch.
    pub(crate) append_times: RefCell<(LeaderEpoch, AppendTimes)>,
}

impl Slot {
    pub(super) fn new(context: &Context<impl Host>, partition: &Rc<Partition>) -> Self {
        let timing = Timing {
            lag_ms: context.settings().replica_lag_time_max.as_millis() as i64,
            gap_grace_ms: sequence_gap_grace::SPAN_MS,
        };
        Self {
            key: partition.key,
            partition: Rc::clone(partition),
            replica: RefCell::new(Replica::new(context.shared.node_id, timing)),
            catalog: RefCell::default(),
            owed: Cell::new(None),
            refill_damage: RefCell::default(),
            read_back: RefCell::default(),
            removal: RefCell::default(),
            damaged_object: Cell::new(None),
            finished_below: Cell::new(None),
            turn: Budget::new(1),
            transfer: RefCell::default(),
            failed: Cell::new(false),
            is_kept_for_repair: Cell::new(false),
            waits_since: Cell::new(None),
            is_wait_logged: Cell::new(false),
            checked_in: Cell::new(LeaderEpoch::NONE),
            prepared_rebuild_in: Cell::new(LeaderEpoch::NONE),
            set_aside_bytes_min: Cell::new(0),
            shards: RefCell::default(),
            last_request: LastRequest::default(),
            backpressure: PartitionBackpressure::default(),
            handover: Handover::new(partition.status().log_end),
            stall: Stall::default(),
            is_unsettled: Cell::new(false),
            is_handing_over: Cell::new(false),
            led_since_ms: Cell::new(context.monotonic_ms()),
            append_times: RefCell::new((LeaderEpoch::NONE, AppendTimes::default())),
        }
    }

    pub(super) fn replica(&self) -> Ref<'_, Replica> {
        self.replica.borrow()
    }

    /// Changes the replica's state, then hands the log the high watermark that follows from it.
    /// Nothing else moves the high watermark of a partition with several replicas.
    pub(super) fn update<P: Platform, T>(
        self: &Rc<Self>,
        replication: &Replication<P>,
        change: impl FnOnce(&mut Replica, FollowerLog<'_>) -> T,
    ) -> T {
        let low_watermark = |replica: &Replica| replica.leader().map(Leader::low_watermark);
        let mut replica = self.replica.borrow_mut();
        let low_before = low_watermark(&replica);
        let result = self.partition.with_state(|log| {
            let log = FollowerLog {
                log_start: log.log_start(),
                log_end: log.log_end(),
                durable_end: log.durable_end(),
                epochs: &log.epochs,
            };
            change(&mut replica, log)
        });
        let (high_watermark, low_after) = (replica.high_watermark(), low_watermark(&replica));
        // Asked once between two looks of `leading::run`, not for every batch.
        let needs_watching = !self.is_unsettled.get() && replica.leader().is_some_and(|l| !l.is_settled());
        let (engine, leads) = (&replication.context.engine, replica.leader().is_some());
        drop(replica);
        match high_watermark {
            Some(to) if leads => engine.commit_up_to(&self.partition, to),
            Some(to) => engine.advance_high_watermark(&self.partition, to),
            None => {}
        }
        if low_after > low_before {
            self.partition.waits.events.wake_all();
        }
        if needs_watching {
            replication.watch(self);
        }
        result
    }

    /// As [`update`](Self::update), for the state of a leadership; `None` if this replica has no
    /// followers.
    pub(super) fn update_leader<P: Platform, T>(
        self: &Rc<Self>,
        replication: &Replication<P>,
        change: impl FnOnce(&mut Leader) -> T,
    ) -> Option<T> {
        self.update(replication, |replica, _| replica.leader_mut().map(change))
    }

    /// How many records each follower lacks; empty unless this replica leads.
    #[must_use]
    pub fn follower_lags(&self) -> Vec<(NodeId, u64)> {
        self.replica().leader().map_or_else(Vec::new, |l| l.lags().collect())
    }

    /// Whether this replica is elected, and has yet to begin its leadership.
    pub(crate) fn is_elected(&self) -> bool {
        let replica = self.replica();
        replica.is_elected(replica.epoch())
    }

    /// Fails unless this replica leads under `epoch`.
    ///
    /// # Errors
    /// [`ReplicaError::NotLeader`].
    pub fn check_leads(&self, epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        self.replica().check_leads(epoch)
    }

    /// Fails if another replica may have been elected without this leader's knowledge. To be asked
    /// before every response that the other in-sync replicas do not confirm.
    ///
    /// # Errors
    /// [`ReplicaError::NotLeader`].
    pub fn check_not_deposed<P: Platform>(&self, replication: &Replication<P>) -> Result<(), ReplicaError> {
        // A lease guards only against being fenced for silence. A broker that stops fences itself.
        let context = &replication.context;
        let is_leaving =
            || self.is_handing_over.get() || context.is_stop_wanted() || context.shared.disk_health.is_handing_over();
        if !self.has_followers() || context.has_lease() && !is_leaving() {
            return Ok(());
        }
        let view = context.view();
        let (topic, partition) =
            (view.image.find(&self.key.topic, self.key.partition)).ok_or(ReplicaError::NotLeader)?;
        let may_be_deposed = lease::has_successor(&view.image, topic, partition, view.me) || self.has_others_in_sync();
        let is_confirmed = partition.leader == Some(view.me) && context.is_confirmed_by(&partition.replicas);
        (!may_be_deposed || is_confirmed && !is_leaving())
            .then_some(())
            .ok_or(ReplicaError::NotLeader)
    }

    /// Whether this replica leads, and an acknowledgement waits for another one.
    #[must_use]
    pub(crate) fn has_others_in_sync(&self) -> bool {
        self.replica().leader().is_some_and(Leader::has_others_in_sync)
    }

    /// Whether no other in-sync replica can still believe that it is the leader.
    #[must_use]
    pub(crate) fn is_followed(&self) -> bool {
        self.replica().leader().is_none_or(Leader::is_followed)
    }

    /// Whether no election can bring back records that an earlier leader has left beyond the end of this log.
    /// Either no replica has such records, or a committed record of this `epoch` outranks them.
    pub(crate) fn is_end_final(&self, epoch: LeaderEpoch) -> bool {
        let last = self.partition.status().high_watermark - 1;
        self.replica().leader().is_none_or(Leader::has_matched_all)
            || self.partition.with_state(|log| log.epochs.epoch_of(last)) == Some(epoch)
    }

    /// Fails unless consumers may read from this replica under `epoch`; `followers`: also if it
    /// follows (KIP-392) and its log has not failed. A failed one gets no more records, and its
    /// consumers have to go back to the leader.
    ///
    /// # Errors
    /// [`ReplicaError::NotLeader`].
    pub(crate) fn check_readable(&self, epoch: LeaderEpoch, followers: bool) -> Result<(), ReplicaError> {
        let followers = followers && self.partition.check_healthy().is_ok();
        self.replica().check_readable(epoch, followers)
    }

    /// Fails while a new leader does not know the log end that consumers may see.
    ///
    /// # Errors
    /// [`ReplicaError::EndUnknown`].
    pub fn check_end_known(&self) -> Result<(), ReplicaError> {
        self.replica().check_end_known()
    }

    /// Fails if batches that idempotent producers sent before these may still have to come again. For
    /// clients' batches only: markers and a coordinator's batches have no sequence numbers.
    ///
    /// # Errors
    /// [`ReplicaError::SequenceGap`].
    pub(crate) fn check_sequence(&self, now_ms: i64, batches: &[(BatchInfo, Bytes)]) -> Result<(), ReplicaError> {
        let infos = batches.iter().map(|(info, _)| info);
        self.partition
            .with_state(|log| (self.replica.borrow_mut()).check_sequence(&log.producers, infos, now_ms))
    }

    /// Fails if a batch has the sequence number of one whose transaction has ended.
    pub(crate) fn check_not_reused(&self, batches: &[(BatchInfo, Bytes)]) -> Result<(), AppendError> {
        let mut infos = batches.iter().map(|(info, _)| info);
        (self.partition).with_state(|log| infos.try_for_each(|info| log.producers.check_not_reused(info)))
    }

    /// Fails unless a producer that the log does not know begins with sequence number 0, as
    /// transactions of protocol version 2 must (KIP-890). Call it after
    /// [`check_sequence`](Self::check_sequence), which has the producer retry while its first batch
    /// may still come.
    ///
    /// # Errors
    /// [`AppendError::OutOfOrderSequence`].
    pub(crate) fn check_first_sequence(&self, batches: &[(BatchInfo, Bytes)]) -> Result<(), AppendError> {
        let is_known = |id| self.partition.with_state(|log| log.producers.knows_last_batch(id));
        match batches.first() {
            Some((info, _)) if info.base_sequence > 0 && !is_known(info.producer_id) => {
                Err(AppendError::OutOfOrderSequence {
                    producer_id: info.producer_id,
                    expected: 0,
                    got: info.base_sequence,
                })
            }
            _ => Ok(()),
        }
    }

    /// Fails if too few replicas are in sync for a batch that all of them are to have.
    ///
    /// # Errors
    /// [`ReplicaError::NotEnoughReplicas`].
    pub(crate) fn check_in_sync(&self, now_ms: i64, min_insync: usize) -> Result<(), ReplicaError> {
        self.replica.borrow_mut().check_in_sync(min_insync, now_ms)
    }

    /// Notes that a batch was refused that its producer will send again.
    pub fn refused(&self, now_ms: i64) {
        self.replica.borrow_mut().refused(now_ms);
    }

    /// Whether this replica leads others.
    #[must_use]
    pub(crate) fn has_followers(&self) -> bool {
        self.replica().leader().is_some()
    }

    /// A replica in sync in the consumer's rack that can be read at `offset`, if this one leads and
    /// is in another rack (KIP-392).
    #[must_use]
    pub(crate) fn preferred_read_replica<P: Platform>(
        &self,
        replication: &Replication<P>,
        rack: &str,
        offset: Offset,
    ) -> Option<NodeId> {
        (self.replica()).preferred_read_replica(&replication.context.view().image, rack, offset)
    }

    /// Waits until this replica leads under `epoch` and knows the log end that consumers may see.
    ///
    /// # Errors
    /// The leadership is over.
    pub(crate) async fn wait_end_known(&self, epoch: LeaderEpoch) -> Result<(), BrokerError> {
        let end_known = || match self.replica().end_known(epoch) {
            _ if self.partition.is_removed() => ControlFlow::Break(Err(ReplicaError::NotLeader)),
            Some(result) => ControlFlow::Break(result),
            None => ControlFlow::Continue(self.partition.status().high_watermark + 1),
        };
        Ok(self.partition.waits.high_watermark.wait(end_known).await?)
    }

    /// Waits until a later epoch than `epoch` has begun while the disk is slow. A request that waits for the disk
    /// ends then, so that its client turns to the next leader.
    pub(crate) async fn wait_handed_over(&self, context: &Context<impl Host>, epoch: LeaderEpoch) -> BrokerError {
        let is_over = || self.replica().epoch() > epoch && context.shared.disk_health.is_slow();
        self.partition.waits.events.wait(|| is_over().then_some(())).await;
        BrokerError::NotLeader
    }

    /// Waits until everything below `end` is committed.
    ///
    /// # Errors
    /// The leadership is over, the log has failed, or fewer than `min_insync` replicas are in sync.
    pub(crate) async fn wait_acknowledged(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        min_insync: usize,
    ) -> Result<(), BrokerError> {
        let acknowledged = || {
            let high_watermark = self.partition.status().high_watermark;
            if let Some(result) = self.replica().acknowledged(epoch, end, min_insync, high_watermark) {
                return ControlFlow::Break(result.map_err(BrokerError::from));
            }
            match self.partition.check_healthy() {
                Err(error) => ControlFlow::Break(Err(error.into())),
                Ok(()) if self.partition.is_removed() => ControlFlow::Break(Err(BrokerError::UnknownPartition)),
                Ok(()) => ControlFlow::Continue(end),
            }
        };
        self.partition.waits.high_watermark.wait(acknowledged).await
    }

    /// Waits until the records below `to` are deleted on all replicas in sync, so that no later
    /// leader brings them back.
    ///
    /// # Errors
    /// The leadership is over.
    pub(crate) async fn wait_deleted(&self, epoch: LeaderEpoch, to: Offset) -> Result<(), BrokerError> {
        let deleted = || self.replica().deleted(epoch, to);
        Ok(self.partition.waits.events.wait(deleted).await?)
    }
}
