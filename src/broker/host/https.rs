//! Agents and TLS for Millrace's own HTTP requests.

use std::sync::Arc;

use millrace_net::certificates::ring_provider;
use ureq::{
    Agent,
    config::ConfigBuilder,
    tls::{Certificate, RootCerts, TlsConfig},
    typestate::AgentScope,
};

/// Begins an agent that will ask these URLs. Only `https:` needs the host's CAs.
///
/// # Errors
/// They are needed, and the host has none that can be read.
pub fn agent_for<'a>(urls: impl IntoIterator<Item = &'a str>) -> Result<ConfigBuilder<AgentScope>, String> {
    let needs_tls = urls.into_iter().any(|url| url.starts_with("https:"));
    Ok(agent_with(needs_tls.then(tls_config).transpose()?))
}

/// Begins an agent. `tls` is `None` if it will ask only `http:` URLs.
pub(crate) fn agent_with(tls: Option<TlsConfig>) -> ConfigBuilder<AgentScope> {
    match tls {
        Some(tls) => Agent::config_builder().tls_config(tls),
        None => Agent::config_builder(),
    }
}

/// TLS for requests to servers whose CAs the host trusts.
///
/// # Errors
/// The host has no CA certificate that can be read.
pub(crate) fn tls_config() -> Result<TlsConfig, String> {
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
        .unversioned_rustls_crypto_provider(Arc::new(ring_provider()))
        .build()
}
