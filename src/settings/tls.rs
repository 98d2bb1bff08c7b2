//! Builds key stores, trust stores and TLS policy from a broker's `ssl.…` settings.

use millrace_net::{
    certificates::{KeyStore, Policy, TrustStore},
    settings::stores::{StoreError, key_store, source},
};

use super::{choices::TlsVersion, entries::BrokerSettings};

impl BrokerSettings {
    /// The key and certificate chain that the broker presents to clients, if any are set.
    ///
    /// # Errors
    /// [`StoreError`] if the configured key or certificates cannot be loaded.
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

    /// The trusted certificates for verifying clients, if any are set.
    ///
    /// # Errors
    /// [`StoreError`] if the configured certificates cannot be loaded.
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
