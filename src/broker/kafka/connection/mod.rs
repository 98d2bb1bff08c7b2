//! A client's connection. Responses are sent in the order of the requests.
//!
//! Produce requests of a connection are handled concurrently: they are appended in order, and wait
//! for the disk together, in `bursts`. Any other request waits until those before it have their
//! responses, as in a Kafka broker.
//!
//! [`login`] handles SASL, `pushes` the connection's subscription, [`dispatch`] calls the handler
//! of every other request, and [`slow_requests`] logs where their time went. `local` begins a
//! connection over a local socket, `watches` outlive fetches, and `workarounds` avoids two bugs of
//! librdkafka. `slow_readers` get copies of their records.
//!
//! Invariant: a response is never sent partly encoded. If its API version cannot express it, the
//! broker logs that and closes the connection.

mod bursts;
pub mod dispatch;
pub(crate) mod local;
pub mod login;
mod pushes;
mod slow_readers;
pub mod slow_requests;
mod watches;
mod workarounds;

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    io,
    net::SocketAddr,
    os::fd::AsFd,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use futures_lite::{AsyncRead, AsyncWrite};
use millrace_engine::{
    host::Host,
    sync::{Permit, WaitList},
};
use millrace_net::{
    kafka::{
        apis::Api,
        envelope::{self, DecodeError, Decoded},
        messages::Body,
    },
    listener::{self, FrameReader, Incoming, Writer},
    tls::{self, TlsSession},
};
use millrace_runtime::net::TcpStream;

use self::{
    login::{Login, Step},
    pushes::Pushes,
    slow_requests::Stages,
    watches::Watches,
    workarounds::Workarounds,
};
pub use super::service::Peer;
use super::{
    auth::{
        authorizer::{ANONYMOUS, Access},
        security::Security,
    },
    handlers::produce,
    limits::{connection_counts::RefusalReason, response_memory::ConnectionUnread},
    service::{Reply, Service, quotas},
    share,
};
use crate::{
    hangups::{Hangup, Watch},
    node::services::NodePlatform,
};

/// Bytes of responses that are sent with one write. With so much unsent, no further request is
/// read.
const WRITE_BYTES: usize = 256 << 10;

/// Requests that arrive this soon after the first response about leaders were probably sent before
/// the client had it: librdkafka sends two Metadata requests at once.
const FIRST_CONTACT: Duration = Duration::from_millis(100);

/// Time for a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Time that a client has to notice that a reserved core ends its connection.
const DISMISSAL_MAX: Duration = Duration::from_secs(5);

/// Where a client has connected.
#[derive(Clone, Copy, Debug)]
pub struct Entrance {
    /// Number of the listener.
    pub listener: usize,
    /// It is this core's own port (`core.endpoints`).
    pub to_core: bool,
}

/// The response to one request; `None` while the request is handled.
type ReplySlot = RefCell<Option<Reply>>;

struct Responses {
    slots: RefCell<VecDeque<Rc<ReplySlot>>>,
    changed: WaitList,
    /// Produce requests that are checked, and that no task has taken yet.
    checked: RefCell<Vec<bursts::Checked>>,
    /// Produce requests in progress.
    in_flight: Cell<usize>,
    /// Bytes of responses that wait to be sent.
    unsent: Cell<usize>,
    /// Those of them that are not counted in the memory for responses to fetches.
    unread: ConnectionUnread,
    /// The connection ends: no further responses come, or none can be sent.
    closed: Cell<bool>,
    /// The sending direction closes after the reserved responses, while requests are still read.
    is_half_closed: Cell<bool>,
    /// The current write takes long, so responses that wait for it get copies of their records.
    is_slow: Cell<bool>,
    pushes: Pushes,
}

impl Responses {
    fn new(unread: ConnectionUnread) -> Self {
        Self {
            slots: RefCell::default(),
            changed: WaitList::default(),
            checked: RefCell::default(),
            in_flight: Cell::new(0),
            unsent: Cell::new(0),
            unread,
            closed: Cell::new(false),
            is_half_closed: Cell::new(false),
            is_slow: Cell::new(false),
            pushes: Pushes::default(),
        }
    }

    fn reserve(&self) -> Rc<ReplySlot> {
        let slot = Rc::new(ReplySlot::default());
        if !self.is_half_closed.get() {
            self.slots.borrow_mut().push_back(Rc::clone(&slot));
        }
        slot
    }

    fn is_all_sent(&self) -> bool {
        (self.closed.get() || self.is_half_closed.get()) && self.slots.borrow().is_empty()
    }

    fn fill(&self, slot: &ReplySlot, mut reply: Reply) {
        if self.is_slow.get() {
            slow_readers::copy_reply(&mut reply);
        }
        if matches!(reply, Reply::Close) {
            self.closed.set(true);
        }
        self.unsent.set(self.unsent.get() + reply.size());
        if let Reply::Bytes(bytes) = &reply {
            self.unread.add(bytes.len());
        }
        slot.replace(Some(reply));
        self.changed.wake_all();
    }

    fn has_room(&self) -> bool {
        self.unsent.get() < WRITE_BYTES + self.pushes.queued_bytes()
    }

    fn sent(&self, Sent { bytes, unread }: Sent) {
        let had_room = self.has_room();
        self.unsent.set(self.unsent.get() - bytes);
        self.unread.remove(unread);
        let may_push = self.unsent.get() == 0 && self.pushes.note_all_sent();
        if !had_room && self.has_room() || may_push {
            self.changed.wake_all();
        }
    }

    /// Takes the responses to send next; `None` if the oldest request is still in progress.
    fn gather(&self) -> Option<Gathered> {
        let mut gathered = Gathered::default();
        let mut slots = self.slots.borrow_mut();
        while gathered.len() < WRITE_BYTES
            && let Some(reply) = slots.front().and_then(|slot| slot.take())
        {
            gathered.add(reply);
            slots.pop_front();
        }
        (gathered.len() > 0).then_some(gathered)
    }
}

/// Bytes that were sent.
struct Sent {
    bytes: usize,
    /// Those of them that are not counted in the memory for responses to fetches.
    unread: usize,
}

/// Responses that are sent together.
#[derive(Default)]
struct Gathered {
    /// The first ones, in pieces.
    pieces: VecDeque<Bytes>,
    pieces_len: usize,
    /// Small responses after those, in one buffer.
    last: BytesMut,
    /// Permits of their memory.
    permits: Vec<Permit>,
    /// Bytes of responses without a permit.
    unread: usize,
}

impl Gathered {
    fn len(&self) -> usize {
        self.pieces_len + self.last.len()
    }

    fn add(&mut self, reply: Reply) {
        let size = reply.size();
        if let Reply::Bytes(bytes) = &reply {
            self.unread += bytes.len();
        }
        match reply {
            Reply::Bytes(bytes) if self.last.is_empty() => self.last = bytes,
            Reply::Bytes(bytes) => self.last.extend_from_slice(&bytes),
            Reply::Pieces(pieces, permit) => {
                self.end_piece();
                self.pieces_len += size;
                self.pieces.extend(pieces);
                self.permits.push(permit);
            }
            Reply::Nothing | Reply::Close => {}
        }
    }

    fn end_piece(&mut self) {
        if !self.last.is_empty() {
            self.pieces_len += self.last.len();
            self.pieces.push_back(std::mem::take(&mut self.last).freeze());
        }
    }

    async fn send(mut self, writer: &mut Writer, responses: &Responses, host: &impl Host) -> io::Result<()> {
        if !self.pieces.is_empty() {
            self.end_piece();
        }
        let pieces = RefCell::new(self.pieces);
        let sending = async {
            match self.last.is_empty() {
                true => poll_fn(|cx| writer.poll_send(cx, &mut pieces.borrow_mut())).await,
                false => writer.send(&self.last).await,
            }
        };
        let copying = async {
            host.sleep(slow_readers::PATIENCE).await;
            responses.is_slow.set(true);
            for slot in &*responses.slots.borrow() {
                slot.borrow_mut().iter_mut().for_each(slow_readers::copy_reply);
            }
            slow_readers::copy_unsent(&pieces, host).await;
            std::future::pending().await
        };
        let sent = futures_lite::future::or(sending, copying).await;
        responses.is_slow.set(false);
        sent
    }
}

/// Serves a connection until either side closes it.
pub async fn serve(service: Rc<Service>, stream: TcpStream, at: Entrance) {
    let Ok(address) = stream.peer_addr() else {
        return; // The client has gone.
    };
    admit(&service, address, async || run(&service, stream, address, at).await).await;
}

/// Runs `serving` if the limits on connections allow another one from `address`.
async fn admit(
    service: &Rc<Service<impl NodePlatform>>,
    address: SocketAddr,
    serving: impl AsyncFnOnce() -> io::Result<()>,
) {
    match service.clients.connections.admit(address.ip()) {
        Ok(admitted) => {
            let excess = admitted.excess(service.context.view().image.quotas(), quotas::now(service));
            if let Some(held) = excess {
                refuse(
                    service,
                    &format!("too many from {} a second, by its quota", address.ip()),
                );
                // A client that is disconnected at once would reconnect at once.
                service.context.sleep(held).await;
            } else if let Err(error) = serving().await {
                log_end(service, address, &error);
            }
        }
        Err(reason) => refuse(service, &reason.to_string()),
    }
}

/// Notes that a new connection is closed because of a limit.
fn refuse(service: &Service<impl NodePlatform>, reason: &str) {
    service.clients.connections.note_refused(RefusalReason::Limit);
    if let Some(before) = service.refusals.note() {
        tracing::warn!(before, "closed a new connection: {reason}");
    }
}

/// Whether the client has closed the connection.
fn is_hang_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}

fn log_end(service: &Service<impl NodePlatform>, peer: SocketAddr, error: &io::Error) {
    if is_hang_up(error) {
        tracing::debug!(%peer, %error, "connection ended");
    } else if let Some(before) = service.bad_connections.note() {
        tracing::warn!(%peer, %error, before, "closed a client's connection");
    }
}

/// Makes the TLS handshake, if this listener uses TLS.
async fn encrypt(
    service: &Rc<Service>,
    security: &Security,
    stream: &mut TcpStream,
    hangup: &Hangup,
) -> io::Result<Option<TlsSession>> {
    let Some(acceptor) = &security.tls else {
        return Ok(None);
    };
    let has_gone = Cell::new(false);
    let has_begun = Cell::new(false);
    let turn = async || {
        // The first step has the signature. A client may hang up right after the last step and its requests.
        let turn = match has_begun.replace(true) {
            false => service.handshake_turn(hangup).await,
            true => Some(service.handshakes.acquire(1).await),
        };
        if turn.is_none() {
            has_gone.set(true);
            std::future::pending::<()>().await;
        }
        turn
    };
    // This is polled right after the handshake, so it needs no waker.
    let gone = poll_fn(|_| match has_gone.get() {
        true => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
        false => Poll::Pending,
    });
    let handshake = futures_lite::future::or(tls::accept(acceptor, stream, turn), gone);
    let in_time = async {
        service.context.sleep(HANDSHAKE_MAX).await;
        let reason = "the client did not finish the TLS handshake in time";
        Err(io::Error::new(io::ErrorKind::TimedOut, reason))
    };
    futures_lite::future::or(handshake, in_time).await.map(Some)
}

/// Who a client is by its certificate.
fn access_of(security: &Security, session: Option<&TlsSession>, address: SocketAddr) -> io::Result<Access> {
    let Some(certificate) = session.and_then(TlsSession::client_certificate) else {
        return Ok(Access::new(ANONYMOUS, address.ip()));
    };
    let user = security.mapping.user(certificate);
    let user = user.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(Access::of_certificate(user, address.ip()))
}

async fn run(service: &Rc<Service>, mut stream: TcpStream, address: SocketAddr, at: Entrance) -> io::Result<()> {
    let frame_limit = service.context.settings().socket_request_max_bytes.as_usize();
    let security = &service.clients.listeners[at.listener];
    let watch = service.clients.hangups.watch(stream.as_fd());
    let session = encrypt(service, security, &mut stream, &watch.hangup).await;
    let identified = session.and_then(|session| Ok((access_of(security, session.as_ref(), address)?, session)));
    let (access, session) = identified.inspect_err(|error| {
        if !is_hang_up(error) {
            service.clients.connections.note_refused(RefusalReason::Tls);
        }
    })?;
    let (reader, writer) = listener::split(stream, session, frame_limit);
    converse(service, reader, writer, new_peer(access, address, at), Some(watch)).await
}

/// As [`serve`], for a connection without a socket or TLS. `hung_up` ends when the client has
/// closed the connection, even if some of its bytes are unread.
#[doc(hidden)]
pub async fn serve_stream(
    service: Rc<Service<impl NodePlatform>>,
    (read, write): (impl AsyncRead + Unpin + 'static, impl AsyncWrite + Unpin + 'static),
    hung_up: impl Future<Output = ()>,
    address: SocketAddr,
    at: Entrance,
) {
    let frame_limit = service.context.settings().socket_request_max_bytes.as_usize();
    let (reader, writer) = listener::split_other(read, write, frame_limit);
    let peer = new_peer(Access::new(ANONYMOUS, address.ip()), address, at);
    let hangup = Arc::clone(&peer.hangup);
    let watching = async {
        hung_up.await;
        hangup.set();
        std::future::pending().await
    };
    let serving = admit(&service, address, async || {
        converse(&service, reader, writer, peer, None).await
    });
    futures_lite::future::or(serving, watching).await;
}

fn new_peer(access: Access, address: SocketAddr, at: Entrance) -> Peer {
    Peer {
        address,
        to_core: at.to_core,
        listener: at.listener,
        is_local: false,
        is_first_contact: true,
        hangup: Arc::default(),
        access: Rc::new(access),
        quotas: Rc::default(),
        held_back: Arc::default(),
    }
}

/// Reads requests and sends responses until either side closes the connection.
async fn converse(
    service: &Rc<Service<impl NodePlatform>>,
    mut reader: FrameReader<Incoming>,
    writer: Writer,
    mut peer: Peer,
    watch: Option<Watch>,
) -> io::Result<()> {
    service
        .connections
        .add_at(service.context.now(), peer.address, reader.traffic());
    if let Some(watch) = &watch {
        peer.hangup = Arc::clone(&watch.hangup);
    }
    let unread = ConnectionUnread::new(&service.unread, reader.traffic());
    let responses = Rc::new(Responses::new(unread));
    let ((has_sent, sent), sending) = (
        flume::bounded(1),
        send_responses(Rc::clone(service), Rc::clone(&responses), writer),
    );
    service
        .context
        .host
        .spawn(async move { _ = has_sent.send(sending.await) });
    let result = read_requests(service, &mut reader, &responses, &mut peer).await;
    share::close_sessions(service, &peer).await;
    responses.end_subscription().await;
    responses.closed.set(true);
    responses.changed.wake_all();
    // The sending task is dropped unfinished only when the shard stops.
    let sent = sent.recv_async().await.unwrap_or(Ok(()));
    result.and(sent)
}

async fn read_requests<R: AsyncRead + Unpin>(
    service: &Rc<Service<impl NodePlatform>>,
    reader: &mut FrameReader<R>,
    responses: &Rc<Responses>,
    peer: &mut Peer,
) -> io::Result<()> {
    let context = &service.context;
    let mut first_metadata: Option<Instant> = None;
    let mut login = Login::new(&service.clients.listeners[peer.listener]);
    login.hangup = Arc::clone(&peer.hangup);
    let in_flight_max = service.context.settings().max_inflight_requests_per_connection;
    let mut was_handled_here = false;
    let mut workarounds = Workarounds::new(service, peer.address);
    let mut watches = Watches::default();
    let dismissals = context.dismissals.get();
    let mut dismissed_until: Option<Instant> = None;
    let ticket = service.admission.new_ticket();
    let mut has_given_up = false;
    while !responses.closed.get() {
        if std::mem::replace(&mut was_handled_here, true) && reader.has_more() {
            // A client that does not wait for responses could keep this thread with cheap requests.
            context.host.yield_now().await;
        }
        if let Some(until) = peer.quotas.take_pause_end().filter(|until| *until > context.now()) {
            context.sleep_until(until).await;
        }
        responses
            .changed
            .wait(|| (responses.has_room() || responses.closed.get()).then_some(()))
            .await;
        let next = match (dismissed_until, workarounds.watch_for_stall()) {
            (None, None) => reader.next_length().await,
            (Some(until), _) if context.now() >= until => Ok(None),
            (Some(until), _) => {
                let end = async {
                    context.sleep_until(until).await;
                    Ok(None)
                };
                futures_lite::future::or(reader.next_length(), end).await
            }
            (None, Some(stall)) => {
                let end = async {
                    stall.await;
                    Ok(None)
                };
                futures_lite::future::or(reader.next_length(), end).await
            }
        };
        let Some(length) = next? else {
            return Ok(());
        };
        let is_dismissed = context.dismissals.get() != dismissals;
        if context.is_stopping() || (is_dismissed && login.is_awaited()) {
            // Requests in progress get their responses. The client retries this one, elsewhere or
            // later.
            return Ok(());
        }
        login.check_length(length)?;
        let mut stages = Stages::begin_at(context.host.turn_time());
        let mut held = service.requests.begin(length);
        let is_trusted = !login.is_awaited();
        let frame = reader
            .frame(length, is_trusted, async |needed, useful| {
                held.grow(needed, useful).await
            })
            .await?;
        let refuse = |peer: &Peer, reason: String| {
            service.clients.connections.note_refused(RefusalReason::Login);
            peer.access.note_refused_login(&reason);
            Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
        };
        if login.awaits_bare_token() {
            match login.take_bare_token(service, frame, &peer.access).await {
                Ok(answer) => responses.fill(&responses.reserve(), Reply::Bytes(answer)),
                Err(reason) => return refuse(peer, reason),
            }
            responses.pushes.allow_until(login.expires());
            continue;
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
                continue;
            }
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        };
        let elements = checked.elements();
        held = service.requests.for_elements(held, length, elements).await;
        let request = checked
            .decode()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        if is_dismissed {
            // The client retries all requests but those with `acks=0`, so these are handled until the client has
            // seen the end of the responses, and closes.
            dismissed_until.get_or_insert(context.now() + DISMISSAL_MAX);
            responses.is_half_closed.set(true);
            responses.changed.wake_all();
        }
        let has_response = !matches!(&request.body, Body::Produce(produce) if produce.acks == 0);
        if (is_dismissed || has_given_up) && has_response {
            continue;
        }
        stages.receive_at(context.host.turn_time());
        workarounds.note(&request.body, peer);
        let below = match request.api {
            Api::Produce => in_flight_max,
            _ => 1,
        };
        responses
            .changed
            .wait(|| (responses.in_flight.get() < below || responses.closed.get()).then_some(()))
            .await;
        let api = request.api;
        if api == Api::Subscribe {
            // No push of the old subscription may follow the response.
            responses.end_subscription().await;
        }
        let slot = responses.reserve();
        match login.screen(service, &request, &peer.access).await {
            Step::PassOn => {}
            Step::Answer(reply) => {
                responses.pushes.allow_until(login.expires());
                responses.fill(&slot, reply);
                continue;
            }
            Step::End(reply, reason) => {
                responses.fill(&slot, reply);
                return refuse(peer, reason);
            }
        }
        if let Err(over) = peer.quotas.wait_for_turn(service, peer, &request).await {
            responses.fill(&slot, Reply::Close);
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, over));
        }
        if let Body::Produce(body) = &request.body {
            // Once it is admitted, a request that waits keeps others out of the window.
            produce::wait_for_moves(service, request.version, body).await;
        }
        let Some(admitted) = ticket.wait(service, peer, &request, elements).await else {
            has_given_up = true;
            responses.fill(&slot, Reply::Nothing);
            continue;
        };
        stages.admit_at(context.host.turn_time());
        let learns_leaders = matches!(request.api, Api::Produce | Api::Metadata);
        let (version, id, frame_len) = (request.version, request.correlation_id, request.frame_len);
        match request {
            Decoded {
                body: Body::Produce(body),
                ..
            } => {
                // Batches are checked one request at a time, so that their order is kept.
                let preparing = pin!(produce::prepare(service, version, peer, frame_len, body));
                let mut prepared = peer.quotas.timed(service, preparing).await;
                if workarounds.is_librdkafka() {
                    prepared.forgive_reused_sequences();
                }
                stages.check_at(context.host.turn_time());
                was_handled_here = false;
                let checked = bursts::Checked {
                    prepared,
                    id,
                    held: Some(held),
                    admitted,
                    stages,
                    slot,
                };
                bursts::submit(service, responses, peer.address, checked);
            }
            other => {
                peer.is_first_contact = first_metadata.is_none_or(|first| context.now() - first < FIRST_CONTACT);
                let handling = match api {
                    Api::Subscribe | Api::GrantCredit => pushes::handle(service, responses, other, held, peer),
                    _ => dispatch::start(service, other, held, peer, &mut watches, workarounds.is_librdkafka()),
                };
                let reply = peer.quotas.timed(service, handling).await;
                stages.finish_at(context.now(), service, api, peer.address);
                ticket.charge(&reply);
                responses.fill(&slot, reply);
            }
        }
        if learns_leaders {
            first_metadata.get_or_insert_with(|| context.now());
        }
    }
    Ok(())
}

/// The connection's sending task. It runs the subscription, too, and does so first: a push is
/// written in the poll that reads its records.
async fn send_responses(
    service: Rc<Service<impl NodePlatform>>,
    responses: Rc<Responses>,
    mut writer: Writer,
) -> io::Result<()> {
    let mut sending = pin!(async {
        let sent = send_in_order(&responses, &mut writer, &service.context.host).await;
        responses.end_subscription().await;
        sent
    });
    poll_fn(|cx| {
        responses.pushes.poll(cx);
        sending.as_mut().poll(cx)
    })
    .await
}

async fn send_in_order(responses: &Responses, writer: &mut Writer, host: &impl Host) -> io::Result<()> {
    loop {
        let next = responses
            .changed
            .wait(|| match responses.gather() {
                None => responses.is_all_sent().then_some(None),
                gathered => Some(gathered),
            })
            .await;
        let Some(gathered) = next else {
            writer.close().await;
            return Ok(());
        };
        let sent = Sent {
            bytes: gathered.len(),
            unread: gathered.unread,
        };
        let result = gathered.send(writer, responses, host).await;
        // Their memory is free in any case, though a request may keep the connection for longer.
        responses.sent(sent);
        if let Err(error) = result {
            responses.closed.set(true);
            responses.changed.wake_all();
            return Err(error);
        }
    }
}
