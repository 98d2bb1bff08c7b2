//! A connection to one broker. Each request goes out in the highest version that both sides know.

use std::{
    io::{self, Read, Write},
    marker::PhantomData,
    net::{TcpStream, ToSocketAddrs},
    os::fd::{AsFd, BorrowedFd},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_wire::{
    address,
    kafka::{
        codec,
        messages::{
            ApiVersionsRequest, Request, SaslAuthenticateRequest, SaslHandshakeRequest, api_versions::ApiVersion,
        },
        versions::{self, ApiKey},
    },
};
use rustix::{
    event::{self, PollFd, PollFlags, Timespec},
    io::Errno,
};

use super::{error::ClientError, stream::Stream};
use crate::security::{Login, Security, Target};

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
/// Maximum size of a response, bytes: enough for the metadata of 200,000 partitions, and for the
/// largest batch with the default `socket.request.max.bytes`. The first bytes of other protocols
/// are larger numbers.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// As the brokers' logs and quotas name this client, unless its file has a `client.id`.
const CLIENT_ID: &str = "millrace";

/// A connection to one broker.
pub struct Connection {
    stream: Stream,
    address: String,
    client_id: String,
    /// What the broker serves.
    versions: Vec<ApiVersion>,
    next_id: i32,
}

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
        let stream = dial(address).map_err(|source| ClientError::Connect {
            address: address.to_owned(),
            source,
        })?;
        let stream = Stream::new(security, address, stream).map_err(|source| ClientError::Tls {
            address: address.to_owned(),
            source,
        })?;
        let mut connection = Self {
            stream,
            address: address.to_owned(),
            client_id: security.client_id().unwrap_or(CLIENT_ID).to_owned(),
            versions: vec![ApiVersion {
                api_key: ApiKey::ApiVersions as i16,
                ..Default::default()
            }],
            next_id: 1,
        };
        let greeted = connection.call(0, &ApiVersionsRequest::default());
        let not_kafka = |reason| ClientError::NotKafka {
            address: address.to_owned(),
            reason,
        };
        match greeted {
            Ok(answer) if answer.api_keys.is_empty() => return Err(not_kafka("it names no versions".to_owned())),
            Ok(answer) => connection.versions = answer.api_keys,
            Err(ClientError::Io { address, source }) if source.kind() == io::ErrorKind::TimedOut => {
                return Err(ClientError::Silent { address });
            }
            // The broker refuses a client's certificate after the handshake.
            Err(ClientError::Io { address, source }) if security.has_tls() => {
                return Err(ClientError::Tls { address, source });
            }
            Err(ClientError::Io { source, .. }) => return Err(not_kafka(source.to_string())),
            Err(ClientError::Response(reason)) => return Err(not_kafka(reason)),
            Err(other) => return Err(other),
        }
        if let Some(login) = security.login() {
            connection.log_in(login)?;
        }
        Ok(connection)
    }

    fn log_in(&mut self, login: &Login) -> Result<(), ClientError> {
        let name = ByteString::from_static(login.mechanism());
        let agreed = self.call(
            1,
            &SaslHandshakeRequest {
                mechanism: name.clone(),
            },
        )?;
        if agreed.error_code != 0 {
            let enabled = agreed
                .mechanisms
                .iter()
                .map(|m| m.as_str())
                .collect::<Vec<_>>()
                .join(", ");
            let reason = format!("the broker does not let clients log in by {name}; it enables: {enabled}");
            return Err(ClientError::Refused(reason));
        }
        let wrong = |reason: String| ClientError::Refused(format!("the log-in failed: {reason}"));
        let mut next = Some(login.begin(&login.secret().map_err(wrong)?));
        while let Some((exchange, message)) = next {
            next = exchange.answer(&self.send_token(message)?).map_err(wrong)?;
        }
        Ok(())
    }

    fn send_token(&mut self, auth_bytes: Bytes) -> Result<Bytes, ClientError> {
        let answer = self.call(2, &SaslAuthenticateRequest { auth_bytes })?;
        ClientError::check(answer.error_code, answer.error_message.as_ref())?;
        Ok(answer.auth_bytes)
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// As [`Self::send`] and [`Self::receive`].
    pub fn call<Q: Request>(&mut self, highest: i16, request: &Q) -> Result<Q::Response, ClientError> {
        let sent = self.send(highest, request)?;
        self.receive(sent)
    }

    /// Sends a request, in version `highest` or the next lower one that the broker serves.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if no version fits; [`ClientError::Io`].
    pub fn send<Q: Request>(&mut self, highest: i16, request: &Q) -> Result<Sent<Q>, ClientError> {
        let cannot = |reason: &str| ClientError::Refused(format!("{}: {reason}", self.address));
        let ours = versions::find(Q::API as i16).map_or(0, |s| s.min);
        let served = self.versions.iter().find(|v| v.api_key == Q::API as i16);
        let version = served.map(|v| (v.min_version.max(ours), v.max_version.min(highest)));
        let Some((_, version)) = version.filter(|(least, most)| least <= most) else {
            return Err(cannot(&format!(
                "the broker does not serve {:?} as this program needs it",
                Q::API
            )));
        };
        let id = self.next_id;
        let bytes = codec::encode_request(request, version, id, &self.client_id).map_err(|e| cannot(&e.to_string()))?;
        self.next_id = id.wrapping_add(1);
        self.stream.write_all(&bytes).map_err(|e| self.lost(e))?;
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
    pub fn receive<Q: Request>(&mut self, sent: Sent<Q>) -> Result<Q::Response, ClientError> {
        let timeout = Some(response_timeout(Q::API));
        let set = self.stream.socket().set_read_timeout(timeout);
        set.map_err(|e| self.lost(e))?;
        let mut len = [0; 4];
        self.stream.read_exact(&mut len).map_err(|e| self.lost(e))?;
        let len = u32::from_be_bytes(len) as usize;
        if len > RESPONSE_BYTES_MAX {
            return Err(ClientError::Response(format!("it claims to have {len} bytes")));
        }
        let mut response = vec![0; len];
        self.stream.read_exact(&mut response).map_err(|e| self.lost(e))?;
        let (id, response) = codec::decode_response::<Q>(&response.into(), sent.version)
            .map_err(|e| ClientError::Response(e.to_string()))?;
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
        let mut socket = [PollFd::new(self.stream.socket(), PollFlags::IN)];
        let timeout = Timespec::try_from(within).expect("a short time");
        match event::poll(&mut socket, Some(&timeout)) {
            Ok(ready) => Ok(ready > 0),
            Err(Errno::INTR) => Ok(false),
            Err(error) => Err(self.lost(error.into())),
        }
    }

    fn lost(&self, source: io::Error) -> ClientError {
        let source = match source.kind() {
            // Linux's word for a timeout.
            io::ErrorKind::WouldBlock => io::Error::new(io::ErrorKind::TimedOut, "no answer in time"),
            io::ErrorKind::UnexpectedEof => io::Error::new(source.kind(), "it closed the connection"),
            _ => source,
        };
        ClientError::Io {
            address: self.address.clone(),
            source,
        }
    }
}

/// The socket, to wait for a response.
impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.socket().as_fd()
    }
}

/// How long a broker may be silent before or within the response to a request.
fn response_timeout(api: ApiKey) -> Duration {
    use ApiKey::{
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

fn dial(address: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for socket in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT) {
            Ok(stream) => {
                stream.set_read_timeout(Some(GREETING_TIMEOUT))?;
                stream.set_write_timeout(Some(PROMPT_TIMEOUT))?;
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}
