//! Quotas of clients: how fast they may produce, fetch and change partitions, and how much of the
//! shards' time they may use. A client that is too fast gets its response at once, with the time
//! for which it should pause, and the broker does not read its connection for that time (KIP-219).
//!
//! A pause is capped, because clients do not wait for ever; the debt is not. A connection that owes
//! more than one pause can repay gets a *turn*: the time when its last request is paid for. Until
//! then its fetches return no records, and other requests that count are held or refused.

use std::{
    cell::{Cell, RefCell},
    future::{Future, poll_fn},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_cluster::access::quota::{QuotaKey, Quotas};
use millrace_net::kafka::{apis::Api, envelope::Decoded, messages::Body};
use thiserror::Error;

use super::{Peer, Service, meter::Meter};
use crate::{
    kafka::limits::buckets::{Bucket, Tolerance, micros},
    node::services::NodePlatform,
};

/// For bytes and the time of requests.
const STEADY: Tolerance = Tolerance {
    burst: Duration::from_millis(250),
    debt_max: Duration::MAX,
};
/// For changes of partitions, which come seldom and many at once (KIP-599).
const SELDOM: Tolerance = Tolerance {
    burst: Duration::from_secs(10),
    debt_max: Duration::MAX,
};

/// Longest throttle time in a response. The fetches under one quota together return at most what
/// the quota allows in this time.
const TOLD_MAX: Duration = Duration::from_secs(10);
/// Longest time for which a connection is not read.
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// Longest time for which a request then waits for its turn. With [`PAUSE_MAX`] it is less than the
/// 30 s after which clients send a request again, which would then be served twice.
const HOLD_MAX: Duration = Duration::from_secs(8);
/// How often a held request checks whether its quota has changed, or its memory is needed.
const HOLD_STEP: Duration = Duration::from_millis(100);

/// A request came long before its turn, and is not served.
#[derive(Debug, Error)]
#[error(
    "the quota {} of {principal} with client.id {client_id:?}{} is used up for the next {wait_s} s: raise it \
     (millrace quota set), or let the clients that share it send smaller requests",
    key.name(),
    topic.as_ref().map_or_else(String::new, |topic| format!(", which writes to {topic},"))
)]
pub struct OverQuota {
    key: QuotaKey,
    principal: Arc<str>,
    client_id: String,
    topic: Option<String>,
    wait_s: u64,
}

/// One connection's state for a quota that it shares with others. A connection has at most one
/// request that is not paid for, so a bucket's debt is bounded by the number of connections.
#[derive(Clone, Debug)]
struct Limit {
    key: QuotaKey,
    bucket: Arc<Bucket>,
    /// What is allowed a second.
    rate: u64,
    /// When the connection is served again, on the clock of the buckets. `None` before its first
    /// request.
    turn: Cell<Option<Duration>>,
}

impl Limit {
    fn new(key: QuotaKey, bucket: Arc<Bucket>, rate: u64) -> Self {
        let turn = Cell::new(None);
        Self {
            key,
            bucket,
            rate,
            turn,
        }
    }

    /// Time until the connection's turn. A new connection waits for the debt beyond one pause, so
    /// reconnecting gains nothing.
    fn until_turn(&self, now: Duration) -> Duration {
        let behind_others = || now + self.bucket.debt(now).saturating_sub(PAUSE_MAX);
        let turn = self.turn.get().unwrap_or_else(behind_others);
        self.turn.set(Some(turn));
        turn.saturating_sub(now)
    }

    /// Counts what a request has used. Returns the connection's pause.
    fn take(&self, now: Duration, amount: u64, tolerance: &Tolerance) -> Duration {
        let debt = self.bucket.take(now, amount, self.rate, tolerance);
        self.turn.set(Some(if debt > PAUSE_MAX { now + debt } else { now }));
        debt.min(PAUSE_MAX)
    }
}

/// Quotas of one connection.
#[derive(Debug)]
pub struct ClientQuotas {
    meter: Rc<Meter>,
    limits: RefCell<ClientLimits>,
    paused_until: Cell<Option<Instant>>,
}

/// The limits of a client, as long as it and the quotas stay the same.
#[derive(Default, Debug)]
struct ClientLimits {
    found_in: Arc<Quotas>,
    client: (Arc<str>, ByteString),
    /// Bytes.
    produce: Option<Limit>,
    /// Bytes.
    fetch: Option<Limit>,
    /// Time of shards, µs.
    requests: Option<Limit>,
    /// Partitions that are created and deleted.
    changes: Option<Limit>,
}

impl ClientLimits {
    /// The quota for which a request must wait longest, and that time. `None` if it need not wait.
    fn awaited(&self, service: &Service<impl NodePlatform>, request: &Decoded) -> Option<(QuotaKey, Duration)> {
        let of_api = match (request.api, request.version) {
            (Api::Produce, _) => self.produce.as_ref(),
            // Later versions have an error for it (KIP-599).
            (Api::CreateTopics, ..6) | (Api::DeleteTopics, ..5) | (Api::CreatePartitions, ..3) => self.changes.as_ref(),
            _ => None,
        };
        let all = of_api.into_iter().chain(&self.requests);
        let waits = all.map(|limit| (limit.key, limit.until_turn(now(service))));
        waits.filter(|(_, wait)| !wait.is_zero()).max_by_key(|(_, wait)| *wait)
    }
}

/// What a client may not change at the moment.
#[derive(Debug)]
pub struct Excess<T> {
    /// What was taken out of the request.
    pub items: Vec<T>,
    /// The pause that the client is told, ms.
    pub pause_ms: i32,
    /// Why the items were taken out, and for how long. That may be far longer than the pause.
    pub reason: ByteString,
}

impl ClientQuotas {
    pub(crate) fn new(meter: Rc<Meter>) -> Self {
        Self {
            meter,
            limits: RefCell::default(),
            paused_until: Cell::default(),
        }
    }

    /// Finds the limits of a client.
    pub async fn update(&self, service: &Rc<Service<impl NodePlatform>>, peer: &Peer, client_id: Option<&ByteString>) {
        let view = service.context.view();
        let quotas = view.image.quotas();
        if quotas.is_empty() {
            if !self.limits.borrow().found_in.is_empty() {
                self.limits.take();
            }
            return;
        }
        let client = (peer.access.principal(), client_id.cloned().unwrap_or_default());
        {
            let known = self.limits.borrow();
            if Arc::ptr_eq(quotas, &known.found_in) && known.client == client {
                return;
            }
        }
        let alias = peer.access.granting_alias();
        let principals = [&*client.0].into_iter().chain(alias.as_deref());
        let names: Vec<&str> = principals.map(|p| p.strip_prefix("User:").unwrap_or(p)).collect();
        let find = |key| match key {
            QuotaKey::RequestPercentage => view.image.request_time_us(&names, &client.1),
            _ => quotas.find(key, &names, &client.1),
        };
        let keys = [
            QuotaKey::ProducerByteRate,
            QuotaKey::ConsumerByteRate,
            QuotaKey::RequestPercentage,
            QuotaKey::ControllerMutationRate,
        ];
        let found = keys.map(|key| find(key).map(|(entity, rate)| (key, entity, rate)));
        let buckets = service.router.call(service, 0, move |service| async move {
            found.map(|found| {
                found.map(|(key, entity, rate)| {
                    let bucket = service.buckets.get(now(&service), key, entity, rate);
                    Limit::new(key, bucket, rate)
                })
            })
        });
        // A broker that is stopping limits nobody.
        let [produce, fetch, requests, changes] = buckets.await.unwrap_or_default();
        let before = self.limits.take();
        // The connection keeps its turn when somebody else's quota changes.
        let renew = |old: Option<Limit>, new: Option<Limit>| match (old, new) {
            (Some(old), Some(new)) if Arc::ptr_eq(&old.bucket, &new.bucket) => Some(old),
            (_, new) => new,
        };
        *self.limits.borrow_mut() = ClientLimits {
            found_in: Arc::clone(quotas),
            // Its own text: the client id of the request keeps the memory of all of it.
            client: (client.0, ByteString::from(client.1.to_string())),
            produce: renew(before.produce, produce),
            fetch: renew(before.fetch, fetch),
            requests: renew(before.requests, requests),
            changes: renew(before.changes, changes),
        };
    }

    /// Finds the limits of a request's client, and holds the request until its turn.
    ///
    /// # Errors
    /// The turn has not come in time, or other requests need the memory. The connection is to be
    /// closed: its client then sends this request and those behind it again, in their order.
    pub(crate) async fn wait_for_turn(
        &self,
        service: &Rc<Service<impl NodePlatform>>,
        peer: &Peer,
        request: &Decoded,
    ) -> Result<(), OverQuota> {
        let mut deadline = None;
        loop {
            self.update(service, peer, request.client_id.as_ref()).await;
            let Some((key, wait)) = self.limits.borrow().awaited(service, request) else {
                return Ok(());
            };
            // The deadline is random, or the same clients would reconnect at the right moment each
            // time.
            let latest = || now(service) + HOLD_MAX.mul_f64(0.5 + fastrand::f64() / 2.0);
            let deadline = *deadline.get_or_insert_with(latest);
            self.meter.count_pause(service, key, wait.min(HOLD_MAX));
            service.context.sleep(wait.min(HOLD_STEP)).await;
            // A producer with `acks=0` waits for no response, and would not send the request again.
            let is_unanswered = matches!(&request.body, Body::Produce(produce) if produce.acks == 0);
            let is_late = now(service) >= deadline && !is_unanswered;
            if wait > HOLD_STEP && (is_late || service.requests.is_waited_for() || service.context.is_stopping()) {
                let (principal, client_id) = &self.limits.borrow().client;
                return Err(OverQuota {
                    key,
                    principal: Arc::clone(principal),
                    client_id: client_id.to_string(),
                    topic: self.meter.throttled_topic(service, key),
                    wait_s: wait.as_secs().max(1),
                });
            }
        }
    }

    /// Returns the throttle time in ms if a fetch comes before the connection's turn. Such a fetch
    /// must return no records.
    pub(crate) fn defer_fetch(&self, service: &Service<impl NodePlatform>) -> Option<i32> {
        let wait = self.limits.borrow().fetch.as_ref()?.until_turn(now(service));
        // Clients recognize such a response by a throttle time above 0.
        (!wait.is_zero()).then(|| {
            self.pause(service, QuotaKey::ConsumerByteRate, wait.min(PAUSE_MAX))
                .max(1)
        })
    }

    /// Bytes that one fetch may return: the connection's share of what the quota allows in the
    /// longest throttle time. With many connections, each gets small and frequent responses.
    #[must_use]
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        let most = self.limits.borrow().fetch.as_ref().map(|limit| {
            // One reference is that of `Buckets`.
            let connections = (Arc::strong_count(&limit.bucket) as u32).saturating_sub(1).max(1);
            let share = (TOLD_MAX / connections).max(STEADY.burst);
            u128::from(limit.rate) * share.as_millis() / 1_000
        });
        most.and_then(|bytes| usize::try_from(bytes.max(1)).ok())
            .unwrap_or(usize::MAX)
    }

    /// Counts produced bytes. Returns the pause that the client is told, ms.
    pub(crate) fn produced(&self, service: &Service<impl NodePlatform>, bytes: usize) -> i32 {
        self.count(service, self.limits.borrow().produce.as_ref(), bytes as u64, &STEADY)
    }

    /// Counts fetched bytes. Returns the pause that the client is told, ms.
    pub fn fetched(&self, service: &Service<impl NodePlatform>, bytes: usize) -> i32 {
        self.count(service, self.limits.borrow().fetch.as_ref(), bytes as u64, &STEADY)
    }

    /// Takes out of a request what would create or delete more partitions than the client may
    /// (KIP-599). A client whose version of the request has no error for that, which is not strict,
    /// is made to pause afterwards instead.
    pub(crate) fn take_excess<T>(
        &self,
        service: &Service<impl NodePlatform>,
        is_strict: bool,
        all: &mut Vec<T>,
        partitions: impl Fn(&T) -> usize,
    ) -> Excess<T> {
        let limits = self.limits.borrow();
        let mut excess = Excess {
            items: Vec::new(),
            pause_ms: 0,
            reason: ByteString::new(),
        };
        let Some(limit) = &limits.changes else { return excess };
        let mut admitted = Vec::with_capacity(all.len());
        for item in all.drain(..) {
            if is_strict && !limit.bucket.is_paid(now(service)) {
                excess.items.push(item);
                continue;
            }
            excess.pause_ms = self.count(service, Some(limit), partitions(&item) as u64, &SELDOM);
            admitted.push(item);
        }
        if excess.pause_ms == 0 && !excess.items.is_empty() {
            excess.pause_ms = self.count(service, Some(limit), 0, &SELDOM);
        }
        if !excess.items.is_empty() {
            let wait_s = limit.bucket.debt(now(service)).as_secs() + 1;
            let reason = format!(
                "The controller mutation quota is exceeded: try again in {wait_s} s, or have it raised \
                 (`millrace quota set --changes`)"
            );
            excess.reason = reason.into();
        }
        *all = admitted;
        excess
    }

    /// Handles a request, and counts the time that it takes this shard if that is limited. What it
    /// waits for is not counted.
    pub async fn timed<T>(&self, service: &Service<impl NodePlatform>, mut work: impl Future<Output = T> + Unpin) -> T {
        if self.limits.borrow().requests.is_none() {
            return work.await;
        }
        let mut spent = Duration::ZERO;
        let done = poll_fn(|cx| {
            let began = service.context.now();
            let polled = Pin::new(&mut work).poll(cx);
            spent += service.context.now() - began;
            polled
        })
        .await;
        let limits = self.limits.borrow();
        self.count(service, limits.requests.as_ref(), micros(spent), &STEADY);
        done
    }

    fn count(
        &self,
        service: &Service<impl NodePlatform>,
        limit: Option<&Limit>,
        amount: u64,
        tolerance: &Tolerance,
    ) -> i32 {
        let Some(limit) = limit else { return 0 };
        self.pause(service, limit.key, limit.take(now(service), amount, tolerance))
    }

    /// Notes that the connection is not to be read for some time. Returns the throttle time for the
    /// response, ms.
    fn pause(&self, service: &Service<impl NodePlatform>, key: QuotaKey, pause: Duration) -> i32 {
        if pause.is_zero() {
            return 0;
        }
        self.meter.count_pause(service, key, pause);
        let until = service.context.now() + pause;
        self.paused_until.set(self.paused_until.get().max(Some(until)));
        i32::try_from(pause.min(TOLD_MAX).as_millis()).unwrap_or(i32::MAX)
    }

    /// Takes the end of the pause for which the connection is not to be read.
    pub(crate) fn take_pause_end(&self) -> Option<Instant> {
        self.paused_until.take()
    }
}

/// Time on the clock of the buckets, which all shards share.
#[must_use]
pub fn now(service: &Service<impl NodePlatform>) -> Duration {
    Duration::from_millis(service.context.monotonic_ms().max(0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_keeps_to_its_pauses_has_its_rate() {
        let (bucket, mut now, mut bytes) = (Bucket::default(), Duration::from_secs(5), 0);
        let end = now + Duration::from_secs(10);
        while now < end {
            bytes += 10_000;
            now += bucket.take(now, 10_000, 1_000_000, &STEADY) + Duration::from_micros(10);
        }
        assert!((9_900_000..10_400_000).contains(&bytes), "{bytes} in 10 s");
    }

    /// Requests that each client gets served in 100,000 s, when all ask again as soon as their
    /// pauses end. Each request costs `cost_s` seconds of the quota. Clients that `reconnect` do so
    /// after each request, served or not.
    fn served(clients: usize, cost_s: u64, reconnect: bool) -> Vec<u64> {
        let bucket = Arc::default();
        let connect = || Limit::new(QuotaKey::ProducerByteRate, Arc::clone(&bucket), 1);
        let mut all: Vec<_> = (0..clients).map(|_| (Duration::from_secs(1), connect(), 0)).collect();
        let mut random = fastrand::Rng::with_seed(1);
        loop {
            let (now, limit, served) = all.iter_mut().min_by_key(|(now, ..)| *now).expect("clients");
            if now.as_secs() > 100_000 {
                return all.into_iter().map(|(.., served)| served).collect();
            }
            let mut pause = limit.until_turn(*now).min(PAUSE_MAX);
            if pause.is_zero() {
                pause = limit.take(*now, cost_s, &STEADY);
                *served += 1;
            }
            assert!(pause <= PAUSE_MAX);
            *now += pause;
            if reconnect {
                *limit = connect();
                *now += Duration::from_millis(random.u64(1..100));
            }
        }
    }

    #[test]
    fn clients_that_share_a_quota_get_it_once_and_in_turn() {
        for (clients, cost_s) in [(1, 100), (8, 1), (8, 10), (50, 30)] {
            let served = served(clients, cost_s, false);
            let share = 100_000 / cost_s / clients as u64;
            assert!(served.iter().all(|n| n.abs_diff(share) <= 2), "{share}: {served:?}");
        }
    }

    #[test]
    fn new_connections_gain_nothing() {
        for (clients, cost_s) in [(1, 100), (8, 10), (50, 30)] {
            let used_s = served(clients, cost_s, true).iter().sum::<u64>() * cost_s;
            assert!((95_000..=100_200).contains(&used_s), "{clients} clients: {used_s} s");
        }
    }

    #[test]
    fn a_slow_client_never_pauses() {
        let bucket = Bucket::default();
        for second in 1..10 {
            assert_eq!(
                bucket.take(Duration::from_secs(second), 250_000, 1_000_000, &STEADY),
                Duration::ZERO
            );
        }
    }
}
