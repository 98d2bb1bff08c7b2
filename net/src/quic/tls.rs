//! TLS 1.3 both ways: both sides show a certificate of the cluster's CA, made out to
//! `node-N.millrace`.

use std::sync::Arc;

use millrace_certificates::ring_provider;
use quinn::{
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
    rustls::{
        self, ClientConfig, RootCertStore, ServerConfig,
        client::{WebPkiServerVerifier, verify_server_name},
        pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime},
        server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
        sign::{CertifiedKey, SingleCertAndKey},
    },
};
use thiserror::Error;

use crate::certificates::{Contents, Problem, identity, revocation_lists};

/// Protocol name in the handshake; a change that no version range can bridge would take another.
const ALPN: &[u8] = b"millrace/1";

/// Why certificates cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file's content.
    #[error("{what}: {reason}")]
    Pem {
        /// Which.
        what: &'static str,
        /// Why.
        reason: String,
    },
    /// They do not fit together.
    #[error("the cluster's certificates cannot be used: {0}")]
    Rustls(#[from] rustls::Error),
    /// No usable root.
    #[error("the cluster's CA cannot be used: {0}")]
    Verifier(String),
}

/// What a node shows and whom it believes, for connections to it and from it.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub(super) server: quinn::ServerConfig,
    pub(super) client: quinn::ClientConfig,
    verifier: Arc<dyn ClientCertVerifier>,
}

struct Certificates {
    ca: Vec<CertificateDer<'static>>,
    own: Arc<CertifiedKey>,
    /// Lists of revoked certificates; with any, a certificate of an issuer without a list is
    /// refused.
    revoked: Vec<CertificateRevocationListDer<'static>>,
}

/// The name in a node's certificate.
#[must_use]
pub fn node_name(node: i32) -> String {
    format!("node-{node}.millrace")
}

impl Credentials {
    /// From PEM texts: the CA's certificate, this node's chain in any order, its key, and the CA's
    /// list of revoked certificates.
    ///
    /// # Errors
    /// [`TlsError::Pem`] naming the text; the others if they do not fit together.
    pub fn from_pem(ca: &[u8], chain: &[u8], key: &[u8], revoked: Option<&[u8]>) -> Result<Self, TlsError> {
        const LIST: &str = "the list of revoked certificates";
        let of = |what| {
            move |problem: Problem| TlsError::Pem {
                what,
                reason: problem.to_string(),
            }
        };
        let certificates = |pem| Contents::read(pem)?.certificates();
        let key = Contents::read(key).and_then(|contents| contents.key());
        let key = key.map_err(of("the node's key"))?;
        let own = certificates(chain).and_then(|chain| identity(&chain, key));
        let revoked = revoked.map(revocation_lists).transpose().map_err(of(LIST))?;
        if revoked.as_ref().is_some_and(Vec::is_empty) {
            let reason = "it holds no list".into();
            return Err(TlsError::Pem { what: LIST, reason });
        }
        let certificates = Certificates {
            ca: certificates(ca).map_err(of("the cluster CA"))?,
            own: Arc::new(own.map_err(of("the node's certificate"))?),
            revoked: revoked.unwrap_or_default(),
        };
        // Other nodes verify with webpki and ring alone.
        certificates.own.keys_match()?;
        let schemes = ring_provider().signature_verification_algorithms;
        if certificates
            .own
            .key
            .choose_scheme(&schemes.supported_schemes())
            .is_none()
        {
            return Err(TlsError::Pem {
                what: "the node's key",
                reason: "P-521 is not supported between nodes: use `millrace cluster issue`".into(),
            });
        }
        let verifier = certificates.verifier()?;
        Ok(Self {
            server: certificates.server(Arc::clone(&verifier))?,
            client: certificates.client()?,
            verifier,
        })
    }

    /// Checks the chain of a connected peer as a handshake would now. A node shows the same one in both directions.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let (leaf, issuers) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        self.verifier.verify_client_cert(leaf, issuers, UnixTime::now())?;
        Ok(())
    }

    /// Whether both are from the same call of [`Self::from_pem`].
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.verifier, &other.verifier)
    }
}

impl Certificates {
    fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in &self.ca {
            roots.add(certificate.clone())?;
        }
        Ok(Arc::new(roots))
    }

    fn verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let provider = Arc::new(ring_provider());
        WebPkiClientVerifier::builder_with_provider(self.roots()?, provider)
            .with_crls(self.revoked.iter().cloned())
            .only_check_end_entity_revocation()
            .allow_unknown_revocation_status()
            .build()
            .map_err(|e| TlsError::Verifier(e.to_string()))
    }

    fn server(&self, verifier: Arc<dyn ClientCertVerifier>) -> Result<quinn::ServerConfig, TlsError> {
        let provider = Arc::new(ring_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&self.own))));
        config.alpn_protocols = vec![ALPN.to_vec()];
        let config = QuicServerConfig::try_from(config).map_err(|e| TlsError::Verifier(e.to_string()))?;
        Ok(quinn::ServerConfig::with_crypto(Arc::new(config)))
    }

    fn client(&self) -> Result<quinn::ClientConfig, TlsError> {
        let provider = Arc::new(ring_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(self.roots()?, Arc::clone(&provider))
            .with_crls(self.revoked.iter().cloned())
            .only_check_end_entity_revocation()
            .allow_unknown_revocation_status()
            .build()
            .map_err(|e| TlsError::Verifier(e.to_string()))?;
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_webpki_verifier(verifier)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&self.own))));
        config.alpn_protocols = vec![ALPN.to_vec()];
        let config = QuicClientConfig::try_from(config).map_err(|e| TlsError::Verifier(e.to_string()))?;
        Ok(quinn::ClientConfig::new(Arc::new(config)))
    }
}

/// Whether a peer's certificate, which the handshake has checked against the CA, is made out to a
/// node.
pub(super) fn names_node(chain: &[CertificateDer<'_>], node: i32) -> bool {
    let name = ServerName::try_from(node_name(node)).ok();
    let leaf = chain.first().and_then(|c| ParsedCertificate::try_from(c).ok());
    match (leaf, name) {
        (Some(leaf), Some(name)) => verify_server_name(&leaf, &name).is_ok(),
        _ => false,
    }
}
