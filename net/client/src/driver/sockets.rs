//! Carries out a network's actions and moves its bytes. Nothing here blocks or decides.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    sync::Arc,
};

use super::{
    errands::{ErrandResult, Errands},
    link::{Link, SLICES_MAX, Socket, no_address},
    local::{Unproven, Verified},
    poller::{Bell, EventFlags, Poller},
};
use crate::{
    config::Transport,
    network::{Action, ConnectionId, Endpoint, LocalOffer, Network},
};

/// Reads of one connection in one round, so that a busy one cannot hold the lock for long.
const READS_MAX: usize = 8;
/// Up to this many sockets are read without asking epoll. For more, asking epoll first is cheaper.
const BLIND_READS_MAX: usize = 2;

/// A connection that is being set up.
struct Dial {
    id: ConnectionId,
    /// `HOST:PORT`.
    address: String,
    /// The host's addresses that have not been tried.
    untried: Vec<SocketAddr>,
    /// `None` while the name is being resolved.
    socket: Option<Socket>,
}

struct Open {
    id: ConnectionId,
    link: Box<dyn Link>,
    /// The socket is full, and epoll watches for room.
    is_blocked: bool,
}

pub(super) struct Sockets {
    poller: Arc<Poller>,
    errands: Errands,
    dials: Vec<Dial>,
    open: Vec<Open>,
    /// Each is to replace an open connection's socket, and has the same token in the epoll set.
    unproven: Vec<Unproven>,
    /// Dials that timed out. Each makes the next one start with another of a host's addresses.
    abandoned_dials: usize,
}

impl Sockets {
    pub(super) fn new(poller: Arc<Poller>, bell: Arc<Bell>) -> Self {
        Self {
            poller,
            errands: Errands::new(bell),
            dials: Vec::new(),
            open: Vec::new(),
            unproven: Vec::new(),
            abandoned_dials: 0,
        }
    }

    /// Carries out all actions and writes what can be written. Returns whether the network was told
    /// anything.
    pub(super) fn flush(&mut self, network: &mut Network) -> bool {
        let mut is_told = false;
        while let Some(action) = network.next_action() {
            let (connection, outcome) = match action {
                Action::Connect { connection, endpoint } => (connection, self.dial(connection, endpoint)),
                Action::Secret { connection } => {
                    let Some(address) = network.address_of(connection) else {
                        continue;
                    };
                    let security = Arc::clone(&network.config().security);
                    (connection, self.errands.open_login(connection, security, address))
                }
                Action::GoLocal { connection, offer } => {
                    if self.dial_local(connection, &offer).is_err() {
                        network.went_local(connection, Transport::Tcp);
                        is_told = true;
                    }
                    continue;
                }
                Action::StayOnTcp { connection } => {
                    self.close_unproven(connection);
                    continue;
                }
                Action::Close { connection } => {
                    self.close(connection);
                    continue;
                }
            };
            is_told |= report(network, connection, outcome.map(|()| false));
        }
        for open in self.open.iter_mut().filter(|open| !open.is_blocked) {
            let outcome = open.write(network, &self.poller);
            is_told |= report(network, open.id, outcome);
        }
        is_told
    }

    fn dial(&mut self, id: ConnectionId, endpoint: Endpoint) -> io::Result<()> {
        let Endpoint::Tcp(address) = endpoint;
        let mut dial = Dial {
            id,
            untried: address.parse().into_iter().collect(),
            address,
            socket: None,
        };
        match dial.untried.is_empty() {
            true => self.errands.resolve(id, dial.address.clone())?,
            false => dial.try_next(&self.poller, None)?,
        }
        self.dials.push(dial);
        Ok(())
    }

    fn dial_local(&mut self, id: ConnectionId, offer: &LocalOffer) -> io::Result<()> {
        let unproven = Unproven::connect(id, offer)?;
        self.poller.add(unproven.fd(), id.0, EventFlags::IN)?;
        self.unproven.push(unproven);
        Ok(())
    }

    /// Takes a local socket's response, if it has come. Returns the transport from now on.
    fn finish_dial_local(&mut self, id: ConnectionId) -> Option<Transport> {
        let index = self.unproven.iter().position(|unproven| unproven.id == id)?;
        let open = self.open.iter_mut().find(|open| open.id == id)?;
        match self.unproven.swap_remove(index).verify() {
            Verified::Pending(unproven) => {
                self.unproven.push(unproven);
                None
            }
            Verified::Proven(link, transport) => {
                self.poller.remove(std::mem::replace(&mut open.link, link).fd());
                Some(transport)
            }
            Verified::Failed(socket) => {
                self.poller.remove(socket.fd());
                Some(Transport::Tcp)
            }
        }
    }

    fn close_unproven(&mut self, id: ConnectionId) {
        for unproven in self.unproven.extract_if(.., |unproven| unproven.id == id) {
            self.poller.remove(unproven.fd());
        }
    }

    fn close(&mut self, id: ConnectionId) {
        self.close_unproven(id);
        for open in self.open.extract_if(.., |open| open.id == id) {
            self.poller.remove(open.link.fd());
        }
        for socket in self
            .dials
            .extract_if(.., |dial| dial.id == id)
            .filter_map(|dial| dial.socket)
        {
            self.poller.remove(socket.fd());
            self.abandoned_dials += 1;
        }
    }

    /// Takes the outcomes of errands, after the bell has rung. Returns whether there were any.
    pub(super) fn collect_errands(&mut self, network: &mut Network) -> bool {
        let mut has_any = false;
        while let Some((id, outcome)) = self.errands.next_outcome() {
            has_any = true;
            match (outcome, self.dials.iter_mut().find(|dial| dial.id == id)) {
                (ErrandResult::Login(opening), _) => network.open_login(id, opening),
                (ErrandResult::Addresses(_), None) => {}
                (ErrandResult::Addresses(Err(error)), Some(_)) => network.failed(id, error),
                (ErrandResult::Addresses(Ok(mut addresses)), Some(dial)) => {
                    let first = self.abandoned_dials.checked_rem(addresses.len()).unwrap_or(0);
                    addresses.rotate_left(first);
                    dial.untried = addresses;
                    report(network, id, dial.try_next(&self.poller, None).map(|()| false));
                }
            }
        }
        has_any
    }

    /// Handles epoll's event for a connection. Returns whether the network was told anything.
    pub(super) fn handle(&mut self, network: &mut Network, id: ConnectionId, flags: EventFlags) -> bool {
        if let Some(transport) = self.finish_dial_local(id) {
            network.went_local(id, transport);
            return true;
        }
        let outcome = match self.open.iter_mut().find(|open| open.id == id) {
            Some(open) => open.handle(network, &self.poller, flags),
            None => self.finish_dial(network, id),
        };
        report(network, id, outcome)
    }

    fn finish_dial(&mut self, network: &mut Network, id: ConnectionId) -> io::Result<bool> {
        let Some(index) = self.dials.iter().position(|dial| dial.id == id) else {
            return Ok(false);
        };
        let dial = &mut self.dials[index];
        match dial.socket.as_ref().map_or(Ok(false), Socket::is_connected) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => return dial.try_next(&self.poller, Some(error)).map(|()| false),
        }
        let Dial { socket, address, .. } = self.dials.swap_remove(index);
        let socket = socket.expect("it is connected");
        // A failure below closes the socket, which must not be in the set then.
        self.poller.remove(socket.fd());
        let link = socket.into_link(&network.config().security, &address)?;
        self.poller.add(link.fd(), id.0, EventFlags::IN)?;
        let is_blocked = false;
        self.open.push(Open { id, link, is_blocked });
        network.connected(id);
        Ok(true)
    }

    /// Whether [`Self::read_expected`] can stand in for asking epoll.
    pub(super) fn can_read_blindly(&self, network: &Network) -> bool {
        let sockets = self.open.iter().filter(|open| !open.link.is_in_memory());
        self.dials.is_empty()
            && self.unproven.is_empty()
            && self.open.iter().all(|open| !open.is_blocked)
            && sockets.filter(|open| network.expects_bytes(open.id)).count() <= BLIND_READS_MAX
    }

    /// Reads the links in memory that have input, and with `has_sockets` the others on which a
    /// response is due. Returns whether the network was told anything.
    pub(super) fn read_expected(&mut self, network: &mut Network, has_sockets: bool) -> bool {
        let mut is_told = false;
        for open in &mut self.open {
            if open.link.has_input() || has_sockets && !open.link.is_in_memory() && network.expects_bytes(open.id) {
                let outcome = open.read(network);
                is_told |= report(network, open.id, outcome);
            }
        }
        is_told
    }

    /// Whether every link will wake a sleeper when it has work.
    pub(super) fn prepare_to_sleep(&mut self, network: &Network) -> bool {
        let mut in_memory = self.open.iter_mut().filter(|open| open.link.is_in_memory());
        in_memory.all(|open| open.link.prepare_to_sleep(network.has_unsent(open.id)))
    }

    /// Whether the kernel has all bytes of all requests.
    pub(super) fn is_flushed(&self, network: &Network) -> bool {
        (self.open.iter()).all(|open| !open.is_blocked && !network.has_unsent(open.id))
    }
}

/// Passes a failure on to the network. Returns whether the network was told anything.
fn report(network: &mut Network, id: ConnectionId, outcome: io::Result<bool>) -> bool {
    outcome.unwrap_or_else(|error| {
        #[cfg(feature = "tls")]
        let error = super::tls::with_advice(error);
        network.failed(id, error);
        true
    })
}

impl Dial {
    /// Starts connecting to the next address, or fails with the last address's error.
    fn try_next(&mut self, poller: &Poller, mut failure: Option<io::Error>) -> io::Result<()> {
        if let Some(failed) = self.socket.take() {
            poller.remove(failed.fd());
        }
        while !self.untried.is_empty() {
            match Socket::connect(self.untried.remove(0)) {
                Ok(socket) => return poller.add(self.socket.insert(socket).fd(), self.id.0, EventFlags::OUT),
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or_else(no_address))
    }
}

impl Open {
    fn handle(&mut self, network: &mut Network, poller: &Poller, flags: EventFlags) -> io::Result<bool> {
        self.link.woken();
        if self.is_blocked && flags.contains(EventFlags::OUT) {
            poller.modify(self.link.fd(), self.id.0, EventFlags::IN)?;
            self.is_blocked = false;
        }
        if flags == EventFlags::OUT {
            return Ok(false);
        }
        self.read(network)
    }

    /// Returns whether it read anything.
    fn read(&mut self, network: &mut Network) -> io::Result<bool> {
        for reads in 0..READS_MAX {
            let Some(buffer) = network.receive_buffer(self.id) else {
                return Ok(reads > 0);
            };
            match self.link.read(buffer) {
                Ok(0) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the broker closed it")),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(reads > 0),
                Err(error) => return Err(error),
            }
            // A read that left room has emptied the socket, so another would find nothing.
            let is_drained = buffer.len() < buffer.capacity();
            network.received(self.id);
            if is_drained {
                break;
            }
        }
        Ok(true)
    }

    /// Returns whether it wrote anything.
    fn write(&mut self, network: &mut Network, poller: &Poller) -> io::Result<bool> {
        let mut has_written = false;
        let mut write_all = || {
            while network.has_unsent(self.id) {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let count = network.unsent(self.id, &mut slices);
                let written = self.link.write(&slices[..count])?;
                if written == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                network.sent(self.id, written);
                has_written = true;
            }
            self.link.flush()
        };
        match write_all() {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            Err(_) if !self.link.is_in_memory() => {
                poller.modify(self.link.fd(), self.id.0, EventFlags::IN | EventFlags::OUT)?;
                self.is_blocked = true;
            }
            _ => {}
        }
        Ok(has_written)
    }
}
