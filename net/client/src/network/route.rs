//! The names of connections and requests, and the messages between a network and its users.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use millrace_wire::kafka::{envelope, messages::ApiRequest};

use super::local::LocalOffer;
use crate::error::Error;

/// One of a broker's connections. A broker serves a connection's requests in order, so those that it
/// may hold back get a lane of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Lane {
    /// Produce and other requests.
    Main,
    /// Fetches, which wait for records, and subscriptions.
    Fetch,
    /// Requests to a coordinator.
    Coordinator,
    /// JoinGroup and SyncGroup, which wait for the other members.
    Join,
    /// A check on a fresh connection while another lane is silent.
    Probe,
    /// Metadata and coordinator lookups.
    Metadata,
}

/// The destination of a request. Each route has at most one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Route {
    /// The broker's id. Bootstrap addresses count down from -1.
    pub broker: i32,
    /// The broker's core, if it has a local socket for each; otherwise 0.
    pub core: u16,
    /// Which of the connections.
    pub lane: Lane,
}

impl Route {
    /// A route for requests that concern no partition.
    #[must_use]
    pub fn new(broker: i32, lane: Lane) -> Self {
        Self { broker, core: 0, lane }
    }
}

/// Names a request. Ids increase and are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub(super) u64);

/// Names a connection. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub(crate) u64);

/// What follows a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// One response, within the request timeout.
    Response,
    /// One response, which the broker may hold back this long before the request timeout starts.
    ResponseAfter(Duration),
    /// Nothing, not even an error.
    Nothing,
    /// Nothing from the broker. An empty response reports that the socket has taken the request.
    Written,
    /// One response in order, and after it any number with the same id, also between the responses
    /// to later requests. The stream ends with an error, with
    /// [`end_stream`](super::Network::end_stream), or with the first response of the next stream.
    Stream {
        /// The connection fails if no frame of any kind arrives for this long.
        silence_max: Duration,
    },
}

/// A response, not yet decoded. It keeps its part of the receive buffer alive.
#[derive(Clone, Debug)]
pub struct Response {
    pub(super) body: Bytes,
    pub(super) version: i16,
    pub(super) route: Route,
    pub(super) address: Arc<str>,
}

impl Response {
    /// Decodes it as the response to a `Q`. Strings and bytes are not copied.
    ///
    /// # Errors
    /// [`Error::Protocol`] if the response is malformed.
    pub fn decode<Q: ApiRequest>(&self) -> Result<Q::Response, Error> {
        envelope::decode_response_body::<Q>(&self.body, self.version).map_err(|error| self.invalid(error))
    }

    /// The [`Error::Protocol`] for a response whose contents are invalid.
    pub fn invalid(&self, reason: impl std::fmt::Display) -> Error {
        Error::Protocol {
            address: self.address.to_string(),
            reason: reason.to_string(),
        }
    }

    /// The bytes after the header.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The version of the request.
    #[must_use]
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Where the request went.
    #[must_use]
    pub fn route(&self) -> Route {
        self.route
    }
}

/// Where a connection goes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Endpoint {
    /// `HOST:PORT`, with TLS if the settings ask for it.
    Tcp(String),
}

/// What a driver must do for a network.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Action {
    /// Connect, then call [`connected`](super::Network::connected) or
    /// [`failed`](super::Network::failed).
    Connect {
        /// The new connection.
        connection: ConnectionId,
        /// The destination.
        endpoint: Endpoint,
    },
    /// Try to replace the connection's socket by a local one, then call
    /// [`went_local`](super::Network::went_local). It comes only after
    /// [`set_boot_id`](super::Network::set_boot_id).
    GoLocal {
        /// The connection, which is idle meanwhile.
        connection: ConnectionId,
        /// The offered socket.
        offer: LocalOffer,
    },
    /// Give up [`Self::GoLocal`], which has taken too long.
    StayOnTcp {
        /// The connection.
        connection: ConnectionId,
    },
    /// Close the connection, or stop connecting. This ends every connection, also a failed one.
    Close {
        /// The connection.
        connection: ConnectionId,
    },
    /// Call [`secret`](super::Network::secret) with the OAUTHBEARER token, or with a random nonce
    /// for the other mechanisms.
    Secret {
        /// The connection that is about to authenticate.
        connection: ConnectionId,
    },
}
