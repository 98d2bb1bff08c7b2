//! Why a command fails: as the broker finds it, and as its sender is told.

use std::io;

use bytestring::ByteString;
use millrace_cluster::access::acl::Operation;
use millrace_net::kafka::{errors::ResponseError, messages::AdminCommandRequest};
use thiserror::Error;

use super::ARGUMENTS_BYTES_MAX;
use crate::router::Stopping;

#[derive(Debug, Error)]
pub enum CommandError {
    #[error("this broker has no command {name:?}: upgrade it, or use the commands of its version")]
    Unknown { name: String },
    #[error("the command has more than {ARGUMENTS_BYTES_MAX} bytes: choose topics by patterns")]
    TooLong,
    #[error("this broker cannot read the command: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error("{}", lacking("Cluster", *wanted))]
    ClusterDenied { wanted: Operation },
    #[error("{}", lacking("Topic", *wanted))]
    TopicDenied { wanted: Operation },
    #[error("{}", lacking("Group", *wanted))]
    GroupDenied { wanted: Operation },
    #[error("there is no such topic or partition")]
    UnknownTopic,
    #[error(transparent)]
    Stopping(#[from] Stopping),
    #[error(transparent)]
    Storage(#[from] io::Error),
    /// A mirror, a restore or the cluster is not in the state for it.
    #[error("{reason}")]
    Refused { reason: String, is_passing: bool },
}

fn lacking(resource: &str, wanted: Operation) -> String {
    let place = resource.to_lowercase();
    format!(
        "{resource} authorization failed: an ACL must allow {wanted:?} on the {place}, see `millrace acl add --help`"
    )
}

/// If an error code is a denial, the message for a request that needs the right `wanted`.
#[must_use]
pub fn denial(code: i16, wanted: Operation) -> Option<ByteString> {
    let resource = match ResponseError::from_code(code)? {
        ResponseError::ClusterAuthorizationFailed => "Cluster",
        ResponseError::TopicAuthorizationFailed => "Topic",
        ResponseError::GroupAuthorizationFailed => "Group",
        ResponseError::TransactionalIdAuthorizationFailed => "Transactional id",
        _ => return None,
    };
    Some(lacking(resource, wanted).into())
}

impl CommandError {
    /// Whether the same command may succeed soon.
    pub(crate) fn is_passing(&self) -> bool {
        matches!(self, Self::Stopping(_) | Self::Refused { is_passing: true, .. })
    }
}

/// What a command's sender is told of a [`CommandError`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct CommandFailure {
    /// Kafka's error code.
    pub code: i16,
    pub reason: String,
    /// The same command may succeed soon.
    pub is_passing: bool,
}

impl CommandFailure {
    pub(super) fn lasting(error: ResponseError, reason: impl Into<String>) -> Self {
        Self {
            code: error.code(),
            reason: reason.into(),
            is_passing: false,
        }
    }

    /// The failure of a command for a broker that lacks the API AdminCommand.
    pub fn unserved(command: &AdminCommandRequest) -> Self {
        let reason = format!(
            "that broker has no command {:?}: it is not Millrace, or an older version. In that case, upgrade it",
            &*command.name
        );
        Self::lasting(ResponseError::UnsupportedVersion, reason)
    }

    /// Whether the broker does not have the command.
    pub fn is_unknown(&self) -> bool {
        self.code == ResponseError::UnsupportedVersion.code()
    }
}
