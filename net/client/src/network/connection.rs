//! One open connection: its buffers, and which request each response belongs to.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use millrace_wire::kafka::{
    apis::{self, Api},
    envelope,
    messages::{ApiRequest, ApiVersionsResponse},
};

use super::{
    buffers::{Inbox, Outbox},
    route::{ConnectionId, Expect, RequestId, Response, Route},
};
use crate::{
    config::{Config, Transport},
    error::Error,
    security::Exchange,
};

/// Largest response before the handshake is complete. The first bytes of TLS, HTTP and other text
/// protocols read as larger lengths.
const HANDSHAKE_BYTES_MAX: usize = 1 << 20;
/// Stands in for longer waits, so that adding one to a time cannot overflow.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Who gets a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Handshake,
    /// The network's own metadata and coordinator requests.
    Lookup(RequestId),
    Machine(RequestId),
}

/// How far the handshake is. Re-authentication goes from `Ready` back to `Secret`.
pub(super) enum Phase {
    Connecting,
    Versions,
    /// The driver tries the local socket that the broker has offered.
    GoingLocal,
    /// A client without a login has sent SaslHandshake, to learn whether the listener requires one.
    LoginCheck,
    Secret,
    /// SaslHandshake is in flight, and the first message waits.
    Mechanism(Exchange, Bytes),
    Authenticating(Exchange),
    Ready,
}

/// A request whose response is due.
#[derive(Clone, Copy)]
struct Pending {
    owner: Owner,
    correlation_id: i32,
    api: Api,
    version: i16,
    timeout: Duration,
    deadline: Instant,
    /// For a stream, the timeout after its first response.
    silence_max: Option<Duration>,
}

pub(super) struct BrokerConnection {
    pub(super) id: ConnectionId,
    pub(super) route: Route,
    pub(super) address: Arc<str>,
    pub(super) transport: Transport,
    pub(super) phase: Phase,
    /// When a phase without a request times out; in `Ready`, when to authenticate again.
    pub(super) phase_deadline: Option<Instant>,
    /// The first handshake is complete.
    pub(super) is_established: bool,
    pub(super) throttled_until: Option<Instant>,
    pub(super) versions: ApiVersionsResponse,
    pub(super) inbox: Inbox,
    pub(super) outbox: Outbox,
    pub(super) next_correlation_id: i32,
    /// In the order of the responses, with deadlines that never decrease.
    pending: VecDeque<Pending>,
    stream: Option<Pending>,
    /// Requests with [`Expect::Written`], each with its end in the outbox.
    unwritten: VecDeque<(u64, Pending)>,
}

impl BrokerConnection {
    pub(super) fn new(id: ConnectionId, route: Route, address: &str, deadline: Instant) -> Self {
        Self {
            id,
            route,
            address: address.into(),
            transport: Transport::Tcp,
            phase: Phase::Connecting,
            phase_deadline: Some(deadline),
            is_established: false,
            throttled_until: None,
            versions: ApiVersionsResponse::default(),
            inbox: Inbox::default(),
            outbox: Outbox::default(),
            next_correlation_id: 0,
            pending: VecDeque::new(),
            stream: None,
            unwritten: VecDeque::new(),
        }
    }

    pub(super) fn is_authenticated(&self) -> bool {
        matches!(self.phase, Phase::Ready)
    }

    pub(super) fn in_flight(&self) -> usize {
        self.pending.len() + self.unwritten.len()
    }

    pub(super) fn expects_bytes(&self) -> bool {
        !self.pending.is_empty() || self.stream.is_some()
    }

    /// The highest version up to `highest` that both sides know.
    pub(super) fn version(&self, api: Api, highest: i16) -> Result<i16, Error> {
        let theirs = self
            .versions
            .api_keys
            .iter()
            .find(|served| served.api_key == api as i16);
        let common = theirs.zip(apis::find(api as i16)).and_then(|(theirs, ours)| {
            let version = highest.min(theirs.max_version).min(ours.max);
            (version >= theirs.min_version.max(ours.min)).then_some(version)
        });
        common.ok_or(Error::UnsupportedVersion { api })
    }

    /// Queues a request.
    pub(super) fn send<Q: ApiRequest>(
        &mut self,
        config: &Config,
        now: Instant,
        owner: Owner,
        version: i16,
        request: &Q,
        expect: Expect,
    ) -> Result<(), Error> {
        let correlation_id = self.next_correlation_id;
        let Outbox { pieces, tail, .. } = &mut self.outbox;
        let bytes = envelope::append_request(request, version, correlation_id, &config.client_id, pieces, tail);
        self.outbox.queued += bytes.map_err(|error| Error::Encode {
            api: Q::KEY,
            reason: error.reason.to_string(),
        })? as u64;
        // Kafka reserves the highest ids for SASL, and negative ones are best avoided.
        self.next_correlation_id = (correlation_id + 1) % (1 << 30);
        let timeout = match (owner, expect) {
            (Owner::Machine(_), Expect::ResponseAfter(wait)) => config.request_timeout + wait.min(WAIT_MAX),
            (Owner::Machine(_), _) => config.request_timeout,
            _ => config.connect_timeout.min(config.request_timeout),
        };
        let mut pending = Pending {
            owner,
            correlation_id,
            api: Q::KEY,
            version,
            timeout,
            deadline: self.throttled_until.unwrap_or(now) + timeout,
            silence_max: None,
        };
        match expect {
            Expect::Nothing => return Ok(()),
            Expect::Written => {
                self.unwritten.push_back((self.outbox.queued, pending));
                return Ok(());
            }
            Expect::Stream { silence_max } => pending.silence_max = Some(silence_max.min(WAIT_MAX)),
            Expect::Response | Expect::ResponseAfter(_) => {}
        }
        if let Some(previous) = self.pending.back() {
            pending.deadline = pending.deadline.max(previous.deadline);
        }
        self.pending.push_back(pending);
        Ok(())
    }

    /// The next complete response in the inbox. After an error the connection must be closed.
    pub(super) fn next_response(&mut self, config: &Config, now: Instant) -> Result<Option<(Owner, Response)>, Error> {
        let (limit, advice) = match self.is_established {
            true => (
                config.response_bytes_max,
                "raise Config::response_bytes_max, or fetch less",
            ),
            false => (HANDSHAKE_BYTES_MAX, "is this a Kafka listener, and does it use TLS?"),
        };
        let frame = self.inbox.next_frame(limit);
        let too_long = |len| self.invalid(format!("it claims {len} bytes, and the limit is {limit}: {advice}"));
        let Some(frame) = frame.map_err(too_long)? else {
            return Ok(None);
        };
        let id = frame.first_chunk().map(|id| i32::from_be_bytes(*id));
        let is_answered = |pending: &Pending| Some(pending.correlation_id) == id;
        let pushed = self.stream.filter(is_answered);
        let Some(pending) = pushed.or_else(|| self.pending.pop_front_if(|pending| is_answered(pending))) else {
            return Err(self.invalid("its correlation id is not that of the oldest request".to_owned()));
        };
        if let Some(timeout) = pending.silence_max {
            self.stream = Some(Pending { timeout, ..pending });
        }
        if let Some(stream) = &mut self.stream {
            stream.deadline = now + stream.timeout;
        }
        match envelope::response_body(frame, pending.api, pending.version) {
            Ok(body) => Ok(Some((pending.owner, self.response(body, pending.version)))),
            Err(error) => {
                // The request fails with the connection. A stream does so anyway.
                if pending.silence_max.is_none() {
                    self.pending.push_front(pending);
                }
                Err(self.invalid(error.to_string()))
            }
        }
    }

    /// The next request with [`Expect::Written`] that the socket has taken.
    pub(super) fn next_written(&mut self) -> Option<(Owner, Response)> {
        let written = self.outbox.written;
        let (_, pending) = self.unwritten.pop_front_if(|(end, _)| *end <= written)?;
        Some((pending.owner, self.response(Bytes::new(), pending.version)))
    }

    fn response(&self, body: Bytes, version: i16) -> Response {
        Response {
            body,
            version,
            route: self.route,
            address: Arc::clone(&self.address),
        }
    }

    fn invalid(&self, reason: String) -> Error {
        let address = self.address.to_string();
        Error::Protocol { address, reason }
    }

    pub(super) fn end_stream(&mut self, id: RequestId) {
        self.stream.take_if(|stream| stream.owner == Owner::Machine(id));
    }

    /// The broker reads nothing until then, which must not count against the requests in flight.
    pub(super) fn throttle(&mut self, until: Instant) {
        self.throttled_until = self.throttled_until.max(Some(until));
        for pending in &mut self.pending {
            pending.deadline = pending.deadline.max(until + pending.timeout);
        }
    }

    /// The requests that can time out first.
    fn oldest(&self) -> impl Iterator<Item = &Pending> {
        let unwritten = self.unwritten.front().map(|(_, pending)| pending);
        self.pending.front().into_iter().chain(unwritten).chain(&self.stream)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let requests = self.oldest().map(|pending| pending.deadline);
        requests.chain(self.phase_deadline).chain(self.throttled_until).min()
    }

    /// The error for a request that has timed out, if there is one.
    pub(super) fn overdue(&self, now: Instant) -> Option<Error> {
        let late = self.oldest().find(|pending| pending.deadline <= now)?;
        Some(Error::RequestTimedOut {
            address: self.address.to_string(),
            api: late.api,
            after: late.timeout,
        })
    }

    /// The owners of all open requests, oldest first.
    pub(super) fn into_owners(self) -> impl Iterator<Item = Owner> {
        let unwritten = self.unwritten.into_iter().map(|(_, pending)| pending);
        let open = self.stream.into_iter().chain(self.pending).chain(unwritten);
        open.map(|pending| pending.owner)
    }
}
