//! Sends an administrative command to a broker of any release.

use millrace_broker::commands::{self, Arguments, CommandFailure, released};
use millrace_client::requests::{ClientError, Connection, error::explain};
use millrace_net::kafka::messages::AdminCommandRequest;
use serde::de::DeserializeOwned;

/// The outer error is the connection's. `broker` is the id of the connection's broker, if that is known.
pub(crate) fn send<T: DeserializeOwned>(
    connection: &mut Connection,
    broker: Option<i32>,
    command: &impl Arguments,
) -> Result<Result<T, CommandFailure>, ClientError> {
    let request = command.request();
    let outcome = if connection.serves::<AdminCommandRequest>()? {
        commands::outcome(connection.call(0, &request)?)
    } else {
        match released::request(&request, broker) {
            Ok(old) => released::outcome(&request, &connection.call(released::VERSION, &old)?),
            Err(unknown) => Err(unknown),
        }
    };
    Ok(commands::result(outcome))
}

/// The error that a failed command ends with.
pub(crate) fn refused(failure: CommandFailure) -> ClientError {
    ClientError::Refused(explain(failure.code, Some(&failure.reason.into())))
}
