//! Closes connections without traffic. Their clients may be gone without notice, and other clients
//! need their memory and their place among `max.connections`.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
    hash::{BuildHasher, Hash},
    net::SocketAddr,
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_engine::host::Host;
use millrace_net::traffic::Traffic;

use super::Service;
use crate::{log_rate_limiter::LogRateLimiter, node::services::NodePlatform, shard::context::Context};

/// Time without any progress in receiving a request or sending a response.
const STUCK: Duration = Duration::from_secs(30);
/// Checks of all connections in that time.
const LOOKS: u32 = 30;
/// While other requests wait for memory, an incomplete request has this fraction of the time.
const HURRY_TO_SEND: u32 = 15;
/// While other responses wait for memory, an unread response has this fraction of the time.
const HURRY_TO_READ: u32 = 3;
/// Minimum rate of such connections, bytes a second.
const RATE_MIN: u64 = 8 << 10;

/// Time after which a client that reads nothing is disconnected while unread responses exceed their
/// memory.
const READING_PAUSE: Duration = Duration::from_millis(200);

/// Most producers that [`Stalled`] remembers. Others may be disconnected repeatedly.
const STALLED_MAX: usize = 10_000;

/// The producers that were disconnected since a broker last left, because they seemed to wait for
/// it (`src/broker/kafka/connection/workarounds.rs`).
#[derive(Default)]
pub(crate) struct Stalled {
    departed: Cell<Option<Instant>>,
    hashes: RefCell<HashSet<u64>>,
    /// Limits log lines about them.
    pub(crate) log_limiter: LogRateLimiter,
}

impl Stalled {
    /// Whether to disconnect a silent producer that added offsets to its transaction at `added`. A
    /// producer that is only slow must not be disconnected in every transaction, so this is true
    /// once for each departure of a broker.
    pub(crate) fn claim(&self, producer: impl Hash, added: Instant, departed: Instant) -> bool {
        if self.departed.replace(Some(departed)) != Some(departed) {
            self.hashes.take();
        }
        // These offsets may have reached the broker before it left. Then the next ones stall, so
        // the producer is not counted yet.
        if added < departed {
            return true;
        }
        let mut hashes = self.hashes.borrow_mut();
        let hash = hashes.hasher().hash_one(producer);
        match hashes.len() < STALLED_MAX {
            true => hashes.insert(hash),
            false => !hashes.contains(&hash),
        }
    }
}

/// Limits for a connection that waits for its client.
#[derive(Clone, Copy)]
struct Patience {
    /// Longest time without progress.
    still_max: Duration,
    /// Bytes between two checks that count as progress.
    least: u64,
}

impl Patience {
    fn new(stuck_max: Duration, is_wanted: bool, hurry: u32) -> Self {
        let pause = stuck_max / LOOKS;
        match is_wanted {
            true => Self {
                still_max: stuck_max / hurry,
                least: (RATE_MIN as f64 * pause.as_secs_f64()) as u64,
            },
            false => Self {
                still_max: stuck_max,
                least: 1,
            },
        }
    }
}

/// A connection, as it was at its last progress.
struct Watched {
    peer: SocketAddr,
    traffic: Weak<Traffic>,
    bytes: u64,
    /// The connection was waiting for its client.
    waits: bool,
    since: Instant,
}

/// The connections of one shard.
#[derive(Default)]
pub struct Connections {
    watched: RefCell<Vec<Watched>>,
    /// Limits log lines about connections that were closed because they made no progress.
    closed: LogRateLimiter,
    /// Limits log lines about connections that were closed because of their unread responses.
    crowded: LogRateLimiter,
    /// The round trip of each open connection that has librdkafka on a slow link.
    pub(crate) round_trips: RefCell<HashMap<SocketAddr, Duration>>,
    /// Used only on the first shard.
    pub(crate) stalled: Stalled,
}

impl Connections {
    /// Watches a connection until it ends.
    pub(crate) fn add(&self, now: Instant, peer: SocketAddr, traffic: &Rc<Traffic>) {
        self.watched.borrow_mut().push(Watched {
            peer,
            traffic: Rc::downgrade(traffic),
            bytes: traffic.bytes(),
            waits: false,
            since: now,
        });
    }

    /// Closes connections that have waited too long to receive or to send, and those without
    /// traffic for `idle_max`.
    fn look(&self, now: Instant, to_receive: Patience, to_send: Patience, idle_max: Option<Duration>) {
        self.watched.borrow_mut().retain_mut(|watched| {
            let Some(traffic) = watched.traffic.upgrade() else {
                return false;
            };
            let (receives, sends) = (traffic.receives(), traffic.sends());
            let waits = receives || sends;
            let patience = if receives && !sends { to_receive } else { to_send };
            let moved = traffic.bytes().wrapping_sub(watched.bytes);
            let begins = waits && !watched.waits;
            (watched.bytes, watched.waits) = (traffic.bytes(), waits);
            if begins || moved >= if waits { patience.least } else { 1 } {
                watched.since = now;
                return true;
            }
            let still = now.duration_since(watched.since);
            if waits && still >= patience.still_max {
                if let Some(before) = self.closed.note() {
                    tracing::warn!(peer = %watched.peer, still_s = still.as_secs(), before,
                        "closed a connection: the client sent its request, or read the response, too slowly");
                }
            } else if idle_max.is_some_and(|max| still >= max) {
                tracing::debug!(peer = %watched.peer, "closed a connection: connections.max.idle.ms is reached");
            } else {
                return true;
            }
            traffic.cut();
            false
        });
    }

    /// Connections with unread responses: their traffic, and its bytes so far.
    fn reading(&self) -> Vec<(Weak<Traffic>, u64)> {
        let watched = self.watched.borrow();
        let traffic = watched.iter().filter_map(|w| w.traffic.upgrade());
        traffic
            .filter(|traffic| traffic.unread() > 0)
            .map(|traffic| (Rc::downgrade(&traffic), traffic.bytes()))
            .collect()
    }
}

/// Closes connections whose clients do not read, those with the longest responses first, until all
/// unread responses are within their memory.
async fn make_room(service: &Service<impl NodePlatform>) {
    let before = service.connections.reading();
    service.context.sleep(READING_PAUSE).await;
    let least = (RATE_MIN as f64 * READING_PAUSE.as_secs_f64()) as u64;
    let still = before.into_iter().filter_map(|(traffic, bytes)| {
        let traffic = traffic.upgrade()?;
        (traffic.unread() > 0 && traffic.bytes() - bytes < least).then_some(traffic)
    });
    let mut still: Vec<Rc<Traffic>> = still.collect();
    still.sort_unstable_by_key(|traffic| std::cmp::Reverse(traffic.unread()));
    // One response may be larger than the memory for all.
    let largest = still.first().map_or(0, |traffic| traffic.unread());
    let (mut excess, mut closed) = (service.unread.excess().saturating_sub(largest), 0);
    for traffic in still.into_iter().skip(1) {
        if excess == 0 {
            break;
        }
        excess = excess.saturating_sub(traffic.unread());
        traffic.cut();
        closed += 1;
    }
    if closed > 0
        && let Some(before) = service.connections.crowded.note()
    {
        tracing::warn!(
            closed,
            before,
            "closed connections: their clients do not read, and unread responses take too much memory"
        );
    }
}

fn idle_max(context: &Context<impl Host>) -> Option<Duration> {
    context.settings().connections_max_idle
}

/// Longest time that a request may wait for data or acknowledgements. The response then shows
/// whether the client is still there, and a waiting client does not count as idle.
#[must_use]
pub(crate) fn wait_max(service: &Service<impl NodePlatform>) -> Duration {
    idle_max(&service.context).map_or(Duration::MAX, |max| max / 2)
}

/// Closes idle connections of this shard while the broker runs, and ends the periods of its clients' activity.
pub async fn watch(service: &Service<impl NodePlatform>) {
    let idle_max = idle_max(&service.context);
    let stuck_max = idle_max.map_or(STUCK, |max| max.min(STUCK));
    let pause = stuck_max / LOOKS;
    let mut next_look = service.context.now() + pause;
    while !service.context.is_stopping() {
        let until_look = service.context.sleep_until(next_look);
        future::or(until_look, service.unread.wait_exceeded()).await;
        if service.unread.excess() > 0 {
            make_room(service).await;
        }
        if service.context.now() < next_look {
            continue;
        }
        next_look = service.context.now() + pause;
        service.activity.advance(
            &service.clients.users,
            &service.clients.throttled,
            service.context.now(),
        );
        let to_receive = Patience::new(stuck_max, service.requests.is_waited_for(), HURRY_TO_SEND);
        let to_send = Patience::new(stuck_max, service.answers.is_waited_for(), HURRY_TO_READ);
        service
            .connections
            .look(service.context.now(), to_receive, to_send, idle_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_without_traffic_is_closed_after_the_idle_time() {
        let (connections, traffic) = (Connections::default(), Rc::new(Traffic::default()));
        connections.add(Instant::now(), SocketAddr::from(([127, 0, 0, 1], 1)), &traffic);
        let watched = |after: u64, idle_max: Option<u64>| {
            let patience = Patience::new(STUCK, false, 1);
            let now = Instant::now() + Duration::from_secs(after);
            connections.look(now, patience, patience, idle_max.map(Duration::from_secs));
            connections.watched.borrow().len()
        };
        assert_eq!(watched(1_000, None), 1, "there is no limit");
        assert_eq!(watched(9, Some(10)), 1);
        assert_eq!(watched(11, Some(10)), 0);
    }

    #[test]
    fn a_producer_is_disconnected_once_for_offsets_that_it_adds_after_a_departure() {
        let (stalled, start) = (Stalled::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(stalled.claim("a", at(1), at(0)));
        assert!(!stalled.claim("a", at(2), at(0)));
        assert!(stalled.claim("b", at(2), at(0)));

        assert!(stalled.claim("a", at(3), at(4)));
        assert!(stalled.claim("a", at(5), at(4)));
        assert!(!stalled.claim("a", at(6), at(4)));

        assert!((0..2 * STALLED_MAX).all(|producer| stalled.claim(producer, at(7), at(4))));
        assert_eq!(stalled.hashes.borrow().len(), STALLED_MAX);
        assert!(!stalled.claim("a", at(8), at(4)));
    }

    #[test]
    fn clients_have_less_time_while_others_wait_for_their_memory() {
        let (calm, hurried) = (Patience::new(STUCK, false, 3), Patience::new(STUCK, true, 3));
        assert_eq!((calm.still_max, calm.least), (STUCK, 1));
        assert_eq!((hurried.still_max, hurried.least), (STUCK / 3, RATE_MIN));
    }
}
