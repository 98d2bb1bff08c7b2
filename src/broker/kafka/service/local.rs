//! The local sockets that a shard advertises to clients on its host, and the tickets that admit
//! those clients.
//!
//! A local connection continues one over TCP. Its ticket states that connection's listener and
//! address, so the client has passed whatever guards the port, and SASL, host ACLs, limits and the
//! audit log treat it as they would have there. Tickets are signed with a key of this process and
//! not stored, so clients that ask for many take no memory.
//!
//! Invariant: only a TCP connection without TLS gets a ticket.

use std::{
    cell::{Cell, OnceCell},
    net::{IpAddr, Ipv6Addr, SocketAddr},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, Bytes};
use bytestring::ByteString;
use millrace_engine::{host::Host, sync::Budget};
use millrace_net::{
    kafka::messages::{ApiVersionsRequest, ApiVersionsResponse},
    random,
};
use millrace_ring::greeting::{self, Proof, Ticket};
use siphasher::sip128::SipHasher24;
use subtle::ConstantTimeEq;
use thiserror::Error;

use super::{Peer, Service};
use crate::{node::services::NodePlatform, shard::context::Context};

/// Time in which a ticket can be used.
const TICKET_LIFE: Duration = Duration::from_secs(10);
/// Bytes of a ticket before its signature.
const CLAIM_BYTES: usize = size_of::<Ticket>() - size_of::<Proof>();
/// Shared-memory rings may take `memory` divided by this.
const RING_SHARE: u64 = 32;

/// The TCP connection that a local one continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Origin {
    /// The client's address.
    pub(crate) address: SocketAddr,
    /// Number of the listener.
    pub(crate) listener: usize,
    /// The client connected to a core's own port (`core.endpoints`).
    pub(crate) to_core: bool,
}

/// Why a ticket does not let a client in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum TicketError {
    #[error("its ticket was not issued by this process")]
    Foreign,
    #[error("its ticket is older than {} s", TICKET_LIFE.as_secs())]
    Expired,
}

/// Issues and checks the tickets of all shards.
pub(crate) struct Tickets {
    signing_key: [u8; 16],
    proving_key: [u8; 16],
    started: Instant,
}

fn sign(key: &[u8; 16], claim: &[u8]) -> [u8; 16] {
    SipHasher24::new_with_key(key).hash(claim).as_bytes()
}

impl Tickets {
    fn new(now: Instant) -> Self {
        let random = random::bytes();
        let (keys, _) = random.as_chunks();
        Self {
            signing_key: keys[0],
            proving_key: keys[1],
            started: now,
        }
    }

    fn issue(&self, origin: Origin, now: Instant) -> (Ticket, Proof) {
        let mut ticket = [0; size_of::<Ticket>()];
        let (claim, signature) = ticket.split_at_mut(CLAIM_BYTES);
        let mut rest = &mut *claim;
        rest.put_u64((now + TICKET_LIFE - self.started).as_millis() as u64);
        rest.put_u32(origin.listener as u32);
        rest.put_u8(origin.to_core.into());
        rest.put_u8(origin.address.is_ipv4().into());
        rest.put_u128(match origin.address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().into(),
            IpAddr::V6(ip) => ip.into(),
        });
        rest.put_u16(origin.address.port());
        signature.copy_from_slice(&sign(&self.signing_key, claim));
        let proof = sign(&self.proving_key, claim);
        (ticket, proof)
    }

    /// Verifies a ticket. Returns the TCP connection that it describes, and the proof that its
    /// client expects.
    pub(crate) fn check(&self, ticket: &Ticket, now: Instant) -> Result<(Origin, Proof), TicketError> {
        let (mut claim, signature) = ticket.split_at(CLAIM_BYTES);
        if !bool::from(signature.ct_eq(&sign(&self.signing_key, claim))) {
            return Err(TicketError::Foreign);
        }
        let proof = sign(&self.proving_key, claim);
        if now - self.started > Duration::from_millis(claim.get_u64()) {
            return Err(TicketError::Expired);
        }
        let (listener, to_core, is_v4) = (claim.get_u32() as usize, claim.get_u8() == 1, claim.get_u8() == 1);
        let ip = Ipv6Addr::from(claim.get_u128());
        let address = SocketAddr::new(if is_v4 { ip.to_canonical() } else { ip.into() }, claim.get_u16());
        let origin = Origin {
            address,
            listener,
            to_core,
        };
        Ok((origin, proof))
    }
}

/// The local sockets of a node.
pub(crate) struct Offer {
    /// The path of each shard's socket.
    sockets: Vec<ByteString>,
    boot_id: Option<u128>,
    pub(crate) tickets: Tickets,
}

impl Offer {
    pub(crate) fn new(sockets: Vec<ByteString>) -> Self {
        Self {
            sockets,
            boot_id: greeting::boot_id(),
            tickets: Tickets::new(Instant::now()),
        }
    }
}

/// One shard's state for serving local clients.
pub struct Local {
    /// Set once the sockets accept connections. Never set without `local.socket.dir`.
    pub(crate) offer: OnceCell<Arc<Offer>>,
    /// Memory for rings.
    pub rings: Rc<Budget>,
    /// Open local connections, with or without a ring.
    pub connections: Cell<usize>,
}

impl Local {
    pub(super) fn new(context: &Context<impl Host>) -> Self {
        Self {
            offer: OnceCell::new(),
            rings: Budget::of(
                context
                    .shared
                    .pools
                    .rings
                    .allowance(context.settings().memory.0 / RING_SHARE),
            ),
            connections: Cell::new(0),
        }
    }
}

/// Adds the sockets, a ticket and its proof to the response for a client that runs on this host.
///
/// A client of a TLS listener gets none: local connections are not encrypted and show no
/// certificate. Nor does a client that is local already, which could otherwise go on opening
/// connections after it has lost its access to the port.
pub(crate) fn offer(
    service: &Service<impl NodePlatform>,
    peer: &Peer,
    request: &ApiVersionsRequest,
    mut response: ApiVersionsResponse,
) -> ApiVersionsResponse {
    let Some(offer) = service.local.offer.get() else {
        return response;
    };
    let is_here = offer.boot_id == Some(request.local_boot_id.as_u128());
    if !is_here || response.error_code != 0 || peer.is_local || service.clients.listeners[peer.listener].tls.is_some() {
        return response;
    }
    let origin = Origin {
        address: peer.address,
        listener: peer.listener,
        to_core: peer.to_core,
    };
    let (ticket, proof) = offer.tickets.issue(origin, service.context.now());
    response.local_sockets = match peer.to_core {
        true => vec![offer.sockets[service.context.shard].clone()],
        false => offer.sockets.clone(),
    };
    response.local_ticket = Bytes::copy_from_slice(&ticket);
    response.local_proof = Bytes::copy_from_slice(&proof);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_states_its_connection_to_the_process_that_issued_it_for_a_short_time() {
        let now = Instant::now();
        let (tickets, of_another) = (Tickets::new(now), Tickets::new(now));
        for (listener, address) in ["10.0.0.7:4711", "[::ffff:10.0.0.7]:1", "[::1]:65535"]
            .iter()
            .enumerate()
        {
            let origin = Origin {
                address: address.parse().expect("an address"),
                listener,
                to_core: listener == 1,
            };
            let (ticket, proof) = tickets.issue(origin, now);
            assert_eq!(tickets.check(&ticket, now + TICKET_LIFE), Ok((origin, proof)));
            assert!(
                !ticket.ends_with(&proof),
                "whoever has the ticket must not know the proof"
            );
            let late = now + TICKET_LIFE + Duration::from_millis(1);
            assert_eq!(tickets.check(&ticket, late), Err(TicketError::Expired));
            assert_eq!(of_another.check(&ticket, now), Err(TicketError::Foreign));
            for at in 0..ticket.len() {
                let mut changed = ticket;
                changed[at] ^= 1;
                assert_eq!(tickets.check(&changed, now), Err(TicketError::Foreign));
            }
        }
    }
}
