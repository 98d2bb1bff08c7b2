//! TLS and SASL settings. `file.rs` reads them from Kafka's client properties, `sasl.rs` has the
//! mechanisms, `kerberos.rs` the settings of GSSAPI, `spelling.rs` finds misspelled names, and
//! `tls.rs` has what needs rustls. None of them touches a broker's socket.

mod file;
#[cfg(feature = "gssapi")]
mod kerberos;
mod sasl;
mod spelling;
#[cfg(feature = "tls")]
mod tls;

use std::{fmt, path::Path, sync::Arc};

#[cfg(feature = "scram")]
pub use millrace_scram::ScramMechanism;
#[cfg(feature = "tls")]
pub use rustls;

use self::file::{ClientFile, FileError};
#[cfg(feature = "gssapi")]
pub use self::kerberos::Kerberos;
pub(crate) use self::sasl::{Exchange, Login, Opening};
pub use self::spelling::check_spelling;
use crate::error::Error;

/// A cluster and how to connect to it.
#[derive(Clone, Debug)]
pub struct Target {
    /// `HOST:PORT` of its brokers, separated by commas.
    pub bootstrap: String,
    /// TLS and log-in.
    pub security: Arc<Security>,
}

/// TLS and SASL settings of a client. The default has neither.
///
/// ```
/// # use millrace_client::{Config, Security};
/// let security = Security::default().with_plain("alice", "secret");
/// let config = Config::new("localhost:9092").security(security);
/// ```
#[derive(Clone, Default)]
pub struct Security {
    #[cfg(feature = "tls")]
    tls: Option<Arc<rustls::ClientConfig>>,
    login: Option<Login>,
    brokers: Option<String>,
    client_id: Option<String>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("has_tls", &self.has_tls())
            .field("user", &self.login.as_ref().and_then(Login::user))
            .finish()
    }
}

impl Security {
    /// Reads `security.protocol`, `ssl.*` and `sasl.*` from a properties file, with the names of the
    /// Java client or of librdkafka. Key stores may be PEM, PKCS#12 or JKS.
    ///
    /// Unknown names are allowed, since files are shared with other clients. One that resembles a
    /// known name is logged, and a misspelled `security.protocol` is an error.
    ///
    /// # Errors
    /// [`Error::Config`] if the file cannot be read or a setting is invalid;
    /// [`Error::MissingFeature`] if it needs a feature that this build lacks.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        Self::read(path).map_err(|error| error.into_error(&format!("{}: ", path.display())))
    }

    /// As [`Self::from_file`], from names and values.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid; [`Error::MissingFeature`] if it needs a feature
    /// that this build lacks.
    pub fn from_properties(
        properties: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Result<Self, Error> {
        let properties = properties.into_iter().map(|(name, value)| (name.into(), value.into()));
        Self::of(&ClientFile(properties.collect())).map_err(|error| error.into_error(""))
    }

    pub(crate) fn read(path: &Path) -> Result<Self, FileError> {
        Self::of(&ClientFile::read(path)?)
    }

    fn of(file: &ClientFile) -> Result<Self, FileError> {
        for warning in check_spelling(&file.0).map_err(FileError::Misspelled)? {
            tracing::warn!("client properties: {warning}");
        }
        let (has_tls, has_login) = file.protocol()?;
        if has_tls && !cfg!(feature = "tls") {
            return Err(FileError::Feature("tls", "TLS"));
        }
        Ok(Self {
            #[cfg(feature = "tls")]
            tls: has_tls.then(|| file.tls()).transpose()?.map(Arc::new),
            login: has_login.then(|| file.login()).transpose()?,
            brokers: (file.get(&["bootstrap.servers", "metadata.broker.list"])).map(str::to_owned),
            client_id: file.get(&["client.id"]).map(str::to_owned),
        })
    }

    /// Encrypts connections with this rustls configuration.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(mut self, config: impl Into<Arc<rustls::ClientConfig>>) -> Self {
        self.tls = Some(config.into());
        self
    }

    /// Authenticates with SASL PLAIN. Without TLS, the password travels in clear text.
    #[must_use]
    pub fn with_plain(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        let (user, password) = (user.into(), password.into());
        self.login = Some(Login::Plain { user, password });
        self
    }

    /// Authenticates with SASL SCRAM.
    #[cfg(feature = "scram")]
    #[must_use]
    pub fn with_scram(mut self, hash: ScramMechanism, user: impl Into<String>, password: impl Into<String>) -> Self {
        let (user, password) = (user.into(), password.into());
        self.login = Some(Login::Scram { hash, user, password });
        self
    }

    /// Authenticates with SASL OAUTHBEARER. `token` is called for each new connection and each
    /// re-authentication, so it should cache. It runs on a thread of its own and may block for up
    /// to the connect timeout. After an error it is called again, with backoff.
    #[must_use]
    pub fn with_oauth_bearer<E: fmt::Display>(
        mut self,
        token: impl Fn() -> Result<String, E> + Send + Sync + 'static,
    ) -> Self {
        let token = move || token().map_err(|error| error.to_string());
        self.login = Some(Login::OAuthBearer(Arc::new(token)));
        self
    }

    /// Authenticates with SASL GSSAPI. The host needs `libgssapi_krb5.so.2` of MIT Kerberos 1.18 or
    /// later, which reads `krb5.conf`. Tickets are fetched on a thread of their own.
    #[cfg(feature = "gssapi")]
    #[must_use]
    pub fn with_kerberos(mut self, login: Kerberos) -> Self {
        self.login = Some(Login::Kerberos(login));
        self
    }

    /// Whether it logs in by Kerberos with whatever ticket the process's user has.
    #[cfg(feature = "gssapi")]
    #[must_use]
    pub fn uses_default_ticket_cache(&self) -> bool {
        matches!(&self.login, Some(Login::Kerberos(login)) if login.initiator.uses_default_cache())
    }

    /// The `client.id` of the file, by which brokers choose quotas.
    #[must_use]
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// The brokers that the file names, separated by commas.
    #[must_use]
    pub fn brokers(&self) -> Option<&str> {
        self.brokers.as_deref()
    }

    pub(crate) fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    pub(crate) fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Whether the prefix of an address, as in `SSL://host:9093`, asks for TLS that is not set up.
    /// Any other word may be the name of a listener, which says nothing about its protocol.
    pub(crate) fn lacks_tls_for(&self, protocol: &str) -> bool {
        !self.has_tls() && (protocol.eq_ignore_ascii_case("SSL") || protocol.eq_ignore_ascii_case("SASL_SSL"))
    }

    /// A new TLS session with the broker at `HOST:PORT`, if TLS is used.
    #[cfg(feature = "tls")]
    pub(crate) fn tls_session(&self, address: &str) -> std::io::Result<Option<rustls::ClientConnection>> {
        (self.tls.as_ref())
            .map(|config| tls::session(config, address))
            .transpose()
    }
}
