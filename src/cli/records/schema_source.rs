//! Where the commands look schemas up: at a registry's address, or in the cluster's own registry.

use std::{collections::BTreeMap, path::Path};

use millrace_broker::{
    commands::{self, Arguments},
    kafka::schemas::mailbox::{ApiRequest, ApiResponse},
    schema_registry::{self, Get, Login, Registry},
};
use millrace_cli_common::profile_file::{REGISTRY_LOGIN, REGISTRY_PREFIX, REGISTRY_URL};
use millrace_client::requests::{ClientError, Connection, Target};
use millrace_net::kafka::messages::AdminCommandRequest;
use millrace_values::{Decoder, SchemaError, SchemaId, Subject};

/// Where schemas come from.
pub(crate) enum SchemaSource {
    Url(Box<Registry>),
    BuiltIn(BuiltIn),
}

impl SchemaSource {
    /// The registry that the user has named, or else that of the cluster.
    pub(crate) fn of(named: Option<Registry>, cluster: &Target) -> Self {
        match named {
            Some(registry) => Self::Url(Box::new(registry)),
            None => Self::BuiltIn(BuiltIn::new(cluster.clone())),
        }
    }

    pub(crate) fn load(&mut self, subject: Option<&Subject>, id: SchemaId) -> Result<Decoder, String> {
        self.look_up(|get| millrace_values::load(subject, id, get))
    }

    /// Runs `load` with a function that makes its requests.
    pub(crate) fn look_up<T>(&mut self, load: impl FnOnce(Get<'_>) -> Result<T, SchemaError>) -> Result<T, String> {
        match self {
            Self::Url(registry) => registry.look_up(load),
            Self::BuiltIn(registry) => registry.look_up(load),
        }
    }
}

/// The registry of `--schema-registry`, or else that of the client properties. Their login is sent
/// only to the address that they name.
pub(crate) fn registry(flag: Option<&str>, all: &BTreeMap<String, String>) -> Result<Option<Registry>, ClientError> {
    let property = |name: &str| all.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let Some(url) = flag.or(property(REGISTRY_URL)) else {
        return Ok(None);
    };
    let of_login = |name: &str| {
        let value = property(&format!("{REGISTRY_PREFIX}{name}")).or(property(name));
        value.filter(|_| property(REGISTRY_URL) == Some(url))
    };
    let [user_info, token, token_file, logical_cluster, identity_pool] = REGISTRY_LOGIN.map(of_login);
    // A file that is shared with Confluent's clients may have both kinds of login, and say which one counts.
    let has_token = token.or(token_file).is_some();
    let login = match user_info.is_none() || has_token && of_login("bearer.auth.credentials.source").is_some() {
        true => Login {
            user_info: None,
            token,
            token_file: token_file.map(Path::new),
            logical_cluster,
            identity_pool,
        },
        false => Login {
            user_info,
            ..Login::default()
        },
    };
    let registry = Registry::new(url, login);
    registry
        .map(Some)
        .map_err(|error| ClientError::Refused(error.to_string()))
}

/// The cluster's own registry, through a broker's Kafka port.
pub(crate) struct BuiltIn {
    target: Target,
    /// The broker has no registry, or is of another kind.
    is_missing: bool,
}

impl BuiltIn {
    fn new(target: Target) -> Self {
        Self {
            target,
            is_missing: false,
        }
    }

    pub(crate) fn is_missing(&self) -> bool {
        self.is_missing
    }

    /// Lookups are rare, and a broker closes idle connections, so each has a connection of its own.
    fn look_up<T>(&mut self, load: impl FnOnce(Get<'_>) -> Result<T, SchemaError>) -> Result<T, String> {
        let mut connection = Connection::to_any(&self.target).map_err(|error| error.to_string())?;
        schema_registry::look_up_built_in(load, |request| {
            let response = call(&mut connection, &request).map_err(|error| error.to_string())?;
            self.is_missing = response.is_none();
            response.ok_or_else(|| "the cluster has no schema registry: name one with --schema-registry".to_owned())
        })
    }
}

/// `None` if the broker has no registry.
fn call(connection: &mut Connection, request: &ApiRequest) -> Result<Option<ApiResponse>, ClientError> {
    if !connection.serves::<AdminCommandRequest>()? {
        return Ok(None);
    }
    match commands::result(commands::outcome(connection.call(0, &request.request())?)) {
        Ok(response) => Ok(Some(response)),
        Err(failure) if failure.is_passing => Err(ClientError::Refused(failure.reason)),
        Err(_) => Ok(None),
    }
}
