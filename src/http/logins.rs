//! Who has sent a request: by a password (RFC 7617) or a token (RFC 6750).

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use hyper::{HeaderMap, header::AUTHORIZATION};
use millrace_broker::kafka::{
    auth::{
        authorizer::Access,
        basic,
        password::{UsedPassword, VerifiedPasswords},
        security::Security,
        token_keys::TokenKeys,
    },
    limits::connection_counts::RefusalReason,
    linux_calls,
};
use millrace_cluster::access::token::TokenError;
use millrace_settings::SaslMechanism;

use crate::{first_shard::FirstShard, refusal::GateRefusal};

pub(crate) struct Logins {
    shard: FirstShard,
    takes_passwords: bool,
    token_keys: Option<Arc<TokenKeys>>,
    /// Each request has the password, and need not wait for the shard.
    verified: VerifiedPasswords,
}

impl Logins {
    /// `None` if clients do not log in.
    pub(crate) fn of(security: &Security, shard: FirstShard) -> Option<Self> {
        let mechanisms = &security.mechanisms;
        let has_password = |it: &SaslMechanism| match it {
            SaslMechanism::Plain | SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => true,
            SaslMechanism::OauthBearer | SaslMechanism::Gssapi => false,
        };
        (!mechanisms.is_empty()).then(|| Self {
            shard,
            takes_passwords: mechanisms.iter().any(has_password),
            token_keys: security.token_keys.clone(),
            verified: VerifiedPasswords::default(),
        })
    }

    /// Makes `client` the user that a request's headers prove. A wrong proof is a failed login, as by SASL.
    pub(crate) async fn log_in(&self, headers: &HeaderMap, client: &Access) -> Result<(), GateRefusal> {
        let checked = self.check(headers, client).await;
        if let Err(refusal @ GateRefusal::WrongLogin { .. }) = &checked {
            self.shard.clients.connections.note_refused(RefusalReason::Login);
            client.note_refused_login(&refusal.to_string());
            // Slows down whoever tries passwords, and nobody else.
            tokio::time::sleep(self.failure_delay().await).await;
        }
        checked
    }

    /// Fails if a password has been replaced or deleted since a request logged in with it.
    pub(crate) fn confirm(&self, password: &UsedPassword) -> Result<(), GateRefusal> {
        let view = self.shard.view().ok_or(GateRefusal::Starting)?;
        password.is_in(&view.image).then_some(()).ok_or_else(wrong_password)
    }

    /// The value of the header `WWW-Authenticate`.
    pub(crate) fn challenge(&self) -> &'static str {
        if self.takes_passwords {
            "Basic realm=\"millrace\""
        } else {
            "Bearer"
        }
    }

    async fn check(&self, headers: &HeaderMap, client: &Access) -> Result<(), GateRefusal> {
        let offered = self.offered();
        let header = headers.get(AUTHORIZATION).ok_or(GateRefusal::NoLogin { offered })?;
        let header = header.to_str().unwrap_or_default();
        let token = header
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        match (basic::credentials(header), token, &self.token_keys) {
            (Some((user, password)), ..) if self.takes_passwords => {
                let principal = format!("User:{user}");
                client.log_in_by_password(&principal, self.check_password(user, password).await?);
            }
            (_, Some((_, token)), Some(keys)) => {
                let user = check_token(keys, token.trim()).await?;
                client.log_in(&format!("User:{user}"));
            }
            _ => {
                let reason = format!("this port takes only {offered}");
                return Err(GateRefusal::WrongLogin { reason });
            }
        }
        Ok(())
    }

    fn offered(&self) -> &'static str {
        match (self.takes_passwords, self.token_keys.is_some()) {
            (true, true) => "a user's password (HTTP Basic) or a bearer token",
            (true, false) => "a user's password (HTTP Basic)",
            (false, _) => "a bearer token",
        }
    }

    async fn failure_delay(&self) -> Duration {
        let delay = self
            .shard
            .ask(async |service| service.context.settings().connection_failed_authentication_delay);
        delay.await.unwrap_or_default()
    }

    async fn check_password(&self, user: String, given: String) -> Result<UsedPassword, GateRefusal> {
        let view = self.shard.view().ok_or(GateRefusal::Starting)?;
        if let Some(used) = self.verified.find(&view.image, &user, &given) {
            return Ok(used);
        }
        let password = given.clone();
        let check = self
            .shard
            .ask(async move |service| linux_calls::check_password(&service, &user, &password).await);
        let used = check.await.ok_or(GateRefusal::Busy)?.ok_or_else(wrong_password)?;
        self.verified.remember(&given, &used);
        Ok(used)
    }
}

fn wrong_password() -> GateRefusal {
    let reason = "the user or the password is wrong".into();
    GateRefusal::WrongLogin { reason }
}

/// Returns the token's user.
async fn check_token(keys: &TokenKeys, token: &str) -> Result<String, GateRefusal> {
    let now_s = || {
        SystemTime::UNIX_EPOCH
            .elapsed()
            .map_or(0, |time| time.as_secs().cast_signed())
    };
    let checked = match keys.check(token, now_s()) {
        Err(TokenError::UnknownKey(_)) if keys.fetch_again().await => keys.check(token, now_s()),
        checked => checked,
    };
    checked
        .map(|bearer| bearer.user)
        .map_err(|error| GateRefusal::WrongLogin {
            reason: error.to_string(),
        })
}
