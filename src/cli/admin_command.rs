//! Sends an administrative command to a broker.

use millrace_broker::commands::{self, Arguments, CommandFailure};
use millrace_client::requests::{ClientError, Connection, error::explain};
use millrace_net::kafka::messages::AdminCommandRequest;
use serde::de::DeserializeOwned;

/// The outer error is the connection's.
pub(crate) fn send<T: DeserializeOwned>(
    connection: &mut Connection,
    command: &impl Arguments,
) -> Result<Result<T, CommandFailure>, ClientError> {
    let request = command.request();
    let outcome = if connection.serves::<AdminCommandRequest>()? {
        commands::outcome(connection.call(0, &request)?)
    } else {
        Err(CommandFailure::unserved(&request))
    };
    Ok(commands::result(outcome))
}

/// The error that a failed command ends with.
pub(crate) fn refused(failure: CommandFailure) -> ClientError {
    ClientError::Refused(explain(failure.code, Some(&failure.reason.into())))
}
