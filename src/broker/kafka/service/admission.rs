//! Holds requests back while the shard has more work than it can do. [`Rounds`] decides which go on.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use millrace_engine::{host::Host, sync::WaitList};
use millrace_net::kafka::envelope::Decoded;

use super::{Peer, Reply, Service};
use crate::{kafka::limits::rounds::Rounds, log_rate_limiter::LogRateLimiter, node::services::NodePlatform};

/// Bytes of records that cost about as much as one small batch.
const RECORD_BYTES: usize = 8 << 10;
/// The same for a response that is built field by field, such as that to Metadata.
const FIELD_BYTES: usize = 1 << 10;
/// A client that waits for longer is named in the log, and may have given up.
pub(crate) const LONG_WAIT: Duration = Duration::from_secs(1);

/// The requests that wait to begin on one shard.
#[derive(Default)]
pub struct Admission {
    rounds: RefCell<Rounds<Rc<Ticket>>>,
    /// A task runs the rounds.
    is_running: Cell<bool>,
    waited: Cell<Duration>,
    long_waits: LogRateLimiter,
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
    /// Waits until a request with so many array `elements` may begin, and returns the time that this took.
    pub(crate) async fn wait(
        self: &Rc<Self>,
        service: &Rc<Service<impl NodePlatform>>,
        peer: &Peer,
        request: &Decoded,
        elements: usize,
    ) -> Duration {
        let admission = &service.admission;
        let cost = (1 + elements + request.frame_len / RECORD_BYTES + self.owed.take()) as u64;
        if admission.rounds.borrow_mut().try_admit(cost) {
            return Duration::ZERO;
        }
        let host = &service.context.host;
        let began = host.turn_time();
        admission.rounds.borrow_mut().enqueue(Rc::clone(self), cost);
        if !admission.is_running.replace(true) {
            let service = Rc::clone(service);
            host.spawn(async move { service.admission.run(&service.context.host).await });
        }
        self.changed.wait(|| self.is_admitted.take().then_some(())).await;

        let waited = host.turn_time() - began;
        admission.waited.update(|sum| sum + waited);
        service.replication.note_own_delay(waited);
        if waited > LONG_WAIT
            && let Some(left_out) = admission.long_waits.note()
        {
            let client_id = request.client_id.as_deref().unwrap_or_default();
            tracing::warn!(
                shard = service.context.shard,
                peer = %peer.address,
                client_id = ?String::from_iter(client_id.chars().take(100)),
                api = ?request.api,
                waited_ms = waited.as_millis(),
                waiting = admission.waiting(),
                left_out,
                "this core is saturated, so the clients that cost most wait: send larger batches, or add cores or brokers"
            );
        }
        waited
    }

    pub(crate) fn charge(&self, response: &Reply) {
        let unit = match response {
            Reply::Pieces(..) => RECORD_BYTES,
            Reply::Bytes(_) | Reply::Nothing | Reply::Close => FIELD_BYTES,
        };
        self.owed.set(response.size() / unit);
    }
}
