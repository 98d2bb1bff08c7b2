//! Requests to a Confluent-compatible schema registry. They block, so no shard makes them.
//!
//! Only the configured addresses are contacted: redirects are not followed. No message has the
//! password.

use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::{StatusCode, Uri};
use millrace_values::{Decoder, SchemaId, limits::SCHEMA_BYTES_MAX};
use percent_encoding::percent_decode_str;
use thiserror::Error;
use ureq::Agent;

use crate::kafka::auth::provider_keys::tls_config;

/// Time for all requests for one schema and its references.
const LOOKUP_TIME: Duration = Duration::from_secs(5);

/// Why the address of a registry cannot be used.
#[derive(Debug, Error)]
pub enum AddressError {
    #[error("the address of the schema registry must be a URL such as http://localhost:8081")]
    NoUrl,
    #[error("{reason}")]
    Tls { reason: String },
}

/// A registry, with the addresses of its instances.
pub struct Registry {
    agent: Agent,
    instances: Vec<Instance>,
}

struct Instance {
    /// Without a login, and without a slash at its end.
    url: String,
    /// The value of the header `Authorization`.
    authorization: Option<String>,
}

impl Instance {
    fn new(url: &str, login: Option<&str>) -> Option<Self> {
        let uri: Uri = url.trim().parse().ok()?;
        let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?;
        // A password with a slash would be taken for a port and a path, and then be shown.
        if uri.query().is_some() || uri.path().contains('@') || url.contains('#') {
            return None;
        }
        let authority = uri.authority()?.as_str();
        let (login, host) = match authority.rsplit_once('@') {
            Some((in_url, host)) => (Some(percent_decode_str(in_url).collect()), host),
            None => (login.map(Vec::from), authority),
        };
        Some(Self {
            url: format!("{scheme}://{host}{}", uri.path().trim_end_matches('/')),
            authorization: login.map(|login: Vec<u8>| format!("Basic {}", BASE64_STANDARD.encode(login))),
        })
    }
}

impl Registry {
    /// `urls` are separated by commas. `login` is `USER:PASSWORD`, for those that have none of their own.
    pub fn new(urls: &str, login: Option<&str>) -> Result<Self, AddressError> {
        let instances: Option<Vec<_>> = urls.split(',').map(|url| Instance::new(url, login)).collect();
        let instances = instances.ok_or(AddressError::NoUrl)?;
        let mut config = Agent::config_builder().max_redirects(0).http_status_as_error(false);
        if instances.iter().any(|instance| instance.url.starts_with("https:")) {
            config = config.tls_config(tls_config().map_err(|reason| AddressError::Tls { reason })?);
        }
        Ok(Self {
            agent: config.build().into(),
            instances,
        })
    }

    /// Gets and parses a schema. The requests end within [`LOOKUP_TIME`].
    pub fn load(&self, id: SchemaId) -> Result<Decoder, String> {
        let deadline = Instant::now() + LOOKUP_TIME;
        let mut instances = &self.instances[..];
        let get = |path: &str| loop {
            // An instance that hangs leaves time for the others.
            let time = deadline.saturating_duration_since(Instant::now()) / instances.len() as u32;
            match self.get(&instances[0], path, time) {
                Ok((StatusCode::OK, body)) => return Ok(body),
                Ok((status, _)) if !status.is_server_error() || instances.len() == 1 => {
                    return Err(refusal(status, path));
                }
                Err(error) if instances.len() == 1 => return Err(failure(&error)),
                _ => instances = &instances[1..],
            }
        };
        millrace_values::load(id, get).map_err(|error| error.to_string())
    }

    fn get(&self, instance: &Instance, path: &str, time: Duration) -> Result<(StatusCode, Vec<u8>), ureq::Error> {
        let mut request = self.agent.get(format!("{}{path}", instance.url));
        request = request.header("Accept", "application/vnd.schemaregistry.v1+json, application/json");
        if let Some(authorization) = &instance.authorization {
            request = request.header("Authorization", authorization);
        }
        if time.is_zero() {
            return Err(ureq::Error::Timeout(ureq::Timeout::Global));
        }
        let mut response = request.config().timeout_global(Some(time)).build().call()?;
        let body = response.body_mut().with_config().limit(SCHEMA_BYTES_MAX as u64);
        let body = body.read_to_vec()?;
        Ok((response.status(), body))
    }
}

/// The body is not quoted, since the address may lead to any server.
fn refusal(status: StatusCode, path: &str) -> String {
    match status {
        StatusCode::NOT_FOUND => format!("the registry has no {path}"),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            format!("the registry responds with {status}: check schema.registry.basic.auth.user.info")
        }
        _ if status.is_redirection() => {
            format!("the registry responds with {status}, which is not followed: correct its address")
        }
        _ => format!("the registry responds with {status}"),
    }
}

fn failure(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Timeout(_) => format!("the registry has not responded in {} s", LOOKUP_TIME.as_secs()),
        ureq::Error::BodyExceedsLimit(_) => {
            format!("the registry's response has more than {} MiB", SCHEMA_BYTES_MAX >> 20)
        }
        ureq::Error::Io(error) => format!("the registry cannot be reached: {error}"),
        error => format!("the request to the registry has failed: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_kept_apart_from_the_url() {
        let parts = |url, login| Instance::new(url, login).map(|it| (it.url, it.authorization));
        let basic = |login: &str| Some(format!("Basic {}", BASE64_STANDARD.encode(login)));
        assert_eq!(parts("http://h:1/", None), Some(("http://h:1".into(), None)));
        assert_eq!(
            parts(" https://h/apis/ccompat/v7/", Some("u:p")),
            Some(("https://h/apis/ccompat/v7".into(), basic("u:p")))
        );
        assert_eq!(
            parts("https://a:b%2Fc@h", Some("u:p")),
            Some(("https://h".into(), basic("a:b/c")))
        );
        for wrong in [
            "",
            "h:8081",
            "file:///etc",
            "http://h?a",
            "http://a:1/b@h",
            "http://a:1#b@h",
        ] {
            assert_eq!(parts(wrong, None), None, "{wrong}");
        }
    }
}
