//! The share partitions of the partitions that one shard leads. `millrace_cluster::share::partition`
//! decides, and this module carries out.
//!
//! A share partition is loaded by its first fetch, and lives for one leader epoch or until it is idle.
//! `instance.rs` has its state and its queue of waiting fetches, `upkeep.rs` the task that loads
//! and writes it, `start.rs` the offset at which a new group begins, `truncation.rs` the check of a
//! stored state against the log, `fetch.rs` what a fetch does here, and `batches.rs` the records
//! that it sends. `jobs.rs` reports the records that wait, with the counts of `failed_jobs.rs`, and `room.rs`
//! limits them.
//!
//! Invariants:
//! - A new leader loads a share partition only after all in-sync followers have responded, because
//!   the previous leader may still have its lease.
//! - A stored state that reaches beyond the end of its leader epoch is reset before the new leader
//!   stores its own epoch.
//! - The leader catches up with the quorum before it reads `share.auto.offset.reset`.
//! - A reset or deletion succeeds only after the partition's leader has dropped its copy. The group
//!   coordinator reads the state epoch that it replaces only under its lease.

mod batches;
mod failed_jobs;
mod fetch;
mod instance;
pub mod jobs;
mod room;
mod start;
mod truncation;
mod upkeep;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::ControlFlow,
    rc::Rc,
    sync::Arc,
};

use futures_lite::future;
use millrace_cluster::share::partition::{AcknowledgeError, Acknowledgement, Counts, Holder, SharePartition};
use millrace_engine::{
    PartitionKey,
    host::Host,
    sync::{Budget, Permit},
    watch::Mark,
};
use thiserror::Error;

pub use self::fetch::{Deliveries, Delivery, Fetch, Ticket};
use self::{
    failed_jobs::FailedJobs,
    instance::{End, Instance},
    room::{INSTANCE_BYTES, Memory},
};
use super::{dead_letters::DeadLetters, store::Store};
use crate::{
    error::BrokerError,
    log_rate_limiter::LogRateLimiter,
    replication::{
        Replication,
        services::{LinuxQuic, Platform},
    },
};

/// Share partitions may take this part of a node's memory, and their waiting records as much again.
const MEMORY_DIVISOR: u64 = 16;

/// Why a request to a share partition failed.
#[derive(Debug, Error)]
pub enum ShareError {
    /// The partition is not led here, or cannot be read.
    #[error(transparent)]
    Partition(#[from] BrokerError),
    /// The acknowledgements are refused.
    #[error(transparent)]
    Acknowledge(#[from] AcknowledgeError),
    /// The group has no state for the partition.
    #[error(
        "the share group has no stored state for this partition. If the partition is assigned to it, \
         __share_group_state has lost the state: stop the group's workers and run `millrace group seek`"
    )]
    NotInitialized,
    /// The acknowledgements were not committed in time. They may still take effect.
    #[error("the share coordinator has not stored the acknowledgements in share.coordinator.write.timeout.ms")]
    Unconfirmed,
    /// The state is not loaded, or cannot be stored. The partition may have records.
    #[error("the share partition is waiting for its followers, or for the leader of its state in __share_group_state")]
    NotReady,
    /// The shard has no memory for another share partition.
    #[error("this core has no memory left for another share partition: raise the broker's `memory`")]
    NoRoom,
}

/// What the share partitions of one shard hold now, and have done since it started.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Totals {
    /// Share partitions in memory.
    pub partitions: u64,
    /// Locked records.
    pub locked: u64,
    /// Fetches that wait, counted at each of their partitions.
    pub waiting: u64,
    /// Memory in use.
    pub memory_bytes: u64,
    /// Memory that may be in use.
    pub memory_limit_bytes: u64,
    /// Counts of records, by outcome.
    pub records: Counts,
    /// Records whose dead letters were written.
    pub dead_letters: u64,
    /// Writes to the share coordinator.
    pub writes: u64,
    /// Writes that failed, and were retried.
    pub failed_writes: u64,
}

/// When released records are delivered again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// The worker has failed at them, or has gone without a word.
    AfterBackoff,
    /// The worker has closed its session, and has probably not seen them.
    AtOnce,
}

/// The share partitions of one group on a shard.
type Instances<P> = BTreeMap<PartitionKey, Rc<Instance<P>>>;

/// The share partitions of one shard.
pub struct SharePartitions<P: Platform = LinuxQuic> {
    replication: Rc<Replication<P>>,
    store: Rc<Store<P>>,
    dead_letters: Rc<DeadLetters<P>>,
    by_group: RefCell<BTreeMap<Arc<str>, Instances<P>>>,
    memory: Rc<Memory>,
    /// Held during a lookup of a start offset by time, which may decompress a whole batch.
    time_lookup: Rc<Budget>,
    /// Number of fetches so far. It orders the fetches in every queue.
    fetches: Cell<u64>,
    /// Counts the partitions of the fetches that wait on this shard for their marks.
    waiting: Rc<Budget>,
    counts: Rc<RefCell<Counts>>,
    failed_jobs: Rc<FailedJobs>,
    /// The counters of writes and dead letters.
    totals: RefCell<Totals>,
    store_failures: LogRateLimiter,
    no_state: LogRateLimiter,
    no_room: LogRateLimiter,
    expiring_jobs: LogRateLimiter,
    overdue_letters: LogRateLimiter,
}

impl<P: Platform> SharePartitions<P> {
    /// A shard without share partitions.
    #[must_use]
    pub fn new(replication: &Rc<Replication<P>>, store: &Rc<Store<P>>, dead_letters: &Rc<DeadLetters<P>>) -> Rc<Self> {
        let context = &replication.context;
        let counts = Rc::default();
        let memory_bytes = context.settings().memory.0 / MEMORY_DIVISOR;
        let shares = Rc::new(Self {
            replication: Rc::clone(replication),
            store: Rc::clone(store),
            dead_letters: Rc::clone(dead_letters),
            by_group: RefCell::default(),
            memory: Rc::new(Memory {
                ordinary: Budget::of(context.shared.pools.share_partitions.coarse_allowance(memory_bytes)),
                waiting: Budget::of(context.shared.pools.share_waiting.coarse_allowance(memory_bytes)),
            }),
            time_lookup: Budget::new(1),
            fetches: Cell::new(0),
            waiting: Budget::new(u64::MAX),
            failed_jobs: Rc::new(FailedJobs::new(&counts)),
            counts,
            totals: RefCell::default(),
            store_failures: LogRateLimiter::default(),
            no_state: LogRateLimiter::default(),
            no_room: LogRateLimiter::default(),
            expiring_jobs: LogRateLimiter::default(),
            overdue_letters: LogRateLimiter::default(),
        });
        let weak = Rc::downgrade(&shares);
        store.on_reset(move |group, key| {
            let Some(shares) = weak.upgrade() else { return };
            shares.failed_jobs.forget(group, key);
            if let Some(instance) = shares.find(group, key) {
                instance.end(End::Superseded);
            }
        });
        shares
    }

    fn find(&self, group: &str, key: PartitionKey) -> Option<Rc<Instance<P>>> {
        self.by_group.borrow().get(group)?.get(&key).cloned()
    }

    /// The share partition in the present leader epoch. It begins to load if it is not in memory.
    fn open(self: &Rc<Self>, group: &Arc<str>, key: PartitionKey) -> Result<Rc<Instance<P>>, ShareError> {
        if let Some(instance) = self.find(group, key).filter(|instance| instance.check_alive().is_ok()) {
            return Ok(instance);
        }
        let (slot, epoch) = instance::leadership(&self.replication, key)?;
        if self.memory.ordinary.free() < INSTANCE_BYTES {
            if let Some(before) = self.no_room.note() {
                tracing::warn!(?group, partition = %key, before, "refused a share fetch: {}", ShareError::NoRoom);
            }
            return Err(ShareError::NoRoom);
        }
        let instance = Rc::new(Instance::new(
            &self.replication,
            group,
            slot,
            epoch,
            &self.memory,
            &self.failed_jobs,
        ));
        let mut by_group = self.by_group.borrow_mut();
        (by_group.entry(Arc::clone(group)).or_default()).insert(key, Rc::clone(&instance));
        drop(by_group);
        let upkeep = upkeep::run(Rc::clone(self), Rc::clone(&instance));
        self.replication.context.host.spawn(upkeep);
        Ok(instance)
    }

    /// Forgets an instance that has ended, unless its successor has already replaced it.
    fn remove(&self, instance: &Rc<Instance<P>>) {
        let mut by_group = self.by_group.borrow_mut();
        let Some(of_group) = by_group.get_mut(&instance.group) else {
            return;
        };
        if (of_group.get(&instance.slot.key)).is_some_and(|known| Rc::ptr_eq(known, instance)) {
            of_group.remove(&instance.slot.key);
        }
        if of_group.is_empty() {
            by_group.remove(&instance.group);
        }
    }

    /// Applies a worker's acknowledgements for one partition, and waits until they are committed.
    /// `retry` applies to the records that are released.
    ///
    /// # Errors
    /// [`ShareError::Acknowledge`] if none has had an effect. After other errors all of them may have.
    pub async fn acknowledge(
        &self,
        group: &str,
        key: PartitionKey,
        holder: Holder,
        all: &[Acknowledgement],
        retry: Retry,
    ) -> Result<(), ShareError> {
        let context = &self.replication.context;
        let Some(first) = all.first() else { return Ok(()) };
        let apply = |state: &mut SharePartition| {
            let applied = match retry {
                Retry::AfterBackoff => state.acknowledge(context.monotonic_ms(), holder, all),
                Retry::AtOnce => state.acknowledge_at_close(context.monotonic_ms(), holder, all),
            };
            applied.map(|()| state.version())
        };
        let instance = self.find(group, key).filter(|instance| instance.check_alive().is_ok());
        let Some((instance, applied)) = instance.as_ref().and_then(|i| Some((i, i.change(apply)?))) else {
            instance::leadership(&self.replication, key)?;
            let offset = first.offsets.start;
            return Err(AcknowledgeError::NotHeld { offset }.into());
        };
        let version = applied?;
        if instance.committed.get() >= version {
            // A renewal writes nothing, so the share coordinator would not notice a later leader.
            return Ok((instance.slot.check_not_deposed(&self.replication)).map_err(BrokerError::from)?);
        }
        let confirmed = instance.commits.wait(|| match instance.check_alive() {
            _ if instance.committed.get() >= version => ControlFlow::Break(Ok(())),
            Ok(()) => ControlFlow::Continue(version),
            Err(end) => ControlFlow::Break(Err(end.into())),
        });
        let late = async {
            context.sleep(context.settings().share_coordinator_write_timeout).await;
            Err(ShareError::Unconfirmed)
        };
        future::or(confirmed, late).await
    }

    /// Has a mark triggered once its worker should fetch from a partition again.
    pub(crate) fn leave_mark(&self, group: &str, key: PartitionKey, mark: Mark) {
        match self.find(group, key) {
            Some(instance) => instance.add_mark(mark),
            None => _ = mark.trigger(),
        }
    }

    /// Counts a fetch that waits for the marks of so many partitions in [`Totals::waiting`], until the result is
    /// dropped.
    pub(crate) fn count_waiting(&self, partitions: usize) -> Permit {
        let mut counted = self.waiting.nothing();
        counted.resize(partitions as u64);
        counted
    }

    /// Releases the records that a session holds in this shard's partitions.
    pub(crate) fn release(&self, group: &str, holder: Holder, retry: Retry) {
        let context = &self.replication.context;
        // A broker that stops ends the sessions itself. As after a failover, their deliveries do not count.
        if context.is_stopping() {
            return;
        }
        let of_group = self.by_group.borrow().get(group).cloned().unwrap_or_default();
        for instance in of_group.values() {
            instance.change(|state| match retry {
                Retry::AfterBackoff => state.release_at(context.monotonic_ms(), holder),
                Retry::AtOnce => state.release(holder),
            });
        }
    }

    /// For metrics.
    #[must_use]
    pub fn totals(&self) -> Totals {
        let memory = self.memory.ordinary.usage();
        let mut totals = Totals {
            memory_bytes: memory.used,
            memory_limit_bytes: memory.limit,
            records: *self.counts.borrow(),
            waiting: self.waiting.used(),
            ..*self.totals.borrow()
        };
        for instance in self.by_group.borrow().values().flat_map(BTreeMap::values) {
            totals.partitions += 1;
            totals.locked += instance.with_state(SharePartition::locked).unwrap_or(0) as u64;
            totals.waiting += instance.queue_len() as u64;
        }
        totals
    }
}

impl From<End> for ShareError {
    fn from(end: End) -> Self {
        match end {
            End::Superseded => BrokerError::NotLeader.into(),
            End::NotInitialized => Self::NotInitialized,
        }
    }
}
