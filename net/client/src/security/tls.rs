//! rustls's configuration from the `ssl.*` settings, and its sessions.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use millrace_certificates::{
    KeySource, Policy, TlsFileError, TrustStore,
    settings::{key_store, source},
};
use millrace_wire::text::Secret;
use rustls::{ClientConfig, ClientConnection, pki_types::ServerName, sign::SingleCertAndKey};

use super::file::{ClientFile, FileError};

/// The CAs that this host trusts, on Debian, Red Hat, Alpine and macOS. The Keychain of macOS is not read.
const CAS_OF_HOST: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// A session with the broker at `HOST:PORT`.
pub(super) fn session(config: &Arc<ClientConfig>, address: &str) -> io::Result<ClientConnection> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host).map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))?;
    ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)
}

impl ClientFile {
    fn secret(&self, name: &'static str) -> Option<Secret> {
        self.named(&[name]).1
    }

    fn list(&self, name: &'static str) -> Vec<&str> {
        let elements = self.get(&[name]).unwrap_or_default().split(',');
        elements.map(str::trim).filter(|element| !element.is_empty()).collect()
    }

    pub(super) fn tls(&self) -> Result<ClientConfig, FileError> {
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
            certificates: (given.or_else(|| of_host().map(KeySource::File))).ok_or(FileError::NoTruststore)?,
            password: self.secret("ssl.truststore.password"),
        })
    }
}
