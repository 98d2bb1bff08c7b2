//! What happens on a connection before it serves requests: ApiVersions, the move to a local socket if
//! one is offered, then SASL. SASL is repeated before the session expires (KIP-368).
//!
//! A SASL listener closes the connection of a client without a login, and gives no reason. After
//! that, such a client asks with SaslHandshake whether the listener has mechanisms.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{ApiRequest, ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest},
};
use uuid::Uuid;

use super::{
    connection::{BrokerConnection, Owner, Phase, WAIT_MAX},
    local::LocalOffer,
    route::{Action, Expect, Lane, Response},
};
use crate::{
    config::{Config, Transport},
    error::Error,
    security::{Exchange, Opening},
};

/// The first version of ApiVersions with tagged fields.
const API_VERSIONS_VERSION: i16 = 3;
/// The part of a session's lifetime after which it is renewed, as in the Java client.
const RENEW_AFTER: f64 = 0.85;
/// Kafka closes a connection that re-authenticates more than once a second.
const RENEW_INTERVAL_MIN: Duration = Duration::from_millis(1100);

/// Whether brokers serve this client after the handshake.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Unknown,
    /// A broker has closed a connection with requests, and none has responded to one yet.
    Doubtful,
    Proven,
}

/// Why a response has ended a handshake. The commands have their own words for each case.
pub(crate) enum HandshakeError {
    /// The broker does not enable the mechanism, but these.
    Mechanism(Vec<ByteString>),
    /// The error code and message of SaslAuthenticate.
    Credentials(i16, Option<ByteString>),
    /// What the mechanism found wrong with the broker's message.
    Exchange(String),
    Other(Error),
}

impl From<Error> for HandshakeError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

/// The handshake of one connection, for the duration of one event.
pub(super) struct Handshake<'a> {
    pub(super) connection: &'a mut BrokerConnection,
    pub(super) config: &'a Config,
    pub(super) actions: &'a mut VecDeque<Action>,
    pub(super) now: Instant,
    pub(super) boot_id: Option<Uuid>,
    pub(super) record_lanes: &'static [Lane],
    pub(super) admission: Admission,
}

impl Handshake<'_> {
    pub(super) fn connected(&mut self) -> Result<(), Error> {
        match self.connection.phase {
            Phase::Connecting => self.ask_versions(API_VERSIONS_VERSION),
            _ => Ok(()),
        }
    }

    pub(super) fn ask_versions(&mut self, version: i16) -> Result<(), Error> {
        let mut request = ApiVersionsRequest::default();
        if version == API_VERSIONS_VERSION {
            request.client_software_name = ByteString::from_static(env!("CARGO_PKG_NAME"));
            request.client_software_version = ByteString::from_static(env!("CARGO_PKG_VERSION"));
            request.wants_extensions = true;
            request.local_boot_id = self.boot_id.unwrap_or_default();
        }
        self.send(Phase::Versions, version, &request)
    }

    fn send<Q: ApiRequest>(&mut self, phase: Phase, version: i16, request: &Q) -> Result<(), Error> {
        self.enter(phase, None);
        (self.connection).send(
            self.config,
            self.now,
            Owner::Handshake,
            version,
            request,
            Expect::Response,
        )
    }

    fn enter(&mut self, phase: Phase, limit: Option<Duration>) {
        self.connection.is_established |= matches!(phase, Phase::Ready);
        self.connection.phase = phase;
        self.connection.phase_deadline = limit.map(|limit| self.now + limit);
    }

    /// Takes the response to the handshake's last request.
    pub(super) fn respond(&mut self, response: &Response) -> Result<(), Error> {
        self.take_response(response).map_err(|error| match error {
            HandshakeError::Mechanism(enabled) => self.rejected(match enabled.is_empty() {
                true => "this listener does not use SASL".to_owned(),
                false => format!("the broker enables only these mechanisms: {}", enabled.join(", ")),
            }),
            HandshakeError::Credentials(code, message) => match Error::broker(code, "SASL", message.as_deref()) {
                error if error.is_retriable() => error,
                error => self.rejected(error.to_string()),
            },
            HandshakeError::Exchange(reason) => self.rejected(reason),
            HandshakeError::Other(error) => error,
        })
    }

    /// As [`Self::respond`], with the details of a rejection.
    pub(super) fn take_response(&mut self, response: &Response) -> Result<(), HandshakeError> {
        match std::mem::replace(&mut self.connection.phase, Phase::Versions) {
            Phase::Versions => Ok(self.take_versions(response)?),
            Phase::LoginCheck => Ok(self.take_login_check(response)?),
            Phase::Mechanism(exchange, first) => {
                let agreed = response.decode::<SaslHandshakeRequest>()?;
                match agreed.error_code {
                    0 => Ok(self.authenticate(exchange, first)?),
                    _ => Err(HandshakeError::Mechanism(agreed.mechanisms)),
                }
            }
            Phase::Authenticating(exchange) => self.take_challenge(exchange, response),
            Phase::Connecting | Phase::GoingLocal | Phase::Secret | Phase::Ready => {
                unreachable!("these phases have no request")
            }
        }
    }

    fn take_versions(&mut self, response: &Response) -> Result<(), Error> {
        // KIP-511: an older broker rejects the version in the format of version 0.
        let unsupported = ResponseError::UnsupportedVersion.code().to_be_bytes();
        if response.version() > 0 && response.body().starts_with(&unsupported) {
            return self.ask_versions(0);
        }
        // Decoded from a copy, because its strings would keep the receive buffer from being reused.
        let mut copy = response.clone();
        copy.body = Bytes::copy_from_slice(response.body());
        let mut versions = copy.decode::<ApiVersionsRequest>()?;
        if versions.error_code != 0 {
            return Err(Error::broker(versions.error_code, &*self.connection.address, None));
        }
        versions.api_keys.append(&mut versions.extension_apis);
        let route = self.connection.route;
        let carries_records = self.record_lanes.contains(&route.lane);
        let offer = (self.boot_id).and_then(|_| LocalOffer::read(self.config, &versions, route, carries_records));
        self.connection.versions = versions;
        match offer {
            None => return self.log_in(),
            Some(offer) => {
                // Short enough that a socket which never responds leaves time for the rest.
                self.enter(Phase::GoingLocal, Some(self.config.connect_timeout / 4));
                let connection = self.connection.id;
                self.actions.push_back(Action::GoLocal { connection, offer });
            }
        }
        Ok(())
    }

    /// Continues over the transport that the attempt at a local socket has left.
    pub(super) fn went_local(&mut self, transport: Transport) -> Result<(), Error> {
        if !matches!(self.connection.phase, Phase::GoingLocal) {
            return Ok(());
        }
        self.connection.transport = transport;
        self.log_in()
    }

    /// Starts SASL, or completes the handshake if there is none.
    pub(super) fn log_in(&mut self) -> Result<(), Error> {
        if self.config.security.login().is_some() {
            self.enter(Phase::Secret, Some(self.config.connect_timeout));
            let connection = self.connection.id;
            self.actions.push_back(Action::Secret { connection });
        } else if self.admission == Admission::Doubtful
            && self
                .connection
                .version(SaslHandshakeRequest::KEY, 1)
                .is_ok_and(|version| version == 1)
        {
            // No listener has a mechanism without a name.
            return self.send(Phase::LoginCheck, 1, &SaslHandshakeRequest::default());
        } else {
            self.enter(Phase::Ready, None);
        }
        Ok(())
    }

    /// A listener without SASL responds with `IllegalSaslState`, and keeps the connection.
    fn take_login_check(&mut self, response: &Response) -> Result<(), Error> {
        let checked = response.decode::<SaslHandshakeRequest>()?;
        if checked.error_code != ResponseError::UnsupportedSaslMechanism.code() {
            self.enter(Phase::Ready, None);
            return Ok(());
        }
        let enabled: Vec<&str> = checked.mechanisms.iter().map(|name| &**name).collect();
        Err(self.rejected(format!(
            "this listener requires a SASL login, and the client has none: set Config::security, with one of {}",
            enabled.join(", ")
        )))
    }

    pub(super) fn take_opening(&mut self, opening: Opening) -> Result<(), Error> {
        let (Phase::Secret, Some(login)) = (&self.connection.phase, self.config.security.login()) else {
            return Ok(());
        };
        let mechanism = ByteString::from_static(login.mechanism());
        // After version 0 the messages would travel without Kafka's framing.
        self.send(
            Phase::Mechanism(opening.exchange, opening.message),
            1,
            &SaslHandshakeRequest { mechanism },
        )
    }

    fn authenticate(&mut self, exchange: Exchange, auth_bytes: Bytes) -> Result<(), Error> {
        let version = self.connection.version(SaslAuthenticateRequest::KEY, 2)?;
        let request = SaslAuthenticateRequest { auth_bytes };
        self.send(Phase::Authenticating(exchange), version, &request)
    }

    fn take_challenge(&mut self, exchange: Exchange, response: &Response) -> Result<(), HandshakeError> {
        let answer = response.decode::<SaslAuthenticateRequest>()?;
        if answer.error_code != 0 {
            return Err(HandshakeError::Credentials(answer.error_code, answer.error_message));
        }
        if let Some((exchange, message)) = exchange.answer(&answer.auth_bytes).map_err(HandshakeError::Exchange)? {
            return Ok(self.authenticate(exchange, message)?);
        }
        let lifetime_ms = u64::try_from(answer.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        let lifetime = lifetime_ms.map(|ms| Duration::from_millis(ms).min(WAIT_MAX));
        let renewal = lifetime.map(|lifetime| lifetime.mul_f64(RENEW_AFTER).max(RENEW_INTERVAL_MIN));
        self.enter(Phase::Ready, renewal);
        Ok(())
    }

    fn rejected(&self, reason: String) -> Error {
        let address = self.connection.address.to_string();
        Error::Authentication { address, reason }
    }
}
