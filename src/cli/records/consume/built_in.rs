//! Looks schemas up in the cluster's own registry, through a broker's Kafka port.

use millrace_broker::{
    commands::{self, Arguments},
    kafka::schemas::mailbox::{ApiRequest, ApiResponse},
    schema_registry,
};
use millrace_client::requests::{ClientError, Connection, Target};
use millrace_net::kafka::messages::AdminCommandRequest;
use millrace_values::{Decoder, SchemaId, Subject};

pub(super) struct BuiltIn {
    target: Target,
    /// The broker has no registry, or is of another kind.
    is_missing: bool,
}

impl BuiltIn {
    pub(super) fn new(target: Target) -> Self {
        Self {
            target,
            is_missing: false,
        }
    }

    pub(super) fn is_missing(&self) -> bool {
        self.is_missing
    }

    /// Lookups are rare, and a broker closes idle connections, so each has a connection of its own.
    pub(super) fn load(&mut self, subject: Option<&Subject>, id: SchemaId) -> Result<Decoder, String> {
        let mut connection = Connection::to_any(&self.target).map_err(|error| error.to_string())?;
        schema_registry::load_built_in(subject, id, |request| {
            let response = call(&mut connection, &request).map_err(|error| error.to_string())?;
            self.is_missing = response.is_none();
            response.ok_or_else(|| "the cluster has no schema registry".to_owned())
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
