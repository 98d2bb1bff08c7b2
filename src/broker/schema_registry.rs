//! Requests to a Confluent-compatible schema registry. They block, so no shard makes them.
//!
//! Only the configured addresses are contacted: redirects are not followed. No message has the
//! password or the token.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::{StatusCode, Uri};
use millrace_net::text;
use millrace_values::{Decoder, SchemaError, SchemaId, Subject, limits::SCHEMA_BYTES_MAX};
use percent_encoding::percent_decode_str;
use thiserror::Error;
use ureq::Agent;

use crate::{
    host::https,
    kafka::schemas::mailbox::{ApiRequest, ApiResponse},
};

/// Time for all requests for one schema and its references.
const LOOKUP_TIME: Duration = Duration::from_secs(5);

/// Makes a GET request for a path, as [`millrace_values::load`] needs it.
pub type Get<'a> = &'a mut dyn FnMut(&str) -> Result<Option<Vec<u8>>, String>;

/// Why the address of a registry cannot be used.
#[derive(Debug, Error)]
pub enum AddressError {
    #[error("the address of the schema registry must be a URL such as http://localhost:8081")]
    NoUrl,
    #[error("{reason}")]
    Tls { reason: String },
    #[error(
        "the schema registry takes one login: set only one of schema.registry.basic.auth.user.info, \
         schema.registry.bearer.auth.token and schema.registry.bearer.auth.token.file"
    )]
    SeveralLogins,
    #[error("{what} must be one word of ASCII characters")]
    NoHeader { what: String },
}

/// How to log in to a registry. The settings are named as in Confluent's clients.
#[derive(Clone, Copy, Default)]
pub struct Login<'a> {
    /// `USER:PASSWORD`.
    pub user_info: Option<&'a str>,
    pub token: Option<&'a str>,
    /// It is read for each lookup, because tokens expire.
    pub token_file: Option<&'a Path>,
    /// Confluent Cloud needs these two beside a token.
    pub logical_cluster: Option<&'a str>,
    pub identity_pool: Option<&'a str>,
}

/// Checks a text for a header. The error does not quote it.
fn word(text: &str, what: String) -> Result<&str, AddressError> {
    let is_word = |word: &&str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_graphic());
    Some(text.trim()).filter(is_word).ok_or(AddressError::NoHeader { what })
}

fn basic(user_info: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(user_info))
}

/// A registry, with the addresses of its instances.
pub struct Registry {
    agent: Agent,
    instances: Vec<Instance>,
    /// The value of the header `Authorization`, unless it comes from `token_file`.
    authorization: Option<String>,
    token_file: Option<PathBuf>,
    /// The other headers of the login.
    headers: Vec<(&'static str, String)>,
}

struct Instance {
    /// Without a login, and without a slash at its end.
    url: String,
    /// The value of the header `Authorization`, if the URL has a login.
    authorization: Option<String>,
}

impl Instance {
    fn new(url: &str) -> Option<Self> {
        let uri: Uri = url.trim().parse().ok()?;
        let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?;
        // A password with a slash would be taken for a port and a path, and then be shown.
        if uri.query().is_some() || uri.path().contains('@') || url.contains('#') {
            return None;
        }
        let authority = uri.authority()?.as_str();
        let (login, host) = match authority.rsplit_once('@') {
            Some((in_url, host)) => (Some(percent_decode_str(in_url).collect()), host),
            None => (None, authority),
        };
        Some(Self {
            url: format!("{scheme}://{host}{}", uri.path().trim_end_matches('/')),
            authorization: login.map(|login: Vec<u8>| basic(&login)),
        })
    }
}

impl Registry {
    /// `urls` are separated by commas. `login` is for those that have none of their own.
    pub fn new(urls: &str, login: Login<'_>) -> Result<Self, AddressError> {
        let instances: Option<Vec<_>> = urls.split(',').map(Instance::new).collect();
        let instances = instances.ok_or(AddressError::NoUrl)?;
        let setting = |name| format!("schema.registry.bearer.auth.{name}");
        let authorization = match (login.user_info, login.token, login.token_file) {
            (None, None, _) => None,
            (Some(user_info), None, None) => Some(basic(user_info.as_bytes())),
            (None, Some(token), None) => Some(format!("Bearer {}", word(token, setting("token"))?)),
            _ => return Err(AddressError::SeveralLogins),
        };
        let mut headers = Vec::new();
        for (header, name, value) in [
            ("target-sr-cluster", "logical.cluster", login.logical_cluster),
            ("Confluent-Identity-Pool-Id", "identity.pool.id", login.identity_pool),
        ] {
            if let Some(value) = value {
                headers.push((header, word(value, setting(name))?.to_owned()));
            }
        }
        let urls = instances.iter().map(|instance| instance.url.as_str());
        let config = https::agent_for(urls).map_err(|reason| AddressError::Tls { reason })?;
        let config = config.max_redirects(0).http_status_as_error(false);
        Ok(Self {
            agent: config.build().into(),
            instances,
            authorization,
            token_file: login.token_file.map(Path::to_owned),
            headers,
        })
    }

    fn authorization(&self) -> Result<Option<String>, String> {
        let Some(path) = &self.token_file else {
            return Ok(self.authorization.clone());
        };
        // The path is not shown: the console's readers see these errors, and it may be a misplaced token.
        let what = "the token in schema.registry.bearer.auth.token.file".to_owned();
        let text = text::read(path).map_err(|error| format!("{what} cannot be read: {error}"))?;
        Ok(Some(format!(
            "Bearer {}",
            word(&text, what).map_err(|error| error.to_string())?
        )))
    }

    /// Gets and parses a schema, for decoding.
    pub fn load(&self, subject: Option<&Subject>, id: SchemaId) -> Result<Decoder, String> {
        self.look_up(|get| millrace_values::load(subject, id, get))
    }

    /// Runs `load` with a function that makes its requests. They end within [`LOOKUP_TIME`].
    pub fn look_up<T>(&self, load: impl FnOnce(Get<'_>) -> Result<T, SchemaError>) -> Result<T, String> {
        let (deadline, authorization) = (Instant::now() + LOOKUP_TIME, self.authorization()?);
        let mut instances = &self.instances[..];
        let mut get = |path: &str| loop {
            // An instance that hangs leaves time for the others.
            let time = deadline.saturating_duration_since(Instant::now()) / instances.len() as u32;
            match self.get(&instances[0], authorization.as_deref(), path, time) {
                Ok((StatusCode::OK, body)) => return Ok(Some(body)),
                Ok((StatusCode::NOT_FOUND, _)) => return Ok(None),
                Ok((status, _)) if !status.is_server_error() || instances.len() == 1 => {
                    return Err(refusal(status));
                }
                Err(error) if instances.len() == 1 => return Err(failure(&error)),
                _ => instances = &instances[1..],
            }
        };
        load(&mut get).map_err(|error| error.to_string())
    }

    fn get(
        &self,
        instance: &Instance,
        authorization: Option<&str>,
        path: &str,
        time: Duration,
    ) -> Result<(StatusCode, Vec<u8>), ureq::Error> {
        let mut request = self.agent.get(format!("{}{path}", instance.url));
        request = request.header("Accept", "application/vnd.schemaregistry.v1+json, application/json");
        if let Some(authorization) = instance.authorization.as_deref().or(authorization) {
            request = request.header("Authorization", authorization);
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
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

/// As [`Registry::load`], from the built-in registry, which `call` reaches.
pub fn load_built_in(
    subject: Option<&Subject>,
    id: SchemaId,
    call: impl FnMut(ApiRequest) -> Result<ApiResponse, String>,
) -> Result<Decoder, String> {
    look_up_built_in(|get| millrace_values::load(subject, id, get), call)
}

/// As [`Registry::look_up`], in the built-in registry, which `call` reaches.
pub fn look_up_built_in<T>(
    load: impl FnOnce(Get<'_>) -> Result<T, SchemaError>,
    mut call: impl FnMut(ApiRequest) -> Result<ApiResponse, String>,
) -> Result<T, String> {
    let mut get = |path: &str| match call(ApiRequest::get(path))? {
        response if response.is_ok() => Ok(Some(response.body.into_bytes())),
        response if response.status == StatusCode::NOT_FOUND => Ok(None),
        response => Err(response.message()),
    };
    load(&mut get).map_err(|error| error.to_string())
}

/// The body is not quoted, since the address may lead to any server.
fn refusal(status: StatusCode) -> String {
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            format!(
                "the registry responds with {status}: check schema.registry.basic.auth.user.info or the bearer token"
            )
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
        let parts = |url| Instance::new(url).map(|it| (it.url, it.authorization));
        let basic = |login: &str| Some(format!("Basic {}", BASE64_STANDARD.encode(login)));
        assert_eq!(parts("http://h:1/"), Some(("http://h:1".into(), None)));
        assert_eq!(
            parts(" https://h/apis/ccompat/v7/"),
            Some(("https://h/apis/ccompat/v7".into(), None))
        );
        assert_eq!(parts("https://a:b%2Fc@h"), Some(("https://h".into(), basic("a:b/c"))));
        for wrong in [
            "",
            "h:8081",
            "file:///etc",
            "http://h?a",
            "http://a:1/b@h",
            "http://a:1#b@h",
        ] {
            assert_eq!(parts(wrong), None, "{wrong}");
        }
    }
}
