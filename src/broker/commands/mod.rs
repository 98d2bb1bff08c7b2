//! Administrative commands as they travel in the API AdminCommand: a name with [`Arguments`] one way,
//! and an [`Outcome`] back. Arguments and results are JSON, which other versions read, so fields are
//! only added.
//!
//! `src/broker/kafka/common/commands.rs` lists the commands that a broker has.

mod error;

use bytes::Bytes;
pub use millrace_cluster::access::acl::Operation;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{AdminCommandRequest, AdminCommandResponse},
};
use serde::{Serialize, de::DeserializeOwned};

pub use self::error::{CommandError, CommandFailure, denial};

/// Bytes of a command's arguments. 10,000 names of topics fit.
pub(crate) const ARGUMENTS_BYTES_MAX: usize = 3 << 20;

/// The JSON of a command's result, or why it has none.
pub type Outcome = Result<Bytes, CommandFailure>;

/// The arguments of a command.
pub trait Arguments: Serialize {
    /// The command's name in requests.
    const NAME: &'static str;

    fn request(&self) -> AdminCommandRequest {
        request(Self::NAME, json(self))
    }
}

fn request(name: &'static str, arguments: Bytes) -> AdminCommandRequest {
    AdminCommandRequest {
        name: name.into(),
        arguments,
    }
}

pub(crate) fn json(value: &(impl Serialize + ?Sized)) -> Bytes {
    serde_json::to_vec(value)
        .expect("arguments and results are JSON")
        .into()
}

pub(crate) fn response(outcome: Outcome) -> AdminCommandResponse {
    let mut response = AdminCommandResponse::default();
    match outcome {
        Ok(result) => response.result = result,
        Err(failure) => {
            response.error_code = failure.code;
            response.error_message = Some(failure.reason.into());
            response.is_passing = failure.is_passing;
        }
    }
    response
}

pub fn outcome(response: AdminCommandResponse) -> Outcome {
    match response.error_code {
        0 => Ok(response.result),
        code => Err(CommandFailure {
            code,
            reason: response.error_message.as_deref().unwrap_or_default().into(),
            is_passing: response.is_passing,
        }),
    }
}

/// Reads the result of a command.
pub fn result<T: DeserializeOwned>(outcome: Outcome) -> Result<T, CommandFailure> {
    serde_json::from_slice(&outcome?).map_err(|error| {
        let reason = format!("the broker's response cannot be read: {error}");
        CommandFailure::lasting(ResponseError::UnknownServerError, reason)
    })
}
