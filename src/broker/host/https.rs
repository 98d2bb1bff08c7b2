//! TLS for the broker's own HTTP requests.

use std::sync::Arc;

use rustls::crypto::ring;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

/// TLS for requests to servers whose CAs the host trusts.
///
/// # Errors
/// The host has no CA certificate that can be read.
pub fn tls_config() -> Result<TlsConfig, String> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        let errors: String = found.errors.iter().map(|e| format!(": {e}")).collect();
        return Err(format!(
            "the host has no CA certificates by which the server could be known{errors}. Install ca-certificates, or \
             name a file in SSL_CERT_FILE"
        ));
    }
    Ok(trusting(
        found.certs.iter().map(|c| Certificate::from_der(c).to_owned()),
    ))
}

/// TLS for requests to servers of these CAs.
pub(super) fn trusting(roots: impl IntoIterator<Item = Certificate<'static>>) -> TlsConfig {
    TlsConfig::builder()
        .root_certs(RootCerts::from(roots))
        .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()))
        .build()
}
