//! A UDP port of one shard, and connections to and from other nodes on it.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, hash_map::Entry},
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    rc::Rc,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use quinn::{
    AckFrequencyConfig, ConnectionError, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig,
    TransportErrorCode, VarInt, congestion::CubicConfig, rustls::pki_types::CertificateDer,
};
use socket2::{Domain, Protocol, Type};
use thiserror::Error;

use super::{
    mtu::{self, MTU_MAX},
    runtime::ShardRuntime,
    send_buffer,
    silence::{self, Expectation, Silence},
    socket::Socket,
    stream::{FrameReceiver, FrameSender},
    tls::{self, Credentials},
};

/// Bytes of datagrams that the kernel is asked to hold for a socket, each way.
pub const SOCKET_BUFFER: usize = 4 << 20;
/// Pause between the keep-alives of a lasting connection. Linux's firewall forgets a flow of UDP after 120 s.
const LASTING_KEEP_ALIVE: Duration = Duration::from_secs(60);
/// Silence after which either side forgets a lasting connection.
const LASTING_IDLE: Duration = Duration::from_secs(180);
/// Time without data after which a connection leaves its share of the budget to the others.
const SHARE_KEPT: Duration = Duration::from_secs(30);
/// Bytes that a peer may send on one stream before we have taken them.
const STREAM_WINDOW: u32 = 8 << 20;
/// Bytes that a peer may send on a connection before we have taken them.
const CONNECTION_WINDOW: u32 = 32 << 20;
/// The same at least, where connections share a budget. They begin with this window, because a granted one cannot be
/// taken back.
const CONNECTION_WINDOW_MIN: u32 = 512 << 10;
/// Packets after which a peer sends an acknowledgement by itself. Before, it goes with what the peer
/// sends anyway, such as the answer of a follower.
const ACKED_AT_ONCE: u32 = 4;
/// Longest time for which a peer may hold an acknowledgement back. A lost packet that no other follows is sent
/// again only after this time and a round trip, and QUIC's default is 25 ms (RFC 9002, 6.2.1).
const ACK_DELAY_MAX: Duration = Duration::from_millis(2);
/// Streams that a peer may have open at once.
const STREAMS_MAX: u32 = 256;
/// Handshakes that wait to be accepted; further ones are refused.
const INCOMING_MAX: usize = 256;
/// Handshakes at once; further ones are refused.
const HANDSHAKES_MAX: usize = 128;
/// The same from one address: it must not keep out all others.
const HANDSHAKES_PER_ADDRESS_MAX: usize = 64;
/// So many at once may come from addresses that have not shown yet that they get our answers (RFC
/// 9000, 8.1.2).
const UNPROVEN_MAX: usize = 32;

/// Why there is no connection.
#[derive(Debug, Error)]
pub enum LinkError {
    /// The address.
    #[error("{address} cannot be reached: {reason}")]
    Connect {
        /// The address that was tried.
        address: SocketAddr,
        /// The error of the operating system or of QUIC.
        reason: String,
    },
    /// Who wanted a connection has left or fallen silent before the handshake was done.
    #[error("{address} gave its connection up: {reason}")]
    GaveUp {
        /// The address that did not answer.
        address: SocketAddr,
        /// What was seen of it.
        reason: String,
    },
    /// It was there, and is lost.
    #[error("the connection is lost: {0}")]
    Lost(String),
    /// The peer will not accept this side any more.
    #[error("{0}")]
    Excluded(String),
    /// The peer sent something that cannot be.
    #[error("the peer sent {0}")]
    Garbage(String),
}

/// Why a handshake failed. For the commonest fault of a new cluster, nodes with different CAs, QUIC
/// only has the name of an error.
fn handshake_failure(error: &ConnectionError) -> String {
    let text = error.to_string();
    let of_another_ca = ["BadSignature", "UnknownIssuer"].iter().any(|e| text.ends_with(e));
    match error {
        _ if !of_another_ca => text,
        ConnectionError::ConnectionClosed(_) => {
            "the peer trusts another CA than the one that issued this node's certificate: give all nodes the same \
             cluster.tls.ca"
                .to_owned()
        }
        _ => "another CA than cluster.tls.ca issued the peer's certificate: give all nodes certificates of one CA"
            .to_owned(),
    }
}

impl From<ConnectionError> for LinkError {
    fn from(error: ConnectionError) -> Self {
        Self::Lost(error.to_string())
    }
}

/// Binds a UDP port for an endpoint.
///
/// # Errors
/// What the system says, for example that the port is in use.
pub fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // More than the host allows is cut by the kernel.
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER);
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// The settings of either side. The shorter of their `idle` timeouts applies to both (RFC 9000, 10.1).
fn transport(peer: SocketAddr, idle: Duration) -> TransportConfig {
    let mut transport = TransportConfig::default();
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(ACKED_AT_ONCE))
        .max_ack_delay(Some(ACK_DELAY_MAX))
        .reordering_threshold(VarInt::from_u32(1));
    let mut congestion = CubicConfig::default();
    congestion.initial_window(10 * u64::from(MTU_MAX));
    transport
        .max_idle_timeout(Some(IdleTimeout::try_from(idle).expect("seconds fit")))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW))
        .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(congestion))
        .mtu_discovery_config(Some(mtu::search_for(peer)));
    transport
}

/// One shard's port. Lives on the executor that made it.
pub struct Endpoint {
    quinn: quinn::Endpoint,
    trust: Rc<Trust>,
    handshakes: Rc<Handshakes>,
    budget: Option<Rc<Budget>>,
}

/// An endpoint's credentials and connections.
///
/// Invariant: these credentials have accepted the peer of each open connection.
struct Trust {
    credentials: RefCell<Credentials>,
    connections: RefCell<Vec<Weak<WatchedConnection>>>,
}

impl Trust {
    /// Adds a connection whose handshake has used the credentials `used`, which may have been replaced meanwhile.
    fn add(&self, connection: &Connection, used: &Credentials) {
        let credentials = self.credentials.borrow();
        if !credentials.is_same(used) {
            connection.close_unless_trusted(&credentials);
        }
        let mut connections = self.connections.borrow_mut();
        if connections.len() == connections.capacity() {
            connections.retain(|connection| connection.strong_count() > 0);
        }
        connections.push(Arc::downgrade(&connection.0));
    }

    fn replace(&self, credentials: &Credentials) {
        self.credentials.replace(credentials.clone());
        for connection in self.connections.borrow().iter().filter_map(Weak::upgrade) {
            Connection(connection).close_unless_trusted(credentials);
        }
    }
}

/// The unread bytes that the accepted connections of an endpoint may hold together.
struct Budget {
    bytes: u64,
    connections: Cell<u64>,
}

impl Budget {
    /// Gives a connection an equal share as its window while it carries data, until the connection ends.
    async fn share_with(self: Rc<Self>, connection: Weak<WatchedConnection>) {
        self.connections.update(|count| count + 1);
        let mut has_share = true;
        let mut frames = 0;
        let mut unused = Duration::ZERO;
        loop {
            millrace_runtime::sleep(silence::LOOK).await;
            let Some(connection) = connection.upgrade() else { break };
            let before = std::mem::replace(&mut frames, connection.quinn.stats().frame_rx.stream);
            unused = if frames == before {
                unused + silence::LOOK
            } else {
                Duration::ZERO
            };
            let had_share = std::mem::replace(&mut has_share, unused < SHARE_KEPT);
            self.connections
                .update(|count| count + u64::from(has_share) - u64::from(had_share));
            let share = if has_share {
                self.bytes / self.connections.get()
            } else {
                0
            };
            let window = u32::try_from(share)
                .unwrap_or(u32::MAX)
                .clamp(CONNECTION_WINDOW_MIN, CONNECTION_WINDOW);
            connection.quinn.set_receive_window(window.into());
        }
        self.connections.update(|count| count - u64::from(has_share));
    }
}

/// The settings of the port. Each connection gets its transport settings when it is accepted.
fn listening(credentials: &Credentials) -> ServerConfig {
    let mut server = credentials.server.clone();
    server.max_incoming(INCOMING_MAX);
    server
}

impl Endpoint {
    /// Takes a bound port to this thread's executor. The connections that peers open hold about
    /// `unread_bytes` together.
    ///
    /// # Errors
    /// [`LinkError::Connect`] if the system refuses.
    pub fn new(socket: UdpSocket, credentials: &Credentials, unread_bytes: Option<u64>) -> Result<Self, LinkError> {
        let budget = unread_bytes.map(|bytes| Budget {
            bytes,
            connections: Cell::new(0),
        });
        let server = listening(credentials);
        let address = socket.local_addr().unwrap_or_else(|_| ([0, 0, 0, 0], 0).into());
        let failed = |reason: String| LinkError::Connect { address, reason };
        let mut config = EndpointConfig::default();
        config
            .max_udp_payload_size(MTU_MAX)
            .map_err(|e| failed(e.to_string()))?;
        let socket = Socket::new(socket, MTU_MAX).map_err(|e| failed(e.to_string()))?;
        let runtime = Arc::new(ShardRuntime(socket.clone()));
        let endpoint = quinn::Endpoint::new_with_abstract_socket(config, Some(server), Arc::new(socket), runtime)
            .map_err(|e| failed(e.to_string()))?;
        Ok(Self {
            quinn: endpoint,
            trust: Rc::new(Trust {
                credentials: RefCell::new(credentials.clone()),
                connections: RefCell::default(),
            }),
            handshakes: Rc::default(),
            budget: budget.map(Rc::new),
        })
    }

    /// Whether it can connect to IPv6 addresses: its own is one.
    #[must_use]
    pub fn reaches_ipv6(&self) -> bool {
        self.quinn.local_addr().is_ok_and(|address| address.is_ipv6())
    }

    /// Uses other credentials, and closes the connections of peers whose certificates they refuse.
    pub fn set_credentials(&self, credentials: &Credentials) {
        self.quinn.set_server_config(Some(listening(credentials)));
        self.trust.replace(credentials);
    }

    /// Connects to a node; its certificate must be made out to it.
    ///
    /// # Errors
    /// [`LinkError`].
    pub async fn connect(&self, address: SocketAddr, node: i32) -> Result<Connection, LinkError> {
        let mut transport = transport(address, silence::LIMIT);
        transport.keep_alive_interval(Some(silence::LOOK));
        self.connect_with(address, node, transport, Expectation::KeepAlives)
            .await
    }

    /// As [`connect`](Self::connect), for a connection that is nearly silent while it carries nothing. It finds that
    /// its peer is gone only after it has sent something. The peer must [allow](Connection::allow_silence) that.
    ///
    /// # Errors
    /// [`LinkError`].
    pub async fn connect_lasting(&self, address: SocketAddr, node: i32) -> Result<Connection, LinkError> {
        let mut transport = transport(address, LASTING_IDLE);
        transport.keep_alive_interval(Some(LASTING_KEEP_ALIVE));
        self.connect_with(address, node, transport, Expectation::Acknowledgements)
            .await
    }

    async fn connect_with(
        &self,
        address: SocketAddr,
        node: i32,
        transport: TransportConfig,
        expectation: Expectation,
    ) -> Result<Connection, LinkError> {
        let failed = |reason: String| LinkError::Connect { address, reason };
        let credentials = self.trust.credentials.borrow().clone();
        let mut client = credentials.client.clone();
        client.transport_config(Arc::new(transport));
        let connecting = self
            .quinn
            .connect_with(client, address, &tls::node_name(node))
            .map_err(|e| failed(e.to_string()))?;
        let connection = connecting.await.map_err(|e| failed(handshake_failure(&e)))?;
        let connection = Connection::watched(connection, expectation);
        self.trust.add(&connection, &credentials);
        Ok(connection)
    }

    /// The next handshake; `None` once the endpoint is closed. It goes on while it is awaited: to
    /// be done beside others, since who began it may be silent from now on.
    pub async fn accept(&self) -> Option<Handshake> {
        loop {
            let incoming = self.quinn.accept().await?;
            let address = incoming.remote_address().ip();
            let (running, of_address) = self.handshakes.count(address);
            if running >= HANDSHAKES_MAX || of_address >= HANDSHAKES_PER_ADDRESS_MAX {
                incoming.refuse();
            } else if running >= UNPROVEN_MAX && incoming.may_retry() {
                incoming.retry().expect("it may be asked to");
            } else {
                return Some(Handshake {
                    incoming,
                    trust: Rc::clone(&self.trust),
                    budget: self.budget.clone(),
                    _counted: Counted::new(&self.handshakes, address),
                });
            }
        }
    }

    /// Closes all connections and waits until the peers were told.
    pub async fn close(&self) {
        self.quinn.close(VarInt::from_u32(0), b"stopping");
        self.quinn.wait_idle().await;
    }
}

/// Handshakes under way, by address.
#[derive(Default)]
struct Handshakes(RefCell<HashMap<IpAddr, usize>>);

impl Handshakes {
    /// All of them, and those of one address.
    fn count(&self, address: IpAddr) -> (usize, usize) {
        let all = self.0.borrow();
        (all.values().sum(), all.get(&address).copied().unwrap_or(0))
    }
}

/// One of the handshakes at once, as long as it is there.
struct Counted {
    among: Rc<Handshakes>,
    address: IpAddr,
}

impl Counted {
    fn new(among: &Rc<Handshakes>, address: IpAddr) -> Self {
        *among.0.borrow_mut().entry(address).or_default() += 1;
        Self {
            among: Rc::clone(among),
            address,
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut all = self.among.0.borrow_mut();
        if let Entry::Occupied(mut count) = all.entry(self.address) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Somebody who wants a connection.
pub struct Handshake {
    incoming: quinn::Incoming,
    trust: Rc<Trust>,
    budget: Option<Rc<Budget>>,
    _counted: Counted,
}

impl Handshake {
    /// The connection, once both have shown their certificates.
    ///
    /// # Errors
    /// [`LinkError::GaveUp`] if the other did, [`LinkError::Connect`] if a certificate does not
    /// hold, or what came is no handshake.
    pub async fn finish(self) -> Result<Connection, LinkError> {
        let address = self.incoming.remote_address();
        // The side that connects sends the keep-alives.
        let mut transport = transport(address, LASTING_IDLE);
        if self.budget.is_some() {
            transport.receive_window(CONNECTION_WINDOW_MIN.into());
        }
        let credentials = self.trust.credentials.borrow().clone();
        let mut server = listening(&credentials);
        server.transport_config(Arc::new(transport));
        let done = match self.incoming.accept_with(Arc::new(server)) {
            Ok(connecting) => connecting.await,
            Err(error) => Err(error),
        };
        let connection = done.map_err(|error| {
            let reason = handshake_failure(&error);
            match error {
                ConnectionError::TimedOut => LinkError::GaveUp { address, reason },
                // What is closed by its owner before the handshake is done says so by this code
                // (RFC 9000, 10.2.3).
                ConnectionError::ConnectionClosed(close)
                    if close.error_code == TransportErrorCode::APPLICATION_ERROR =>
                {
                    LinkError::GaveUp { address, reason }
                }
                _ => LinkError::Connect { address, reason },
            }
        })?;
        let connection = Connection::watched(connection, Expectation::KeepAlives);
        self.trust.add(&connection, &credentials);
        if let Some(budget) = self.budget {
            millrace_runtime::spawn(budget.share_with(Arc::downgrade(&connection.0))).detach();
        }
        Ok(connection)
    }
}

/// What a connection knows of the network path to its peer (RFC 9002).
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct PathStats {
    /// Smoothed round-trip time.
    pub rtt: Duration,
    /// Bytes that may be on their way at once.
    pub congestion_window: u64,
    /// Packets sent.
    pub sent_packets: u64,
    /// Packets sent that were lost.
    pub lost_packets: u64,
}

/// A connection to another node's shard; clones are the same connection.
#[derive(Clone)]
pub struct Connection(Arc<WatchedConnection>);

struct WatchedConnection {
    quinn: quinn::Connection,
    /// See [`Connection::allow_silence`].
    may_be_silent: AtomicBool,
}

async fn close_when_silent(connection: Weak<WatchedConnection>, expectation: Expectation) {
    let mut silence = Silence::new(expectation);
    let began = Instant::now();
    loop {
        millrace_runtime::sleep(silence::LOOK).await;
        let Some(connection) = connection
            .upgrade()
            .filter(|c| !c.may_be_silent.load(Ordering::Relaxed))
        else {
            return;
        };
        let stats = connection.quinn.stats();
        // The peer acknowledges each of these frames, and quinn sends further ones until it does (RFC 9002, 6.2.4).
        let sent = stats.frame_tx.stream + stats.frame_tx.ping + stats.frame_tx.immediate_ack;
        let now_ms = i64::try_from(began.elapsed().as_millis()).expect("milliseconds fit");
        if silence.is_too_long(sent, stats.udp_rx.datagrams, now_ms) {
            return Connection(connection).close("nothing has arrived for too long");
        }
    }
}

impl Connection {
    fn watched(quinn: quinn::Connection, expectation: Expectation) -> Self {
        let may_be_silent = AtomicBool::new(false);
        let connection = Arc::new(WatchedConnection { quinn, may_be_silent });
        millrace_runtime::spawn(close_when_silent(Arc::downgrade(&connection), expectation)).detach();
        Self(connection)
    }

    /// Keeps an accepted connection open through minutes of silence, as a [lasting](Endpoint::connect_lasting) one
    /// needs.
    pub fn allow_silence(&self) {
        self.0.may_be_silent.store(true, Ordering::Relaxed);
    }

    /// Whether the peer's certificate is made out to a node.
    #[must_use]
    pub fn is_node(&self, node: i32) -> bool {
        tls::names_node(&self.chain(), node)
    }

    /// The peer's certificates, its own first.
    fn chain(&self) -> Vec<CertificateDer<'static>> {
        let identity = self.0.quinn.peer_identity();
        let chain = identity.and_then(|i| i.downcast::<Vec<CertificateDer<'static>>>().ok());
        chain.map(|chain| *chain).unwrap_or_default()
    }

    fn close_unless_trusted(&self, credentials: &Credentials) {
        if let Err(error) = credentials.verify(&self.chain()) {
            tracing::warn!(peer = %self.address(), %error, "closed the connection of a node that is no longer trusted");
            self.close(&error.to_string());
        }
    }

    /// The peer's address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.quinn.remote_address()
    }

    /// The state of the network path.
    #[must_use]
    pub fn path(&self) -> PathStats {
        let path = self.0.quinn.stats().path;
        PathStats {
            rtt: path.rtt,
            congestion_window: path.cwnd,
            sent_packets: path.sent_packets,
            lost_packets: path.lost_packets,
        }
    }

    /// Makes senders wait once the connection has more unsent bytes than its path now carries in a moment. Returns that
    /// number of bytes.
    #[must_use]
    pub fn fit_send_buffer(&self) -> usize {
        let path = self.0.quinn.stats().path;
        let unsent = send_buffer::bytes(path.cwnd, path.rtt).min(CONNECTION_WINDOW.into());
        // This window counts the bytes in flight, too.
        let window = path.cwnd.saturating_add(unsent).min(CONNECTION_WINDOW.into());
        self.0.quinn.set_send_window(window);
        usize::try_from(unsent).expect("the connection's window fits")
    }

    /// Opens a stream of frames both ways. The peer sees it with the first frame.
    ///
    /// # Errors
    /// [`LinkError::Lost`].
    pub async fn open(&self, frame_max: usize) -> Result<(FrameSender, FrameReceiver), LinkError> {
        let (send, receive) = self.0.quinn.open_bi().await?;
        Ok((FrameSender::new(send), FrameReceiver::new(receive, frame_max)))
    }

    /// The next stream that the peer opens.
    ///
    /// # Errors
    /// [`LinkError::Lost`].
    pub async fn accept(&self, frame_max: usize) -> Result<(FrameSender, FrameReceiver), LinkError> {
        let (send, receive) = self.0.quinn.accept_bi().await?;
        Ok((FrameSender::new(send), FrameReceiver::new(receive, frame_max)))
    }

    /// Ends the connection and tells the peer why.
    pub fn close(&self, reason: &str) {
        self.0.quinn.close(VarInt::from_u32(1), reason.as_bytes());
    }
}
