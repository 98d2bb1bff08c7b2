//! Keeps two brokers that name one ZooKeeper at a loopback address from running as two clusters.
//!
//! That ZooKeeper often does not run, as under Testcontainers, so it cannot keep a list. But an abstract socket's name
//! is unique in a network namespace, which is just where a loopback address means one thing (unix(7)).

use std::{
    collections::BTreeSet,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

use super::zookeeper;
use crate::{node::join::JoinError, server::error::ServeError};

/// Claims the servers and the path of `zookeeper.connect` for this process, until the result is dropped.
pub(in crate::server) fn claim_zookeeper(setting: &str) -> Result<Vec<UnixDatagram>, ServeError> {
    let path = setting
        .split_once('/')
        .map_or("", |(_, path)| path.trim_end_matches('/'));
    // The name has at most 107 bytes.
    let path = crc32c::crc32c(path.as_bytes());
    let port_of = |server: String| server.rsplit(':').next().unwrap_or_default().to_owned();
    let ports = BTreeSet::from_iter(zookeeper::servers(setting).map(port_of));
    let claim = |port| {
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!(
            "millrace-zookeeper:{port}/{path}"
        ))?)
    };
    let claims: io::Result<_> = ports.into_iter().map(claim).collect();
    claims.map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => ServeError::Join(JoinError::MustNotFound(format!(
            "another broker on this host names ZooKeeper at {setting} too, and each would be a cluster of its own. For \
             one cluster, name the nodes in peers, or in the image in KAFKA_CONTROLLER_QUORUM_VOTERS. For two, remove \
             zookeeper.connect or KAFKA_ZOOKEEPER_CONNECT"
        ))),
        _ => ServeError::Host(format!(
            "cannot check that no other broker names ZooKeeper at {setting}: {error}. Remove zookeeper.connect"
        )),
    })
}
