//! One connection outside a [`Network`](super::Network): no routes, retries or timers. Its caller
//! decides which response is due, and how long to wait for it.

use std::{collections::VecDeque, io::IoSlice, time::Instant};

use bytes::{Bytes, BytesMut};
use millrace_wire::kafka::{
    apis::Api,
    messages::{ApiRequest, api_versions::ApiVersion},
};

use super::{
    connection::{BrokerConnection, Owner, Phase},
    handshake::{Admission, Handshake, HandshakeError},
    route::{ConnectionId, Expect, Lane, RequestId, Route},
};
use crate::{config::Config, error::Error, security::Opening};

/// Call [`Self::greet`], then [`Self::log_in`], each followed by [`Self::advance_handshake`] until
/// that returns true. Then requests can be sent.
pub(crate) struct Single {
    config: Config,
    connection: BrokerConnection,
    /// The time of the connection's deadlines, which nothing checks.
    now: Instant,
}

impl Single {
    pub(crate) fn new(config: Config, address: &str, now: Instant) -> Self {
        let connection = BrokerConnection::new(ConnectionId(0), Route::new(-1, Lane::Main), address, now);
        Self {
            config,
            connection,
            now,
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.connection.address
    }

    fn shake_hands<T>(&mut self, event: impl FnOnce(&mut Handshake<'_>) -> T) -> T {
        event(&mut Handshake {
            connection: &mut self.connection,
            config: &self.config,
            // Without a boot id, the only action is the request for the secret of `log_in`.
            actions: &mut VecDeque::new(),
            now: self.now,
            boot_id: None,
            record_lanes: &[],
            admission: Admission::Unknown,
        })
    }

    /// Queues ApiVersions in version 0, which every broker serves.
    pub(crate) fn greet(&mut self) -> Result<(), Error> {
        self.shake_hands(|handshake| handshake.ask_versions(0))
    }

    /// Whether the broker has named any API.
    pub(crate) fn has_versions(&self) -> bool {
        !self.connection.versions.api_keys.is_empty()
    }

    /// Adds APIs that the broker has named after the greeting.
    pub(crate) fn add_apis(&mut self, apis: Vec<ApiVersion>) {
        self.connection.versions.api_keys.extend(apis);
    }

    /// Queues the first request of SASL.
    pub(crate) fn log_in(&mut self, opening: Opening) -> Result<(), Error> {
        self.shake_hands(|handshake| handshake.take_opening(opening))
    }

    /// Takes a response of the handshake, if one is complete. Returns whether no other is due.
    pub(crate) fn advance_handshake(&mut self) -> Result<bool, HandshakeError> {
        if let Some((_, response)) = self.connection.next_response(&self.config, self.now)? {
            self.shake_hands(|handshake| handshake.take_response(&response))?;
        }
        Ok(matches!(self.connection.phase, Phase::Secret | Phase::Ready))
    }

    /// The highest version up to `highest` that both sides know.
    pub(crate) fn version(&self, api: Api, highest: i16) -> Result<i16, Error> {
        self.connection.version(api, highest)
    }

    /// Queues a request, and returns its correlation id. Nothing else is kept of the request, because
    /// a Produce without acknowledgements gets no response.
    pub(crate) fn send<Q: ApiRequest>(&mut self, version: i16, request: &Q) -> Result<i32, Error> {
        let (id, owner) = (self.connection.next_correlation_id, Owner::Machine(RequestId(0)));
        (self.connection).send(&self.config, self.now, owner, version, request, Expect::Nothing)?;
        Ok(id)
    }

    /// Fills `slices` with the next bytes to write, and returns how many slices it filled.
    pub(crate) fn unsent<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.connection.outbox.peek(slices)
    }

    /// Reports that the first `bytes` of [`Self::unsent`] were written.
    pub(crate) fn sent(&mut self, bytes: usize) {
        self.connection.outbox.advance(bytes);
    }

    /// Whether a part of a response has been read and not taken.
    pub(crate) fn has_received(&self) -> bool {
        !self.connection.inbox.is_empty()
    }

    /// The buffer to read into, and the most bytes that cannot reach beyond the next frame.
    pub(crate) fn receive_buffer(&mut self) -> (&mut BytesMut, usize) {
        let missing_bytes = self.connection.inbox.missing_bytes();
        (self.connection.inbox.buffer(), missing_bytes)
    }

    /// The next complete frame without its prefix. The error is a stated length above the limit.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Bytes>, usize> {
        self.connection.inbox.next_frame(self.config.response_bytes_max)
    }
}
