//! The certificate on which a client's connection rests. Its access ends when a new handshake would fail.

use std::sync::Arc;

use millrace_net::certificates::explain;
use rustls::{
    pki_types::{CertificateDer, UnixTime},
    server::danger::ClientCertVerifier,
};
use thiserror::Error;
use x509_parser::parse_x509_certificate;

/// Why a certificate that a client has shown earlier is refused now.
#[derive(Debug, Error)]
#[error("the client's certificate is no longer valid: {}", explain(cause))]
pub struct CertificateError {
    cause: rustls::Error,
}

/// The chain that a client has shown, and its last verification.
pub struct UsedCertificate {
    chain: Vec<CertificateDer<'static>>,
    verified: Option<Verification>,
}

struct Verification {
    by: Arc<dyn ClientCertVerifier>,
    /// The last second in which no further certificate of the chain has expired, since 1970.
    until_s: u64,
}

impl UsedCertificate {
    /// `None` for a client without a certificate. The chain counts as unverified, because a client that resumes a
    /// session does not show it again, and can resume for ever.
    #[must_use]
    pub fn of(chain: &[CertificateDer<'static>]) -> Option<Self> {
        (!chain.is_empty()).then(|| Self {
            chain: chain.to_vec(),
            verified: None,
        })
    }

    /// Whether [`Self::check`] has to verify the chain.
    pub(in crate::kafka) fn is_due(&self, verifier: &Arc<dyn ClientCertVerifier>, now: UnixTime) -> bool {
        let holds = |verified: &Verification| Arc::ptr_eq(&verified.by, verifier) && now.as_secs() <= verified.until_s;
        !self.verified.as_ref().is_some_and(holds)
    }

    /// Verifies the chain, unless that could have no other result than the last time. It can take a millisecond, and is
    /// not for shards.
    ///
    /// # Errors
    /// A certificate has expired, or the trust store has changed.
    pub fn check(&mut self, verifier: Arc<dyn ClientCertVerifier>) -> Result<(), CertificateError> {
        let now = UnixTime::now();
        if !self.is_due(&verifier, now) {
            return Ok(());
        }
        self.verified = None;
        let (leaf, issuers) = self.chain.split_first().expect("the chain is not empty");
        let verified = verifier.verify_client_cert(leaf, issuers, now);
        verified.map_err(|cause| CertificateError { cause })?;
        // The client may have sent expired certificates that its path does not need.
        let ends = self.chain.iter().filter_map(|der| end_s(der));
        let until_s = ends.filter(|end_s| *end_s >= now.as_secs()).min();
        self.verified = Some(Verification {
            by: verifier,
            until_s: until_s.unwrap_or(0),
        });
        Ok(())
    }
}

fn end_s(der: &[u8]) -> Option<u64> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    certificate.validity().not_after.timestamp().try_into().ok()
}
