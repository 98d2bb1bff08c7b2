//! The UDP port of each shard, at which other nodes reach it.

use std::{
    fmt::Display,
    net::{SocketAddr, ToSocketAddrs, UdpSocket},
    rc::Rc,
    sync::Arc,
};

use millrace_cluster::metadata::{Address, NodeId};
use millrace_engine::host::Host;
use millrace_net::{
    address,
    quic::{self, Endpoint, LinkError},
};
use millrace_settings::BrokerSettings;
use thiserror::Error;

use super::{Members, Peers, credentials::NodeCredentials, serve};
use crate::{host::leftovers, replication};

/// Why a port cannot be used.
#[derive(Debug, Error)]
pub enum PortsError {
    /// It cannot be bound.
    #[error(
        "cannot listen on {address}, for the nodes of the cluster (UDP, shard {shard} of {shards}): {reason}; shards \
         take the port of --cluster-listen HOST:PORT and the next ones, choose others"
    )]
    Bind {
        /// The address.
        address: String,
        /// Shard that needs it.
        shard: usize,
        /// Number of ports needed.
        shards: usize,
        /// The system's error.
        reason: String,
    },
    /// QUIC cannot use it.
    #[error(transparent)]
    Endpoint(#[from] LinkError),
}

/// The bound UDP socket of each shard, and the address that other nodes are told; empty without a
/// cluster.
pub(crate) type Ports = Arc<Vec<(UdpSocket, Address)>>;

/// Binds a socket for each shard: the first to the configured port, the others to the next ones.
///
/// # Errors
/// [`PortsError::Bind`].
pub(crate) fn bind(
    settings: &BrokerSettings,
    members: &Members,
    node_id: NodeId,
    shards: usize,
) -> Result<Ports, PortsError> {
    let Some(told) = members.addresses.get(&node_id) else {
        return Ok(Arc::new(Vec::new()));
    };
    let configured = settings.cluster_listen.as_deref().unwrap_or_default();
    let fail = |shard: usize, address: &dyn Display, reason: &dyn Display| PortsError::Bind {
        address: address.to_string(),
        shard,
        shards,
        reason: reason.to_string(),
    };
    let mut found = configured.to_socket_addrs().map_err(|e| fail(0, &configured, &e))?;
    let first = (found.next()).ok_or_else(|| fail(0, &configured, &"the name has no address"))?;
    let (host, told) = address::split_told(told).map_err(|e| fail(0, told, &e))?;
    let mut sockets = Vec::with_capacity(shards);
    for shard in 0..shards {
        let behind = |port: u16| {
            let port = u16::try_from(usize::from(port) + shard);
            port.map_err(|_| fail(shard, &configured, &"there are no ports beyond 65535"))
        };
        let address = SocketAddr::new(first.ip(), behind(first.port())?);
        let socket = leftovers::bind(|| quic::bind(address)).map_err(|e| fail(shard, &address, &e))?;
        let told = Address {
            host: host.to_owned(),
            // If ports are mapped, all of them are.
            port: behind(told)?,
        };
        sockets.push((socket, told));
    }
    Ok(Arc::new(sockets))
}

/// Accepts connections of other nodes on this shard, and starts its replication.
///
/// # Errors
/// [`PortsError`].
pub(crate) fn open(
    peers: &Rc<Peers>,
    ports: &Ports,
    credentials: Option<&Arc<NodeCredentials>>,
) -> Result<(), PortsError> {
    let (Some((socket, address)), Some(credentials)) = (ports.get(peers.context.shard), credentials) else {
        return Ok(());
    };
    let socket = socket.try_clone().map_err(|e| PortsError::Bind {
        address: address::join(&address.host, address.port),
        shard: peers.context.shard,
        shards: ports.len(),
        reason: e.to_string(),
    })?;
    let used = credentials.current();
    // Every shard of every leader may send a backlog at once.
    let unread_bytes = peers.context.settings().memory.0 / 8 / ports.len() as u64;
    let endpoint = Rc::new(Endpoint::new(socket, &used.credentials, Some(unread_bytes))?);
    *peers.endpoint.borrow_mut() = Some(Rc::clone(&endpoint));
    let (context, credentials, e) = (Rc::clone(&peers.context), Arc::clone(credentials), Rc::clone(&endpoint));
    millrace_runtime::spawn(async move {
        credentials
            .follow(e, used, async |time| context.sleep(time).await)
            .await
    })
    .detach();
    millrace_runtime::spawn(serve::run(Rc::clone(peers), endpoint)).detach();
    millrace_runtime::spawn(replication::leading::run(Rc::clone(&peers.replication))).detach();
    peers
        .context
        .host
        .spawn_background(replication::high_watermark_checkpoints::run(Rc::clone(
            &peers.replication,
        )));
    Ok(())
}
