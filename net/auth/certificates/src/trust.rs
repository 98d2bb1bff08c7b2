//! Certificate verification.
//!
//! webpki verifies chains by the rules of the web. Private CAs need two things that Java takes and
//! webpki does not: a certificate that is in the trust store itself, and one of X.509 version 1,
//! which `openssl x509 -req` makes before OpenSSL 3.2. Both are a single step from the trust store;
//! no other path is built here.

use std::{sync::Arc, time::Duration};

use pkcs8::der::{AnyRef, Decode};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use webpki::RawPublicKeyEntity;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{ExtendedKeyUsage, GeneralName},
    public_key::PublicKey,
    time::ASN1Time,
    x509::X509Version,
};

use super::{curves::algorithms, formats::parse, problems::Problem};

/// ring verifies no signature of a shorter key.
const RSA_MODULUS_BYTES_MIN: usize = 2048 / 8;

/// The content of a trust store.
#[derive(Debug)]
pub struct Trust {
    /// Each with its subject (DER), so that a handshake parses only those that it is about.
    all: Vec<(Vec<u8>, CertificateDer<'static>)>,
    /// Those that may issue others.
    cas: Arc<RootCertStore>,
}

impl Trust {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, Problem> {
        let (mut all, mut cas) = (Vec::new(), RootCertStore::empty());
        for der in &certificates {
            let certificate = parse(der)?;
            all.push((certificate.subject().as_raw().to_vec(), der.clone()));
            if is_ca(&certificate) {
                cas.add(der.clone())
                    .map_err(|_| Problem::Damaged { what: "certificate" })?;
            }
        }
        let cas = Arc::new(cas);
        Ok(Self { all, cas })
    }

    /// Verifies the certificates of clients. A client may present none unless a certificate
    /// `is_required`.
    #[must_use]
    pub fn of_clients(self, provider: Arc<CryptoProvider>, is_required: bool) -> Arc<dyn ClientCertVerifier> {
        // Java's clients show only a certificate whose issuer is named.
        let name = |c: X509Certificate<'_>| {
            let name = if is_ca(&c) { c.subject() } else { c.issuer() };
            DistinguishedName::from(name.as_raw().to_vec())
        };
        Arc::new(Clients {
            issuers: self
                .all
                .iter()
                .filter_map(|(_, der)| parse(der).ok())
                .map(name)
                .collect(),
            // It fails only without CAs.
            chains: (WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.cas), provider).build()).ok(),
            trust: self,
            is_required,
        })
    }

    /// Verifies the certificates of servers, and with `checks_name` that they name the host.
    #[must_use]
    pub fn of_servers(self, checks_name: bool) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Servers {
            trust: self,
            checks_name,
        })
    }

    /// The trusted certificates whose subject is a certificate's issuer.
    fn issuers_of(&self, certificate: &X509Certificate<'_>) -> Vec<X509Certificate<'_>> {
        let named = self
            .all
            .iter()
            .filter(|(subject, _)| subject == certificate.issuer().as_raw());
        named.filter_map(|(_, der)| parse(der).ok()).collect()
    }

    /// `is_for_this` says whether an extended key usage fits; `verify_chain` asks webpki.
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        now: UnixTime,
        is_for_this: fn(&ExtendedKeyUsage<'_>) -> bool,
        verify_chain: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let leaf = parse(der)?;
        if matches!(leaf.public_key().parsed(), Ok(PublicKey::RSA(key)) if key.modulus.len() < RSA_MODULUS_BYTES_MIN) {
            return Err(Problem::KeyKind.into());
        }
        if self.all.iter().any(|(_, trusted)| trusted == der) {
            let usage = leaf.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
            if usage.is_some_and(|usage| !usage.value.any && !is_for_this(usage.value)) {
                return Err(CertificateError::InvalidPurpose.into());
            }
            return check_time(&leaf, now);
        }
        let verified = match leaf.version() {
            X509Version::V1 => self.verify_version_1(der, &leaf).and_then(|()| check_time(&leaf, now)),
            _ => verify_chain(),
        };
        verified.map_err(|error| self.cause(&leaf, &error).map_or(error, Error::from))
    }

    /// Version 1 has no extensions, so only the issuer's signature says anything.
    fn verify_version_1(&self, der: &CertificateDer<'_>, leaf: &X509Certificate<'_>) -> Result<(), Error> {
        let parts = Vec::<AnyRef<'_>>::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
        let ([_, signed_with, _], []) = (&parts[..], leaf.extensions()) else {
            return Err(CertificateError::BadEncoding.into());
        };
        let mut usable = algorithms().all.to_vec();
        usable.retain(|algorithm| algorithm.signature_alg_id().as_ref() == signed_with.value());
        if usable.is_empty() {
            return Err(Problem::SignatureKind.into());
        }
        let mut result = Err(Problem::Version1.into());
        for ca in self.issuers_of(leaf) {
            if is_ca(&ca) && matches!(ca.name_constraints(), Ok(None)) {
                let (message, signature) = (leaf.tbs_certificate.as_ref(), &leaf.signature_value.data);
                result = result.or_else(|_| verify_signature(&ca, &usable, message, signature));
            }
        }
        result
    }

    /// The cause of a refusal, where a user can do something about it.
    fn cause(&self, leaf: &X509Certificate<'_>, error: &Error) -> Option<Problem> {
        let issuers = self.issuers_of(leaf);
        match error {
            Error::InvalidCertificate(
                CertificateError::UnsupportedSignatureAlgorithmContext { .. }
                | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            ) => Some(Problem::SignatureKind),
            _ if leaf.is_ca() => Some(Problem::CaAsLeaf),
            // A self-signed one that has the name of a trusted one is just unknown.
            _ if leaf.subject() == leaf.issuer() => None,
            _ if !issuers.is_empty() && !issuers.iter().any(is_ca) => Some(Problem::IssuerIsNoCa),
            _ => None,
        }
    }
}

/// Java's rule for a certificate in a trust store. Otherwise a client whose own certificate is
/// there could issue one with any name.
fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    match certificate.version() {
        X509Version::V1 => certificate.subject() == certificate.issuer(),
        _ => certificate.is_ca(),
    }
}

fn check_time(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), Error> {
    let unix = |t: ASN1Time| UnixTime::since_unix_epoch(Duration::from_secs(t.timestamp().try_into().unwrap_or(0)));
    let validity = certificate.validity();
    match (unix(validity.not_before), unix(validity.not_after)) {
        (not_before, _) if time < not_before => Err(CertificateError::NotValidYetContext { time, not_before }.into()),
        (_, not_after) if time > not_after => Err(CertificateError::ExpiredContext { time, not_after }.into()),
        _ => Ok(()),
    }
}

/// Whether the key of `signer` has made a signature with one of the algorithms.
fn verify_signature(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> Result<(), Error> {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let is_valid = (algorithms.iter()).any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok());
    is_valid.then_some(()).ok_or(CertificateError::BadSignature.into())
}

/// The methods that check the other side's signature of the handshake. Those of rustls parse the
/// certificate with webpki, which refuses version 1.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let offered = algorithms()
                .mapping
                .iter()
                .find(|(scheme, _)| *scheme == signed.scheme);
            let (_, usable) = offered.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
            verify_signature(&parse(certificate)?, usable, message, signed.signature())?;
            Ok(HandshakeSignatureValid::assertion())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = SubjectPublicKeyInfoDer::from(parse(certificate)?.tbs_certificate.subject_pki.raw);
            verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

#[derive(Debug)]
struct Clients {
    trust: Trust,
    chains: Option<Arc<dyn ClientCertVerifier>>,
    issuers: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify_chain = || {
            let chains = self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            chains.verify_client_cert(leaf, intermediates, now).map(drop)
        };
        self.trust.verify(leaf, now, |usage| usage.client_auth, verify_chain)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

#[derive(Debug)]
struct Servers {
    trust: Trust,
    checks_name: bool,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify_chain = || {
            let leaf = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(&leaf, &self.trust.cas, intermediates, now, algorithms().all)
        };
        self.trust.verify(leaf, now, |usage| usage.server_auth, verify_chain)?;
        if self.checks_name && !self.has_common_name(&parse(leaf)?, intermediates, host) {
            let leaf = ParsedCertificate::try_from(leaf).map_err(|_| CertificateError::NotValidForName)?;
            verify_server_name(&leaf, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl Servers {
    /// As in Java and OpenSSL, the common name counts in a certificate without DNS names. webpki
    /// does not apply name constraints to it, so it does not count below a CA that has any.
    fn has_common_name(
        &self,
        leaf: &X509Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> bool {
        let (ServerName::DnsName(host), Ok(others)) = (host, leaf.subject_alternative_name()) else {
            return false;
        };
        let mut others = others.iter().flat_map(|names| &names.value.general_names);
        let mut common = leaf.subject().iter_common_name().filter_map(|name| name.as_str().ok());
        let intermediates: Vec<_> = intermediates.iter().filter_map(|der| parse(der).ok()).collect();
        let trusted = (intermediates.iter().chain([leaf])).flat_map(|below| self.trust.issuers_of(below));
        let mut cas = trusted.chain(intermediates.iter().cloned());
        !others.any(|name| matches!(name, GeneralName::DNSName(_)))
            && common.any(|name| name.eq_ignore_ascii_case(host.as_ref()))
            && cas.all(|ca| matches!(ca.name_constraints(), Ok(None)))
    }
}
