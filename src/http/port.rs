//! A bound address, and the protection that the settings give it.

use std::{
    io,
    net::{SocketAddr, TcpListener},
};

use millrace_broker::{
    kafka::{auth::security::Security, listen::ListenError},
    server::MonitoringError,
};
use millrace_net::address;
use millrace_settings::{
    AdminProtocol, BrokerSettings, SaslMechanism, SecurityProtocol, SslClientAuth, StaticSettings,
};

use crate::host_names::HostNames;

const ADMIN_LISTEN: &str = "admin.listen";
const REGISTRY_LISTEN: &str = "registry.listen";

/// A socket for HTTP that is not served yet.
pub struct Port {
    pub(crate) listener: TcpListener,
    /// The setting that has its address.
    pub(crate) setting: &'static str,
    address: SocketAddr,
    pub(crate) security: Security,
    pub(crate) host_names: HostNames,
}

impl Port {
    /// Binds `admin.listen`, if there is one. Several brokers of one host have the same default: those that find it in
    /// use start without.
    ///
    /// # Errors
    /// The address cannot be bound, or cannot be protected as the settings ask.
    pub fn of_admin(given: &StaticSettings) -> Result<Option<Self>, MonitoringError> {
        let mut settings = given.of_admin();
        let Some(listen) = settings.admin_listen.clone() else {
            return Ok(None);
        };
        let socket = match Socket::bind(&listen) {
            Ok(socket) => socket,
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && !given.is_set(ADMIN_LISTEN) => {
                tracing::info!(
                    address = listen,
                    "no metrics: another process uses their address; choose one with --admin-listen"
                );
                return Ok(None);
            }
            Err(error) => {
                let reason = format!("{error}; choose another with --admin-listen HOST:PORT");
                return Err(ListenError::new(&listen, reason).into());
            }
        };
        // The broker's certificate seldom names a loopback address, and no network is there to read along.
        let needs_tls = !socket.is_loopback() || settings.ssl_client_auth == SslClientAuth::Required;
        settings.security_protocol = match (settings.admin_security_protocol, settings.security_protocol) {
            (AdminProtocol::Plaintext, _) => SecurityProtocol::Plaintext,
            (AdminProtocol::Ssl, _) => SecurityProtocol::Ssl,
            (AdminProtocol::SaslSsl, _) => SecurityProtocol::SaslSsl,
            (AdminProtocol::AsClients, SecurityProtocol::Ssl) if !needs_tls => SecurityProtocol::Plaintext,
            (AdminProtocol::AsClients, SecurityProtocol::SaslSsl) if !needs_tls => SecurityProtocol::SaslPlaintext,
            (AdminProtocol::AsClients, of_clients) => of_clients,
        };
        // Browsers and scrapers have passwords, whatever clients log in with.
        settings.sasl_enabled_mechanisms = vec![SaslMechanism::Plain];
        socket.protect(ADMIN_LISTEN, given, settings).map(Some)
    }

    /// Binds `registry.listen`, if there is one.
    ///
    /// # Errors
    /// The address cannot be bound, or cannot be protected as the settings ask.
    pub fn of_registry(given: &StaticSettings) -> Result<Option<Self>, MonitoringError> {
        let Some(listen) = given.broker(|_| None).registry_listen else {
            return Ok(None);
        };
        let socket = Socket::bind(&listen)
            .map_err(|error| ListenError::new(&listen, format!("{error}; choose another {REGISTRY_LISTEN}")))?;
        let settings = given.of_registry();
        let has_logins = matches!(
            settings.security_protocol,
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl
        );
        let mut mechanisms = settings.sasl_enabled_mechanisms.iter();
        if has_logins && mechanisms.all(|it| *it == SaslMechanism::Gssapi) {
            let reason = "the schema registry takes passwords and tokens, but no Kerberos tickets: add SCRAM-SHA-256 \
                          or OAUTHBEARER to sasl.enabled.mechanisms, or set registry.security.protocol=SSL with \
                          ssl.client.auth=required";
            return Err(ListenError::new(&listen, reason).into());
        }
        if settings.security_protocol == SecurityProtocol::Plaintext && !socket.is_loopback() {
            tracing::warn!(
                address = listen,
                "the schema registry serves whoever reaches this address as User:ANONYMOUS: see docs/guides/registry.md"
            );
        }
        socket.protect(REGISTRY_LISTEN, given, settings).map(Some)
    }

    /// Its scheme and its address.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.security.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

struct Socket {
    listener: TcpListener,
    /// The address as it was given.
    listen: String,
    address: SocketAddr,
}

impl Socket {
    fn bind(listen: &str) -> io::Result<Self> {
        address::split(listen).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let listener = TcpListener::bind(listen)?;
        listener.set_nonblocking(true)?;
        Ok(Self {
            address: listener.local_addr()?,
            listen: listen.to_owned(),
            listener,
        })
    }

    fn is_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Protects the socket as a listener with `settings` would be.
    fn protect(
        self,
        setting: &'static str,
        given: &StaticSettings,
        mut settings: BrokerSettings,
    ) -> Result<Port, MonitoringError> {
        settings.sasl_plain_without_tls |= self.is_loopback();
        // HTTP has no login that hides the password.
        if settings.security_protocol == SecurityProtocol::SaslPlaintext && !settings.sasl_plain_without_tls {
            let protocol = setting.replace(".listen", ".security.protocol");
            let reason = format!(
                "{setting} is reachable from other hosts, and its users would send their passwords without TLS: set \
                 {protocol}=SASL_SSL, or sasl.plain.without.tls=true if the network is trusted"
            );
            return Err(ListenError::new(&self.listen, reason).into());
        }
        Ok(Port {
            security: Security::load(&settings)?,
            host_names: HostNames::of(given, &self.listen),
            listener: self.listener,
            address: self.address,
            setting,
        })
    }
}
