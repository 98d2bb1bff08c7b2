//! ECDSA that Java has and ring lacks: P-521, and SHA-512 with the other curves. This only hands
//! RustCrypto's implementations to rustls; ring handles every algorithm that it has.

use std::sync::{Arc, LazyLock};

use p521::{
    ecdsa::signature::{self, Signer as _, hazmat::PrehashVerifier},
    pkcs8::{DecodePrivateKey, EncodePublicKey},
};
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::{
    SignatureAlgorithm, SignatureScheme,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring::sign::any_supported_type},
    pki_types::{
        AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
        alg_id::{ECDSA_P256, ECDSA_P384, ECDSA_P521, ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512},
    },
    sign::{Signer, SigningKey},
};

type Algorithms = [&'static dyn SignatureVerificationAlgorithm];

/// The cryptography of ring alone, for rustls.
#[must_use]
#[allow(deprecated, reason = "ring has no post-quantum key exchange, as COMPAT.md says")]
pub fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// All signatures that can be verified.
pub(super) fn algorithms() -> WebPkiSupportedAlgorithms {
    // TLS 1.3 takes only the first for a scheme; in TLS 1.2 a scheme does not fix the curve.
    static WITH_SHA512: &Algorithms = &[&P521_SHA512, &P384_SHA512, &P256_SHA512];
    static ALL: LazyLock<Vec<&dyn SignatureVerificationAlgorithm>> = LazyLock::new(|| {
        let of_ring = ring_provider().signature_verification_algorithms.all;
        [of_ring, WITH_SHA512, &[&P521_SHA384, &P521_SHA256]].concat()
    });
    static MAPPING: LazyLock<Vec<(SignatureScheme, &Algorithms)>> = LazyLock::new(|| {
        let of_ring = ring_provider().signature_verification_algorithms.mapping;
        let with_p521 = |(scheme, algorithms): &(SignatureScheme, &'static Algorithms)| {
            let more: &Algorithms = match scheme {
                SignatureScheme::ECDSA_NISTP256_SHA256 => &[&P521_SHA256],
                SignatureScheme::ECDSA_NISTP384_SHA384 => &[&P521_SHA384],
                _ => &[],
            };
            (*scheme, &*[algorithms, more].concat().leak())
        };
        let last = (SignatureScheme::ECDSA_NISTP521_SHA512, WITH_SHA512);
        of_ring.iter().map(with_p521).chain([last]).collect()
    });
    WebPkiSupportedAlgorithms {
        all: &ALL,
        mapping: &MAPPING,
    }
}

type Verify = fn(key: &[u8], hash: &[u8], signature: &[u8]) -> signature::Result<()>;

/// A curve with a hash.
#[derive(Debug)]
struct Ecdsa {
    curve: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    hash: &'static digest::Algorithm,
    verify: Verify,
}

macro_rules! ecdsa {
    ($library:ident, $curve:ident, $signature:ident, $hash:ident) => {
        Ecdsa {
            curve: $curve,
            signature: $signature,
            hash: &$hash,
            verify: |key, hash, signature| {
                let signature = $library::ecdsa::Signature::from_der(signature)?;
                $library::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(hash, &signature)
            },
        }
    };
}

static P256_SHA512: Ecdsa = ecdsa!(p256, ECDSA_P256, ECDSA_SHA512, SHA512);
static P384_SHA512: Ecdsa = ecdsa!(p384, ECDSA_P384, ECDSA_SHA512, SHA512);
static P521_SHA256: Ecdsa = ecdsa!(p521, ECDSA_P521, ECDSA_SHA256, SHA256);
static P521_SHA384: Ecdsa = ecdsa!(p521, ECDSA_P521, ECDSA_SHA384, SHA384);
static P521_SHA512: Ecdsa = ecdsa!(p521, ECDSA_P521, ECDSA_SHA512, SHA512);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.hash, message);
        (self.verify)(public_key, hash.as_ref(), signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

/// The signer for a private key; `None` for a key type that is not supported.
pub(super) fn signing_key(der: PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    any_supported_type(&der).ok().or_else(|| {
        let secret = match &der {
            PrivateKeyDer::Sec1(key) => p521::SecretKey::from_sec1_der(key.secret_sec1_der()).ok()?,
            other => p521::SecretKey::from_pkcs8_der(other.secret_der()).ok()?,
        };
        Some(Arc::new(P521Key(secret.into())))
    })
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let der = p521::PublicKey::from(self.0.verifying_key()).to_public_key_der();
        Some(der.ok()?.into_vec().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: signature::Result<p521::ecdsa::DerSignature> = self.0.try_sign(message);
        let signature = signature.map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
