//! Tokens of OAUTHBEARER (RFC 7628): JSON web tokens (RFC 7519) that an identity provider has signed
//! with one of its keys, judged as Kafka's `BrokerJwtValidator` judges them.
//!
//! No JWT library is used: Kafka takes ES512, which `jsonwebtoken`, `jwt-simple` and `biscuit` cannot
//! check, and `josekit` needs OpenSSL.

mod keys;

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde_json::Value;
use thiserror::Error;

pub use self::keys::KeySet;

/// Base64 for URLs, with or without padding.
const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Longest token, bytes.
const TOKEN_MAX: usize = 32 << 10;

/// Why a token is refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum TokenError {
    /// It is not as the standards say.
    #[error("the token is malformed: {0}")]
    Malformed(&'static str),
    /// None of the keys has this id: there may be newer ones.
    #[error("the token was signed with the unknown key {0:?}")]
    UnknownKey(String),
    /// The signature is wrong, or of a kind that is not accepted.
    #[error("the token's signature is not valid")]
    Signature,
    /// A claim is not as configured.
    #[error("the token's {claim} is {found}: {wanted}")]
    Claim {
        /// Its name.
        claim: &'static str,
        /// Its value.
        found: String,
        /// What is accepted.
        wanted: String,
    },
}

/// What tokens must say.
#[derive(Clone, Default, Debug)]
pub struct Expected {
    /// Who has issued them.
    pub issuer: Option<String>,
    /// The accepted audiences. If there are none, a token must not name an audience.
    pub audience: Vec<String>,
    /// The claim that has the user's name.
    pub subject_claim: String,
    /// By how much clocks may differ, seconds.
    pub skew_s: i64,
}

/// Who a valid token is of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bearer {
    /// The user.
    pub user: String,
    /// Until when the token is valid, seconds since 1970.
    pub expires_s: i64,
}

/// Reads base64 in either alphabet: providers write both, and Kafka takes both.
fn decode(text: &str) -> Option<Vec<u8>> {
    LENIENT.decode(text.trim().replace('+', "-").replace('/', "_")).ok()
}

fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

fn part(text: &str) -> Result<Value, TokenError> {
    let json = decode(text).ok_or(TokenError::Malformed("it is no base64"))?;
    let value = serde_json::from_slice(&json).ok().filter(Value::is_object);
    value.ok_or(TokenError::Malformed("it is no JSON"))
}

/// Checks a token at the time `now_s`, seconds since 1970.
///
/// # Errors
/// [`TokenError`].
pub fn check(token: &str, keys: &KeySet, expected: &Expected, now_s: i64) -> Result<Bearer, TokenError> {
    let claims = signed_claims(token, keys)?;
    check_audience(&claims, &expected.audience)?;
    bearer(&claims, expected, now_s)
}

/// As [`check`], but takes tokens that were made for other applications, too.
///
/// # Errors
/// The token is malformed, no key of the set has signed it, or a claim other than the audience is
/// missing or wrong.
pub fn check_for_any_audience(
    token: &str,
    keys: &KeySet,
    expected: &Expected,
    now_s: i64,
) -> Result<Bearer, TokenError> {
    bearer(&signed_claims(token, keys)?, expected, now_s)
}

/// The claims of a token that one of the keys has signed.
fn signed_claims(token: &str, keys: &KeySet) -> Result<Value, TokenError> {
    if token.len() > TOKEN_MAX {
        return Err(TokenError::Malformed("it is too long"));
    }
    let parts: Vec<&str> = token.split('.').collect();
    let &[header, claims, signature] = parts.as_slice() else {
        return Err(TokenError::Malformed("it does not have three parts"));
    };
    let signed = &token.as_bytes()[..header.len() + 1 + claims.len()];
    let signature = decode(signature).ok_or(TokenError::Malformed("the signature is no base64"))?;
    let header = part(header)?;
    check_extensions(&header)?;
    keys.verify(&header, signed, &signature)?;
    part(claims)
}

fn refused<T>(claim: &'static str, found: &Value, wanted: impl Into<String>) -> Result<T, TokenError> {
    let found = match found {
        Value::Null => "missing".to_owned(),
        found => found.to_string(),
    };
    let wanted = wanted.into();
    Err(TokenError::Claim { claim, found, wanted })
}

/// Refuses extensions that a reader must understand (RFC 7515, 4.1.11). `b64` (RFC 7797) is known,
/// and must be true in a JWT.
fn check_extensions(header: &Value) -> Result<(), TokenError> {
    match &header["crit"] {
        _ if header["b64"] == false => refused("b64", &header["b64"], "claims must be encoded"),
        Value::Null => Ok(()),
        Value::Array(all) if all.iter().all(|name| name == "b64") => Ok(()),
        unknown => refused("crit", unknown, "such extensions are not supported"),
    }
}

fn check_audience(claims: &Value, expected: &[String]) -> Result<(), TokenError> {
    let audience = match &claims["aud"] {
        Value::Null if expected.is_empty() => return Ok(()),
        Value::Null => Vec::new(),
        Value::Array(all) => all.clone(),
        one => vec![one.clone()],
    };
    let wanted = if !audience.iter().all(Value::is_string) {
        "strings are expected".to_owned()
    } else if expected.is_empty() {
        "if that is this cluster, name it in sasl.oauthbearer.expected.audience".to_owned()
    } else if expected.iter().any(|one| audience.iter().any(|named| named == one)) {
        return Ok(());
    } else {
        format!("one of {expected:?} is expected")
    };
    refused("aud", &Value::Array(audience), wanted)
}

/// A claim that is a time, seconds since 1970.
fn time(claims: &Value, claim: &'static str) -> Result<Option<i64>, TokenError> {
    match &claims[claim] {
        Value::Null => Ok(None),
        // The cast saturates.
        found => match found.as_f64() {
            Some(seconds) => Ok(Some(seconds as i64)),
            None => refused(claim, found, "seconds since 1970 are expected"),
        },
    }
}

/// Checks all claims but the audience.
fn bearer(claims: &Value, expected: &Expected, now_s: i64) -> Result<Bearer, TokenError> {
    let expires_s = time(claims, "exp")?.ok_or(TokenError::Malformed("it never expires"))?;
    if now_s >= expires_s.saturating_add(expected.skew_s) {
        return refused("exp", &claims["exp"], format!("it is {now_s}"));
    }
    if time(claims, "nbf")?.is_some_and(|begins| now_s < begins.saturating_sub(expected.skew_s)) {
        return refused("nbf", &claims["nbf"], format!("it is {now_s}"));
    }
    // Kafka also demands that there is an `iat`. That claim restricts nothing, and RFC 7519 does
    // not require it.
    for claim in ["iat", "nbf"] {
        if time(claims, claim)?.is_some_and(|time| time > expires_s) {
            return refused(claim, &claims[claim], format!("it expires before, at {expires_s}"));
        }
    }
    if let Some(issuer) = &expected.issuer
        && claims["iss"] != *issuer
    {
        return refused("iss", &claims["iss"], format!("{issuer} is expected"));
    }
    // Kafka trims as Java does: spaces and control characters.
    let user = text(claims, &expected.subject_claim).map(|user| user.trim_matches(|letter| letter <= ' '));
    let user = user.filter(|user| !user.is_empty()).map(str::to_owned);
    let user = user.ok_or(TokenError::Malformed("it does not name the user"))?;
    Ok(Bearer { user, expires_s })
}

/// The token in a client's first message: `n,a=USER,^Aauth=Bearer TOKEN^A^A`, where `^A` is the byte
/// 1 and `a=USER` may be missing. Returns that user, too.
///
/// # Errors
/// [`TokenError::Malformed`].
pub fn read_message(message: &[u8]) -> Result<(String, Option<String>), TokenError> {
    let malformed = |reason| TokenError::Malformed(reason);
    let text = std::str::from_utf8(message).map_err(|_| malformed("the message is no UTF-8"))?;
    let (head, rest) = text.split_once('\u{1}').ok_or(malformed("the message has no parts"))?;
    let mut head = head.split(',');
    if head.next() != Some("n") {
        return Err(malformed("channel binding is not supported"));
    }
    let acts_for = head.next().and_then(|a| a.strip_prefix("a=")).map(str::to_owned);
    let token = rest.split('\u{1}').find_map(|pair| pair.strip_prefix("auth="));
    let (kind, token) = token
        .and_then(|t| t.split_once(' '))
        .ok_or(malformed("the message has no token"))?;
    if !kind.eq_ignore_ascii_case("bearer") {
        return Err(malformed("the message has no bearer token"));
    }
    Ok((token.trim().to_owned(), acts_for.filter(|a| !a.is_empty())))
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use ring::{
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
    };

    use super::*;

    const NOW: i64 = 1_800_000_000;

    struct Provider {
        key: EcdsaKeyPair,
        random: SystemRandom,
    }

    impl Provider {
        fn new() -> Self {
            let random = SystemRandom::new();
            let kind = &ECDSA_P256_SHA256_FIXED_SIGNING;
            let pkcs8 = EcdsaKeyPair::generate_pkcs8(kind, &random).expect("a key");
            let key = EcdsaKeyPair::from_pkcs8(kind, pkcs8.as_ref(), &random).expect("sound");
            Self { key, random }
        }

        fn keys(&self) -> KeySet {
            let point = self.key.public_key().as_ref();
            let [x, y] = [&point[1..33], &point[33..]].map(|half| BASE64.encode(half));
            KeySet::parse(&format!(
                r#"{{"keys":[{{"kty":"EC","kid":"one","x":"{x}","y":"{y}"}}]}}"#
            ))
            .expect("sound")
        }

        fn sign(&self, head: &str, claims: &str) -> String {
            let signed = format!("{}.{}", BASE64.encode(head), BASE64.encode(claims));
            let signature = self.key.sign(&self.random, signed.as_bytes()).expect("signed");
            format!("{signed}.{}", BASE64.encode(signature))
        }
    }

    fn expected() -> Expected {
        Expected {
            issuer: Some("https://issuer".into()),
            audience: vec!["millrace".into()],
            subject_claim: "sub".into(),
            skew_s: 30,
        }
    }

    #[test]
    fn tokens_are_checked() {
        let provider = Provider::new();
        let (keys, head) = (provider.keys(), r#"{"alg":"ES256","kid":"one"}"#);
        let claims = |more: &str| format!(r#"{{"sub":"alice","iss":"https://issuer","aud":["x","millrace"]{more}}}"#);
        let check = |head: &str, claims: &str| check(&provider.sign(head, claims), &keys, &expected(), NOW);
        let valid = check(head, &claims(&format!(r#","exp":{}"#, NOW + 60)));
        let alice = Bearer {
            user: "alice".into(),
            expires_s: NOW + 60,
        };
        assert_eq!(valid, Ok(alice));
        let soon = format!(r#","exp":{}"#, NOW - 10);
        assert!(check(head, &claims(&soon)).is_ok(), "clocks differ");
        for (head, claims, why) in [
            (head, claims(&format!(r#","exp":{}"#, NOW - 60)), "exp"),
            (
                head,
                claims(&format!(r#","exp":{},"nbf":{}"#, NOW + 90, NOW + 60)),
                "nbf",
            ),
            (head, claims(""), "never expires"),
            (r#"{"alg":"none","kid":"one"}"#, claims(&soon), "signature"),
            (r#"{"alg":"HS256","kid":"one"}"#, claims(&soon), "signature"),
            (r#"{"alg":"ES256","kid":"two"}"#, claims(&soon), "unknown key"),
            (head, claims(&soon).replace("https://issuer", "https://other"), "iss"),
            (head, claims(&soon).replace("millrace", "other"), "aud"),
            (head, claims(&soon).replace("alice", ""), "name the user"),
        ] {
            let refused = check(head, &claims).expect_err(why).to_string();
            assert!(refused.contains(why), "{refused}");
        }
        let token = provider.sign(head, &claims(&soon));
        let forged = super::check(&token, &Provider::new().keys(), &expected(), NOW);
        assert_eq!(forged, Err(TokenError::Signature));
        assert!(super::check("a.b", &keys, &expected(), NOW).is_err());
        let last_second = |exp: i64| check(head, &claims(&format!(r#","exp":{exp}"#))).is_ok();
        assert_eq!([last_second(NOW - 30), last_second(NOW - 29)], [false, true]);
    }

    #[test]
    fn the_message_of_a_client_is_read() {
        for (message, found) in [
            ("n,,\u{1}auth=Bearer t.o.k\u{1}\u{1}", Some(("t.o.k", None))),
            (
                "n,a=alice,\u{1}x=y\u{1}auth=bearer t\u{1}\u{1}",
                Some(("t", Some("alice"))),
            ),
            ("n,,\u{1}auth=Basic t\u{1}\u{1}", None),
            ("y,,\u{1}auth=Bearer t\u{1}\u{1}", None),
            ("n,,\u{1}\u{1}", None),
            ("", None),
        ] {
            let read = read_message(message.as_bytes()).ok();
            let read = read.as_ref().map(|(token, user)| (token.as_str(), user.as_deref()));
            assert_eq!(read, found, "{message:?}");
        }
    }
}
