//! Sockets for clients, and the addresses that clients are told.

use std::{
    io,
    net::{SocketAddr, TcpListener, ToSocketAddrs},
    os::fd::AsFd,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millrace_cluster::{cores::pins::Reserved, metadata::NodeId};
use millrace_engine::host::Host;
use millrace_net::{
    address,
    listener::{self, Listener},
};
use millrace_runtime::net::TcpStream;
use millrace_settings::BrokerSettings;
use thiserror::Error;

use crate::{
    host::leftovers,
    kafka::{
        connection::{self, Entrance},
        service::{Service, endpoints::Endpoints},
    },
    shard::context::Context,
};

/// An address cannot be used; the text says what to do.
#[derive(Debug, Error)]
#[error("cannot listen on {address}: {reason}")]
pub struct ListenError {
    /// The configured address, or one derived from it.
    pub address: String,
    /// What is wrong, and what to do.
    pub reason: String,
}

impl ListenError {
    pub fn new(address: impl ToString, reason: impl ToString) -> Self {
        Self {
            address: address.to_string(),
            reason: reason.to_string(),
        }
    }
}

/// The address to bind.
///
/// # Errors
/// It is no address, or clients could not connect to it.
pub fn resolve(settings: &BrokerSettings) -> Result<SocketAddr, ListenError> {
    let configured = settings.kafka_listen.as_str();
    address::split(configured).map_err(|e| ListenError::new(configured, e))?;
    let listen = configured
        .to_socket_addrs()
        .map_err(|e| ListenError::new(configured, format!("{e}; write HOST:PORT, for example 127.0.0.1:9092")))?
        .next()
        .ok_or_else(|| ListenError::new(configured, "the name has no address"))?;
    let advertise = settings.advertise.as_deref();
    if advertise.is_none() && listen.ip().is_unspecified() {
        return Err(ListenError::new(
            configured,
            "clients cannot connect to an unspecified address: set --advertise HOST:PORT, or advertised.listeners, to \
             the one they can use",
        ));
    }
    if let Some(advertise) = advertise
        && address::split_told(advertise).is_err()
    {
        return Err(ListenError::new(
            advertise,
            "--advertise takes HOST:PORT as clients use them, for example broker-1.example.org:9092 or \
             [2001:db8::1]:9092",
        ));
    }
    Ok(listen)
}

/// Error for an address that another process uses, or that is another host's.
fn taken(address: SocketAddr) -> impl FnOnce(io::Error) -> ListenError {
    move |e| {
        let reason = match e.kind() {
            io::ErrorKind::AddrNotAvailable => {
                "no interface of this host has this address; choose another with --kafka-listen HOST:PORT, and tell \
                 clients the one outside a NAT with --advertise"
                    .to_owned()
            }
            _ => format!("{e}; stop what listens there, or choose another with --kafka-listen HOST:PORT"),
        };
        ListenError::new(address, reason)
    }
}

/// Binds `count` sockets to an address that no other process uses.
fn bind(address: SocketAddr, count: usize) -> Result<(Vec<TcpListener>, SocketAddr), ListenError> {
    let fail = |e: io::Error| ListenError::new(address, e);
    // SO_REUSEPORT would let a second broker of the same user bind the address, too.
    leftovers::bind(|| TcpListener::bind(address)).map_err(taken(address))?;
    let first = listener::reserve(address).map_err(fail)?;
    let bound = first.local_addr().map_err(fail)?;
    let mut all = vec![first];
    for _ in 1..count {
        all.push(listener::reserve(bound).map_err(fail)?);
    }
    Ok((all, bound))
}

/// A listener: sockets of each shard, and the addresses that clients are told.
pub struct Bound {
    sockets: Vec<Vec<TcpListener>>,
    /// Addresses that clients are told.
    pub endpoints: Arc<Endpoints>,
    /// Address that clients first connect to.
    pub address: String,
}

impl Bound {
    /// Lets clients connect: they wait until [`accept`] is called. Before this they are refused,
    /// and try other brokers.
    ///
    /// # Errors
    /// Another process has begun to listen there.
    pub fn listen(&self) -> Result<(), ListenError> {
        let all = || self.sockets.iter().flatten();
        let mut addresses = Vec::new();
        for socket in all() {
            let address = (socket.local_addr()).map_err(|e| ListenError::new(&self.address, e))?;
            if !addresses.contains(&address) {
                TcpListener::bind(address).map_err(taken(address))?;
                addresses.push(address);
            }
        }
        for socket in all() {
            listener::listen(socket).map_err(|e| ListenError::new(&self.address, e))?;
        }
        Ok(())
    }
}

/// Binds the port of a listener for every shard, and with `core.endpoints` one more port for each
/// shard, above it.
///
/// # Errors
/// An address is in use, or cannot be bound.
pub(crate) fn bind_all(
    listener: &str,
    settings: &BrokerSettings,
    node_id: NodeId,
    shards: usize,
    address: SocketAddr,
) -> Result<Bound, ListenError> {
    let (sockets, bound) = bind(address, shards)?;
    let mut sockets: Vec<Vec<TcpListener>> = sockets.into_iter().map(|s| vec![s]).collect();
    let advertised = settings.advertise.as_deref().and_then(|a| address::split_told(a).ok());
    let mapped = advertised.is_some();
    // The host as it was configured, and not its address: clients compare it with the certificate.
    let configured = settings.kafka_listen.as_str();
    let (own_host, _) = address::split(configured).map_err(|e| ListenError::new(configured, e))?;
    let (host, port) = advertised.unwrap_or((own_host, bound.port()));
    let endpoints = if settings.core_endpoints {
        if let Some(reason) = Endpoints::refuse_ids(node_id, shards) {
            return Err(ListenError::new(bound, reason));
        }
        let mut told = Vec::with_capacity(shards);
        for (shard, of_shard) in sockets.iter_mut().enumerate() {
            let behind = |port: u16| {
                u16::try_from(usize::from(port) + 1 + shard)
                    .map_err(|_| ListenError::new(bound, "core.endpoints needs a port for each core after this one"))
            };
            // With port 0 the kernel chooses these ports, too.
            let wanted = if address.port() == 0 {
                0
            } else {
                behind(address.port())?
            };
            let (own, own_bound) = bind(SocketAddr::new(bound.ip(), wanted), 1)?;
            of_shard.extend(own);
            told.push(if mapped { behind(port)? } else { own_bound.port() });
        }
        Endpoints::per_core(listener, node_id, host, &told)
    } else {
        Endpoints::one(listener, node_id, host.to_owned(), port)
    };
    Ok(Bound {
        sockets,
        endpoints: Arc::new(endpoints),
        address: address::join(host, port),
    })
}

/// Accepts clients of all listeners on every shard.
///
/// # Errors
/// A shard has stopped.
pub async fn accept(service: &Rc<Service>, all: Vec<Bound>) -> Result<(), ListenError> {
    let endpoints: Vec<Arc<Endpoints>> = all.iter().map(|bound| Arc::clone(&bound.endpoints)).collect();
    for shard in 0..service.router.shards() {
        let endpoints = endpoints.clone();
        let told = service.router.call(service, shard, move |service| async move {
            *service.endpoints.borrow_mut() = endpoints
        });
        told.await.map_err(|e| ListenError::new(&all[0].address, e))?;
    }
    for (listener, bound) in all.into_iter().enumerate() {
        for (shard, sockets) in bound.sockets.into_iter().enumerate() {
            let accepting = service.router.call(service, shard, move |service| async move {
                // The first socket is shared by all shards.
                for (index, socket) in sockets.into_iter().enumerate() {
                    let to_core = index > 0;
                    let at = Entrance { listener, to_core };
                    match to_core {
                        true => spawn_accept(&service, socket.into(), at),
                        false => SharedSocket::new(socket, at, shard).spawn(service.clone()),
                    }
                }
            });
            accepting.await.map_err(|e| ListenError::new(&bound.address, e))?;
        }
    }
    Ok(())
}

fn spawn_accept(service: &Rc<Service>, listener: Listener, at: Entrance) {
    let service = Rc::clone(service);
    millrace_runtime::spawn(async move {
        while let Some(stream) = next_client(&service, async || listener.accept().await).await {
            millrace_runtime::spawn(connection::serve(Rc::clone(&service), stream, at)).detach();
        }
    })
    .detach();
}

/// A shard's socket of the port that all shards share. The kernel gives it connections even while a topic has the shard
/// to itself. The free shards then take turns with the socket, one connection each.
struct SharedSocket {
    socket: TcpListener,
    at: Entrance,
    home: usize,
    turn: usize,
}

impl SharedSocket {
    fn new(socket: TcpListener, at: Entrance, home: usize) -> Self {
        (socket.set_nonblocking(true)).expect("every open socket can be made non-blocking");
        let turn = home;
        Self { socket, at, home, turn }
    }

    /// Accepts on this shard, until another one is to.
    fn spawn(mut self, service: Rc<Service>) {
        millrace_runtime::spawn(async move {
            let context = &service.context;
            while let Some(accepted) = next_client(&service, async || self.accept_while_free(context).await).await {
                if let Some(stream) = accepted {
                    millrace_runtime::spawn(connection::serve(Rc::clone(&service), stream, self.at)).detach();
                }
                let next = self.next_shard(&context.reserved());
                if next != context.shard {
                    let resume = move |service: Rc<Service>| async move { self.spawn(service) };
                    // It fails only when the broker stops.
                    _ = service.router.call(&service, next, resume).await;
                    return;
                }
            }
        })
        .detach();
    }

    /// `None` once the shard is reserved.
    async fn accept_while_free(&self, context: &Context) -> io::Result<Option<TcpStream>> {
        let reserved = (context.reserved_changed).wait(|| context.is_reserved().then_some(Ok(None)));
        let accepted = async {
            let stream = millrace_runtime::net::accept(self.socket.as_fd()).await?;
            stream.set_nodelay(true).map(|()| Some(stream))
        };
        futures_lite::future::or(reserved, accepted).await
    }

    fn next_shard(&mut self, reserved: &Reserved) -> usize {
        if reserved.owner(self.home).is_none() {
            return self.home;
        }
        let free = reserved.free();
        self.turn = (self.turn + 1) % free.len();
        free[self.turn]
    }
}

/// The next connection that `accept` gives; none once the broker stops.
pub(super) async fn next_client<T>(service: &Service, accept: impl AsyncFn() -> io::Result<T>) -> Option<T> {
    let context = &service.context;
    while !context.is_stopping() {
        let stopped = context.stop.wait(|| context.is_stopping().then_some(None));
        match futures_lite::future::or(async { Some(accept().await) }, stopped).await? {
            Ok(accepted) => return Some(accepted),
            Err(error) => {
                // Often the process is out of open files for a moment.
                if let Some(before) = service.refusals.note() {
                    tracing::warn!(%error, before, "cannot accept a connection");
                }
                context.host.sleep(Duration::from_millis(50)).await;
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use millrace_settings::Sources;

    use super::*;

    #[test]
    fn clients_are_told_the_host_as_it_is_configured() {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        for host in ["broker-1.example.org", "127.0.0.1"] {
            let mut sources = Sources::default();
            (sources.set("--set", "kafka.listen", &format!("{host}:0"))).expect("valid");
            let settings = sources.finish().expect("valid").broker(|_| None);
            let bound = bind_all("SSL", &settings, NodeId(1), 1, any_port).expect("a free port");
            let [told] = bound.endpoints.all() else {
                panic!("one endpoint for all cores");
            };
            assert_eq!(told.host, host);
            assert_eq!(bound.address, address::join(host, told.port));
            assert_ne!(told.port, 0);
        }
    }
}
