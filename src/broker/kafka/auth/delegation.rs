//! Logins with delegation tokens (KIP-48): SCRAM, with a token's id as the name and its HMAC as the password.

use std::time::Duration;

use millrace_cluster::{
    access::scram::{ITERATIONS, ScramCredential, ScramMechanism, readable},
    controller::delegation::TokenSecret,
    metadata::delegation_token::DelegationToken,
};
use millrace_engine::host::Host;

use crate::{random, shard::context::Context};

/// The longest time of a login. A token's own may be beyond what a clock can hold.
const LOGIN_MAX: Duration = Duration::from_hours(365 * 24);

/// The secret of all tokens; `None` if tokens are off.
pub(in crate::kafka) fn secret(context: &Context<impl Host>) -> Option<TokenSecret> {
    let settings = context.added_settings();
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

/// A token that is valid now.
pub(in crate::kafka) struct ValidToken {
    pub(in crate::kafka) id: String,
    pub(in crate::kafka) token: DelegationToken,
    /// Time until it expires; at least a millisecond, and at most [`LOGIN_MAX`].
    pub(in crate::kafka) left: Duration,
}

impl ValidToken {
    pub(in crate::kafka) fn find(context: &Context<impl Host>, id: &str) -> Option<Self> {
        let now_ms = context.wall_ms();
        let token = context.view().image.valid_token(id, now_ms)?;
        let left = Duration::from_millis((token.expires_ms - now_ms).unsigned_abs()).min(LOGIN_MAX);
        let id = id.to_owned();
        Some(Self { id, token, left })
    }
}
