//! Holds requests back while the shard has more work than it can do. [`AppendWindow`] and [`Rounds`] decide which go on.

use std::{
    cell::{Cell, RefCell},
    net::IpAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_engine::{host::Host, sync::WaitList};
use millrace_load::is_light;
use millrace_net::kafka::{apis::Api, envelope::Decoded, messages::Body};

use super::{Peer, Reply, Service};
use crate::{
    kafka::limits::{append_window::AppendWindow, rounds::Rounds, waiting::RECORD_BYTES},
    log_rate_limiter::LogRateLimiter,
    node::services::NodePlatform,
};

/// As [`RECORD_BYTES`], for a response that is built field by field, such as that to Metadata.
const FIELD_BYTES: usize = 1 << 10;
/// The cost of the appends of light connections that may pass the window, not counting the first of each connection. A
/// quiet producer has several appends in flight as soon as one is slow.
const LIGHT_TOTAL: u64 = 256;
/// A client that waits for longer is named in the log, and may have given up.
const LONG_WAIT: Duration = Duration::from_secs(1);
/// How many such clients a shard remembers, and for how long.
const REMEMBERED_MAX: usize = 3;
const REMEMBERED_FOR: Duration = Duration::from_secs(10);
/// Characters of a client id that are shown.
const CLIENT_ID_MAX: usize = 100;

/// A request that has waited for more than a second.
#[derive(Clone, Debug)]
pub struct LongWait {
    pub host: IpAddr,
    pub client_id: String,
    pub api: Api,
    /// What it has waited for.
    pub cause: &'static str,
    ended: Instant,
}

/// The requests that wait to begin on one shard.
#[derive(Default)]
pub struct Admission {
    window: RefCell<AppendWindow<Rc<Ticket>>>,
    rounds: RefCell<Rounds<Rc<Ticket>>>,
    /// The part of [`LIGHT_TOTAL`] that is in flight.
    beside_window: Cell<u64>,
    /// The number of connections so far.
    connections: Cell<u64>,
    /// A task runs the rounds.
    is_running: Cell<bool>,
    waited: Cell<Duration>,
    /// The latest of each client, oldest first.
    long_waits: RefCell<Vec<LongWait>>,
    warnings: LogRateLimiter,
}

impl Admission {
    /// The connections whose next request waits.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.window.borrow().waiting.len() + self.rounds.borrow().waiting.len()
    }

    /// The time that all admitted requests have waited.
    #[must_use]
    pub fn waited(&self) -> Duration {
        self.waited.get()
    }

    /// Some clients that have waited for long in the last seconds.
    #[must_use]
    pub fn long_waits(&self, now: Instant) -> Vec<LongWait> {
        let mut recent = self.long_waits.borrow().clone();
        recent.retain(|wait| now - wait.ended < REMEMBERED_FOR);
        recent
    }

    fn note_long_wait(&self, wait: LongWait, shard: usize, waited: Duration) {
        if let Some(left_out) = self.warnings.note() {
            tracing::warn!(
                shard,
                host = %wait.host,
                client_id = ?wait.client_id,
                api = ?wait.api,
                waited_for = wait.cause,
                waited_ms = waited.as_millis(),
                waiting = self.waiting(),
                left_out,
                "this core is saturated, so the clients that cost most wait: send larger batches, or add cores or brokers"
            );
        }
        let mut latest = self.long_waits.borrow_mut();
        latest.retain(|other| other.host != wait.host || other.client_id != wait.client_id);
        if latest.len() == REMEMBERED_MAX {
            latest.remove(0);
        }
        latest.push(wait);
    }

    /// The part of a new connection.
    pub(crate) fn new_ticket(&self) -> Rc<Ticket> {
        Rc::new(Ticket {
            connection: self.connections.replace(self.connections.get() + 1),
            ..Ticket::default()
        })
    }

    /// Notes that a request has its response.
    pub(crate) fn complete(&self, admitted: Admitted) {
        admitted.ticket.outstanding_bytes.update(|sum| sum - admitted.bytes);
        self.beside_window.update(|sum| sum - admitted.beside_window);
        self.window
            .borrow_mut()
            .complete(admitted.in_window, admitted.tick, Ticket::admit);
    }

    /// Call it every 130 ms, with whether a shard of this node or one of its followers is busy.
    pub(crate) fn tick(&self, is_busy: bool) {
        self.window.borrow_mut().tick(is_busy, Ticket::admit);
    }
}

/// Runs rounds until no request waits for one.
async fn run_rounds(service: Rc<Service<impl NodePlatform>>) {
    let host = &service.context.host;
    let rounds = &service.admission.rounds;
    while !rounds.borrow().waiting.is_empty() {
        let began = host.now();
        rounds.borrow_mut().begin(Ticket::admit);
        host.yield_now().await;
        let took = host.now() - began;
        rounds.borrow_mut().end(took);
        service.context.note_delay(took);
    }
    service.admission.is_running.set(false);
}

/// A request that may begin. That of a Produce request must be [completed](Admission::complete).
pub(crate) struct Admitted {
    ticket: Rc<Ticket>,
    /// The request's part of [`Ticket::outstanding_bytes`].
    bytes: u64,
    in_window: u64,
    beside_window: u64,
    /// The [`AppendWindow::ticks`] when the request passed the window.
    tick: u64,
}

/// One connection's part of the [`Admission`].
#[derive(Default)]
pub(crate) struct Ticket {
    connection: u64,
    /// The bytes of the connection's appends in flight.
    outstanding_bytes: Cell<u64>,
    is_admitted: Cell<bool>,
    changed: WaitList,
    /// The cost of the last response, which the next request pays.
    owed: Cell<usize>,
}

impl Ticket {
    fn admit(self: Rc<Self>) {
        self.is_admitted.set(true);
        self.changed.wake_all();
    }

    /// Waits until a request with this number of array `elements` may begin. Returns `None` if it is dropped instead: a client
    /// that has timed out hangs up, and sends its requests again on another connection.
    pub(crate) async fn wait(
        self: &Rc<Self>,
        service: &Rc<Service<impl NodePlatform>>,
        peer: &Peer,
        request: &Decoded,
        elements: usize,
    ) -> Option<Admitted> {
        let admission = &service.admission;
        let cost = (1 + elements + request.frame_len / RECORD_BYTES + self.owed.take()) as u64;
        let is_append = request.api == Api::Produce;
        let outstanding_bytes = self.outstanding_bytes.get();
        // A request for many partitions is as much work as a large one.
        let is_light = is_light(outstanding_bytes + cost * RECORD_BYTES as u64);
        let is_counted = is_append && (outstanding_bytes > 0 || !is_light);
        let passes = is_counted && is_light && admission.beside_window.get() < LIGHT_TOTAL;
        let beside_window = if passes { cost } else { 0 };
        admission.beside_window.update(|sum| sum + beside_window);
        let needs_window = is_counted && !passes;
        if needs_window && !admission.window.borrow_mut().try_admit(cost) {
            let key = (admission.window.borrow_mut().waiting).enqueue(self.connection, Rc::clone(self), cost);
            if !self
                .queue(service, peer, request, "earlier appends and their replicas")
                .await
            {
                admission.window.borrow_mut().waiting.withdraw(key);
                return None;
            }
        }
        let bytes = if is_append { request.frame_len as u64 } else { 0 };
        self.outstanding_bytes.update(|sum| sum + bytes);
        let admitted = Admitted {
            ticket: Rc::clone(self),
            bytes,
            in_window: if needs_window { cost } else { 0 },
            beside_window,
            tick: admission.window.borrow().ticks(),
        };
        if !admission.rounds.borrow_mut().try_admit(cost) {
            let key = (admission.rounds.borrow_mut().waiting).enqueue(self.connection, Rc::clone(self), cost);
            if !admission.is_running.replace(true) {
                service.context.host.spawn(run_rounds(Rc::clone(service)));
            }
            if !self.queue(service, peer, request, "CPU time").await {
                admission.rounds.borrow_mut().waiting.withdraw(key);
                admission.complete(admitted);
                return None;
            }
        }
        Some(admitted)
    }

    /// Waits in a queue, and returns false if the client gives up first.
    async fn queue(
        &self,
        service: &Service<impl NodePlatform>,
        peer: &Peer,
        request: &Decoded,
        cause: &'static str,
    ) -> bool {
        let admission = &service.admission;
        let host = &service.context.host;
        let began = host.turn_time();
        let given_up = async {
            if may_precede_hangup(request) {
                future::pending::<()>().await;
            }
            peer.hangup.wait().await;
            // A client that closes only its sending direction still reads responses.
            if host.now() < began + LONG_WAIT {
                service.context.sleep_until(began + LONG_WAIT).await;
            }
            false
        };
        let is_admitted = future::or(self.changed.wait(|| self.is_admitted.take().then_some(true)), given_up).await;

        let waited = host.turn_time() - began;
        admission.waited.update(|sum| sum + waited);
        if waited > LONG_WAIT {
            let client_id = request.client_id.as_deref().unwrap_or_default();
            let wait = LongWait {
                host: peer.address.ip(),
                client_id: client_id.chars().take(CLIENT_ID_MAX).collect(),
                api: request.api,
                cause,
                ended: host.turn_time(),
            };
            admission.note_long_wait(wait, service.context.shard, waited);
        }
        is_admitted
    }

    pub(crate) fn charge(&self, response: &Reply) {
        let unit = match response {
            Reply::Pieces(..) => RECORD_BYTES,
            Reply::Bytes(_) | Reply::Nothing | Reply::Close => FIELD_BYTES,
        };
        self.owed.set(response.size() / unit);
    }
}

/// Whether clients send this request and close without waiting for a response.
fn may_precede_hangup(request: &Decoded) -> bool {
    match &request.body {
        Body::Produce(produce) => produce.acks == 0,
        _ => matches!(request.api, Api::OffsetCommit | Api::LeaveGroup),
    }
}
