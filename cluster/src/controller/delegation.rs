//! Creates, renews and expires delegation tokens (KIP-48).
//!
//! # Invariants
//!
//! - A token expires no later than its end, which never changes.
//! - A token that has expired never becomes valid again.

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use ring::hmac;
use thiserror::Error;

use crate::metadata::{
    Image, MetadataRecord,
    delegation_token::DelegationToken,
    rows::{Codec, DELEGATION_TOKEN},
};

/// Most tokens of a cluster.
pub const TOKENS_MAX: usize = 20_000;
/// Most valid tokens that one user has created, so that no user can take all.
pub const TOKENS_OF_ONE_MAX: usize = 5_000;
/// Most bytes of a stored token.
const TOKEN_BYTES_MAX: usize = 1_024;
const RENEWERS_MAX: usize = 16;
/// Most expired tokens that one creation removes.
const REMOVED_AT_ONCE: usize = 500;

/// Why a request about a token is refused.
#[derive(Error, Clone, PartialEq, Eq, Debug)]
pub enum DelegationError {
    #[error("delegation tokens are off: set delegation.token.secret.key to the same value on all brokers")]
    Disabled,
    #[error("the owner and the renewers of a token must be of the type User, and have names")]
    NoUser,
    #[error("the token takes {bytes} bytes, and {TOKEN_BYTES_MAX} are allowed: name fewer renewers")]
    LongNames { bytes: usize },
    #[error("the token has {renewers} renewers, and {RENEWERS_MAX} are allowed")]
    TooManyRenewers { renewers: usize },
    #[error("the cluster has {TOKENS_MAX} delegation tokens: expire those that are not needed")]
    TooMany,
    #[error("the user has created {TOKENS_OF_ONE_MAX} tokens that are still valid: expire those that are not needed")]
    TooManyOfOne,
    #[error("no token has this HMAC")]
    NotFound,
    #[error("the token has expired: create a new one")]
    Expired,
    #[error("only the owner, the requester and the renewers of a token may change it")]
    OtherOwner,
}

/// `delegation.token.secret.key`, from which the passwords of all tokens follow.
#[derive(Clone)]
pub struct TokenSecret(hmac::Key);

impl TokenSecret {
    #[must_use]
    pub fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes()))
    }

    #[must_use]
    pub fn hmac(&self, id: &str) -> Vec<u8> {
        hmac::sign(&self.0, id.as_bytes()).as_ref().to_vec()
    }

    /// What a client logs in with.
    #[must_use]
    pub fn password(&self, id: &str) -> String {
        BASE64.encode(self.hmac(id))
    }

    /// The id of the stored token with this HMAC. It looks at all tokens, so call it on a helper thread.
    #[must_use]
    pub fn find(&self, image: &Image, given: &[u8]) -> Option<String> {
        let mut ids = image.row_keys(&DELEGATION_TOKEN).into_iter();
        ids.find(|id| hmac::verify(&self.0, id.as_bytes(), given).is_ok())
    }
}

/// The brokers' bounds for the times of tokens.
#[derive(Clone, Copy, Debug)]
pub struct TokenLifetimes {
    max_ms: i64,
    renewal_ms: i64,
}

impl TokenLifetimes {
    /// A token lives for `max_ms` at most, and has to be renewed every `renewal_ms`.
    #[must_use]
    pub fn new(max_ms: i64, renewal_ms: i64) -> Self {
        Self { max_ms, renewal_ms }
    }

    /// `token` with its times. A `wanted_ms` that is not positive asks for the longest life.
    #[must_use]
    pub fn issue(self, token: DelegationToken, wanted_ms: i64, now_ms: i64) -> DelegationToken {
        let ends_ms = now_ms.saturating_add(at_most(wanted_ms, self.max_ms));
        DelegationToken {
            issued_ms: now_ms,
            expires_ms: ends_ms.min(now_ms.saturating_add(self.renewal_ms)),
            ends_ms,
            ..token
        }
    }

    /// The time for which a renewal makes a token valid. A `wanted_ms` that is not positive asks for the longest.
    #[must_use]
    pub fn renewal_ms(self, wanted_ms: i64) -> i64 {
        at_most(wanted_ms, self.renewal_ms)
    }
}

fn at_most(wanted_ms: i64, max_ms: i64) -> i64 {
    if wanted_ms > 0 { wanted_ms.min(max_ms) } else { max_ms }
}

/// What a creation has to know of all other tokens.
#[derive(Clone, Debug)]
pub struct TokenSurvey {
    expired: Vec<String>,
    of_requester: usize,
}

impl TokenSurvey {
    /// It reads all tokens, so call it on a helper thread.
    #[must_use]
    pub fn of(image: &Image, requester: &str, now_ms: i64) -> Self {
        let mut survey = Self {
            expired: Vec::new(),
            of_requester: 0,
        };
        for (id, token) in image.tokens() {
            if token.is_valid_at(now_ms) {
                survey.of_requester += usize::from(token.requester == requester);
            } else if survey.expired.len() < REMOVED_AT_ONCE {
                survey.expired.push(id);
            }
        }
        survey
    }
}

/// The records that store a new token and remove expired ones. `survey` may be of an earlier image.
///
/// # Errors
/// A limit is reached.
pub fn create(
    image: &Image,
    id: &str,
    token: &DelegationToken,
    survey: &TokenSurvey,
) -> Result<Vec<MetadataRecord>, DelegationError> {
    if token.owner.is_empty() || token.renewers.iter().any(String::is_empty) {
        return Err(DelegationError::NoUser);
    }
    let renewers = token.renewers.len();
    if renewers > RENEWERS_MAX {
        return Err(DelegationError::TooManyRenewers { renewers });
    }
    let bytes = token.write().len();
    if bytes > TOKEN_BYTES_MAX {
        return Err(DelegationError::LongNames { bytes });
    }
    let rows = survey.expired.iter().map(|id| DELEGATION_TOKEN.at(id));
    let expired = rows.filter(|row| image.row(row).is_some_and(|old| !old.is_valid_at(token.issued_ms)));
    let mut records = Vec::from_iter(expired.map(|row| row.remove()));
    if survey.of_requester >= TOKENS_OF_ONE_MAX {
        return Err(DelegationError::TooManyOfOne);
    }
    if image.token_count() - records.len() >= TOKENS_MAX {
        return Err(DelegationError::TooMany);
    }
    records.push(stored(id, token));
    Ok(records)
}

/// The records that remove the tokens which a user owns or has created. They go with each change that replaces or
/// deletes a password of that user, because whoever knew the password may have those tokens.
#[must_use]
pub fn revoke_all_of(image: &Image, user: &str) -> Vec<MetadataRecord> {
    let ids = image.tokens_of(user).into_iter();
    ids.map(|id| DELEGATION_TOKEN.at(id).remove()).collect()
}

fn stored(id: &str, token: &DelegationToken) -> MetadataRecord {
    assert!(token.expires_ms <= token.ends_ms, "{token:?} outlasts its end");
    DELEGATION_TOKEN.at(id).set(token)
}

/// A token's new time of expiry, and the record that stores it.
#[derive(Debug)]
pub struct NewExpiry {
    pub expires_ms: i64,
    pub record: MetadataRecord,
}

/// Lets a token expire `period_ms` from now, or at its end. A period that is not positive removes the token.
///
/// # Errors
/// The token is gone or has expired, or `user` may not change it.
pub fn set_expiry(
    image: &Image,
    id: &str,
    user: &str,
    period_ms: i64,
    now_ms: i64,
) -> Result<NewExpiry, DelegationError> {
    let row = DELEGATION_TOKEN.at(id);
    let mut token = image.row(&row).ok_or(DelegationError::NotFound)?;
    if !token.is_managed_by(user) {
        return Err(DelegationError::OtherOwner);
    }
    // A node with a slower clock would still accept a token that is only marked as expired.
    if period_ms <= 0 {
        return Ok(NewExpiry {
            expires_ms: now_ms,
            record: row.remove(),
        });
    }
    if !token.is_valid_at(now_ms) {
        return Err(DelegationError::Expired);
    }
    token.expires_ms = token.ends_ms.min(now_ms.saturating_add(period_ms));
    Ok(NewExpiry {
        expires_ms: token.expires_ms,
        record: stored(id, &token),
    })
}
