//! The file of `--command-config`, with the names of Kafka's tools or those of kcat. A setting that
//! says whom to trust, how to encrypt or who this client is either counts or is refused.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use millrace_net::{
    certificates::{Policy, Source, TlsFileError, TrustStore},
    settings::{
        jaas::{self, JaasError},
        properties, restrictions,
        stores::{StoreError, key_store, source},
    },
    text::Secret,
};
use millrace_scram::ScramMechanism;
use rustls::{ClientConfig, sign::SingleCertAndKey};
use thiserror::Error;

/// The values of `security.protocol`.
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
/// The CAs that this host trusts, on Debian, Red Hat and Alpine.
const CAS_OF_HOST: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// Why a client's settings cannot be used.
#[derive(Debug, Error)]
pub(super) enum FileError {
    #[error("{name} is not supported: {reason}")]
    Unsupported { name: String, reason: String },
    #[error("security.protocol is {0}; it must be one of {known}", known = PROTOCOLS.join(", "))]
    Protocol(String),
    #[error("sasl.mechanism is {0}, which this program does not know")]
    Mechanism(String),
    #[error("sasl.jaas.config: {0}")]
    Jaas(#[from] JaasError),
    #[error("sasl.jaas.config must have one login module: PlainLoginModule, or ScramLoginModule without tokenauth")]
    LoginModule,
    #[error("it has no sasl.{0}, nor a {0} in sasl.jaas.config")]
    NoLogin(&'static str),
    #[error("it has no ssl.truststore.location, the CAs of the brokers' certificates")]
    NoTruststore,
    #[error(transparent)]
    Stores(#[from] StoreError),
    #[error(transparent)]
    Files(#[from] TlsFileError),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// How this client can log in.
#[derive(Clone, Copy)]
pub(crate) enum Mechanism {
    Plain,
    Scram(ScramMechanism),
}

impl Mechanism {
    const ALL: [Self; 3] = [
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::Plain,
    ];

    /// Name in SASL.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(scram) => scram.name(),
        }
    }
}

/// Name and password.
pub(crate) struct Login {
    pub(crate) mechanism: Mechanism,
    pub(crate) user: String,
    pub(crate) password: String,
}

/// The settings in a file; of two with the same name the last.
pub(super) struct ClientFile(BTreeMap<String, String>);

impl ClientFile {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        Ok(Self(properties::read_file(path)?.into_iter().collect()))
    }

    /// The value of the first of these names that has one.
    pub(super) fn get(&self, names: &[&'static str]) -> Option<&str> {
        self.named(names).1
    }

    /// The same, with its name and as another type.
    fn named<'a, T: From<&'a str>>(&'a self, names: &[&'static str]) -> (&'static str, Option<T>) {
        let given = |name: &&'static str| Some((*name, self.0.get(*name).filter(|value| !value.is_empty())?));
        let found = names.iter().find_map(given);
        found.map_or((names[0], None), |(name, value)| (name, Some(value.as_str().into())))
    }

    fn secret(&self, name: &'static str) -> Option<Secret> {
        self.named(&[name]).1
    }

    fn list(&self, name: &'static str) -> Vec<&str> {
        let elements = self.get(&[name]).unwrap_or_default().split(',');
        elements.map(str::trim).filter(|element| !element.is_empty()).collect()
    }

    /// TLS and log-in, as far as `security.protocol` asks for them.
    pub(super) fn security(&self) -> Result<(Option<ClientConfig>, Option<Login>), FileError> {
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
        Ok((
            has_tls.then(|| self.tls()).transpose()?,
            has_login.then(|| self.login()).transpose()?,
        ))
    }

    fn login(&self) -> Result<Login, FileError> {
        let name = self
            .get(&["sasl.mechanism", "sasl.mechanisms"])
            .unwrap_or("SCRAM-SHA-256");
        let mechanism = Mechanism::ALL.into_iter().find(|m| m.name() == name);
        let mechanism = mechanism.ok_or_else(|| FileError::Mechanism(name.to_owned()))?;
        let modules = jaas::read(self.get(&["sasl.jaas.config"]).unwrap_or_default())?;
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
        Ok(Login {
            mechanism,
            user: one("sasl.username", "username")?,
            password: one("sasl.password", "password")?,
        })
    }

    fn tls(&self) -> Result<ClientConfig, FileError> {
        let provider = self.policy().provider(None).map_err(TlsFileError::from)?;
        let versions = Policy::versions(&provider);
        // Java turns the check off with an empty value, librdkafka with `none`.
        let identification = self.0.get("ssl.endpoint.identification.algorithm");
        let checks_name = identification.is_none_or(|value| !value.is_empty() && value != "none");
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)?
            .dangerous()
            .with_custom_certificate_verifier(self.trust_store()?.load()?.of_servers(checks_name));
        let own = key_store(
            source(
                self.named(&["ssl.keystore.location", "ssl.certificate.location"]),
                self.named(&["ssl.keystore.certificate.chain", "ssl.certificate.pem"]),
            )?,
            source(
                self.named(&["ssl.key.location"]),
                self.named(&["ssl.keystore.key", "ssl.key.pem"]),
            )?,
            self.secret("ssl.keystore.password"),
            self.secret("ssl.key.password"),
        )?;
        Ok(match own {
            None => builder.with_no_client_auth(),
            Some(store) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(store.load()?))),
        })
    }

    fn policy(&self) -> Policy {
        let versions = self.list("ssl.enabled.protocols");
        let allows = |version| versions.is_empty() || versions.contains(&version);
        // In a Java client this is the highest version.
        let highest = self.get(&["ssl.protocol"]).unwrap_or_default().to_ascii_uppercase();
        let is_below_12 = ["SSLV3", "TLSV1", "TLSV1.1"].contains(&highest.as_str());
        Policy {
            allows_tls12: allows("TLSv1.2") && !is_below_12,
            allows_tls13: allows("TLSv1.3") && !is_below_12 && highest != "TLSV1.2",
            cipher_suites: self.list("ssl.cipher.suites").into_iter().map(Into::into).collect(),
        }
    }

    fn trust_store(&self) -> Result<TrustStore, FileError> {
        let given = source(
            self.named(&["ssl.truststore.location", "ssl.ca.location"]),
            self.named(&["ssl.truststore.certificates", "ssl.ca.pem"]),
        )?;
        // librdkafka's word for the host's CAs.
        let given = given.filter(|source| source.path() != Some(Path::new("probe")));
        let of_host = || CAS_OF_HOST.map(PathBuf::from).into_iter().find(|path| path.exists());
        Ok(TrustStore {
            certificates: (given.or_else(|| of_host().map(Source::File))).ok_or(FileError::NoTruststore)?,
            password: self.secret("ssl.truststore.password"),
        })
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
            let login = file(&given).login().expect("complete");
            assert_eq!((login.user.as_str(), login.password.as_str()), ("a b", "c"));
        }
        assert!(file(&[]).login().is_err());
    }
}
