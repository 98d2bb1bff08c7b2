//! A node's connections to one source, as a client's state machine. Shards hand it requests, and it
//! makes one attempt at each. The platform runs it (`Surroundings::run_client`).

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use millrace_client::{
    Error,
    network::{Machine, Network, RequestId, Response, Route},
};

use crate::mirror::model::error::MirrorError;

/// Longest wait for a connection. It is below the timeout of a call between nodes.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);

type Sending = dyn FnOnce(&mut Network, Route) -> Result<RequestId, MirrorError> + Send;
type Reply = flume::Sender<Result<Response, MirrorError>>;

/// A request of a shard.
pub(super) struct Job {
    /// `None` for any broker.
    pub route: Option<Route>,
    pub send: Box<Sending>,
    pub reply: Reply,
}

/// It holds at most one job for each request that a task of the node waits for.
pub(super) struct Relay {
    network: Network,
    inbox: flume::Receiver<Job>,
    /// Jobs without a connection, each with its deadline, oldest first.
    waiting: Vec<(Instant, Job)>,
    in_flight: BTreeMap<RequestId, Reply>,
}

impl Relay {
    pub(super) fn new(mut network: Network, inbox: flume::Receiver<Job>) -> Self {
        network.refresh_metadata();
        Self {
            network,
            inbox,
            waiting: Vec::new(),
            in_flight: BTreeMap::new(),
        }
    }

    /// The route on which a job can be sent now, or why it will have none; `None` while it waits.
    fn route(&mut self, wanted: Option<Route>, is_late: bool) -> Option<Result<Route, Error>> {
        let network = &mut self.network;
        let ready = match wanted {
            Some(route) => network.ready(route).then_some(route),
            None => network.any_ready(),
        };
        if let Some(route) = ready {
            return Some(Ok(route));
        }
        // A broker's address is unknown until the network has its first metadata.
        let own = wanted.and_then(|route| network.failure(route));
        let own = own.filter(|failure| !matches!(failure, Error::NotConnected { .. }));
        if let Some(failure) = own.or(network.fatal_error()) {
            return Some(Err(failure.clone()));
        }
        let timed_out = Error::TimedOut {
            operation: "connecting",
            cause: None,
        };
        is_late.then(|| Err(network.last_failure().cloned().unwrap_or(timed_out)))
    }
}

/// A reply fails only if its task has ended.
impl Machine for Relay {
    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn advance(&mut self, now: Instant) {
        while let Some((id, response)) = self.network.next_response() {
            if let Some(reply) = self.in_flight.remove(&id) {
                _ = reply.send(response.map_err(Into::into));
            }
        }
        let mut jobs = std::mem::take(&mut self.waiting);
        jobs.extend(self.inbox.try_iter().map(|job| (now + CONNECT_PATIENCE, job)));
        for (deadline, job) in jobs {
            let Some(route) = self.route(job.route, deadline <= now) else {
                self.waiting.push((deadline, job));
                continue;
            };
            match (route.map_err(MirrorError::from)).and_then(|route| (job.send)(&mut self.network, route)) {
                Ok(id) => _ = self.in_flight.insert(id, job.reply),
                Err(error) => _ = job.reply.send(Err(error)),
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.waiting.first().map(|(deadline, _)| *deadline)
    }
}
