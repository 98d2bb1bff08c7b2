//! Why a broker does not start, or stops.

use millrace_engine::StorageError;
use millrace_settings::ConfigError;
use thiserror::Error;

use crate::{
    data_dir::identity::IdentityError,
    kafka::{auth::security::SecurityError, listen::ListenError},
    node::join::JoinError,
    peers::{ClusterConfigError, credentials::CredentialsError, ports::PortsError},
};

/// Why the broker did not start, or why it stopped.
#[derive(Debug, Error)]
pub enum ServeError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data folder cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The host lacks something that a broker needs.
    #[error("this host cannot run a broker: {0}")]
    Host(String),
    /// The disk failed, or holds damage.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// An address for clients cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The security of clients' connections cannot be set up.
    #[error(transparent)]
    Security(SecurityError),
    /// Metrics cannot be served.
    #[error(transparent)]
    Monitoring(#[from] MonitoringError),
    /// Settings of the cluster are invalid.
    #[error(transparent)]
    Members(#[from] ClusterConfigError),
    /// Certificates cannot be loaded.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// Ports for other nodes cannot be bound.
    #[error(transparent)]
    Ports(#[from] PortsError),
    /// The node cannot join its cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The metadata log of this node has failed.
    #[error("this node cannot take part in the metadata quorum: {0}")]
    Quorum(String),
    /// A thread or its executor cannot be started.
    #[error("a shard cannot be started: {0}")]
    Executor(String),
    /// Another shard failed first, and says why.
    #[error("another shard failed")]
    Other,
}

impl From<SecurityError> for ServeError {
    fn from(error: SecurityError) -> Self {
        match error {
            SecurityError::Kerberos(error) => Self::Host(error.to_string()),
            error => Self::Security(error),
        }
    }
}

/// Why metrics cannot be served.
#[derive(Debug, Error)]
pub enum MonitoringError {
    /// The address is invalid, or was chosen and cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// They cannot be protected as configured.
    #[error(transparent)]
    Security(#[from] SecurityError),
}
