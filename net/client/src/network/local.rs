//! What a broker on the client's own host offers in place of TCP.

use std::path::Path;

use bytestring::ByteString;
use millrace_ring::greeting::{self, Hello, Proof};
use millrace_wire::kafka::messages::ApiVersionsResponse;

use super::route::Route;
use crate::config::{Config, Transport};

/// A socket that a broker has offered, with what is needed to use it.
#[derive(Clone, PartialEq, Eq)]
pub struct LocalOffer {
    pub(crate) path: ByteString,
    pub(crate) hello: Hello,
    pub(crate) proof: Proof,
}

impl std::fmt::Debug for LocalOffer {
    /// Leaves out the ticket and the proof, which are secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalOffer")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl LocalOffer {
    /// The socket for a route, if the response has a well-formed offer. A broker has few rings, so
    /// only a connection that carries records asks for one.
    pub(super) fn read(
        config: &Config,
        response: &ApiVersionsResponse,
        route: Route,
        carries_records: bool,
    ) -> Option<Self> {
        let sockets = &response.local_sockets;
        let path = &sockets[usize::from(route.core).checked_rem(sockets.len())?];
        let hello = Hello {
            ticket: response.local_ticket[..].try_into().ok()?,
            wants_ring: carries_records
                && match config.transport {
                    // A ring saves little if each request has to wake the other side anyway.
                    Transport::Auto => !config.spin.is_zero(),
                    transport => transport == Transport::SharedMemory,
                },
        };
        greeting::is_socket_path(Path::new(&**path)).then_some(Self {
            path: path.clone(),
            hello,
            proof: response.local_proof[..].try_into().ok()?,
        })
    }
}
