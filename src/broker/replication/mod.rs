//! Replication on one shard. `millrace_cluster::replica` decides, this module carries out.
//!
//! A [`slot`] is one replica: its log and its state machine. [`leading`] runs leaderships, [`link`]
//! sends to followers, [`following`] handles what leaders send, and [`high_watermark_checkpoints`]
//! keeps high watermarks over a restart. [`calls`] reach a partition's leader from any shard, and
//! [`node_calls`] a node. `backpressure` keeps a leader from taking more than its
//! followers can store in time, and `handover` prepares it for a planned change. [`comparing`],
//! [`cuts`] and [`setting_aside`] keep a leader whose disk has lost records from destroying the
//! other copies. [`remote_log`] joins a log with its records in the object store, and [`deletions`]
//! makes it start where the metadata says. `read_back` checks the store before a log with uploaded
//! records is emptied, and `removals` before a reassignment deletes one. [`positions`] asks where
//! groups stand, and `default_retention` deletes only what share groups have finished.

pub(crate) mod backpressure;
pub mod calls;
mod channel;
mod comparing;
pub(crate) mod cuts;
pub(crate) mod default_retention;
mod deletions;
mod due_partitions;
pub mod following;
pub(crate) mod handover;
pub mod high_watermark_checkpoints;
mod incoming_calls;
pub(crate) mod kept_frames;
pub mod leading;
mod link;
pub mod node_calls;
mod outbox;
mod outgoing_calls;
pub mod positions;
mod read_back;
mod remote_log;
mod removals;
pub mod services;
mod setting_aside;
pub mod slot;
pub(crate) mod stall;
mod stragglers;
mod streak;
pub(crate) mod throttle;
mod uploaded_producers;

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::HashMap,
    ops::ControlFlow,
    rc::Rc,
    time::Duration,
};

use millrace_cluster::{
    controller::{leadership, slow_disks},
    metadata::{NodeId, PartitionImage},
    replica::{Assignment, CommitRule, Rebuilds, Stragglers, ThrottledReplicas},
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, PartitionMap,
    host::Host,
    shard::Partition,
    sync::{Budget, WaitList},
};
use millrace_net::quic::PathStats;
use uuid::Uuid;

use self::{
    backpressure::Backpressure,
    calls::Calls,
    high_watermark_checkpoints::Checkpoints,
    link::{Destination, Link},
    services::{Connector, Controller, LinuxQuic, Platform},
    slot::Slot,
    throttle::Throttle,
};
use crate::{
    error::BrokerError,
    log_rate_limiter::LogRateLimiter,
    shard::{context::Context, install::Roles},
    tiering::reads::Remote,
};

/// How long a core transfer waits until everything that was appended is committed.
const COMMITTED: Duration = Duration::from_secs(1);

/// The replicas of a shard, and its links to other nodes' shards.
pub struct Replication<P: Platform = LinuxQuic> {
    /// The shard.
    pub context: Rc<Context<P::Host>>,
    /// Requests to the leaders of partitions, and their handlers here.
    pub calls: Calls,
    /// The records that are in the object store.
    pub(crate) remote: Rc<Remote<P::Host>>,
    /// Bytes that this shard has appended as a follower, except to the copies of mirrors.
    pub(crate) followed_bytes: Cell<u64>,
    /// For the warnings of batches that reuse sequence numbers.
    pub(crate) reused_sequences: LogRateLimiter,
    /// Held while a retry is compared record by record, so that only one stored batch is in memory for that.
    pub(crate) retry_turn: Rc<Budget>,
    connector: OnceCell<Box<dyn Connector<P>>>,
    controller: OnceCell<Box<dyn Controller>>,
    slots: RefCell<PartitionMap<Rc<Slot>>>,
    links: RefCell<HashMap<Destination, Rc<Link<P>>>>,
    backpressure: Backpressure,
    throttle: Throttle,
    throttled_replicas: RefCell<ThrottledReplicas>,
    checkpoints: Checkpoints,
    rebuilds: RefCell<Rebuilds>,
    /// The restored end of each partition of a restored topic. One row has them all, and is parsed once.
    restored_ends: RefCell<HashMap<Uuid, Vec<Offset>>>,
    /// Held while records are set aside.
    set_aside_turn: Rc<Budget>,
    /// Held while an object is read back, so that only one of them is in memory.
    read_back_turn: Rc<Budget>,
    stragglers: RefCell<Stragglers>,
    /// Leaderships for which something becomes due even if nothing else happens to them.
    unsettled: RefCell<Vec<Rc<Slot>>>,
    /// Woken when `isrs_may_change` is set.
    isr_news: WaitList,
    isrs_may_change: Cell<bool>,
    /// See [`set_logs_trusted`](Self::set_logs_trusted).
    trusts_logs: Cell<bool>,
    /// The uptime of the last warning that partitions wait for a comparison of logs.
    warned_of_waits: Cell<Option<Duration>>,
}

impl<P: Platform> Roles for Rc<Replication<P>> {
    fn assign(&self, partition: &Rc<Partition>, image: &PartitionImage) {
        assign(self, partition, image);
    }

    fn remove(&self, key: &PartitionKey) {
        self.removed(key);
    }
}

impl<P: Platform> Replication<P> {
    /// A shard without replicas.
    #[must_use]
    pub fn new(context: Rc<Context<P::Host>>) -> Rc<Self> {
        let throttle = Throttle::new(&context);
        let straggler_min = context.settings().replica_straggler_time_min;
        let replication = Rc::new(Self {
            remote: Remote::new(&context),
            backpressure: Backpressure::new(context.settings().replica_lag_time_max),
            context,
            calls: Calls::default(),
            followed_bytes: Cell::new(0),
            reused_sequences: LogRateLimiter::default(),
            retry_turn: Budget::new(1),
            connector: OnceCell::new(),
            controller: OnceCell::new(),
            slots: RefCell::default(),
            links: RefCell::default(),
            throttle,
            throttled_replicas: RefCell::default(),
            checkpoints: Checkpoints::default(),
            rebuilds: RefCell::default(),
            restored_ends: RefCell::default(),
            set_aside_turn: Budget::new(1),
            read_back_turn: Budget::new(1),
            stragglers: RefCell::new(Stragglers::new(straggler_min.as_millis() as i64)),
            unsettled: RefCell::default(),
            isr_news: WaitList::default(),
            isrs_may_change: Cell::new(false),
            trusts_logs: Cell::new(true),
            warned_of_waits: Cell::new(None),
        });
        let weak = Rc::downgrade(&replication);
        replication.context.on_new_view(move |before, after| {
            if let Some(replication) = weak.upgrade() {
                leading::probe_restarted(&replication, &before.image, &after.image);
                replication.calls.view_changed();
                (replication.stragglers.borrow_mut()).set_slow_disks(slow_disks::brokers(&after.image));
            }
        });
        replication
    }

    /// Sets how other nodes are reached. Call it once, before partitions take their roles.
    pub fn connect_by(&self, connector: impl Connector<P> + 'static) {
        let first = self.connector.set(Box::new(connector));
        assert!(first.is_ok(), "there is one way to other nodes");
    }

    /// Sets how the controller is reached. Call it once, before partitions take their roles.
    pub(crate) fn controlled_by(&self, controller: impl Controller + 'static) {
        let first = self.controller.set(Box::new(controller));
        assert!(first.is_ok(), "there is one controller");
    }

    fn connector(&self) -> &dyn Connector<P> {
        (self.connector.get())
            .expect("set before partitions take their roles")
            .as_ref()
    }

    pub(crate) fn controller(&self) -> &dyn Controller {
        (self.controller.get())
            .expect("set before partitions take their roles")
            .as_ref()
    }

    /// A partition of this shard.
    #[must_use]
    pub fn slot(&self, key: &PartitionKey) -> Option<Rc<Slot>> {
        self.slots.borrow().get(key).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Rc<Slot>> {
        self.slots.borrow().values().cloned().collect()
    }

    /// The replica of a partition leaves this shard.
    pub(crate) fn removed(&self, key: &PartitionKey) {
        self.restored_ends.borrow_mut().remove(&key.topic);
        if let Some(slot) = self.slots.borrow_mut().remove(key) {
            slot.update(self, |replica, _| replica.remove());
            backpressure::recount(self, &slot);
            if slot.transfer.take().is_some() {
                slot.last_request.ask_for_probe();
            }
            slot.partition.waits.wake_all();
            self.links.borrow().values().for_each(|link| link.forget(key));
        }
    }

    /// Another node's process has died, or seems to have: connects to the node again.
    pub fn reconnect(&self, node: NodeId) {
        self.calls.disconnect(node);
        for ((to, _, _), link) in self.links.borrow().iter() {
            if *to == node {
                link.restart();
            }
        }
    }

    /// Notes that every assigned replica of a partition has cleaned its log up to `offset`.
    pub(crate) fn note_cleaned_by_all(&self, slot: &Rc<Slot>, offset: Offset) {
        slot.update(self, |replica, _| replica.note_cleaned_by_all(offset));
    }

    /// The network paths to other nodes' shards.
    #[must_use]
    pub fn paths(&self) -> Vec<(NodeId, PathStats)> {
        let links = self.links.borrow();
        links.iter().map(|((to, ..), link)| (*to, link.path())).collect()
    }

    /// Has [`leading::run`] look at unsettled leaderships now.
    fn look_at_isrs(&self) {
        self.isrs_may_change.set(true);
        self.isr_news.wake_all();
    }

    /// Has [`leading::run`] look at a leadership at its next turn.
    fn watch(&self, slot: &Rc<Slot>) {
        if !slot.is_unsettled.replace(true) {
            self.unsettled.borrow_mut().push(Rc::clone(slot));
        }
    }

    /// The leaderships to look at now: all of them while the disk is full, because others have to
    /// take them over.
    fn take_unsettled(&self) -> Vec<Rc<Slot>> {
        let unsettled = self.unsettled.take();
        for slot in &unsettled {
            slot.is_unsettled.set(false);
        }
        match self.context.engine.is_disk_full() {
            true => self.all(),
            false => unsettled,
        }
    }
}

/// Gives the replica of a partition on this shard the role that the metadata states.
pub fn assign<P: Platform>(replication: &Rc<Replication<P>>, partition: &Rc<Partition>, image: &PartitionImage) {
    let slot = Rc::clone(
        (replication.slots.borrow_mut().entry(partition.key))
            .or_insert_with(|| Rc::new(Slot::new(&replication.context, partition))),
    );
    let (min_insync, rule) = replicas_needed(&replication.context, &slot, image);
    remote_log::follow(replication, &slot);
    slot.handover
        .is_being_removed
        .set(image.removing.contains(&replication.context.shared.node_id));
    slot.removal.borrow_mut().take_if(|removal| !removal.is_of(image));
    let must_change_log = slot.replica().epoch() != image.leader_epoch && leading::is_unfit(replication, &slot);
    let assignment = slot.update(replication, |replica, _| {
        if !replication.trusts_logs.get() && replica.epoch() == LeaderEpoch::NONE {
            replica.distrust_log();
        }
        let now_ms = replication.context.monotonic_ms();
        if must_change_log && image.replicas.len() == 1 {
            // A sole replica would lead at once. A former follower is elected, and waits for its log.
            let leaderless = PartitionImage {
                leader: None,
                ..image.clone()
            };
            replica.assign(&leaderless, min_insync, rule, now_ms);
        }
        replica.assign(image, min_insync, rule, now_ms)
    });
    replication
        .context
        .engine
        .set_replicated(partition, assignment != Assignment::Sole);
    partition.set_following(assignment == Assignment::Follows);
    backpressure::recount(replication, &slot);
    if assignment == Assignment::Sole {
        remote_log::forget_restored_producers(replication, &slot);
    }
    match assignment {
        Assignment::Leads | Assignment::Sole => {
            deletions::meet_in_background(replication, &slot);
            leading::notify_links(replication, &slot);
            // The report of a wait may be committed after the wait has ended.
            if replication.context.view().image.facts(&slot.key).waiting == Some(image.leader_epoch) {
                replication.watch(&slot);
            }
        }
        Assignment::Elected => {
            let (leader, epoch) = (Rc::clone(replication), image.leader_epoch);
            replication
                .context
                .host
                .spawn(async move { leading::lead(&leader, slot, epoch).await });
        }
        Assignment::Follows => {}
    }
    // Producers may wait for an acknowledgement by a leader that does not lead any more, or whose
    // ISR is too small now.
    partition.waits.wake_all();
}

/// Prepares the transfer of a partition to another core: nothing changes its log from here on.
/// Waits a moment until everything that was appended is committed, so that its producers are
/// answered. Returns whether it has followers.
///
/// # Errors
/// The partition is not on this shard, or its log has failed.
pub async fn hold<P: Platform>(replication: &Rc<Replication<P>>, key: &PartitionKey) -> Result<bool, BrokerError> {
    let slot = replication.slot(key).ok_or(BrokerError::NotLeader)?;
    let turn = slot.turn.acquire(1).await;
    // The other core would not know that the log has yet to be compared.
    if slot.partition.is_removed() || !slot.replica().is_log_trusted() {
        return Err(BrokerError::NotLeader);
    }
    replication.context.engine.wait_purged(key).await?;
    replication.context.engine.hold(&slot.partition)?;
    slot.transfer.replace(Some(turn));
    let leads = || slot.has_followers();
    let all_committed = slot.partition.waits.high_watermark.wait(|| {
        let status = slot.partition.status();
        if status.high_watermark >= status.log_end || !leads() || slot.partition.check_healthy().is_err() {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(status.log_end)
    });
    futures_lite::future::or(all_committed, replication.context.sleep(COMMITTED)).await;
    Ok(leads())
}

/// Ends [`hold`] for a partition that stays on this shard. If its transfer failed half-way its log
/// counts as failed.
pub fn resume<P: Platform>(replication: &Rc<Replication<P>>, key: &PartitionKey) {
    if let Some(slot) = replication.slot(key) {
        replication.context.engine.resume(&slot.partition);
        slot.transfer.take();
    }
}

/// How many replicas must be in sync for the high watermark to move, and which of them it waits for.
fn replicas_needed<H: Host>(context: &Context<H>, slot: &Slot, image: &PartitionImage) -> (usize, CommitRule) {
    let view = context.view();
    let Some(topic) = view.image.topic_by_id(&slot.key.topic) else {
        return (usize::MAX, CommitRule::default());
    };
    let at_majority = (context.topic_settings(topic)).commits_at_majority();
    let rule = CommitRule::new(view.image.slack(&slot.key), at_majority);
    (leadership::min_insync(&view.image, topic, image), rule)
}

/// Waits until `due`, which is asked whenever `wake` is woken, and for `pause` at most.
pub(crate) async fn after<H: Host>(context: &Context<H>, pause: Duration, wake: &WaitList, due: impl Fn() -> bool) {
    futures_lite::future::or(wake.wait(|| due().then_some(())), context.sleep(pause)).await;
}
