//! A mirror's tokens for OAUTHBEARER: from a file, or from an identity provider by the client credentials grant
//! (RFC 6749, section 4.4). The requests block.
//!
//! Redirects are not followed. No message has a token or the client's secret.

use std::{
    path::PathBuf,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_net::text;
use serde_json::Value;
use ureq::{Agent, tls::TlsConfig};

/// Time for one request. It is below a connection's timeout.
const REQUEST: Duration = Duration::from_secs(5);
/// Time for which a failure is kept, or a token without a stated lifetime, so that connections share one request.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest time until a token is renewed.
const KEPT_MAX: Duration = Duration::from_secs(3_600);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

pub(super) enum Tokens {
    /// Another program keeps a token in this file, which is read for each login.
    File(PathBuf),
    Provider(Provider),
}

pub(super) struct Provider {
    agent: Agent,
    url: String,
    authorization: String,
    scope: Option<String>,
    last: Mutex<Option<Kept>>,
}

/// The token for new logins, or why there is none.
struct Kept {
    outcome: Result<String, String>,
    renew_at: Instant,
    expires_at: Instant,
}

impl Kept {
    /// What is kept after a request. A token that is still valid outlasts a failed one.
    fn after(last: Option<Self>, response: Result<(String, Option<Duration>), String>, now: Instant) -> Self {
        match response {
            // Connections log in again at 85 % of what their token has left, and must get a newer one then.
            Ok((token, lifetime)) => Self {
                outcome: Ok(token),
                renew_at: now + lifetime.map_or(PAUSE, |lifetime| (lifetime / 2).min(KEPT_MAX)),
                expires_at: now + lifetime.unwrap_or_default().min(2 * KEPT_MAX),
            },
            Err(reason) => {
                let renew_at = now + PAUSE;
                match last.filter(|last| renew_at + PAUSE < last.expires_at) {
                    Some(last) => Self { renew_at, ..last },
                    None => Self {
                        outcome: Err(reason),
                        renew_at,
                        expires_at: now,
                    },
                }
            }
        }
    }
}

impl Tokens {
    pub(super) fn get(&self) -> Result<String, String> {
        match self {
            Self::File(path) => match text::read(path) {
                Ok(token) => Ok(token.trim().to_owned()),
                Err(error) => Err(format!("{}: {error}", path.display())),
            },
            Self::Provider(provider) => provider.get(),
        }
    }
}

impl Provider {
    /// `tls` is `None` for an `http:` URL.
    pub(super) fn new(url: &str, tls: Option<TlsConfig>, (id, secret): (&str, &str), scope: Option<&str>) -> Self {
        let config = super::https::agent_with(tls)
            .max_redirects(0)
            .http_status_as_error(false);
        Self {
            agent: config.timeout_global(Some(REQUEST)).build().into(),
            url: url.into(),
            authorization: format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}"))),
            scope: scope.map(Into::into),
            last: Mutex::default(),
        }
    }

    fn get(&self) -> Result<String, String> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(kept) = last.as_ref().filter(|kept| Instant::now() < kept.renew_at) {
            return kept.outcome.clone();
        }
        let kept = Kept::after(last.take(), self.request(), Instant::now());
        last.insert(kept).outcome.clone()
    }

    /// A new token, with its lifetime.
    fn request(&self) -> Result<(String, Option<Duration>), String> {
        let failed = |error: ureq::Error| format!("the request to the token endpoint has failed: {error}");
        let scope = self.scope.as_deref().map(|scope| ("scope", scope));
        let form = [("grant_type", "client_credentials")].into_iter().chain(scope);
        let request = self.agent.post(&self.url).header("Authorization", &self.authorization);
        let mut response = request
            .header("Accept", "application/json")
            .send_form(form)
            .map_err(failed)?;
        let body = response
            .body_mut()
            .with_config()
            .limit(RESPONSE_BYTES_MAX)
            .read_to_vec();
        let (body, status) = (
            serde_json::from_slice(&body.map_err(failed)?).unwrap_or(Value::Null),
            response.status(),
        );
        if !status.is_success() {
            // Only the code of RFC 6749 is quoted, since the address may lead to any server.
            let is_code = |code: &&str| code.len() <= 32 && code.bytes().all(|c| c.is_ascii_lowercase() || c == b'_');
            let code = (body["error"].as_str().filter(is_code)).map_or(String::new(), |code| format!(" ({code})"));
            return Err(format!("the token endpoint responds with {status}{code}"));
        }
        let token = (body["access_token"].as_str()).ok_or("the token endpoint's response has no access_token")?;
        // Some providers send the number as a string.
        let seconds = (body["expires_in"].as_u64()).or_else(|| body["expires_in"].as_str()?.parse().ok());
        Ok((token.into(), seconds.map(Duration::from_secs)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_outlasts_failed_renewals_until_it_expires() {
        let start = Instant::now();
        let mut kept = Kept::after(None, Ok(("token".into(), Some(60 * PAUSE))), start);
        for (seconds, is_valid) in [(30, true), (57, true), (59, false)] {
            kept = Kept::after(Some(kept), Err("down".into()), start + seconds * PAUSE);
            assert_eq!(kept.outcome.is_ok(), is_valid);
        }
    }
}
