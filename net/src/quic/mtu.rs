//! The search for the largest datagram that reaches a peer (RFC 8899).

use std::{io, net::SocketAddr};

use quinn::MtuDiscoveryConfig;
use rustix::net::sockopt;
use socket2::{Domain, Protocol, Socket, Type};

/// Datagrams of this size at the most, where the path takes them (jumbo frames, loopback).
pub(super) const MTU_MAX: u16 = 8952;
/// Every path carries datagrams of this size, so the search begins here (RFC 9000, 14).
const MTU_MIN: u16 = 1200;
/// quinn's default for the smallest step of the search, in bytes.
const STEP_MIN: u16 = 20;
/// Bytes of the IPv4 and UDP headers.
const HEADERS_V4: u32 = 28;
/// Bytes of the IPv6 and UDP headers.
const HEADERS_V6: u32 = 48;

/// A search that reaches the MTU of the route to `peer` with three probes.
///
/// Probes cost more CPU time than the handshake, because the peer parses each byte of padding as a frame.
pub(super) fn search_for(peer: SocketAddr) -> MtuDiscoveryConfig {
    let mut search = MtuDiscoveryConfig::default();
    match largest_on_route(peer) {
        // quinn advances by a half and a quarter of the range. An eighth is below the minimum, so the bound is next.
        Ok(largest) => search
            .upper_bound(largest)
            .minimum_change(((largest - MTU_MIN) / 6).max(STEP_MIN)),
        Err(error) => {
            tracing::debug!(%error, %peer, "the MTU of the route is unknown, so all sizes are searched");
            search.upper_bound(MTU_MAX)
        }
    };
    search
}

/// A route that cannot carry QUIC.
#[derive(Debug, thiserror::Error)]
#[error("the route to {peer} has an MTU of {mtu}, and QUIC needs {needed}: raise the MTU of that interface or tunnel")]
pub struct SmallMtu {
    peer: SocketAddr,
    mtu: u32,
    needed: u32,
}

/// Checks the MTU of the route to `peer`, if the kernel knows it. A later hop may have a lower one.
///
/// # Errors
/// [`SmallMtu`].
pub fn check_mtu(peer: SocketAddr) -> Result<(), SmallMtu> {
    let needed = u32::from(MTU_MIN) + header_bytes(peer);
    match mtu_of_route(peer) {
        Ok(mtu) if mtu < needed => Err(SmallMtu { peer, mtu, needed }),
        _ => Ok(()),
    }
}

/// The largest datagram that the kernel would send to `peer`. A later hop may have a lower limit.
fn largest_on_route(peer: SocketAddr) -> io::Result<u16> {
    let payload = mtu_of_route(peer)?.saturating_sub(header_bytes(peer));
    Ok(u16::try_from(payload).unwrap_or(u16::MAX).clamp(MTU_MIN, MTU_MAX))
}

fn header_bytes(peer: SocketAddr) -> u32 {
    if peer.is_ipv4() { HEADERS_V4 } else { HEADERS_V6 }
}

fn mtu_of_route(peer: SocketAddr) -> io::Result<u32> {
    let socket = Socket::new(Domain::for_address(peer), Type::DGRAM, Some(Protocol::UDP))?;
    // Connecting a UDP socket looks the route up, and sends nothing.
    socket.connect(&peer.into())?;
    Ok(match peer {
        SocketAddr::V4(_) => sockopt::ip_mtu(&socket)?,
        SocketAddr::V6(_) => sockopt::ipv6_mtu(&socket)?,
    })
}
