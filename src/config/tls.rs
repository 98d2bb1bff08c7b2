//! What Kafka's `ssl.…` settings say, for brokers and for clients.

use std::path::PathBuf;

use millrace_net::{
    certificates::{KeyStore, Policy, Source, TrustStore},
    text::Secret,
};
use thiserror::Error;

use super::entries::{BrokerSettings, TlsVersion};

/// Settings that name no one key store or trust store.
#[derive(Debug, Error)]
pub enum StoreError {
    /// Two settings for the same.
    #[error("{file} and {inline} are both set: leave one of them")]
    Both {
        /// The one that names a file.
        file: &'static str,
        /// The one that has PEM.
        inline: &'static str,
    },
    /// A key without certificates.
    #[error("a private key is given without its certificates: set ssl.keystore.certificate.chain")]
    NoChain,
    /// Certificates in a setting, and no key.
    #[error("a certificate chain is given without its private key: set ssl.keystore.key")]
    NoKey,
}

/// The one that is given of a setting with a path and a setting with PEM, each with its name.
pub(crate) fn source(
    (file, path): (&'static str, Option<PathBuf>),
    (inline, pem): (&'static str, Option<Secret>),
) -> Result<Option<Source>, StoreError> {
    match (path, pem) {
        (Some(_), Some(_)) => Err(StoreError::Both { file, inline }),
        (Some(path), None) => Ok(Some(Source::File(path))),
        (None, pem) => Ok(pem.map(|pem| Source::Inline { setting: inline, pem })),
    }
}

/// The key store, if there are certificates or a key.
pub(crate) fn key_store(
    certificates: Option<Source>,
    key: Option<Source>,
    password: Option<Secret>,
    key_password: Option<Secret>,
) -> Result<Option<KeyStore>, StoreError> {
    match (certificates, &key) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(StoreError::NoChain),
        (Some(Source::Inline { .. }), None) => Err(StoreError::NoKey),
        (Some(certificates), _) => Ok(Some(KeyStore {
            certificates,
            key,
            password,
            key_password,
        })),
    }
}

impl BrokerSettings {
    /// The key and the certificates that clients are shown, if any are set.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn key_store(&self) -> Result<Option<KeyStore>, StoreError> {
        let file = "ssl.keystore.location";
        let chain = (
            "ssl.keystore.certificate.chain",
            self.ssl_keystore_certificate_chain.clone(),
        );
        key_store(
            source((file, self.ssl_keystore_location.clone()), chain)?,
            source((file, None), ("ssl.keystore.key", self.ssl_keystore_key.clone()))?,
            self.ssl_keystore_password.clone(),
            self.ssl_key_password.clone(),
        )
    }

    /// The certificates that those of clients are checked against, if any are set.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn trust_store(&self) -> Result<Option<TrustStore>, StoreError> {
        let source = source(
            ("ssl.truststore.location", self.ssl_truststore_location.clone()),
            ("ssl.truststore.certificates", self.ssl_truststore_certificates.clone()),
        )?;
        Ok(source.map(|certificates| TrustStore {
            certificates,
            password: self.ssl_truststore_password.clone(),
        }))
    }

    /// The versions of TLS and the cipher suites that clients can use.
    #[must_use]
    pub fn tls_policy(&self) -> Policy {
        let versions = &self.ssl_enabled_protocols;
        Policy {
            allows_tls12: versions.contains(&TlsVersion::Tls12),
            allows_tls13: versions.contains(&TlsVersion::Tls13) || versions.is_empty(),
            cipher_suites: self.ssl_cipher_suites.clone(),
        }
    }
}
