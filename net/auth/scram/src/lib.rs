//! SCRAM (RFC 5802) with SHA-256 (RFC 7677) and SHA-512, both sides.
//!
//! The server keeps no password. From it follow a stored key, by which a proof is checked, and a
//! server key, by which the server shows that it knows the user. Channel binding is not supported.

#![warn(missing_docs)]
#![allow(missing_docs, reason = "the derived resolvers of enums have fields without docs")]

use std::{fmt, num::NonZeroU32};

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;
use thiserror::Error;

/// Iterations that a credential may have: Kafka's bounds.
pub const ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=16_384;
/// Longest message of a client, bytes.
const MESSAGE_MAX: usize = 4 << 10;
/// Length of a salt. Kafka's tools make them as long.
const SALT_BYTES: usize = 26;

/// A hash function that SCRAM is used with.
#[cfg_attr(feature = "rkyv", derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256
    Sha256,
    /// SCRAM-SHA-512
    Sha512,
}

impl ScramMechanism {
    /// All mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Name in SASL.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Number in Kafka's protocol (KIP-554).
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    fn hmac(self, key: &[u8], text: &[u8]) -> hmac::Tag {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), text)
    }

    fn digest(self, bytes: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, bytes)
    }

    /// Length of its hashes and keys, bytes.
    #[must_use]
    pub fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => digest::SHA256_OUTPUT_LEN,
            Self::Sha512 => digest::SHA512_OUTPUT_LEN,
        }
    }

    /// What all keys follow from. It takes milliseconds, on purpose.
    #[must_use]
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.key_bytes()];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }
}

/// What is kept of a user's password for one mechanism.
#[cfg_attr(feature = "rkyv", derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize))]
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// Makes equal passwords differ.
    pub salt: Vec<u8>,
    /// How often the password was hashed.
    pub iterations: u32,
    /// Hash of the key by which the client proves itself.
    pub stored_key: Vec<u8>,
    /// Key by which the server proves itself.
    pub server_key: Vec<u8>,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl ScramCredential {
    /// What follows from a salted password.
    #[must_use]
    pub fn new(mechanism: ScramMechanism, salt: Vec<u8>, iterations: u32, salted_password: &[u8]) -> Self {
        let client_key = mechanism.hmac(salted_password, b"Client Key");
        Self {
            salt,
            iterations,
            stored_key: mechanism.digest(client_key.as_ref()).as_ref().to_vec(),
            server_key: mechanism.hmac(salted_password, b"Server Key").as_ref().to_vec(),
        }
    }

    /// Whether this is the password. It takes milliseconds.
    #[must_use]
    pub fn is_of(&self, mechanism: ScramMechanism, password: &str) -> bool {
        let salted = mechanism.salted_password(password, &self.salt, self.iterations);
        let given = Self::new(mechanism, Vec::new(), self.iterations, &salted);
        given.stored_key.ct_eq(&self.stored_key).into()
    }

    /// A credential that no password fits, always the same for the same name: whoever tries names
    /// cannot tell which exist. `secret` is the cluster's.
    #[must_use]
    pub fn decoy(mechanism: ScramMechanism, user: &str, secret: &[u8]) -> Self {
        let random = ScramMechanism::Sha512.hmac(secret, user.as_bytes());
        Self {
            salt: readable(random.as_ref()),
            iterations: *ITERATIONS.start(),
            stored_key: vec![0; mechanism.key_bytes()],
            server_key: mechanism.hmac(secret, user.as_bytes()).as_ref().to_vec(),
        }
    }
}

/// A salt or nonce out of at least 26 random bytes, of the letters and digits that Kafka's tools
/// make salts of.
#[must_use]
pub fn readable(random: &[u8]) -> Vec<u8> {
    let letter = |byte: &u8| b"0123456789abcdefghijklmnopqrstuvwxyz"[usize::from(byte % 36)];
    random.iter().take(SALT_BYTES).map(letter).collect()
}

/// Why an exchange ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ScramError {
    /// A message is not as the standard says.
    #[error("the SCRAM message is malformed: {0}")]
    Malformed(&'static str),
    /// The proof is wrong, or there is no such user.
    #[error("the user or the password is wrong")]
    Denied,
}

fn malformed<T>(reason: &'static str) -> Result<T, ScramError> {
    Err(ScramError::Malformed(reason))
}

fn text(message: &[u8]) -> Result<&str, ScramError> {
    match std::str::from_utf8(message) {
        Ok(text) if text.len() <= MESSAGE_MAX => Ok(text),
        Ok(_) => malformed("it is too long"),
        Err(_) => malformed("it is no UTF-8"),
    }
}

/// The value of the next attribute, which must have this name.
fn attribute<'a>(parts: &mut impl Iterator<Item = &'a str>, name: &str) -> Result<&'a str, ScramError> {
    let value = parts.next().and_then(|part| part.strip_prefix(name));
    match value.and_then(|v| v.strip_prefix('=')) {
        Some(value) => Ok(value),
        None => malformed("an attribute is missing"),
    }
}

/// A name with commas and equals signs as the standard writes them.
fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape(name: &str) -> Result<String, ScramError> {
    let plain = name.replace("=2C", ",").replace("=3D", "=");
    if escape(&plain) == name {
        Ok(plain)
    } else {
        malformed("the name has a wrong escape")
    }
}

/// The name in a client's first message, if the extension `tokenauth=true` says that it is the id of a
/// delegation token (KIP-48).
#[must_use]
pub fn token_id(message: &[u8]) -> Option<String> {
    let mut attributes = text(message).ok()?.split(',').skip(2);
    let name = unescape(attribute(&mut attributes, "n").ok()?).ok()?;
    let mut values = attributes.filter_map(|extension| extension.strip_prefix("tokenauth="));
    values.any(|value| value.eq_ignore_ascii_case("true")).then_some(name)
}

/// The server's side of one log-in, between the client's two messages.
pub struct Exchange {
    mechanism: ScramMechanism,
    user: String,
    credential: ScramCredential,
    /// Channel binding of the first message, as the last one repeats it.
    binding: String,
    /// Nonces of both sides.
    nonce: String,
    /// The messages so far, as both sides sign them.
    signed: String,
}

impl Exchange {
    /// Answers the client's first message. `server_nonce` is fresh and random; `find` finds a
    /// user's credential, or makes a decoy.
    ///
    /// # Errors
    /// [`ScramError::Malformed`].
    pub fn begin(
        mechanism: ScramMechanism,
        message: &[u8],
        server_nonce: &str,
        find: impl FnOnce(&str) -> ScramCredential,
    ) -> Result<(Self, Vec<u8>), ScramError> {
        let message = text(message)?;
        let mut parts = message.splitn(3, ',');
        let (Some(binding), Some(authorized), Some(bare)) = (parts.next(), parts.next(), parts.next()) else {
            return malformed("it has too few parts");
        };
        if binding != "n" && binding != "y" {
            return malformed("channel binding is not supported");
        }
        let mut attributes = bare.split(',');
        let user = unescape(attribute(&mut attributes, "n")?)?;
        if !authorized.is_empty() && authorized.strip_prefix("a=").map(unescape) != Some(Ok(user.clone())) {
            return malformed("a user can only act as itself");
        }
        let client_nonce = attribute(&mut attributes, "r")?;
        if user.is_empty() || client_nonce.is_empty() {
            return malformed("the name or the nonce is empty");
        }
        let credential = find(&user);
        let nonce = format!("{client_nonce}{server_nonce}");
        let answer = format!(
            "r={nonce},s={},i={}",
            BASE64.encode(&credential.salt),
            credential.iterations
        );
        let exchange = Self {
            mechanism,
            user,
            credential,
            binding: BASE64.encode(format!("{binding},{authorized},")),
            nonce,
            signed: format!("{bare},{answer}"),
        };
        Ok((exchange, answer.into_bytes()))
    }

    /// Checks the client's last message. Returns the user and the server's last message.
    ///
    /// # Errors
    /// [`ScramError`].
    pub fn finish(self, message: &[u8]) -> Result<(String, Vec<u8>), ScramError> {
        let message = text(message)?;
        let Some((without_proof, proof)) = message.rsplit_once(",p=") else {
            return malformed("it has no proof");
        };
        let mut attributes = without_proof.split(',');
        if attribute(&mut attributes, "c")? != self.binding {
            return malformed("the channel binding differs from that of the first message");
        }
        // An eavesdropper could otherwise use an old proof. librdkafka before 2.6.1 (Debian 12's kcat)
        // repeats its own nonce before the one that it is to return.
        if !attribute(&mut attributes, "r")?.ends_with(&self.nonce) {
            return malformed("the nonce differs from that of the server");
        }
        let Ok(proof) = BASE64.decode(proof) else {
            return malformed("the proof is no base64");
        };
        let signed = format!("{},{without_proof}", self.signed);
        let signature = self.mechanism.hmac(&self.credential.stored_key, signed.as_bytes());
        if proof.len() != signature.as_ref().len() {
            return malformed("the proof has a wrong length");
        }
        let client_key: Vec<u8> = (proof.iter().zip(signature.as_ref())).map(|(p, s)| p ^ s).collect();
        let stored_key = self.mechanism.digest(&client_key);
        if !bool::from(stored_key.as_ref().ct_eq(&self.credential.stored_key)) {
            return Err(ScramError::Denied);
        }
        let own = self.mechanism.hmac(&self.credential.server_key, signed.as_bytes());
        Ok((self.user, format!("v={}", BASE64.encode(own)).into_bytes()))
    }
}

/// The client's side of one log-in.
pub struct ClientExchange {
    mechanism: ScramMechanism,
    nonce: String,
    first: String,
}

impl ClientExchange {
    /// The client's first message; `nonce` is fresh and random.
    #[must_use]
    pub fn begin(mechanism: ScramMechanism, user: &str, nonce: &str) -> (Self, Vec<u8>) {
        let first = format!("n={},r={nonce}", escape(user));
        let message = format!("n,,{first}").into_bytes();
        let nonce = nonce.to_owned();
        (
            Self {
                mechanism,
                nonce,
                first,
            },
            message,
        )
    }

    /// Answers the server's first message with a proof. Returns the server's last message as it
    /// must be.
    ///
    /// # Errors
    /// [`ScramError::Malformed`].
    pub fn prove(self, message: &[u8], password: &str) -> Result<(Vec<u8>, Vec<u8>), ScramError> {
        let message = text(message)?;
        let mut attributes = message.split(',');
        let nonce = attribute(&mut attributes, "r")?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return malformed("the server's nonce does not continue the client's");
        }
        let salt = BASE64.decode(attribute(&mut attributes, "s")?);
        let iterations = attribute(&mut attributes, "i")?.parse::<u32>();
        let (Ok(salt), Ok(iterations)) = (salt, iterations) else {
            return malformed("the salt or the number of iterations cannot be read");
        };
        if iterations < *ITERATIONS.start() || iterations > 1_000_000 {
            return malformed("the number of iterations is out of bounds");
        }
        let salted = self.mechanism.salted_password(password, &salt, iterations);
        let own = ScramCredential::new(self.mechanism, salt, iterations, &salted);
        let without_proof = format!("c={},r={nonce}", BASE64.encode("n,,"));
        let signed = format!("{},{message},{without_proof}", self.first);
        let signature = self.mechanism.hmac(&own.stored_key, signed.as_bytes());
        let client_key = self.mechanism.hmac(&salted, b"Client Key");
        let proof: Vec<u8> = (client_key.as_ref().iter().zip(signature.as_ref()))
            .map(|(k, s)| k ^ s)
            .collect();
        let expected = self.mechanism.hmac(&own.server_key, signed.as_bytes());
        Ok((
            format!("{without_proof},p={}", BASE64.encode(proof)).into_bytes(),
            format!("v={}", BASE64.encode(expected)).into_bytes(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(mechanism: ScramMechanism, password: &str, salt: &[u8]) -> ScramCredential {
        let salted = mechanism.salted_password(password, salt, 4096);
        ScramCredential::new(mechanism, salt.to_vec(), 4096, &salted)
    }

    #[test]
    fn the_example_of_rfc_7677_is_accepted() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let (exchange, answer) = Exchange::begin(
            ScramMechanism::Sha256,
            b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
            "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
            |_| credential(ScramMechanism::Sha256, "pencil", &salt),
        )
        .expect("a first message");
        let expected = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        assert_eq!(answer, expected);
        let last = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let (user, proof) = exchange.finish(last).expect("the right proof");
        assert_eq!(user, "user");
        assert_eq!(proof, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    /// Both sides of a log-in; the credential is of the password "right".
    fn log_in(mechanism: ScramMechanism, user: &str, password: &str) -> Result<String, ScramError> {
        let (client, first) = ClientExchange::begin(mechanism, user, "client");
        let (server, answer) = Exchange::begin(mechanism, &first, "server", |found| {
            assert_eq!(found, user);
            credential(mechanism, "right", b"salt")
        })?;
        let (last, expected) = client.prove(&answer, password)?;
        let (user, proof) = server.finish(&last)?;
        assert_eq!(proof, expected);
        Ok(user)
    }

    #[test]
    fn only_the_right_password_is_accepted() {
        for mechanism in ScramMechanism::ALL {
            assert_eq!(log_in(mechanism, "a=b,c", "right").as_deref(), Ok("a=b,c"));
            assert_eq!(log_in(mechanism, "a", "wrong"), Err(ScramError::Denied));
            assert!(credential(mechanism, "right", b"x").is_of(mechanism, "right"));
            assert!(!credential(mechanism, "right", b"x").is_of(mechanism, "Right"));
        }
    }

    #[test]
    fn a_proof_for_another_nonce_is_refused() {
        let mechanism = ScramMechanism::Sha256;
        let find = |_: &str| credential(mechanism, "right", b"salt");
        let (client, first) = ClientExchange::begin(mechanism, "a", "client");
        let (_, answer) = Exchange::begin(mechanism, &first, "one", find).expect("a first message");
        let (last, _) = client.prove(&answer, "right").expect("an answer");
        let (other, _) = Exchange::begin(mechanism, &first, "two", find).expect("a first message");
        assert!(matches!(other.finish(&last), Err(ScramError::Malformed(_))));
    }

    #[test]
    fn malformed_messages_are_refused() {
        let begin = |message: &[u8]| {
            let begun = Exchange::begin(ScramMechanism::Sha256, message, "s", |u| {
                ScramCredential::decoy(ScramMechanism::Sha256, u, b"secret")
            });
            begun.map(|(exchange, _)| exchange).err()
        };
        assert_eq!(begin(b"n,,n=a,r=b"), None);
        assert_eq!(begin(b"n,a=a,n=a,r=b"), None);
        for message in [
            &b""[..],
            b"n,,",
            b"n,,n=a",
            b"n,,r=a,n=b",
            b"n,,n=,r=b",
            b"n,,n=a,r=",
            b"p=tls-unique,,n=a,r=b",
            b"n,a=other,n=a,r=b",
            b"n,,n=a=2,r=b",
            b"n,,m=x,n=a,r=b",
            b"\xff,,n=a,r=b",
            &[b'n'; 5000],
        ] {
            assert!(begin(message).is_some(), "{}", String::from_utf8_lossy(message));
        }
    }

    #[test]
    fn only_the_extension_makes_a_name_the_id_of_a_token() {
        assert_eq!(
            token_id(b"n,a=i=2C,n=i=2C,r=x,other=1,tokenauth=TRUE").as_deref(),
            Some("i,")
        );
        for message in [
            &b"n,,n=i,r=x"[..],
            b"n,,n=i,r=x,tokenauth=false",
            b"n,,n=i,r=tokenauth=true",
            b"",
        ] {
            assert_eq!(token_id(message), None);
        }
    }

    #[test]
    fn a_user_that_does_not_exist_looks_like_one_that_does() {
        let decoy = |user| ScramCredential::decoy(ScramMechanism::Sha256, user, b"secret");
        assert_eq!(decoy("a"), decoy("a"));
        assert_ne!(decoy("a").salt, decoy("b").salt);
        assert_eq!(decoy("a").salt.len(), SALT_BYTES);
        assert!(!decoy("a").is_of(ScramMechanism::Sha256, ""));
    }
}
