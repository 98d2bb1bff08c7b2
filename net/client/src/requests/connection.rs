//! A connection to one broker. Each request goes out in the highest version that both sides know.
//!
//! The handshake and the framing are those of `network`, and the socket and TLS those of `driver`.
//! This file adds the commands' timeouts and the wording of their errors.

use std::{
    io,
    marker::PhantomData,
    os::fd::{AsFd, BorrowedFd},
    panic::{RefUnwindSafe, UnwindSafe},
    path::Path,
    time::{Duration, Instant},
};

use millrace_wire::{
    address,
    kafka::{
        apis::Api,
        envelope,
        messages::{ApiRequest, ApiVersionsRequest},
    },
};

use super::error::{ClientError, explain};
use crate::{
    config::Config,
    driver::waiting::{self, WaitingLink},
    error::Error,
    network::{HandshakeError, Single},
    security::{Login, Security, Target},
};

/// Timeout for connecting to an address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the first response, which needs nothing but the broker: other services do not
/// answer at all.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a response that needs one broker, or waits no longer than the request says. A broker
/// may pause for 10 s before it because of a quota.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout for other responses, which wait for members of a group or for other nodes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to one broker.
pub struct Connection {
    link: WaitingLink,
    single: Single,
    /// The broker was asked for Millrace's own APIs, which the greeting leaves out.
    knows_extensions: bool,
}

// The application's token callback runs only in `open`, so no panic leaves a connection half changed.
impl UnwindSafe for Connection {}
impl RefUnwindSafe for Connection {}

/// A request whose response is still to be received.
pub struct Sent<Q> {
    version: i16,
    id: i32,
    request: PhantomData<Q>,
}

impl Security {
    /// As [`Self::from_file`], with the error of the commands.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with what is wrong.
    pub fn load(path: &Path) -> Result<Self, ClientError> {
        Self::read(path).map_err(|e| ClientError::Refused(format!("{}: {e}", path.display())))
    }
}

impl Connection {
    /// Connects to the first address of `target` where a broker answers.
    ///
    /// # Errors
    /// [`ClientError::Address`]; the failure of the last address.
    pub fn to_any(target: &Target) -> Result<Self, ClientError> {
        let addresses = address::of_brokers(&target.bootstrap);
        for (protocol, address) in &addresses {
            address::split_told(address).map_err(|reason| ClientError::Address {
                address: (*address).to_owned(),
                reason,
            })?;
            if let Some(protocol) = protocol.filter(|protocol| target.security.lacks_tls_for(protocol)) {
                return Err(ClientError::Refused(format!(
                    "{protocol}://{address} asks for TLS: set security.protocol={protocol} in a file for --command-config"
                )));
            }
        }
        let mut last = None;
        for (_, address) in addresses {
            match Self::open(address, &target.security) {
                Ok(connection) => return Ok(connection),
                Err(error) => last = Some(error),
            }
        }
        Err(last.expect("a text has at least one part"))
    }

    /// Connects to `HOST:PORT`, and logs in.
    ///
    /// # Errors
    /// [`ClientError::Connect`], [`ClientError::Tls`], [`ClientError::Silent`],
    /// [`ClientError::NotKafka`], [`ClientError::Refused`].
    pub fn open(address: &str, security: &Security) -> Result<Self, ClientError> {
        let socket = waiting::dial(address, CONNECT_TIMEOUT).map_err(|source| ClientError::Connect {
            address: address.to_owned(),
            source,
        })?;
        let link = WaitingLink::new(socket, security, address).map_err(|source| ClientError::Tls {
            address: address.to_owned(),
            source,
        })?;
        let mut config = Config::new(address).security(security.clone());
        if let Some(id) = security.client_id() {
            config = config.client_id(id);
        }
        let single = Single::new(config, address, Instant::now());
        let mut connection = Self {
            link,
            single,
            knows_extensions: false,
        };
        connection.greet(security.has_tls())?;
        if let Some(login) = security.login() {
            connection.log_in(login)?;
        }
        Ok(connection)
    }

    fn greet(&mut self, has_tls: bool) -> Result<(), ClientError> {
        self.single.greet().map_err(|error| self.explained(error))?;
        let greeted = self.shake_hands(GREETING_TIMEOUT);
        let address = self.single.address().to_owned();
        let reason = match greeted {
            Ok(Ok(())) if self.single.has_versions() => return Ok(()),
            Ok(Err(HandshakeError::Other(Error::Protocol { reason, .. }))) => reason,
            Ok(_) => "it names no versions".to_owned(),
            Err(source) if source.kind() == io::ErrorKind::TimedOut => return Err(ClientError::Silent { address }),
            // The broker refuses a client's certificate after the handshake of TLS.
            Err(source) if has_tls => return Err(ClientError::Tls { address, source }),
            Err(source) => source.to_string(),
        };
        Err(ClientError::NotKafka { address, reason })
    }

    fn log_in(&mut self, login: &Login) -> Result<(), ClientError> {
        let wrong = |reason: String| ClientError::Refused(format!("the log-in failed: {reason}"));
        let opening = login.open(self.single.address()).map_err(|error| match error {
            Error::Token { reason } | Error::Kerberos { reason, .. } => wrong(reason),
            other => self.explained(other),
        })?;
        self.single.log_in(opening).map_err(|error| self.explained(error))?;
        let outcome = self.shake_hands(RESPONSE_TIMEOUT).map_err(|e| self.lost(e))?;
        outcome.map_err(|error| match error {
            HandshakeError::Mechanism(enabled) => ClientError::Refused(format!(
                "the broker does not let clients log in by {}; it enables: {}",
                login.mechanism(),
                enabled.join(", ")
            )),
            HandshakeError::Credentials(code, message) => ClientError::Refused(explain(code, message.as_ref())),
            HandshakeError::Exchange(reason) => wrong(reason),
            HandshakeError::Other(error) => self.explained(error),
        })
    }

    /// Moves the bytes of the handshake until no response is due. The outer error is the socket's.
    fn shake_hands(&mut self, timeout: Duration) -> io::Result<Result<(), HandshakeError>> {
        loop {
            match self.single.advance_handshake() {
                Ok(false) => {}
                outcome => return Ok(outcome.map(drop)),
            }
            self.link.write(&mut self.single, timeout)?;
            self.link.read(&mut self.single, timeout)?;
        }
    }

    /// Whether the broker serves `Q`, which may be one of Millrace's own APIs. Those can be sent only
    /// after this call. No other response may be due.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub fn serves<Q: ApiRequest>(&mut self) -> Result<bool, ClientError> {
        if !self.knows_extensions {
            let request = ApiVersionsRequest {
                client_software_name: env!("CARGO_PKG_NAME").into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                wants_extensions: true,
                ..Default::default()
            };
            // Unlike the greeting, this request may wait for a quota.
            let sent = self.send(3, &request)?;
            let response = self.receive_within(sent, RESPONSE_TIMEOUT)?;
            ClientError::check(response.error_code, None)?;
            self.single.add_apis(response.extension_apis);
            self.knows_extensions = true;
        }
        Ok(self.single.version(Q::KEY, i16::MAX).is_ok())
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// As [`Self::send`] and [`Self::receive`].
    pub fn call<Q: ApiRequest>(&mut self, highest: i16, request: &Q) -> Result<Q::Response, ClientError> {
        let sent = self.send(highest, request)?;
        self.receive(sent)
    }

    /// Sends a request, in version `highest` or the next lower one that the broker serves.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if no version fits; [`ClientError::Io`].
    pub fn send<Q: ApiRequest>(&mut self, highest: i16, request: &Q) -> Result<Sent<Q>, ClientError> {
        let version = (self.single.version(Q::KEY, highest)).map_err(|_| self.unserved(Q::KEY))?;
        let id = self.single.send(version, request).map_err(|error| match error {
            Error::Encode { reason, .. } => {
                self.refused(format!("{:?} version {version} cannot be encoded: {reason}", Q::KEY))
            }
            other => self.explained(other),
        })?;
        (self.link.write(&mut self.single, PROMPT_TIMEOUT)).map_err(|e| self.lost(e))?;
        Ok(Sent {
            version,
            id,
            request: PhantomData,
        })
    }

    /// Waits for a response. Responses come in the order of the requests.
    ///
    /// # Errors
    /// [`ClientError::Io`], [`ClientError::Response`].
    pub fn receive<Q: ApiRequest>(&mut self, sent: Sent<Q>) -> Result<Q::Response, ClientError> {
        self.receive_within(sent, response_timeout(Q::KEY))
    }

    fn receive_within<Q: ApiRequest>(&mut self, sent: Sent<Q>, timeout: Duration) -> Result<Q::Response, ClientError> {
        let too_long = |len| ClientError::Response(format!("it claims to have {len} bytes"));
        let frame = loop {
            if let Some(frame) = self.single.next_frame().map_err(too_long)? {
                break frame;
            }
            (self.link.read(&mut self.single, timeout)).map_err(|e| self.lost(e))?;
        };
        let (id, response) =
            envelope::decode_response::<Q>(&frame, sent.version).map_err(|e| ClientError::Response(e.to_string()))?;
        if id == sent.id {
            Ok(response)
        } else {
            Err(ClientError::Response(format!(
                "it is to request {id} instead of {}",
                sent.id
            )))
        }
    }

    /// Waits until a response can be received, or until the time is over or a signal comes.
    ///
    /// # Errors
    /// [`ClientError::Io`].
    pub fn is_ready(&self, within: Duration) -> Result<bool, ClientError> {
        Ok(self.single.has_received() || self.link.is_readable(within).map_err(|e| self.lost(e))?)
    }

    fn lost(&self, source: io::Error) -> ClientError {
        let address = self.single.address().to_owned();
        ClientError::Io { address, source }
    }

    fn explained(&self, error: Error) -> ClientError {
        match error {
            Error::Protocol { reason, .. } => ClientError::Response(reason),
            Error::UnsupportedVersion { api } => self.unserved(api),
            other => self.refused(other.to_string()),
        }
    }

    fn unserved(&self, api: Api) -> ClientError {
        self.refused(format!("the broker does not serve {api:?} as this program needs it"))
    }

    fn refused(&self, reason: String) -> ClientError {
        ClientError::Refused(format!("{}: {reason}", self.single.address()))
    }
}

/// The socket, to wait for a response.
impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.link.fd()
    }
}

/// How long a broker may be silent before or within the response to a request.
fn response_timeout(api: Api) -> Duration {
    use Api::{
        ApiVersions, Fetch, FindCoordinator, Heartbeat, LeaveGroup, ListGroups, ListOffsets, Metadata, OffsetCommit,
        OffsetFetch, Produce,
    };
    match api {
        ApiVersions => GREETING_TIMEOUT,
        Fetch | FindCoordinator | Heartbeat | LeaveGroup | ListGroups | ListOffsets | Metadata | OffsetCommit
        | OffsetFetch | Produce => PROMPT_TIMEOUT,
        _ => RESPONSE_TIMEOUT,
    }
}
