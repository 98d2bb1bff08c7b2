//! The driver of a client's state machine in the simulation: its connections and its clock.
//!
//! Bytes arrive in order, after some milliseconds and in pieces of any size. A connection that is cut
//! loses what is on its way, and the broker still handles what it has received. A killed broker's
//! connections end; those of a machine without power stay silent.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    io::{self, ErrorKind, IoSlice},
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use millrace_client::{
    Config, Transport,
    network::{Action, ConnectionId, Endpoint, Machine, Network},
};
use millrace_engine::disk::sim::SimRng;
use millrace_net::kafka::{envelope, messages::Body};

use crate::{
    cluster::{Cluster, Life, NODES},
    connection::{self, CLIENT_IP, Connection},
    startup::{FIRST_PORT, HOST},
};

/// What all clients share: the cluster, the time and chance.
pub(crate) struct Surroundings {
    pub(crate) cluster: Rc<Cluster>,
    pub(crate) now: Cell<Instant>,
    /// Connections are cut, and clients do what is unusual.
    pub(crate) has_faults: Cell<bool>,
    /// Connections that were cut.
    pub(crate) cuts: Cell<usize>,
    /// No connection can be made, and those that are open break.
    pub(crate) is_unreachable: Cell<bool>,
    pub(crate) proxy: Cell<Proxy>,
    /// Added to the time of every response.
    pub(crate) round_trip: Cell<Duration>,
    /// Bytes that clients and brokers have sent.
    pub(crate) traffic: Cell<usize>,
    rng: RefCell<SimRng>,
}

/// Changes what passes between clients and brokers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Proxy {
    pub(crate) requests: Option<fn(&mut Body)>,
    /// Gets the bytes of responses as a broker has written them.
    pub(crate) responses: Option<fn(&mut [u8])>,
}

/// The bootstrap addresses of any simulated cluster.
pub(crate) fn addresses() -> String {
    Vec::from_iter((0..NODES).map(|node| format!("{HOST}:{}", FIRST_PORT + node))).join(",")
}

impl Surroundings {
    pub(crate) fn new(seed: u64, cluster: &Rc<Cluster>) -> Rc<Self> {
        Rc::new(Self {
            cluster: Rc::clone(cluster),
            now: Cell::new(Instant::now()),
            has_faults: Cell::new(true),
            cuts: Cell::new(0),
            is_unreachable: Cell::new(false),
            proxy: Cell::default(),
            round_trip: Cell::default(),
            traffic: Cell::new(0),
            rng: RefCell::new(SimRng::new(seed)),
        })
    }

    pub(crate) fn below(&self, n: u64) -> u64 {
        self.rng.borrow_mut().below(n)
    }

    pub(crate) fn one_in(&self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// As [`one_in`](Self::one_in) while there are faults, and false afterwards.
    pub(crate) fn strikes(&self, n: u64) -> bool {
        self.has_faults.get() && self.one_in(n)
    }

    /// The network of a new client, with timeouts that fit the brokers'.
    pub(crate) fn network(&self) -> Network {
        let config = Config::new(addresses()).transport(Transport::Tcp);
        self.network_with(config.request_timeout(Duration::from_millis(500)))
    }

    /// As [`network`](Self::network), with the request timeout of `config`.
    pub(crate) fn network_with(&self, config: Config) -> Network {
        let config = config
            .connect_timeout(Duration::from_millis(200))
            .retry_backoff(Duration::from_millis(5), Duration::from_millis(50));
        Network::new(&config, self.now.get(), self.below(u64::MAX)).expect("a valid configuration")
    }
}

struct Socket {
    connection: Connection,
    /// Sent by the broker, each with the end of its round trip.
    delayed: VecDeque<(Instant, BytesMut)>,
    /// Sent by the broker, and not yet at the client.
    inbound: BytesMut,
    /// The start of a request, whose rest the proxy waits for.
    outbound: BytesMut,
}

/// A state machine with its connections. Dropping it is the death of its process.
pub(crate) struct Driven<M> {
    pub(crate) machine: M,
    around: Rc<Surroundings>,
    sockets: BTreeMap<ConnectionId, Socket>,
}

impl<M: Machine> Driven<M> {
    pub(crate) fn new(around: &Rc<Surroundings>, machine: M) -> Self {
        Self {
            machine,
            around: Rc::clone(around),
            sockets: BTreeMap::new(),
        }
    }

    /// A millisecond.
    pub(crate) fn step(&mut self) {
        let (around, network) = (&self.around, self.machine.network());
        network.set_time(around.now.get());
        self.sockets.retain(|id, socket| {
            let moved = socket.transfer(around, *id, network);
            moved.map_err(|kind| network.failed(*id, io::Error::from(kind))).is_ok()
        });
        self.machine.step(self.around.now.get());
        while let Some(action) = self.machine.network().next_action() {
            match action {
                Action::Connect {
                    connection,
                    endpoint: Endpoint::Tcp(address),
                } => self.connect(connection, &address),
                Action::Close { connection } => drop(self.sockets.remove(&connection)),
                _ => unreachable!("there are no local sockets and no logins"),
            }
        }
    }

    fn connect(&mut self, id: ConnectionId, address: &str) {
        let port = address
            .rsplit_once(':')
            .and_then(|(_, port)| port.parse::<usize>().ok());
        let (node, network) = (
            port.expect("an address with a port") - FIRST_PORT,
            self.machine.network(),
        );
        if self.around.is_unreachable.get() {
            return;
        }
        let connection = match Connection::open(&self.around.cluster, node, CLIENT_IP) {
            Some(connection) => connection,
            None if matches!(self.around.cluster.life(node), Life::Off) => return,
            None => return network.failed(id, ErrorKind::ConnectionRefused.into()),
        };
        let socket = Socket {
            connection,
            delayed: VecDeque::new(),
            inbound: BytesMut::new(),
            outbound: BytesMut::new(),
        };
        self.sockets.insert(id, socket);
        network.connected(id);
    }
}

impl Socket {
    fn write(&mut self, proxy: Proxy, bytes: &[u8]) {
        let Some(change) = proxy.requests else {
            return self.connection.write(bytes);
        };
        self.outbound.extend_from_slice(bytes);
        while let Some(frame) = connection::take_frame(&mut self.outbound) {
            let mut request = envelope::check(frame)
                .and_then(envelope::Checked::decode)
                .expect("a request");
            change(&mut request.body);
            self.connection
                .write(&request.encode().expect("it has the same fields"));
        }
    }

    /// Moves some bytes in both directions.
    fn transfer(&mut self, around: &Surroundings, id: ConnectionId, network: &mut Network) -> Result<(), ErrorKind> {
        let has_unsent = network.has_unsent(id);
        if around.is_unreachable.get() {
            return Err(ErrorKind::ConnectionReset);
        }
        let mut arrived = self.connection.read();
        around.proxy.get().responses.inspect(|change| change(&mut arrived));
        around.traffic.update(|bytes| bytes + arrived.len());
        if !arrived.is_empty() {
            self.delayed
                .push_back((around.now.get() + around.round_trip.get(), arrived));
        }
        while let Some((_, bytes)) = self.delayed.pop_front_if(|(due, _)| *due <= around.now.get()) {
            self.inbound.unsplit(bytes);
        }
        // A response that is lost is what makes a client send a request twice.
        let is_busy = has_unsent || !self.inbound.is_empty();
        if around.strikes(if is_busy { 150 } else { 3_000 }) {
            around.cuts.update(|n| n + 1);
            return Err(ErrorKind::ConnectionReset);
        }
        let some = |len: usize| match around.below(4) {
            0 => 0,
            1 => around.below(len as u64 + 1) as usize,
            _ => len,
        };
        if has_unsent {
            let mut slices = [IoSlice::new(&[]); 16];
            let count = network.unsent(id, &mut slices);
            let unsent: Vec<&[u8]> = slices[..count].iter().map(|slice| &**slice).collect();
            let unsent = unsent.concat();
            let taken = some(unsent.len());
            self.write(around.proxy.get(), &unsent[..taken]);
            network.sent(id, taken);
            around.traffic.update(|bytes| bytes + taken);
        }
        if !self.inbound.is_empty() {
            network.receive(id, &self.inbound.split_to(some(self.inbound.len())));
        } else if self.delayed.is_empty()
            && self.connection.is_closed()
            && !matches!(around.cluster.life(self.connection.node), Life::Off)
        {
            return Err(ErrorKind::UnexpectedEof);
        }
        Ok(())
    }
}
