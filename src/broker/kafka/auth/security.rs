//! How clients show who they are on this broker, and the rules for what they may do.

use std::{sync::Arc, time::Duration};

use millrace_cluster::access::principal::MappingRules;
use millrace_gssapi::GssError;
use millrace_net::tls::{ClientAuth, TlsAcceptor, TlsFileError, TlsSettings};
use millrace_settings::{
    AuthorizerClass, BrokerSettings, SaslMechanism, SecurityProtocol, SslClientAuth, StaticSettings, StoreError,
};
use thiserror::Error;

use super::{authorizer::Authorizer, kerberos::Kerberos, token_keys::TokenKeys};
use crate::kafka::limits::connection_counts::LimitsByAddress;

/// Settings for the security of clients that cannot be used.
#[derive(Debug, Error)]
pub enum SecurityError {
    /// TLS without a certificate.
    #[error(
        "security.protocol={0} needs a certificate: set ssl.keystore.location to a file with the private key and the \
         certificate chain (PEM, PKCS#12 or JKS)"
    )]
    NoKeystore(&'static str),
    /// The files cannot be used.
    #[error(transparent)]
    Files(#[from] TlsFileError),
    /// The rules for names cannot be read.
    #[error("ssl.principal.mapping.rules: {0}")]
    MappingRules(String),
    /// The exceptions to a limit cannot be read.
    #[error("max.connections.per.ip.overrides: {0}")]
    ConnectionsByIp(String),
    /// Tokens cannot be checked.
    #[error("{0}")]
    TokenKeys(String),
    /// An entry that is nobody's.
    #[error("super.users has {0:?}: write User:NAME, separated by semicolons")]
    SuperUser(String),
    /// No client could log in.
    #[error(
        "sasl.enabled.mechanisms has nothing that can be used without TLS: PLAIN would send passwords readably; add \
         SCRAM-SHA-256, or set sasl.plain.without.tls=true if the network is trusted"
    )]
    NoMechanism,
    /// No client could log in with its token.
    #[error(
        "sasl.enabled.mechanisms has nothing that can be used without TLS: OAUTHBEARER would send tokens readably; \
         use SASL_SSL, or set sasl.plain.without.tls=true, which also allows OAUTHBEARER, if the network is trusted"
    )]
    ReadableTokens,
    /// The settings of the key store or trust store are invalid.
    #[error(transparent)]
    Stores(#[from] StoreError),
    /// An exception to `connections.max.reauth.ms` cannot be read.
    #[error("connections.max.reauth.ms.overrides: {0:?} is not MECHANISM:MILLISECONDS, as OAUTHBEARER:3600000 is")]
    ReauthOverride(String),
    /// The host lacks the library or the key for Kerberos.
    #[error(transparent)]
    Kerberos(#[from] GssError),
}

/// The rules for what clients may do.
///
/// # Errors
/// [`SecurityError::SuperUser`].
pub fn authorizer(settings: &BrokerSettings) -> Result<Authorizer, SecurityError> {
    let super_users = settings.super_users.split(';').map(str::trim);
    let super_users = super_users.filter(|user| !user.is_empty()).map(|user| {
        let is_user = user.strip_prefix("User:").is_some_and(|name| !name.is_empty());
        is_user
            .then(|| user.to_owned())
            .ok_or_else(|| SecurityError::SuperUser(user.to_owned()))
    });
    Ok(Authorizer {
        is_on: settings.authorizer_class_name == AuthorizerClass::Standard,
        super_users: super_users.collect::<Result<_, _>>()?,
        allows_without_acl: settings.allow_everyone_if_no_acl_found,
        notes_data_access: settings.audit_log_data_access,
    })
}

/// How many connections each address may have.
///
/// # Errors
/// [`SecurityError::ConnectionsByIp`].
pub fn connections_by_ip(settings: &BrokerSettings) -> Result<LimitsByAddress, SecurityError> {
    let exceptions = &settings.max_connections_per_ip_overrides;
    LimitsByAddress::parse(settings.max_connections_per_ip, exceptions).map_err(SecurityError::ConnectionsByIp)
}

/// Security of one listener's connections.
#[derive(Debug)]
pub struct Security {
    /// Certificates, if connections are encrypted.
    pub tls: Option<Arc<TlsAcceptor>>,
    /// All mechanisms by which clients log in, in the order in which they are offered. A listener
    /// with SASL has at least one.
    pub mechanisms: Vec<SaslMechanism>,
    /// Checks tokens, if clients log in by them.
    pub token_keys: Option<Arc<TokenKeys>>,
    /// Names of clients that show certificates.
    pub mapping: MappingRules,
    /// Time after which clients must log in again; zero for never.
    pub max_reauth: Duration,
    /// Reauthentication times of single mechanisms, by name. The first entry for a mechanism
    /// applies.
    pub max_reauth_overrides: Vec<(&'static str, Duration)>,
}

impl Security {
    /// Loads certificates and checks the settings, for a port that does not offer Kerberos.
    ///
    /// # Errors
    /// [`SecurityError`].
    pub fn load(settings: &BrokerSettings) -> Result<Self, SecurityError> {
        Self::load_beside(settings, None)
    }

    /// As [`Self::load`], for the listener with this index, which may offer Kerberos. `settings`
    /// are that listener's.
    ///
    /// # Errors
    /// [`SecurityError`].
    pub fn of_listener(
        given: &StaticSettings,
        listener: usize,
        settings: &BrokerSettings,
    ) -> Result<Self, SecurityError> {
        let kerberos = given.kerberos(listener);
        let kerberos = kerberos.map(|kerberos| Kerberos::new(Arc::clone(kerberos), &settings.data_dir));
        let mut settings = settings.clone();
        settings.sasl_plain_without_tls |= given.implies_plain_without_tls(listener);
        let security = Self::load_beside(&settings, kerberos.as_ref())?;
        if let Some(kerberos) = kerberos {
            kerberos.check()?;
        }
        Ok(security)
    }

    fn load_beside(settings: &BrokerSettings, kerberos: Option<&Kerberos>) -> Result<Self, SecurityError> {
        let (has_tls, has_sasl, name) = match settings.security_protocol {
            SecurityProtocol::Plaintext => (false, false, "PLAINTEXT"),
            SecurityProtocol::Ssl => (true, false, "SSL"),
            SecurityProtocol::SaslPlaintext => (false, true, "SASL_PLAINTEXT"),
            SecurityProtocol::SaslSsl => (true, true, "SASL_SSL"),
        };
        let tls = has_tls.then(|| acceptor(settings, name).map(Arc::new)).transpose()?;
        let mut mechanisms = Vec::new();
        if has_sasl {
            let is_safe = has_tls || settings.sasl_plain_without_tls;
            let all = settings.sasl_enabled_mechanisms.iter().copied();
            let all = all.filter(|m| *m != SaslMechanism::Gssapi);
            // Who reads a password or a token can use it.
            let is_secret = |m: &SaslMechanism| matches!(m, SaslMechanism::Plain | SaslMechanism::OauthBearer);
            mechanisms.extend(all.filter(|m| is_safe || !is_secret(m)));
            mechanisms.extend(kerberos.map(|_| SaslMechanism::Gssapi));
            if mechanisms.is_empty() {
                let wants_tokens = settings.sasl_enabled_mechanisms.contains(&SaslMechanism::OauthBearer);
                return Err(if wants_tokens {
                    SecurityError::ReadableTokens
                } else {
                    SecurityError::NoMechanism
                });
            }
        }
        assert_eq!(has_sasl, !mechanisms.is_empty(), "no mechanism means no login");
        let has_tokens = mechanisms.contains(&SaslMechanism::OauthBearer);
        let token_keys = has_tokens.then(|| TokenKeys::load(settings).map(Arc::new)).transpose();
        Ok(Self {
            tls,
            token_keys: token_keys.map_err(SecurityError::TokenKeys)?,
            mechanisms,
            mapping: MappingRules::parse(&settings.ssl_principal_mapping_rules).map_err(SecurityError::MappingRules)?,
            max_reauth: settings.connections_max_reauth,
            max_reauth_overrides: (settings.connections_max_reauth_overrides.iter())
                .map(|text| reauth_override(text).ok_or_else(|| SecurityError::ReauthOverride(text.clone())))
                .collect::<Result<_, _>>()?,
        })
    }

    /// Time after which clients must log in again with this mechanism; zero for never.
    #[must_use]
    pub(crate) fn max_reauth_of(&self, mechanism: SaslMechanism) -> Duration {
        let found = self
            .max_reauth_overrides
            .iter()
            .find(|(name, _)| *name == mechanism.name());
        found.map_or(self.max_reauth, |(_, time)| *time)
    }
}

fn acceptor(settings: &BrokerSettings, protocol: &'static str) -> Result<TlsAcceptor, SecurityError> {
    Ok(TlsAcceptor::new(TlsSettings {
        keystore: settings.key_store()?.ok_or(SecurityError::NoKeystore(protocol))?,
        truststore: match settings.ssl_client_auth {
            SslClientAuth::None => None,
            SslClientAuth::Requested | SslClientAuth::Required => settings.trust_store()?,
        },
        client_auth: match settings.ssl_client_auth {
            SslClientAuth::None => ClientAuth::None,
            SslClientAuth::Requested => ClientAuth::Requested,
            SslClientAuth::Required => ClientAuth::Required,
        },
        policy: settings.tls_policy(),
    })?)
}

/// Reads `MECHANISM:MILLISECONDS`.
fn reauth_override(text: &str) -> Option<(&'static str, Duration)> {
    let (name, time_ms) = text.split_once(':')?;
    let name = SaslMechanism::WORDS
        .iter()
        .find(|known| known.eq_ignore_ascii_case(name.trim()))?;
    let time_ms: i64 = time_ms.trim().parse().ok()?;
    Some((name, Duration::from_millis(time_ms.try_into().ok()?)))
}
