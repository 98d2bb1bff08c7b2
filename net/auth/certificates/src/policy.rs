//! The versions of TLS and the cipher suites that a listener or a client allows.

use std::sync::Arc;

use rustls::{
    ProtocolVersion, SignatureAlgorithm, SupportedCipherSuite, SupportedProtocolVersion, crypto::CryptoProvider,
};
use thiserror::Error;

use super::curves;

/// Kafka's `ssl.enabled.protocols` and `ssl.cipher.suites`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Policy {
    /// Whether TLS 1.2 is allowed.
    pub allows_tls12: bool,
    /// Whether TLS 1.3 is allowed.
    pub allows_tls13: bool,
    /// The suites that are allowed, by IANA's names, as in Java; empty for all.
    pub cipher_suites: Vec<String>,
}

/// Why no handshake could succeed.
#[derive(Debug, Error)]
pub enum PolicyError {
    /// Only older versions are allowed.
    #[error("ssl.enabled.protocols allows no version that is supported: add TLSv1.2 or TLSv1.3")]
    NoVersion,
    /// None of the suites is supported for these versions and this key.
    #[error("ssl.cipher.suites has no suite that can be used: add one of {}", usable.join(", "))]
    NoSuite {
        /// The suites that are supported.
        usable: Vec<String>,
    },
}

impl Policy {
    /// The cryptography for rustls. It has only the allowed suites of the allowed versions.
    /// `server_key` is the kind of a server's own key.
    ///
    /// # Errors
    /// [`PolicyError`] if no supported version or cipher suite is left.
    pub fn provider(&self, server_key: Option<SignatureAlgorithm>) -> Result<Arc<CryptoProvider>, PolicyError> {
        let mut provider = curves::ring_provider();
        provider.signature_verification_algorithms = curves::algorithms();
        let suites = &mut provider.cipher_suites;
        let supported: Vec<String> = suites.iter().map(name).collect();
        suites.retain(|suite| match suite.version().version {
            ProtocolVersion::TLSv1_3 => self.allows_tls13,
            _ => self.allows_tls12,
        });
        if suites.is_empty() {
            return Err(PolicyError::NoVersion);
        }
        if self.cipher_suites.is_empty() {
            return Ok(Arc::new(provider));
        }
        suites.retain(|suite| server_key.is_none_or(|key| suite.usable_for_signature_algorithm(key)));
        let usable = suites.iter().map(name).collect();
        suites.retain(|suite| self.cipher_suites.contains(&name(suite)));
        if suites.is_empty() {
            return Err(PolicyError::NoSuite { usable });
        }
        let mut unsupported = self.cipher_suites.clone();
        unsupported.retain(|suite| !supported.contains(suite));
        if !unsupported.is_empty() {
            let suites = unsupported.join(",");
            tracing::warn!(
                suites,
                "these of ssl.cipher.suites are not supported; the others are used"
            );
        }
        Ok(Arc::new(provider))
    }

    /// The versions that a provider has suites for. With any other a handshake would fail that an
    /// older version could complete.
    #[must_use]
    pub fn versions(provider: &CryptoProvider) -> Vec<&'static SupportedProtocolVersion> {
        let mut versions = rustls::ALL_VERSIONS.to_vec();
        versions.retain(|version| provider.cipher_suites.iter().any(|suite| suite.version() == *version));
        versions
    }
}

/// IANA's name. rustls puts the version into those of TLS 1.3.
fn name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
