//! Holds requests back while the shard has more work than it can do. [`Rounds`] decides which go on.

use std::{
    cell::{Cell, RefCell},
    net::IpAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_engine::{host::Host, sync::WaitList};
use millrace_net::kafka::{apis::Api, envelope::Decoded, messages::Body};

use super::{Peer, Reply, Service};
use crate::{kafka::limits::rounds::Rounds, log_rate_limiter::LogRateLimiter, node::services::NodePlatform};

/// Bytes of records that cost about as much as one small batch.
const RECORD_BYTES: usize = 8 << 10;
/// The same for a response that is built field by field, such as that to Metadata.
const FIELD_BYTES: usize = 1 << 10;
/// A client that waits for longer is named in the log, and may have given up.
const LONG_WAIT: Duration = Duration::from_secs(1);
/// How many such clients a shard remembers, and for how long.
const REMEMBERED_MAX: usize = 3;
const REMEMBERED_FOR: Duration = Duration::from_secs(10);
/// Characters of a client id that are shown.
const CLIENT_ID_MAX: usize = 100;

/// A request that has waited for more than a second.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LongWait {
    pub host: IpAddr,
    pub client_id: String,
    pub api: Api,
    ended: Instant,
}

/// The requests that wait to begin on one shard.
#[derive(Default)]
pub struct Admission {
    rounds: RefCell<Rounds<Rc<Ticket>>>,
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
        self.rounds.borrow().waiting()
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

    /// Runs rounds until no request waits.
    async fn run(&self, host: &impl Host) {
        while self.waiting() > 0 {
            let began = host.now();
            self.rounds.borrow_mut().begin(|ticket| {
                ticket.is_admitted.set(true);
                ticket.changed.wake_all();
            });
            host.yield_now().await;
            self.rounds.borrow_mut().end(host.now() - began);
        }
        self.is_running.set(false);
    }
}

/// One connection's part of the [`Admission`].
#[derive(Default)]
pub(crate) struct Ticket {
    is_admitted: Cell<bool>,
    changed: WaitList,
    /// The cost of the last response, which the next request pays.
    owed: Cell<usize>,
}

impl Ticket {
    /// Waits until a request with so many array `elements` may begin. Returns false if it is dropped instead: a client
    /// that has timed out hangs up, and sends its requests again on another connection.
    pub(crate) async fn wait(
        self: &Rc<Self>,
        service: &Rc<Service<impl NodePlatform>>,
        peer: &Peer,
        request: &Decoded,
        elements: usize,
    ) -> bool {
        let admission = &service.admission;
        let cost = (1 + elements + request.frame_len / RECORD_BYTES + self.owed.take()) as u64;
        if admission.rounds.borrow_mut().try_admit(cost) {
            return true;
        }
        let host = &service.context.host;
        let began = host.turn_time();
        let place = admission.rounds.borrow_mut().enqueue(Rc::clone(self), cost);
        if !admission.is_running.replace(true) {
            let service = Rc::clone(service);
            host.spawn(async move { service.admission.run(&service.context.host).await });
        }
        let given_up = async {
            if may_precede_hangup(request) {
                future::pending::<()>().await;
            }
            peer.hangup.wait().await;
            // A client that closes only its sending direction still reads responses.
            if host.now() < began + LONG_WAIT {
                service.context.sleep_until(began + LONG_WAIT).await;
            }
            admission.rounds.borrow_mut().withdraw(place);
            false
        };
        let is_admitted = future::or(given_up, self.changed.wait(|| self.is_admitted.get().then_some(true))).await;
        self.is_admitted.set(false);

        let waited = host.turn_time() - began;
        admission.waited.update(|sum| sum + waited);
        service.replication.note_own_delay(waited);
        if waited > LONG_WAIT {
            let client_id = request.client_id.as_deref().unwrap_or_default();
            let wait = LongWait {
                host: peer.address.ip(),
                client_id: client_id.chars().take(CLIENT_ID_MAX).collect(),
                api: request.api,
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
