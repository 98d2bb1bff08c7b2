//! The public keys of an identity provider (RFC 7517), read as leniently and chosen as strictly as
//! by Kafka. Signatures are checked by `ring` and `p521`.

use p521::ecdsa::signature::Verifier;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;
use thiserror::Error;

use super::{TokenError, decode, text};

/// Sizes of RSA keys: Kafka's least, and the most that `ring` takes.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2_048..=8_192;
/// Curves for ECDSA, and the bytes of their coordinates.
const CURVES: [(&str, usize); 3] = [("P-256", 32), ("P-384", 48), ("P-521", 66)];
/// Fields by which a token's header may name the certificate of its key.
const THUMBPRINTS: [&str; 2] = ["x5t", "x5t#S256"];

/// Why a key of a set cannot verify tokens.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
enum Unusable {
    #[error("its {field} is {found}: it is not meant for signatures")]
    Purpose { field: &'static str, found: String },
    #[error("its {field} is {found:?}: supported are RSA, EC with P-256, P-384 or P-521, and OKP with Ed25519")]
    Kind { field: &'static str, found: String },
    #[error("its {field} is missing or malformed")]
    Field { field: &'static str },
    #[error("it has {bits} bits: RSA keys need {} to {}", RSA_BITS.start(), RSA_BITS.end())]
    Size { bits: usize },
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum PublicKey {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An uncompressed point. Its length tells the curve.
    Ec(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// One entry of a set.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Key {
    id: Option<String>,
    thumbprints: [Option<String>; 2],
    public: Result<PublicKey, Unusable>,
}

/// The keys that a provider signs with, by their ids.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct KeySet(Vec<Key>);

impl KeySet {
    /// Reads a JSON web key set. [`left_out`](Self::left_out) lists the keys that cannot be used.
    ///
    /// # Errors
    /// The text is not JSON, has no array `keys`, or has no RSA, EC or OKP key.
    pub fn parse(json: &str) -> Result<Self, String> {
        let all: Value = serde_json::from_str(json).map_err(|e| format!("it is no JSON: {e}"))?;
        let keys = all.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or("it has no array \"keys\"")?;
        let is_public = |key| matches!(text(key, "kty"), Some("RSA" | "EC" | "OKP"));
        if !keys.iter().any(is_public) {
            return Err("it has no RSA, EC or OKP key".into());
        }
        let read = |key| Key {
            id: text(key, "kid").map(str::to_owned),
            thumbprints: THUMBPRINTS.map(|field| text(key, field).map(str::to_owned)),
            public: PublicKey::read(key),
        };
        Ok(Self(keys.iter().map(read).collect()))
    }

    /// For each key that cannot verify tokens, a sentence that says why.
    pub fn left_out(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|key| {
            let (id, reason) = (key.id.as_deref().unwrap_or_default(), key.public.as_ref().err()?);
            Some(format!("the key {id:?} is not used, because {reason}"))
        })
    }

    /// Checks that a key which the header names has made the signature.
    pub(super) fn verify(&self, header: &Value, signed: &[u8], signature: &[u8]) -> Result<(), TokenError> {
        let algorithm = text(header, "alg").ok_or(TokenError::Malformed("it has no algorithm"))?;
        let named = self.0.iter().filter(|key| key.is_named_by(header));
        let mut usable = named.filter_map(|key| key.public.as_ref().ok()).peekable();
        if usable.peek().is_none() {
            return Err(TokenError::UnknownKey(text(header, "kid").unwrap_or_default().into()));
        }
        let is_signed = usable.any(|key| key.has_signed(algorithm, signed, signature));
        is_signed.then_some(()).ok_or(TokenError::Signature)
    }
}

impl Key {
    fn is_named_by(&self, header: &Value) -> bool {
        let agrees = |(field, own): (&str, &Option<String>)| {
            let both = text(header, field).zip(own.as_deref());
            both.is_none_or(|(named, own)| named == own)
        };
        text(header, "kid").is_none_or(|id| self.id.as_deref() == Some(id))
            && THUMBPRINTS.into_iter().zip(&self.thumbprints).all(agrees)
    }
}

fn bytes(key: &Value, field: &'static str) -> Result<Vec<u8>, Unusable> {
    text(key, field).and_then(decode).ok_or(Unusable::Field { field })
}

/// A big-endian number without leading zeros. Providers written in Java add a zero as a sign byte.
fn number(key: &Value, field: &'static str) -> Result<Vec<u8>, Unusable> {
    Ok(bytes(key, field)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn unsupported(key: &Value, field: &'static str) -> Unusable {
    let found = text(key, field).unwrap_or_default().to_owned();
    Unusable::Kind { field, found }
}

/// Refuses a key that says it is for something else than signatures (RFC 7517, 4.2 and 4.3).
fn check_purpose(key: &Value) -> Result<(), Unusable> {
    for (field, wanted) in [("use", "sig"), ("key_ops", "verify")] {
        let is_wanted = match &key[field] {
            Value::Null => true,
            Value::Array(all) => all.iter().any(|one| one == wanted),
            one => one == wanted,
        };
        if !is_wanted {
            let found = key[field].to_string();
            return Err(Unusable::Purpose { field, found });
        }
    }
    Ok(())
}

impl PublicKey {
    fn read(key: &Value) -> Result<Self, Unusable> {
        check_purpose(key)?;
        match (text(key, "kty"), text(key, "crv")) {
            (Some("RSA"), _) => {
                let (modulus, exponent) = (number(key, "n")?, number(key, "e")?);
                let bits = modulus.len() * 8 - modulus.first().map_or(0, |b| b.leading_zeros() as usize);
                if !RSA_BITS.contains(&bits) {
                    return Err(Unusable::Size { bits });
                }
                Ok(Self::Rsa { modulus, exponent })
            }
            (Some("EC"), curve) => {
                let (x, y) = (number(key, "x")?, number(key, "y")?);
                let fits = |(name, size): &(&str, usize)| {
                    curve.is_none_or(|curve| curve == *name) && x.len().max(y.len()) <= *size
                };
                let (_, size) = CURVES.into_iter().find(fits).ok_or_else(|| unsupported(key, "crv"))?;
                let zeros = |coordinate: &[u8]| vec![0; size - coordinate.len()];
                Ok(Self::Ec([vec![4], zeros(&x), x, zeros(&y), y].concat()))
            }
            (Some("OKP"), Some("Ed25519")) => Ok(Self::Ed25519(bytes(key, "x")?)),
            (Some("OKP"), _) => Err(unsupported(key, "crv")),
            // This includes shared secrets: anyone who can read the set could sign tokens with one.
            _ => Err(unsupported(key, "kty")),
        }
    }

    /// Whether this key has made the signature by an algorithm that fits it.
    fn has_signed(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> bool {
        let by = |kind: &'static dyn signature::VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(kind, key).verify(signed, signature).is_ok()
        };
        match (self, algorithm) {
            (
                Self::Rsa {
                    modulus: n,
                    exponent: e,
                },
                _,
            ) => rsa_parameters(algorithm)
                .is_some_and(|kind| RsaPublicKeyComponents { n, e }.verify(kind, signed, signature).is_ok()),
            (Self::Ec(point), "ES256") => by(&signature::ECDSA_P256_SHA256_FIXED, point),
            (Self::Ec(point), "ES384") => by(&signature::ECDSA_P384_SHA384_FIXED, point),
            (Self::Ec(point), "ES512") => p521::ecdsa::VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| key.verify(signed, &p521::ecdsa::Signature::from_slice(signature)?))
                .is_ok(),
            (Self::Ed25519(key), "EdDSA") => by(&signature::ED25519, key),
            _ => false,
        }
    }
}

fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}
