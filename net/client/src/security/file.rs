//! The file of `--command-config`, with the names of Kafka's tools or those of kcat. A setting that
//! says whom to trust, how to encrypt or who this client is either counts or is refused.

use std::{collections::BTreeMap, io, path::Path};

#[cfg(feature = "scram")]
use millrace_scram::ScramMechanism;
use millrace_wire::settings::{
    jaas::{self, JaasError, LoginModule},
    properties, restrictions,
};
use thiserror::Error;

use super::sasl::Login;

/// The values of `security.protocol`.
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// The values of `sasl.mechanism`. OAUTHBEARER needs a function that returns tokens.
const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "GSSAPI"];

/// Why a client's settings cannot be used.
#[derive(Debug, Error)]
pub(crate) enum FileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{1} needs the feature `{0}` of millrace-client")]
    Feature(&'static str, &'static str),
    #[error("{name} is not supported: {reason}")]
    Unsupported { name: String, reason: String },
    #[error("security.protocol is {0}; it must be one of {known}", known = PROTOCOLS.join(", "))]
    Protocol(String),
    #[error("{0}")]
    Misspelled(String),
    #[error("sasl.mechanism is {0}, which this program does not know")]
    Mechanism(String),
    #[error("sasl.jaas.config: {0}")]
    Jaas(#[from] JaasError),
    #[error(
        "sasl.jaas.config must have one login module: PlainLoginModule, ScramLoginModule without tokenauth, or \
         Krb5LoginModule"
    )]
    LoginModule,
    #[error("it has no sasl.{0}, nor a {0} in sasl.jaas.config")]
    NoLogin(&'static str),
    #[error("sasl.jaas.config must have one login module for GSSAPI: com.sun.security.auth.module.Krb5LoginModule")]
    KerberosModule,
    #[cfg(feature = "gssapi")]
    #[error("it names a keytab, so it needs sasl.kerberos.principal, or a principal in sasl.jaas.config")]
    NoPrincipal,
    #[cfg(feature = "gssapi")]
    #[error("sasl.jaas.config needs useKeyTab=true with a keyTab, or useTicketCache=true")]
    NoTickets,
    #[cfg(feature = "tls")]
    #[error("it has no ssl.truststore.location, the CAs of the brokers' certificates")]
    NoTruststore,
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Stores(#[from] millrace_certificates::settings::StoreError),
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Files(#[from] millrace_certificates::TlsFileError),
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl FileError {
    /// The public error, whose reason begins with `prefix`.
    pub(super) fn into_error(self, prefix: &str) -> crate::error::Error {
        match self {
            Self::Feature(feature, needed_for) => crate::error::Error::MissingFeature { feature, needed_for },
            _ => crate::error::Error::Config {
                setting: "security settings",
                reason: format!("{prefix}{self}"),
            },
        }
    }
}

/// The settings in a file; of two with the same name the last.
pub(super) struct ClientFile(pub(super) BTreeMap<String, String>);

impl ClientFile {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        Ok(Self(properties::read_file(path)?.into_iter().collect()))
    }

    /// The value of the first of these names that has one.
    pub(super) fn get(&self, names: &[&'static str]) -> Option<&str> {
        self.named(names).1
    }

    /// The same, with its name and as another type.
    pub(super) fn named<'a, T: From<&'a str>>(&'a self, names: &[&'static str]) -> (&'static str, Option<T>) {
        let given = |name: &&'static str| Some((*name, self.0.get(*name).filter(|value| !value.is_empty())?));
        let found = names.iter().find_map(given);
        found.map_or((names[0], None), |(name, value)| (name, Some(value.as_str().into())))
    }

    /// Whether `security.protocol` asks for TLS, and for a login.
    pub(super) fn protocol(&self) -> Result<(bool, bool), FileError> {
        let protocol = self.get(&["security.protocol"]).unwrap_or("PLAINTEXT");
        let protocol = protocol.to_ascii_uppercase();
        if !PROTOCOLS.contains(&protocol.as_str()) {
            return Err(FileError::Protocol(protocol));
        }
        let (has_tls, has_login) = (protocol.ends_with("SSL"), protocol.starts_with("SASL"));
        for (name, value) in &self.0 {
            let is_unused = !has_tls && name.starts_with("ssl.") || !has_login && name.starts_with("sasl.");
            if let (false, Err(reason)) = (is_unused, restrictions::check_client(name, value)) {
                let name = name.clone();
                return Err(FileError::Unsupported { name, reason });
            }
        }
        Ok((has_tls, has_login))
    }

    pub(super) fn login(&self) -> Result<Login, FileError> {
        let name = self.get(&["sasl.mechanism", "sasl.mechanisms"]);
        if let Some(name) = name.filter(|name| !MECHANISMS.contains(name)) {
            return Err(FileError::Mechanism(name.to_owned()));
        }
        let modules = jaas::read(self.get(&["sasl.jaas.config"]).unwrap_or_default())?;
        let name = name.unwrap_or_else(|| self.default_mechanism(&modules));
        if name == "GSSAPI" {
            return self.kerberos_login(&modules);
        }
        let option = |name| modules.first()?.option(name);
        // With it, name and password are those of a delegation token.
        let is_token = option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if is_token || modules.len() > 1 || !modules.iter().all(|module| module.is_of_kafka()) {
            return Err(FileError::LoginModule);
        }
        let one = |setting, name| {
            let value = self.get(&[setting]).or_else(|| option(name));
            value.map(str::to_owned).ok_or(FileError::NoLogin(name))
        };
        let (user, password) = (one("sasl.username", "username")?, one("sasl.password", "password")?);
        #[cfg(feature = "scram")]
        if let Some(hash) = ScramMechanism::ALL.into_iter().find(|hash| hash.name() == name) {
            return Ok(Login::Scram { hash, user, password });
        }
        match name {
            "PLAIN" => Ok(Login::Plain { user, password }),
            _ => Err(FileError::Feature("scram", "SCRAM")),
        }
    }

    /// Files for Kerberos often name no mechanism, because GSSAPI is the default of other clients.
    fn default_mechanism(&self, modules: &[LoginModule]) -> &'static str {
        let names_kerberos = match modules.first() {
            Some(module) => module.is_kerberos(),
            None => self.0.keys().any(|name| name.starts_with("sasl.kerberos.")),
        };
        if names_kerberos && self.get(&["sasl.username"]).is_none() {
            "GSSAPI"
        } else {
            "SCRAM-SHA-256"
        }
    }

    fn kerberos_login(&self, modules: &[LoginModule]) -> Result<Login, FileError> {
        if modules.len() > 1 || !modules.iter().all(LoginModule::is_kerberos) {
            return Err(FileError::KerberosModule);
        }
        #[cfg(feature = "gssapi")]
        return super::Kerberos::read(self, modules.first()).map(Login::Kerberos);
        #[cfg(not(feature = "gssapi"))]
        Err(FileError::Feature("gssapi", "Kerberos"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(given: &[(&str, &str)]) -> ClientFile {
        let given = given.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        ClientFile(given.collect())
    }

    #[test]
    fn names_and_passwords_are_found_in_either_form() {
        let jaas = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="a b" password='c';"#;
        for given in [
            [("sasl.username", "a b"), ("sasl.password", "c")],
            [("sasl.jaas.config", jaas), ("sasl.mechanism", "PLAIN")],
        ] {
            match file(&given).login() {
                Ok(Login::Plain { user, password }) => assert_eq!((&*user, &*password), ("a b", "c")),
                #[cfg(feature = "scram")]
                Ok(Login::Scram { user, password, .. }) => assert_eq!((&*user, &*password), ("a b", "c")),
                #[cfg(not(feature = "scram"))]
                Err(FileError::Feature("scram", _)) => assert_eq!(given[0].0, "sasl.username"),
                _ => panic!("no log-in from {given:?}"),
            }
        }
        assert!(file(&[]).login().is_err());
    }
}
