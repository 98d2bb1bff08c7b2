//! Logins with delegation tokens (KIP-48): SCRAM, with a token's id as the name and its HMAC as the password.

use std::time::Duration;

use millrace_cluster::{
    access::scram::{ITERATIONS, ScramCredential, ScramMechanism, readable},
    controller::delegation::TokenSecret,
    metadata::{Image, delegation_token::DelegationToken},
};
use millrace_engine::host::Host;
use millrace_net::random;

use crate::shard::context::Context;

/// The longest time of a login. A token's own may be beyond what a clock can hold.
const LOGIN_MAX: Duration = Duration::from_hours(365 * 24);

/// The secret of all tokens; `None` if tokens are off.
pub(in crate::kafka) fn secret(context: &Context<impl Host>) -> Option<TokenSecret> {
    let settings = context.settings();
    settings
        .token_secret
        .as_ref()
        .map(|secret| TokenSecret::new(secret.expose()))
}

/// The credential of the token with this id, whether it exists or not. It takes milliseconds.
pub(in crate::kafka) fn credential(secret: &TokenSecret, id: &str, mechanism: ScramMechanism) -> ScramCredential {
    let salt = readable(&random::bytes());
    let iterations = *ITERATIONS.start();
    let salted = mechanism.salted_password(&secret.password(id), &salt, iterations);
    ScramCredential::new(mechanism, salt, iterations, &salted)
}

/// The token of a connection.
#[derive(Clone, Debug)]
pub(in crate::kafka) struct UsedToken {
    id: String,
    /// When it expires according to the metadata of `checked_version`, ms since 1970.
    expires_ms: i64,
    checked_version: u64,
}

impl UsedToken {
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Reads the token again only after a change of the metadata.
    pub(super) fn is_valid(&mut self, image: &Image, now_ms: i64) -> bool {
        if image.version != self.checked_version {
            self.checked_version = image.version;
            self.expires_ms = (image.valid_token(&self.id, now_ms)).map_or(i64::MIN, |token| token.expires_ms);
        }
        let is_valid = now_ms < self.expires_ms;
        debug_assert!(!is_valid || image.valid_token(&self.id, now_ms).is_some(), "{self:?}");
        is_valid
    }
}

/// A token that is valid now.
pub(in crate::kafka) struct ValidToken {
    pub(in crate::kafka) used: UsedToken,
    pub(in crate::kafka) token: DelegationToken,
    /// Time until it expires; at least a millisecond, and at most [`LOGIN_MAX`].
    pub(in crate::kafka) left: Duration,
}

impl ValidToken {
    pub(in crate::kafka) fn find(context: &Context<impl Host>, id: &str) -> Option<Self> {
        let now_ms = context.wall_ms();
        let view = context.view();
        let token = view.image.valid_token(id, now_ms)?;
        let left = Duration::from_millis((token.expires_ms - now_ms).unsigned_abs()).min(LOGIN_MAX);
        let used = UsedToken {
            id: id.to_owned(),
            expires_ms: token.expires_ms,
            checked_version: view.image.version,
        };
        Some(Self { used, token, left })
    }
}
