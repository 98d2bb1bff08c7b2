//! The records of one ShareFetch, from all shards concerned.
//!
//! Records are acquired only if the response has room for them. The fetch first takes response
//! memory and visits one shard after the other, until the request's limits are reached. It skips the
//! partitions that its connection knows to have nothing. If it finds nothing, it waits until one of
//! them calls it. While a partition cannot tell, as when it is being loaded, the fetch instead waits
//! on all shards at once, with a smaller share of the memory, and the first that has records serves it.

use std::{collections::BTreeMap, future::poll_fn, rc::Rc, sync::Arc, task::Poll, time::Duration};

use futures_lite::future;
use millrace_engine::{PartitionKey, host::Host, sync::Permit, watch::Mark};

use super::{shard_of, watch::ShareWatch};
use crate::{
    error::BrokerError,
    hangups::Hangup,
    kafka::{
        fetch::reads::{MOVING_LOOKS, MOVING_PAUSE},
        limits::response_memory,
        service::Service,
    },
    node::services::NodePlatform,
    router::{ShardItems, by_shard},
    share::partitions::{Deliveries, Delivery, Fetch, ShareError, Ticket},
};

/// Most bytes of a response, beyond its first batch. A fetch holds this much while it visits the
/// shards.
pub(crate) const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// A waiting fetch is promised the memory that is not promised to others, divided by this.
const PROMISE_DIVISOR: u64 = 32;
/// Longest wait of a fetch whose partitions all have lasting errors. Without a wait, Java's
/// consumer would repeat the fetch at once.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

/// Records or an error, for the partitions that have either.
pub(crate) type Outcomes = BTreeMap<PartitionKey, Result<Delivery, ShareError>>;

/// Acquires records of the partitions of `fetch`, on any shards. Returns them with their memory.
/// `watch` has what the connection's earlier fetches have found.
pub(crate) async fn acquire(
    service: &Rc<Service<impl NodePlatform>>,
    fetch: Fetch,
    hangup: &Hangup,
    watch: &mut ShareWatch,
) -> (Outcomes, Permit) {
    let context = &service.context;
    let deadline = context.host.uptime() + fetch.wait;
    let time_left = || deadline.saturating_sub(context.host.uptime());
    watch.begin(&fetch);
    let mut outcomes = Outcomes::new();
    let mut permit = service.answers.nothing();
    let (mut looks, mut has_looked) = (0, false);
    // Records acquired for a disconnected client would lose one of their delivery attempts.
    while future::poll_once(hangup.wait()).await.is_none() {
        let parts = plan(service, watch.due(context), &mut outcomes);
        // The client learns at once that it must ask another broker.
        let is_urgent = outcomes.values().flat_map(|o| o.as_ref().err()).any(|e| !is_lasting(e));
        if has_looked && (is_urgent || time_left().is_zero()) {
            break;
        }
        let deliveries = if !has_looked {
            permit = response_memory::take(&service.answers, fetch.max_bytes, |time| context.sleep(time)).await;
            visit(service, &fetch, parts, permit.bytes() as usize, watch).await
        } else if outcomes.len() == fetch.partitions.len() {
            future::or(context.sleep(time_left().min(REFUSED_PAUSE)), hangup.wait()).await;
            break;
        } else if parts.is_empty() {
            let _counted = service
                .node
                .shares
                .count_waiting(fetch.partitions.len() - outcomes.len());
            future::or(watch.wait(), future::or(context.sleep(time_left()), hangup.wait())).await;
            has_looked = false;
            continue;
        } else {
            let parts = plan(service, fetch.partitions.clone(), &mut outcomes);
            wait(service, &fetch, parts, time_left(), hangup).await
        };
        let has_waited = std::mem::replace(&mut has_looked, true);
        let records = deliveries.iter().flat_map(|(_, delivery)| delivery);
        permit.resize(records.map(|delivery| delivery.records.len() as u64).sum());
        if permit.bytes() > 0 || has_waited && deliveries.is_empty() {
            outcomes.extend(deliveries);
            break;
        }
        // A core transfer or a new leader epoch takes less time than a client's retry.
        let is_moving = |outcome: &Result<_, _>| matches!(outcome, Err(ShareError::Partition(e)) if e.is_elsewhere());
        if looks < MOVING_LOOKS && deliveries.iter().any(|(_, outcome)| is_moving(outcome)) {
            (looks, has_looked) = (looks + 1, false);
            context.sleep(MOVING_PAUSE).await;
        } else {
            outcomes.extend(deliveries);
        }
    }
    (outcomes, permit)
}

/// Whether refreshing its metadata would not help the client. The fetch then still waits for its
/// other partitions.
fn is_lasting(error: &ShareError) -> bool {
    use BrokerError::{UnknownPartition, UnknownTopicId};
    matches!(
        error,
        ShareError::NotInitialized
            | ShareError::NotReady
            | ShareError::NoRoom
            | ShareError::Partition(UnknownPartition | UnknownTopicId)
    )
}

/// Groups the partitions without an outcome by shard. A partition that this node does not lead gets
/// an error in `outcomes`.
fn plan(
    service: &Service<impl NodePlatform>,
    mut partitions: Vec<PartitionKey>,
    outcomes: &mut Outcomes,
) -> Vec<ShardItems<PartitionKey>> {
    if partitions.len() > 1 {
        // Start at a random partition, so that no partition or shard starves.
        let first = fastrand::usize(..partitions.len());
        partitions.rotate_left(first);
    }
    let view = service.context.view();
    by_shard(partitions.iter().enumerate().filter_map(|(place, key)| {
        if outcomes.contains_key(key) {
            return None;
        }
        let shard = shard_of(&view, *key).map_err(|error| outcomes.insert(*key, Err(error.into())));
        Some((place, shard.ok()?, *key))
    }))
}

/// Fetches on one shard, and then leaves the `marks`: one for each partition, or none.
async fn ask(
    service: &Rc<Service<impl NodePlatform>>,
    shard: usize,
    fetch: Fetch,
    ticket: Arc<Ticket>,
    marks: Vec<Mark>,
) -> Deliveries {
    let first = fetch.partitions[0];
    let there = move |service: Rc<Service<_>>| async move {
        let shares = &service.node.shares;
        let deliveries = shares.fetch(&fetch, &ticket).await;
        for (key, mark) in fetch.partitions.iter().zip(marks) {
            shares.leave_mark(&fetch.group, *key, mark);
        }
        deliveries
    };
    let deliveries = service.router.call(service, shard, there).await;
    deliveries.unwrap_or_else(|_| vec![(first, Err(BrokerError::Stopping.into()))])
}

/// Acquires the records that are available now, up to `room` bytes.
async fn visit(
    service: &Rc<Service<impl NodePlatform>>,
    fetch: &Fetch,
    parts: Vec<ShardItems<PartitionKey>>,
    mut room: usize,
    watch: &mut ShareWatch,
) -> Deliveries {
    let (mut all, mut records_left) = (Deliveries::new(), fetch.max_records);
    for part in parts {
        let at_least_one = records_left == fetch.max_records;
        if records_left == 0 || room == 0 && !at_least_one {
            break;
        }
        let marks = part.items.iter().map(|key| watch.arm(key)).collect();
        let here = Fetch {
            group: Arc::clone(&fetch.group),
            partitions: part.items,
            max_records: records_left,
            max_bytes: room,
            at_least_one,
            wait: Duration::ZERO,
            ..*fetch
        };
        let deliveries = ask(service, part.shard, here, Arc::default(), marks).await;
        for delivery in deliveries.iter().flat_map(|(_, delivery)| delivery) {
            records_left = delivery.leaves_of(records_left);
            room = room.saturating_sub(delivery.records.len());
        }
        all.extend(deliveries);
    }
    all
}

/// Waits until one shard has records or an error, until `time` is over, or until the client hangs
/// up.
async fn wait(
    service: &Rc<Service<impl NodePlatform>>,
    fetch: &Fetch,
    parts: Vec<ShardItems<PartitionKey>>,
    time: Duration,
    hangup: &Hangup,
) -> Deliveries {
    // A waiting fetch holds no response memory, because fetches that have records need it.
    let mut promise = service.share_promises.nothing();
    let share = service.share_promises.free() / PROMISE_DIVISOR;
    promise.resize(share.min(service.answers.free()).min(fetch.max_bytes as u64));
    let first = Ticket::default();
    let tickets: Vec<_> = parts.iter().map(|_| Arc::new(first.sibling())).collect();
    let ask_there = |(part, ticket): (ShardItems<PartitionKey>, &Arc<Ticket>)| {
        let there = Fetch {
            group: Arc::clone(&fetch.group),
            partitions: part.items,
            max_bytes: promise.bytes() as usize,
            wait: time,
            ..*fetch
        };
        Box::pin(ask(service, part.shard, there, Arc::clone(ticket), Vec::new()))
    };
    let mut running: Vec<_> = parts.into_iter().zip(&tickets).map(ask_there).collect();
    let (mut all, mut is_cancelled) = (Deliveries::new(), false);
    poll_fn(|cx| {
        running.retain_mut(|call| match call.as_mut().poll(cx) {
            Poll::Ready(deliveries) => {
                all.extend(deliveries);
                false
            }
            Poll::Pending => true,
        });
        if !is_cancelled && !running.is_empty() && (running.len() < tickets.len() || hangup.poll(cx).is_ready()) {
            is_cancelled = true;
            tickets.iter().for_each(|ticket| ticket.cancel());
        }
        // Until one shard has returned records, wait for all: any of them may have acquired some.
        match running.is_empty() || all.iter().any(|(_, outcome)| outcome.is_ok()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
    all
}
