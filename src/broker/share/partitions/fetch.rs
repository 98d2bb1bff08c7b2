//! A share fetch on one shard. The fetch joins the queue of each of its partitions, and reads and
//! acquires records where it is first.

use std::{
    future::poll_fn,
    pin::pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use atomic_waker::AtomicWaker;
use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::share::partition::{Acquired, Demand, Holder};
use millrace_engine::{LeaderEpoch, PartitionKey, ReadError, host::Host, sync::WaitList};

use super::{ShareError, SharePartitions, batches::Batches, instance::Instance};
use crate::{
    error::BrokerError,
    partitions::{self, Read},
    replication::services::Platform,
    tiering::reads::reader::StoreReader,
};

/// Rounds of reads that find only holes, after which a fetch returns empty and lets others read.
const ROUNDS_MAX: u32 = 32;
/// Longest wait for records from the object store, by a fetch that has no others to take.
const DOWNLOAD_PATIENCE: Duration = Duration::from_millis(250);

/// A worker's request for the partitions of one shard.
#[derive(Clone, Debug)]
pub struct Fetch {
    /// The group.
    pub group: Arc<str>,
    /// The holder of the acquired records' locks.
    pub holder: Holder,
    /// The partitions, without duplicates, in the order in which they are served.
    pub partitions: Vec<PartitionKey>,
    /// Most records of all partitions. The last batch is completed unless `is_record_limit`.
    pub max_records: usize,
    /// Whether `max_records` is exact (KIP-1206).
    pub is_record_limit: bool,
    /// Most bytes of all partitions.
    pub max_bytes: usize,
    /// The response has no records yet. Its first batch may exceed `max_bytes` (KIP-74), and may have
    /// suspect records.
    pub at_least_one: bool,
    /// Longest wait for a first record.
    pub wait: Duration,
}

/// Records of one partition that a worker now holds.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Kafka batches. They may have further records, which the worker ignores.
    pub records: Bytes,
    /// The acquired offsets, in ascending order.
    pub acquired: Vec<Acquired>,
}

impl Delivery {
    /// The number of acquired offsets.
    #[must_use]
    pub fn count(&self) -> usize {
        let each = self.acquired.iter().map(|run| run.offsets.end - run.offsets.start);
        each.sum::<i64>() as usize
    }

    /// What is left of a response's record limit after this delivery. No record may be delivered
    /// together with suspect records, or their failures would use up its delivery count, too.
    #[must_use]
    pub(crate) fn leaves_of(&self, max_records: usize) -> usize {
        match self.acquired.iter().any(|run| run.is_suspect) {
            true => 0,
            false => max_records.saturating_sub(self.count()),
        }
    }
}

/// The partitions of a fetch that have records or an error.
pub type Deliveries = Vec<(PartitionKey, Result<Delivery, ShareError>)>;

/// Lets another thread end a fetch's wait. Of fetches with [sibling](Self::sibling) tickets only one
/// acquires records, so a request can wait on several shards and still keep its limits.
#[derive(Default, Debug)]
pub struct Ticket {
    is_claimed: Arc<AtomicBool>,
    is_cancelled: AtomicBool,
    waker: AtomicWaker,
}

impl Ticket {
    /// A ticket for the same request on another shard.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self {
            is_claimed: Arc::clone(&self.is_claimed),
            ..Self::default()
        }
    }

    /// Ends the wait. The fetch may already have acquired records, so its result still counts.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        self.waker.wake();
    }
}

/// A fetch in progress. It leaves the partitions' queues when it is dropped.
struct Fetching<'a, P: Platform> {
    shares: &'a SharePartitions<P>,
    fetch: &'a Fetch,
    ticket: &'a Ticket,
    has_claimed: bool,
    /// This round has asked for a download, and asks for no second one.
    has_missed: bool,
    number: u64,
    instances: Vec<Rc<Instance<P>>>,
    /// What is left of the limits.
    records_left: usize,
    bytes_left: usize,
    deliveries: Deliveries,
}

impl<P: Platform> Drop for Fetching<'_, P> {
    fn drop(&mut self) {
        self.instances.iter().for_each(|one| one.leave_queue(self.number));
    }
}

impl<P: Platform> SharePartitions<P> {
    /// Acquires records of partitions that this shard leads. Returns as soon as some partition has
    /// records or an error.
    pub async fn fetch(self: &Rc<Self>, fetch: &Fetch, ticket: &Ticket) -> Deliveries {
        let context = &self.replication.context;
        let wait_list = Rc::new(WaitList::default());
        let mut fetching = Fetching {
            shares: self,
            fetch,
            ticket,
            has_claimed: false,
            has_missed: false,
            number: self.fetches.replace(self.fetches.get() + 1),
            instances: Vec::with_capacity(fetch.partitions.len()),
            records_left: fetch.max_records,
            bytes_left: fetch.max_bytes,
            deliveries: Vec::new(),
        };
        for key in &fetch.partitions {
            match self.open(&fetch.group, *key) {
                Ok(instance) => {
                    instance.join_queue(fetching.number, &wait_list);
                    fetching.instances.push(instance);
                }
                Err(error) => fetching.deliveries.push((*key, Err(error))),
            }
        }
        let mut is_late = fetch.wait.is_zero() || !fetching.deliveries.is_empty();
        let mut timer = pin!(context.sleep(fetch.wait));
        for round in 0..ROUNDS_MAX {
            let has_turn = fetching.wait_for_turn(&wait_list, |cx| {
                is_late = is_late || timer.as_mut().poll(cx).is_ready();
                is_late
            });
            if !has_turn.await || !fetching.serve(round).await {
                break;
            }
            context.host.yield_now().await;
        }
        // An empty response would tell the worker that the queue is empty.
        if fetching.deliveries.is_empty() && !fetch.wait.is_zero() {
            let unready = fetching.instances.iter().filter(|one| !one.is_ready());
            (fetching.deliveries).extend(unready.map(|one| (one.slot.key, Err(ShareError::NotReady))));
        }
        std::mem::take(&mut fetching.deliveries)
    }
}

impl<P: Platform> Fetching<'_, P> {
    /// Waits until a partition has records or an error for this fetch. Returns false if none will.
    /// After its deadline, a fetch waits only for earlier fetches in the queue of a partition that
    /// has records.
    async fn wait_for_turn(
        &self,
        wait_list: &WaitList,
        mut is_late: impl FnMut(&mut std::task::Context<'_>) -> bool,
    ) -> bool {
        let registration = wait_list.registration();
        let mut hurried = Vec::new();
        poll_fn(|cx| {
            self.ticket.waker.register(cx.waker());
            if self.ticket.is_cancelled.load(Ordering::Acquire) {
                return Poll::Ready(false);
            }
            let mut has_records = false;
            for instance in &self.instances {
                let is_acquirable = instance.acquirable().is_some();
                if instance.check_alive().is_err() || is_acquirable && instance.is_first(self.number) {
                    return Poll::Ready(true);
                }
                has_records |= is_acquirable;
            }
            if is_late(cx) {
                if !has_records {
                    return Poll::Ready(false);
                }
                if hurried.is_empty() {
                    hurried.extend(self.instances.iter().map(|one| one.hurried.registration()));
                }
                hurried.iter().for_each(|registration| registration.register(cx));
            }
            registration.register(cx);
            self.instances.iter().for_each(|one| one.watch_log());
            Poll::Pending
        })
        .await
    }

    /// Reads and acquires wherever this fetch is first in the queue. Returns whether another round
    /// is useful, because this round has only skipped holes, or a download has ended meanwhile.
    async fn serve(&mut self, round: u32) -> bool {
        let mut has_advanced = false;
        self.has_missed = false;
        for place in 0..self.instances.len() {
            let instance = Rc::clone(&self.instances[place]);
            let before = instance.acquirable();
            match self.acquire(&instance, round).await.transpose() {
                Some(outcome) => self.deliveries.push((instance.slot.key, outcome)),
                None => has_advanced |= instance.acquirable() != before,
            }
        }
        self.deliveries.is_empty() && (has_advanced || self.has_missed && self.has_records_at_hand())
    }

    /// Whether this fetch has records, or can acquire some without a download.
    fn has_records_at_hand(&self) -> bool {
        let is_at_hand = |one: &Rc<Instance<P>>| {
            let is_here = |(offset, _)| !partitions::is_missing(&self.shares.replication, &one.slot, offset);
            one.is_first(self.number) && one.acquirable().is_some_and(is_here)
        };
        self.records_left < self.fetch.max_records || self.instances.iter().any(is_at_hand)
    }

    async fn wait_for_records_at_hand(&self) {
        let lists = self
            .instances
            .iter()
            .map(|one| &one.slot.partition.waits.readable_bytes);
        let registrations: Vec<_> = lists.map(|list| list.registration()).collect();
        poll_fn(|cx| {
            if self.has_records_at_hand() {
                return Poll::Ready(());
            }
            // The end of a download wakes the waits of any threshold.
            registrations.iter().for_each(|one| one.register(u64::MAX, cx));
            Poll::Pending
        })
        .await;
    }

    async fn acquire(&mut self, instance: &Instance<P>, round: u32) -> Result<Option<Delivery>, ShareError> {
        instance.check_alive()?;
        let at_least_one = self.fetch.at_least_one && self.records_left == self.fetch.max_records;
        let has_room = self.records_left > 0 && (self.bytes_left > 0 || at_least_one);
        let Some((offset, count)) = (instance.acquirable()).filter(|_| has_room && instance.is_first(self.number))
        else {
            return Ok(None);
        };
        let wanted_bytes = instance.sizes.get().bytes_for(count.min(self.records_left));
        let read = Read {
            key: instance.slot.key,
            epoch: instance.epoch,
            followers: false,
            rack: None,
            offset,
            // Each round that finds only holes reads twice as much.
            max_bytes: wanted_bytes.saturating_mul(1 << round).min(self.bytes_left),
            last_fetched_epoch: LeaderEpoch::NONE,
        };
        let replication = &self.shares.replication;
        let isolation = instance.isolation.get();
        let is_missing = partitions::is_missing(replication, &instance.slot, offset);
        if is_missing && std::mem::replace(&mut self.has_missed, true) {
            return Ok(None);
        }
        let patience = match is_missing && self.has_records_at_hand() {
            true => Duration::ZERO,
            false => DOWNLOAD_PATIENCE,
        };
        let reader = StoreReader::Worker(self.fetch.holder.0);
        let reading = partitions::read_waiting(replication, &reader, &read, isolation, patience);
        // The worker's earlier downloads may have the room that this one waits for.
        let overtaken = async {
            match is_missing {
                true => self.wait_for_records_at_hand().await,
                false => future::pending().await,
            }
            None
        };
        let Some(result) = future::or(async { Some(reading.await) }, overtaken).await else {
            return Ok(None);
        };
        let given = match result {
            Err(BrokerError::Read(ReadError::OffsetOutOfRange { log_start, .. })) if offset < log_start => {
                instance.refresh();
                return Ok(None);
            }
            other => other?,
        };
        instance.check_alive()?;
        if given.bytes.len() > self.bytes_left && !at_least_one {
            self.bytes_left = 0;
            return Ok(None);
        }
        let mut batches = Batches::of(offset, given).map_err(BrokerError::from)?;
        instance.sizes.set(batches.sizes().unwrap_or(instance.sizes.get()));
        self.has_claimed = self.has_claimed || !self.ticket.is_claimed.swap(true, Ordering::AcqRel);
        if !self.has_claimed {
            self.ticket.cancel();
            return Ok(None);
        }
        let demand = Demand {
            holder: self.fetch.holder,
            max_records: self.records_left,
            is_record_limit: self.fetch.is_record_limit,
            has_other_records: !at_least_one,
        };
        let now_ms = replication.context.monotonic_ms();
        let waits = instance.waits.get();
        if waits.delay_ms > 0 || waits.backoff_ms > 0 {
            self.shares.warn_of_expiring_jobs(instance);
        }
        let acquired = instance.change(|state| {
            if instance.waits.get().delay_ms > 0 {
                // This clock ignores a step forward, which would end all delays at once.
                let wall_ms = replication.context.engine.settled_ms();
                let steps = replication.context.shared.pools.clock_steps.get();
                let age_ms = |timestamp| wall_ms - steps.carry_forward(timestamp, wall_ms);
                let ages_ms = batches.timestamps().map(|timestamp| timestamp.map(age_ms));
                batches.supply.offsets.end = state.due_end(now_ms, &batches.supply, ages_ms, instance.visible_end());
            }
            state.acquire(now_ms, demand, &batches.supply)
        });
        if instance.slot.catalog().is_some()
            && let Some((next, _)) = instance.acquirable()
        {
            replication.remote.hold(read.key, next, &reader);
        }
        let Some(acquired) = acquired.filter(|acquired| !acquired.is_empty()) else {
            return Ok(None);
        };
        let delivery = Delivery {
            records: batches.with(&acquired),
            acquired,
        };
        self.records_left = delivery.leaves_of(self.records_left);
        self.bytes_left = self.bytes_left.saturating_sub(delivery.records.len());
        Ok(Some(delivery))
    }
}
