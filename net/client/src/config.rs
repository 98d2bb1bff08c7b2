//! The settings that producers, consumers and admin clients share.

use std::{sync::Arc, time::Duration};

use millrace_wire::address;

use crate::{
    error::Error,
    security::{Security, Target},
};

/// Longest duration that a setting may have, so that adding it to a time cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// How bytes travel to a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transport {
    /// As [`Self::SharedMemory`] with [`Config::spin`], otherwise as [`Self::UnixSocket`].
    #[default]
    Auto,
    /// Always TCP.
    Tcp,
    /// The broker's Unix socket if it offers one, otherwise TCP.
    UnixSocket,
    /// Rings in shared memory for the connections that carry records, if the broker offers them.
    /// Otherwise as [`Self::UnixSocket`].
    SharedMemory,
}

/// Where a cluster is and how to connect to it. The settings are checked when a client is created.
///
/// ```
/// # use std::time::Duration;
/// let config = millrace_client::Config::new("10.0.0.1:9092,10.0.0.2:9092")
///     .client_id("pricing")
///     .request_timeout(Duration::from_secs(10));
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Config {
    pub(crate) bootstrap: String,
    pub(crate) client_id: String,
    pub(crate) security: Arc<Security>,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) backoff_min: Duration,
    pub(crate) backoff_max: Duration,
    pub(crate) metadata_max_age: Duration,
    pub(crate) response_bytes_max: usize,
    pub(crate) spin: Duration,
    pub(crate) transport: Transport,
    pub(crate) expects_outage: bool,
}

impl Config {
    /// `bootstrap` lists `HOST:PORT` of one or more brokers, separated by commas.
    pub fn new(bootstrap: impl Into<String>) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            client_id: "millrace".to_owned(),
            security: Arc::default(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(300),
            response_bytes_max: 256 << 20,
            spin: Duration::ZERO,
            transport: Transport::Auto,
            expects_outage: false,
        }
    }

    /// The settings for a short-lived client that works beside this one, which needs no ring and no spinning.
    pub(crate) fn for_side_task(&self) -> Self {
        let transport = match self.transport {
            Transport::Tcp => Transport::Tcp,
            _ => Transport::UnixSocket,
        };
        self.clone().spin(Duration::ZERO).transport(transport)
    }

    /// The name in the brokers' logs and quotas. Default: `millrace`.
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.client_id = id.into();
        self
    }

    /// TLS and SASL. Default: neither.
    pub fn security(mut self, security: impl Into<Arc<Security>>) -> Self {
        self.security = security.into();
        self
    }

    /// Time allowed for connecting, for each step of the handshake, and for a metadata request.
    /// Default: 10 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Time allowed for a response, after which the connection is closed. It also limits an admin
    /// call, and the background work of a dropped client. Default: 30 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// The pause before a retry. It doubles from `min` to `max`, and varies by 20 %.
    /// Default: 50 ms to 1 s.
    pub fn retry_backoff(mut self, min: Duration, max: Duration) -> Self {
        (self.backoff_min, self.backoff_max) = (min, max);
        self
    }

    /// Metadata is refreshed at least this often, which finds added partitions. Default: 5 min.
    pub fn metadata_max_age(mut self, age: Duration) -> Self {
        self.metadata_max_age = age;
        self
    }

    /// A larger response closes the connection with [`Error::Protocol`]. Default: 256 MiB.
    pub fn response_bytes_max(mut self, bytes: usize) -> Self {
        self.response_bytes_max = bytes;
        self
    }

    /// Whether the cluster may be gone for good, so that a failed connection is no reason for a warning.
    pub fn expects_outage(mut self, is_expected: bool) -> Self {
        self.expects_outage = is_expected;
        self
    }

    /// How long a blocking call polls before it sleeps. This saves a wake-up and occupies a core.
    /// Async runtimes ignore it. Default: 0.
    ///
    /// With spinning, the background thread stays asleep until 10 ms after the last call. Responses
    /// and timers that become due in that time wait for the next call, or for its end.
    pub fn spin(mut self, time: Duration) -> Self {
        self.spin = time.min(DURATION_MAX);
        self
    }

    /// The preferred transport. Default: [`Transport::Auto`].
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Checks the settings, and returns the bootstrap addresses.
    pub(crate) fn check(&self) -> Result<Vec<String>, Error> {
        let invalid = |setting, reason: String| Err(Error::Config { setting, reason });
        for (setting, time) in [
            ("connect_timeout", self.connect_timeout),
            ("request_timeout", self.request_timeout),
            ("retry_backoff", self.backoff_min),
            ("retry_backoff", self.backoff_max),
            ("metadata_max_age", self.metadata_max_age),
        ] {
            if time.is_zero() || time > DURATION_MAX {
                return invalid(setting, format!("{time:?} must be above zero and at most a year"));
            }
        }
        if self.backoff_min > self.backoff_max {
            return invalid("retry_backoff", "the minimum is above the maximum".to_owned());
        }
        if i16::try_from(self.client_id.len()).is_err() {
            return invalid("client_id", format!("it must have at most {} bytes", i16::MAX));
        }
        let mut addresses = Vec::new();
        for (protocol, address) in address::of_brokers(&self.bootstrap) {
            if let Err(reason) = address::split_told(address) {
                return invalid("bootstrap", format!("{address:?}: {reason}"));
            }
            if let Some(protocol) = protocol.filter(|protocol| self.security.lacks_tls_for(protocol)) {
                let reason = format!("{protocol}://{address} asks for TLS: set it up with Config::security");
                return invalid("bootstrap", reason);
            }
            addresses.push(address.to_owned());
        }
        Ok(addresses)
    }
}

/// Takes the brokers, the security, and the `client.id` that was read with it.
impl From<&Target> for Config {
    fn from(target: &Target) -> Self {
        let config = Self::new(&*target.bootstrap).security(Arc::clone(&target.security));
        match target.security.client_id() {
            Some(id) => config.client_id(id),
            None => config,
        }
    }
}
