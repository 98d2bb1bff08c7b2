//! Transactions on one shard: the coordinator of the partitions of `__transaction_state` that the
//! shard leads, and the checks of transactional writes to the other partitions that it leads.
//!
//! `machine.rs` adapts `cluster::transaction` to the [`runtime`](super::runtime), and `changes.rs`
//! carries out its steps for requests and deadlines. `eviction.rs` removes finished ids for new
//! ones. `markers.rs` has both ends of the call that writes a marker, and `admission.rs` both ends
//! of the call that enlists a partition. `unclean.rs` aborts transactions that may have lost
//! records.

mod admission;
mod changes;
mod eviction;
mod machine;
mod markers;
mod pause;
mod unclean;

use std::{cell::OnceCell, rc::Rc};

use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    metadata::Image,
    transaction::{
        Coordinator, Filter, Producer, Totals, Transaction, TransactionConfig, TransactionError, TransactionRequest,
    },
};
use millrace_engine::{LeaderEpoch, PartitionKey, ProducerId, host::Host, kafka_batch::Marker};

pub use self::admission::{Admission, Writer};
use self::{admission::Gates, eviction::Evictions, machine::Machine, pause::CommitPause};
use super::{
    groups::partition_of,
    runtime::{Instance, Runtime, memory_of_shard},
};
use crate::{
    error::BrokerError,
    log_rate_limiter::LogRateLimiter,
    replication::{
        Replication,
        calls::Channel,
        services::{LinuxQuic, Platform},
    },
    shard::topics::TRANSACTIONS_TOPIC,
};

/// Transactional ids may take a node's memory divided by this.
const MEMORY_DIVISOR: usize = 8;
/// Ids that are listed before other tasks run: each takes some 100 ns.
const LISTED_AT_ONCE: usize = 256;

/// The transactional ids of one partition.
type Ids<P> = Rc<Instance<Machine, P>>;

/// What transactions need of the node's first shard.
pub trait FirstShard {
    /// A producer id that nobody has used; `None` if the controller cannot assign one now.
    fn unused_producer_id(&self) -> BoxedLocal<Option<ProducerId>>;

    /// Waits until this node has all metadata that was committed before the call. False if the
    /// quorum does not respond in time.
    fn catch_up(&self) -> BoxedLocal<bool>;

    /// Has the group coordinator end a transaction on a partition of `__consumer_offsets`.
    fn write_offsets_marker(&self, partition: u32, marker: Marker) -> BoxedLocal<Result<(), BrokerError>>;
}

/// Transactions on one shard.
pub struct Transactions<P: Platform = LinuxQuic> {
    replication: Rc<Replication<P>>,
    runtime: Runtime<Machine, P>,
    /// An empty state. The states of all partitions are created as its siblings, and share its
    /// memory limit.
    empty: Coordinator,
    first_shard: OnceCell<Box<dyn FirstShard>>,
    gates: Rc<Gates>,
    pub(crate) pause: CommitPause,
    evictions: Evictions,
    no_room: LogRateLimiter,
    late_markers: LogRateLimiter,
}

/// The partition whose leader coordinates a transactional id.
///
/// # Errors
/// Their topic is not in this metadata.
pub(crate) fn coordinating(image: &Image, id: &str) -> Result<PartitionKey, TransactionError> {
    let topic = (image.topic(TRANSACTIONS_TOPIC)).ok_or(TransactionError::NotCoordinator)?;
    Ok(topic.key(partition_of(id, topic.partitions.len())))
}

impl<P: Platform> Transactions<P> {
    /// Follows the shard's view and serves its calls from now on.
    #[must_use]
    pub fn new(replication: &Rc<Replication<P>>) -> Rc<Self> {
        let (context, settings) = (&replication.context, replication.context.settings());
        let of_node = settings.memory.as_usize() / MEMORY_DIVISOR;
        let config = TransactionConfig {
            timeout_max_ms: i32::try_from(settings.transaction_max_timeout.as_millis()).unwrap_or(i32::MAX),
            expiration_ms: i64::try_from(settings.transactional_id_expiration.as_millis()).unwrap_or(i64::MAX),
            memory_max_bytes: of_node,
        };
        let transactions = Rc::new(Self {
            replication: Rc::clone(replication),
            runtime: Runtime::default(),
            empty: Coordinator::new(config),
            first_shard: OnceCell::new(),
            gates: Rc::default(),
            pause: CommitPause::default(),
            evictions: Evictions::default(),
            no_room: LogRateLimiter::default(),
            late_markers: LogRateLimiter::default(),
        });
        let weak = Rc::downgrade(&transactions);
        context.on_new_view(move |_, view| {
            if let Some(transactions) = weak.upgrade() {
                let shard = transactions.replication.context.shard;
                (transactions.empty).set_memory_max(memory_of_shard(view, shard, TRANSACTIONS_TOPIC, of_node));
                transactions.follow();
            }
        });
        let weak = Rc::downgrade(&transactions);
        (replication.calls).serve(Channel::Enlist, move |_, call| admission::serve(weak.upgrade(), call));
        let weak = Rc::downgrade(&transactions);
        (replication.calls).serve(Channel::Marker, move |key, call| {
            markers::serve(weak.upgrade(), key, call)
        });
        transactions
    }

    /// Sets how the first shard is reached. Call it once, before anything else.
    pub(crate) fn served_by(&self, first_shard: impl FirstShard + 'static) {
        let first = self.first_shard.set(Box::new(first_shard));
        assert!(first.is_ok(), "there is one first shard");
    }

    fn first_shard(&self) -> &dyn FirstShard {
        &**self.first_shard.get().expect("set before the first request")
    }

    /// Loads the partitions that the shard has begun to lead, and drops those of others.
    fn follow(self: &Rc<Self>) {
        let steps = &self.replication.context.shared.pools.clock_steps;
        let empty = || Machine::new(self.empty.sibling(), steps.get());
        for ids in self.runtime.follow(&self.replication, empty) {
            let this = Rc::clone(self);
            self.replication.context.host.spawn(async move {
                if ids.wait_for_role().await {
                    let resume = async |_: &_| |machine: &mut Machine| this.resume(&ids, machine);
                    ids.run(resume).await;
                }
            });
        }
    }

    /// The instance that has an id.
    async fn find(&self, id: &str) -> Result<Ids<P>, TransactionError> {
        let key = coordinating(&self.replication.context.view().image, id)?;
        Ok(self.runtime.get(&self.replication, key.partition).await?)
    }

    /// Handles a request about an id that this shard coordinates, and returns the producer id and
    /// epoch that the client must use next. A request that arrives while the previous transaction
    /// is ending waits for its markers.
    ///
    /// # Errors
    /// The coordinator is unavailable, the producer is fenced, the id's state does not allow the
    /// request, or a limit is reached.
    pub async fn handle(self: &Rc<Self>, id: &str, request: &TransactionRequest) -> Result<Producer, TransactionError> {
        let handled = self.carry_out(id, request).await;
        if let Err(error @ (TransactionError::NoRoom | TransactionError::TooManyPartitions)) = handled
            && let Some(before) = self.no_room.note()
        {
            tracing::warn!(transactional_id = ?id, before, "refused a transactional producer: {error}");
        }
        handled
    }

    /// Reads the state of an id that this shard coordinates.
    ///
    /// # Errors
    /// [`TransactionError::NotCoordinator`] or [`TransactionError::Loading`].
    pub async fn describe(&self, id: &str) -> Result<Option<Transaction>, TransactionError> {
        Ok(self.find(id).await?.look(|machine| machine.state.get(id).cloned()))
    }

    /// Describes the ids of this shard whose state matches the filter.
    ///
    /// # Errors
    /// [`TransactionError::Loading`]. ListTransactions has no other error for a coordinator that
    /// may have been deposed.
    pub async fn list<T>(
        &self,
        filter: &Filter,
        describe: impl Fn(&str, &Transaction) -> T,
    ) -> Result<Vec<T>, TransactionError> {
        let mut listed = Vec::new();
        let all = self.runtime.get_all(&self.replication).await;
        for ids in all.map_err(|_| TransactionError::Loading)? {
            let note = |id: &str, transaction: &Transaction| {
                listed.extend(filter.matches(transaction).then(|| describe(id, transaction)));
            };
            self.visit(&ids, note).await?;
        }
        Ok(listed)
    }

    /// The partitions that this shard serves now, with their leader epochs.
    pub(crate) fn serving(&self) -> Vec<(PartitionKey, LeaderEpoch)> {
        let serving = self.runtime.serving().into_iter();
        serving.map(|ids| (ids.key(), ids.epoch())).collect()
    }

    /// Describes the ids of each partition that this shard serves now, with the partition's index
    /// and leader epoch. Unlike [`list`](Self::list), it does not wait for the others.
    pub async fn list_by_partition<T>(
        &self,
        describe: impl Fn(&str, &Transaction) -> T,
    ) -> Vec<(u32, LeaderEpoch, Vec<T>)> {
        let mut partitions = Vec::new();
        for ids in self.runtime.serving() {
            let mut listed = Vec::new();
            let visited = self.visit(&ids, |id, transaction| listed.push(describe(id, transaction)));
            if visited.await.is_ok() {
                partitions.push((ids.key().partition, ids.epoch(), listed));
            }
        }
        partitions
    }

    /// Visits the ids of a partition in order, a few at a time. Fails if it is unloaded meanwhile.
    async fn visit(&self, ids: &Ids<P>, mut visit: impl FnMut(&str, &Transaction)) -> Result<(), TransactionError> {
        let mut next = Some(String::new());
        while let Some(first) = next {
            ids.check_active().map_err(|_| TransactionError::Loading)?;
            next = ids.look(|machine| {
                let mut rest = machine.state.starting_at(&first);
                (rest.by_ref().take(LISTED_AT_ONCE)).for_each(|(id, transaction)| visit(id, transaction));
                rest.next().map(|(id, _)| id.to_owned())
            });
            self.replication.context.host.yield_now().await;
        }
        Ok(())
    }

    /// What the coordinators of this shard hold and have done, for metrics.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.empty.totals()
    }

    /// Replaces the logs of all partitions that this shard leads by snapshots.
    pub async fn snapshot(&self) {
        for ids in self.runtime.instances() {
            ids.snapshot().await;
        }
    }
}
