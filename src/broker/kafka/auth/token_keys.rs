//! The keys of an identity provider, by which the tokens of clients are checked (OAUTHBEARER).

use std::path::{Path, PathBuf};

use millrace_cluster::access::token::{self, Bearer, Expected, KeySet, TokenError};
use millrace_net::{reloaded::Reloaded, text};
use millrace_settings::BrokerSettings;

use super::provider_keys::{ProviderKeys, log_left_out};

/// Checks tokens.
#[derive(Debug)]
pub struct TokenKeys {
    expected: Expected,
    /// Tokens issued for other applications are accepted, too.
    takes_any_audience: bool,
    source: KeysOrigin,
}

/// Where the keys are from.
#[derive(Debug)]
enum KeysOrigin {
    File(PathBuf, Reloaded<KeySet>),
    Provider(ProviderKeys),
}

fn read(path: &Path) -> Result<KeySet, String> {
    let json = text::read(path).map_err(|e| format!("{}: {e}", path.display()))?;
    let keys = KeySet::parse(&json).map_err(|e| format!("{}: {e}", path.display()))?;
    log_left_out(&keys);
    Ok(keys)
}

/// The path of `file:/PATH`, `file:///PATH` or `file://localhost/PATH`. As in Kafka, `%` is no
/// escape.
fn path_of(url: &str) -> Option<&str> {
    let (_, rest) = url
        .split_once(':')
        .filter(|(kind, _)| kind.eq_ignore_ascii_case("file"))?;
    let at_localhost = rest.strip_prefix("//localhost").filter(|path| path.starts_with('/'));
    Some(at_localhost.or(rest.strip_prefix("//")).unwrap_or(rest))
}

/// Fails, as Kafka does, unless the settings name the issuer and the audience, or waive their checks. A large provider
/// signs the tokens of all its tenants with the same keys.
fn check_expectations(settings: &BrokerSettings) -> Result<(), String> {
    let mut missing = Vec::new();
    if settings.sasl_oauthbearer_expected_issuer.is_none() && !settings.sasl_oauthbearer_allow_unverified_issuer {
        missing.push(
            "set sasl.oauthbearer.expected.issuer to the provider's `iss`, or \
             sasl.oauthbearer.allow.unverified.issuer=true to accept any issuer that has its keys",
        );
    }
    if settings.sasl_oauthbearer_expected_audience.is_empty() && !settings.sasl_oauthbearer_allow_unverified_audience {
        missing.push(
            "set sasl.oauthbearer.expected.audience to the `aud` that means this cluster, or \
             sasl.oauthbearer.allow.unverified.audience=true to accept tokens of any application",
        );
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "OAUTHBEARER would accept foreign tokens: {}",
        missing.join("; ")
    ))
}

impl TokenKeys {
    /// Loads the file that the settings name, or begins to fetch the keys from a provider.
    ///
    /// # Errors
    /// What is wrong, for users.
    pub fn load(settings: &BrokerSettings) -> Result<Self, String> {
        let url = settings.sasl_oauthbearer_jwks_endpoint_url.as_str();
        let source = if let Some(path) = path_of(url) {
            let path = PathBuf::from(path);
            let keys = Reloaded::new("keys of the identity provider", vec![path.clone()], || read(&path))?;
            KeysOrigin::File(path, keys)
        } else if url.starts_with("https://") {
            let refresh = settings.sasl_oauthbearer_jwks_endpoint_refresh;
            KeysOrigin::Provider(ProviderKeys::fetch_from(url, refresh)?)
        } else {
            return Err("OAUTHBEARER needs the keys of the identity provider: set \
                        sasl.oauthbearer.jwks.endpoint.url to the https:// address of its JWKS, or to file:///PATH"
                .into());
        };
        check_expectations(settings)?;
        Ok(Self {
            source,
            takes_any_audience: settings.sasl_oauthbearer_allow_unverified_audience
                && settings.sasl_oauthbearer_expected_audience.is_empty(),
            expected: Expected {
                issuer: settings.sasl_oauthbearer_expected_issuer.clone(),
                audience: settings.sasl_oauthbearer_expected_audience.clone(),
                subject_claim: settings.sasl_oauthbearer_sub_claim_name.clone(),
                skew_s: settings.sasl_oauthbearer_clock_skew.as_secs() as i64,
            },
        })
    }

    /// Checks a token at the time `now_s`, seconds since 1970. It may read the file, and is for
    /// helper threads.
    ///
    /// # Errors
    /// The token is malformed, its signature matches no known key, or a claim is not accepted.
    pub fn check(&self, token: &str, now_s: i64) -> Result<Bearer, TokenError> {
        let keys = match &self.source {
            KeysOrigin::File(path, keys) => keys.current(|| read(path)),
            KeysOrigin::Provider(keys) => keys.known(),
        };
        match self.takes_any_audience {
            true => token::check_for_any_audience(token, &keys, &self.expected, now_s),
            false => token::check(token, &keys, &self.expected, now_s),
        }
    }

    /// Waits until the provider was asked for new keys, for a token that was signed with an unknown
    /// one. Returns whether there may be any.
    pub async fn fetch_again(&self) -> bool {
        match &self.source {
            KeysOrigin::File(..) => false,
            KeysOrigin::Provider(keys) => keys.fetch_again().await,
        }
    }
}
