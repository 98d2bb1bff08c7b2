//! A client's connection. Responses are sent in the order of the requests.
//!
//! Produce requests of a connection are handled concurrently: they are appended in order, and wait
//! for the disk together, in `bursts`. Any other request waits until those before it have their
//! responses, as in a Kafka broker.
//!
//! `requests` reads and admits requests, and `responses` sends their responses.
//! [`login`] handles SASL, `pushes` the connection's subscription, [`dispatch`] calls the handler
//! of every other request, and [`slow_requests`] logs where their time went. `local` begins a
//! connection over a local socket, `watches` outlive fetches, and `workarounds` avoids two bugs of
//! librdkafka. `slow_readers` get copies of their records.
//!
//! Invariant: a response is never sent partly encoded. If its API version cannot express it, the
//! broker logs that and closes the connection.

mod bursts;
pub(crate) mod dispatch;
pub(crate) mod local;
pub mod login;
mod pushes;
mod request_topics;
mod requests;
mod responses;
mod slow_readers;
pub(crate) mod slow_requests;
mod watches;
mod workarounds;

use std::{
    cell::Cell, future::poll_fn, io, net::SocketAddr, os::fd::AsFd, rc::Rc, sync::Arc, task::Poll, time::Duration,
};

use futures_lite::{AsyncRead, AsyncWrite};
use millrace_engine::host::Host;
use millrace_net::{
    listener::{self, FrameReader, Incoming, Writer},
    tls::{self, TlsSession},
};
use millrace_runtime::net::TcpStream;

use self::{
    requests::RequestReader,
    responses::{Responses, send_responses},
};
pub use super::service::Peer;
use super::{
    auth::{
        authorizer::{ANONYMOUS, Access},
        certificate::UsedCertificate,
        security::Security,
    },
    limits::{connection_counts::RefusalReason, response_memory::ConnectionUnread},
    service::{
        Service,
        meter::Meter,
        quotas::{self, ClientQuotas},
    },
    share,
};
use crate::{
    hangups::{Hangup, HangupGuard},
    node::services::NodePlatform,
};

/// Time for a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Where a client has connected.
#[derive(Clone, Copy, Debug)]
pub struct Entrance {
    /// Number of the listener.
    pub listener: usize,
    /// It is this core's own port (`core.endpoints`).
    pub to_core: bool,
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
    let identify = async {
        let session = encrypt(service, security, &mut stream, &watch.hangup).await?;
        let peer = new_peer(access_of(security, session.as_ref(), address)?, address, at);
        let chain = session.as_ref().map(TlsSession::client_chain);
        if let Some(certificate) = chain.and_then(UsedCertificate::of) {
            let watched = service.watch_certificate(&peer, certificate).await;
            watched.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
        Ok((peer, session))
    };
    let (peer, session) = identify.await.inspect_err(|error| {
        if !is_hang_up(error) {
            service.clients.connections.note_refused(RefusalReason::Tls);
        }
    })?;
    let (reader, writer) = listener::split(stream, session, frame_limit);
    converse(service, reader, writer, peer, Some(watch)).await
}

/// As [`serve`], for a connection without a socket or TLS. `hung_up` ends when the client has
/// closed the connection, even if some of its bytes are unread.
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
    let access = Rc::new(access);
    let meter = Rc::new(Meter::new(address, Rc::clone(&access)));
    Peer {
        address,
        to_core: at.to_core,
        listener: at.listener,
        is_local: false,
        is_first_contact: true,
        hangup: Arc::default(),
        access,
        quotas: Rc::new(ClientQuotas::new(Rc::clone(&meter))),
        meter,
        held_back: Arc::default(),
    }
}

/// Reads requests and sends responses until either side closes the connection.
async fn converse(
    service: &Rc<Service<impl NodePlatform>>,
    mut reader: FrameReader<Incoming>,
    writer: Writer,
    mut peer: Peer,
    watch: Option<HangupGuard>,
) -> io::Result<()> {
    service
        .connections
        .add(service.context.now(), peer.address, reader.traffic());
    if let Some(watch) = &watch {
        peer.hangup = Arc::clone(&watch.hangup);
    }
    let unread = ConnectionUnread::new(&service.unread, reader.traffic());
    let responses = Rc::new(Responses::new(unread, Rc::clone(&peer.meter)));
    let ((has_sent, sent), sending) = (
        flume::bounded(1),
        send_responses(Rc::clone(service), Rc::clone(&responses), writer),
    );
    service
        .context
        .host
        .spawn(async move { _ = has_sent.send(sending.await) });
    let result = RequestReader::new(service, &mut reader, &responses, &mut peer)
        .run()
        .await;
    share::close_sessions(service, &peer).await;
    responses.end_subscription().await;
    responses.closed.set(true);
    responses.changed.wake_all();
    // The sending task is dropped unfinished only when the shard stops.
    let sent = sent.recv_async().await.unwrap_or(Ok(()));
    result.and(sent)
}
