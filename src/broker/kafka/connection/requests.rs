//! Reads the requests of a connection, one at a time, and takes each through the waits before its handler.

use std::{
    io,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_lite::{AsyncRead, future};
use millrace_engine::host::Host;
use millrace_net::{
    kafka::{
        apis::Api,
        envelope::{self, DecodeError, Decoded},
        messages::Body,
    },
    listener::FrameReader,
};

use super::{
    bursts, dispatch,
    login::{Login, LoginStep},
    pushes,
    request_topics::RequestTopics,
    responses::{ReplySlot, Responses},
    slow_requests::Stages,
    watches::Watches,
    workarounds::{ClientLibrary, Workarounds},
};
use crate::{
    kafka::{
        handlers::produce,
        limits::{connection_counts::RefusalReason, request_memory::RequestPermit},
        service::{
            Peer, Reply, Service,
            admission::{Admitted, Ticket},
        },
    },
    node::services::NodePlatform,
};

/// Requests that arrive this soon after the first response about leaders were probably sent before
/// the client had it: librdkafka sends two Metadata requests at once.
const FIRST_CONTACT: Duration = Duration::from_millis(100);

/// Time that a client has to notice that a reserved core ends its connection.
const DISMISSAL_MAX: Duration = Duration::from_secs(5);

/// A request that has been read and decoded.
struct Received {
    request: Decoded,
    /// The number of its array elements.
    elements: usize,
    held: RequestPermit,
    stages: Stages,
}

pub(super) struct RequestReader<'a, P: NodePlatform, R> {
    service: &'a Rc<Service<P>>,
    frames: &'a mut FrameReader<R>,
    responses: &'a Rc<Responses>,
    peer: &'a mut Peer,
    login: Login,
    workarounds: Workarounds<'a, P>,
    watches: Watches,
    ticket: Rc<Ticket>,
    in_flight_max: usize,
    /// The shard's count of dismissals when the connection began.
    dismissals: u64,
    dismissed_until: Option<Instant>,
    /// When the client first learned of leaders.
    first_metadata: Option<Instant>,
    /// The last request needed no other task.
    was_handled_here: bool,
    /// The client has hung up while a request waited for admission.
    has_given_up: bool,
}

impl<'a, P: NodePlatform, R: AsyncRead + Unpin> RequestReader<'a, P, R> {
    pub(super) fn new(
        service: &'a Rc<Service<P>>,
        frames: &'a mut FrameReader<R>,
        responses: &'a Rc<Responses>,
        peer: &'a mut Peer,
    ) -> Self {
        let mut login = Login::at_listener(service, peer.listener);
        login.hangup = Arc::clone(&peer.hangup);
        Self {
            service,
            frames,
            responses,
            login,
            workarounds: Workarounds::new(service, peer.address),
            peer,
            watches: Watches::default(),
            ticket: service.admission.new_ticket(),
            in_flight_max: service.context.settings().max_inflight_requests_per_connection,
            dismissals: service.context.dismissals.get(),
            dismissed_until: None,
            first_metadata: None,
            was_handled_here: false,
            has_given_up: false,
        }
    }

    /// Reads requests until the connection ends.
    pub(super) async fn run(&mut self) -> io::Result<()> {
        let context = &self.service.context;
        while !self.responses.closed.get() {
            let Some(length) = self.next_length().await? else {
                return Ok(());
            };
            let is_dismissed = context.dismissals.get() != self.dismissals;
            if context.is_stopping() || (is_dismissed && self.login.is_awaited()) {
                // Requests in progress get their responses. The client retries this one, elsewhere or
                // later.
                return Ok(());
            }
            let Some(mut received) = self.receive(length).await? else {
                continue;
            };
            if is_dismissed {
                self.end_responses();
            }
            let has_response = !matches!(&received.request.body, Body::Produce(produce) if produce.acks == 0);
            if (is_dismissed || self.has_given_up) && has_response {
                continue;
            }
            received.stages.receive(context.host.turn_time());
            self.workarounds.note(&received.request.body, self.peer);
            let slot = self.wait_for_earlier(received.request.api).await;
            self.identify(&received.request);
            if self.screen(&received.request, &slot).await?
                && let Some(admitted) = self.admit(&received, &slot).await?
            {
                received.stages.admit(context.host.turn_time());
                self.start(received, admitted, slot).await?;
            }
        }
        Ok(())
    }

    /// Waits until the client may send another request, and does. Returns `None` if the connection is to end.
    async fn next_length(&mut self) -> io::Result<Option<usize>> {
        let context = &self.service.context;
        let responses = self.responses;
        if std::mem::replace(&mut self.was_handled_here, true) && self.frames.has_more() {
            // A client that does not wait for responses could keep this thread with cheap requests.
            context.host.yield_now().await;
        }
        if let Some(until) = self.peer.quotas.take_pause_end().filter(|until| *until > context.now()) {
            context.sleep_until(until).await;
        }
        let has_room = || (responses.has_room() || responses.closed.get()).then_some(());
        responses.changed.wait(has_room).await;
        match (self.dismissed_until, self.workarounds.watch_for_stall()) {
            (None, None) => self.frames.next_length().await,
            (Some(until), _) if context.now() >= until => Ok(None),
            (Some(until), _) => {
                let end = async {
                    context.sleep_until(until).await;
                    Ok(None)
                };
                future::or(self.frames.next_length(), end).await
            }
            (None, Some(stall)) => {
                let end = async {
                    stall.await;
                    Ok(None)
                };
                future::or(self.frames.next_length(), end).await
            }
        }
    }

    /// Reads a frame as memory allows. Returns `None` if the frame is no request for a handler, and has its response.
    async fn receive(&mut self, length: usize) -> io::Result<Option<Received>> {
        let service = self.service;
        let responses = self.responses;
        self.login.check_length(length)?;
        let stages = Stages::begin(service.context.host.turn_time());
        let mut held = service.requests.begin(length);
        let is_trusted = !self.login.is_awaited();
        let grow = async |needed, useful| held.grow(needed, useful).await;
        let frame = self.frames.frame(length, is_trusted, grow).await?;
        if self.login.awaits_bare_token() {
            let taken = self.login.take_bare_token(service, frame, &self.peer.access).await;
            let response = taken.map_err(|reason| self.refuse_login(reason))?;
            if !response.is_empty() {
                responses.fill(&responses.reserve(), Reply::Bytes(response));
            }
            responses.pushes.allow_until(self.login.expires());
            return Ok(None);
        }
        let checked = match envelope::check(frame) {
            Ok(checked) => checked,
            Err(DecodeError::UnsupportedVersion {
                api: Api::ApiVersions,
                correlation_id,
                ..
            }) => {
                if !responses.is_half_closed.get() {
                    let slot = responses.reserve();
                    responses.fill(&slot, dispatch::unsupported_api_versions(service, correlation_id));
                }
                return Ok(None);
            }
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        };
        let elements = checked.elements();
        let held = service.requests.for_elements(held, length, elements).await;
        let request = checked
            .decode()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(Some(Received {
            request,
            elements,
            held,
            stages,
        }))
    }

    /// Closes the sending direction for a dismissal. The client retries all requests but those with `acks=0`, so these
    /// are handled until the client has seen the end of the responses, and closes.
    fn end_responses(&mut self) {
        self.dismissed_until
            .get_or_insert(self.service.context.now() + DISMISSAL_MAX);
        self.responses.is_half_closed.set(true);
        self.responses.changed.wake_all();
    }

    /// Waits for the connection's earlier requests, as far as `api` must, and reserves the place of the response.
    async fn wait_for_earlier(&self, api: Api) -> Rc<ReplySlot> {
        let responses = self.responses;
        let below = if api == Api::Produce { self.in_flight_max } else { 1 };
        let is_due = || (responses.in_flight.get() < below || responses.closed.get()).then_some(());
        responses.changed.wait(is_due).await;
        if api == Api::Subscribe {
            // No push of the old subscription may follow the response.
            responses.end_subscription().await;
        }
        responses.reserve()
    }

    /// Notes what the client calls itself.
    fn identify(&self, request: &Decoded) {
        (self.peer.access).name_client(request.client_id.as_deref().unwrap_or_default());
        if let Body::ApiVersions(greeting) = &request.body {
            self.peer.meter.name_software(greeting);
        }
        if !self.login.is_awaited() {
            self.peer.meter.identify(self.service);
        }
    }

    /// Lets the login see a request. Returns false if the login has responded to it.
    async fn screen(&mut self, request: &Decoded, slot: &ReplySlot) -> io::Result<bool> {
        match self.login.screen(self.service, request, &self.peer.access).await {
            LoginStep::PassOn => Ok(true),
            LoginStep::Answer(reply) => {
                self.responses.pushes.allow_until(self.login.expires());
                self.responses.fill(slot, reply);
                Ok(false)
            }
            LoginStep::End(reply, reason) => {
                self.responses.fill(slot, reply);
                Err(self.refuse_login(reason))
            }
        }
    }

    fn refuse_login(&self, reason: String) -> io::Error {
        self.service.clients.connections.note_refused(RefusalReason::Login);
        self.peer.access.note_refused_login(&reason);
        io::Error::new(io::ErrorKind::PermissionDenied, reason)
    }

    /// Waits for the client's quota, for moves of its partitions, and for admission. Returns `None` if the client gives
    /// up meanwhile.
    async fn admit(&mut self, received: &Received, slot: &ReplySlot) -> io::Result<Option<Admitted>> {
        let service = self.service;
        let request = &received.request;
        if let Err(over) = self.peer.quotas.wait_for_turn(service, self.peer, request).await {
            self.responses.fill(slot, Reply::Close);
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, over));
        }
        if let Body::Produce(body) = &request.body {
            // Once it is admitted, a request that waits keeps others out of the window.
            produce::wait_for_moves(service, request.version, body).await;
        }
        let admitted = self.ticket.wait(service, self.peer, request, received.elements).await;
        if admitted.is_none() {
            self.has_given_up = true;
            self.responses.fill(slot, Reply::Nothing);
        }
        Ok(admitted)
    }

    /// Hands a Produce request to a burst, or handles any other request to its end.
    async fn start(&mut self, received: Received, admitted: Admitted, slot: Rc<ReplySlot>) -> io::Result<()> {
        let Received {
            mut request,
            held,
            mut stages,
            ..
        } = received;
        let service = self.service;
        let context = &service.context;
        let api = request.api;
        assert!(
            api == Api::ApiVersions || !self.login.is_awaited(),
            "{api:?} was passed on before the log-in"
        );
        if let Body::Produce(body) = request.body {
            // Batches are checked one request at a time, so that their order is kept.
            let preparing = pin!(produce::prepare(
                service,
                request.version,
                self.peer,
                request.frame_len,
                body
            ));
            let mut prepared = self.peer.quotas.timed(service, preparing).await;
            if self.workarounds.library() == ClientLibrary::Librdkafka {
                prepared.note_librdkafka();
            }
            stages.check(context.host.turn_time());
            self.was_handled_here = false;
            let checked = bursts::Checked {
                prepared,
                id: request.correlation_id,
                held: Some(held),
                admitted,
                stages,
                slot,
            };
            bursts::submit(service, self.responses, checked);
        } else {
            self.peer.is_first_contact =
                (self.first_metadata).is_none_or(|first| context.now() - first < FIRST_CONTACT);
            if let Some(expires) = self.login.expires() {
                limit_wait(
                    &mut request.body,
                    expires.saturating_duration_since(context.host.turn_time()),
                );
            }
            let library = self.workarounds.library();
            let topics = RequestTopics::of_body(&request.body);
            let handling = match api {
                Api::Subscribe | Api::GrantCredit => pushes::handle(service, self.responses, request, held, self.peer),
                _ => dispatch::start(service, request, held, self.peer, &mut self.watches, library),
            };
            let reply = self.peer.quotas.timed(service, handling).await;
            stages.finish(context.now(), service, api, &self.peer.meter, || topics);
            self.ticket.charge(&reply);
            // A fetch waits, and may have got records that were written after the revocation. Other requests keep
            // their responses: one of them may be the user's own change of its password.
            if matches!(api, Api::Fetch | Api::ShareFetch)
                && let Some(reason) = self.peer.access.revocation(context)
            {
                self.responses.fill(&slot, Reply::Nothing);
                return Err(self.refuse_login(reason.into()));
            }
            self.responses.fill(&slot, reply);
        }
        if matches!(api, Api::Produce | Api::Metadata) {
            self.first_metadata.get_or_insert_with(|| context.now());
        }
        Ok(())
    }
}

/// Lets a fetch wait no longer than its client's login lasts, so that it gets no records that are written afterwards.
fn limit_wait(request: &mut Body, left: Duration) {
    let max_wait_ms = match request {
        Body::Fetch(fetch) => &mut fetch.max_wait_ms,
        Body::ShareFetch(fetch) => &mut fetch.max_wait_ms,
        _ => return,
    };
    *max_wait_ms = i32::try_from(left.as_millis()).unwrap_or(i32::MAX).min(*max_wait_ms);
}
