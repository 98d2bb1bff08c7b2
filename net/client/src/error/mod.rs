//! The client's one error type, and which errors are worth a retry.

mod consume;
mod handling;
mod produce;
mod refused;

use std::{io, sync::Arc, time::Duration};

use millrace_wire::kafka::{apis::Api, errors::ResponseError};

pub use self::{
    consume::ConsumeError,
    handling::Handling,
    produce::{ProduceError, Recovery},
    refused::RefusedRecord,
};

/// Why a call failed. [`Error::handling`] says whether a service should go on, retry or stop.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument is invalid.
    #[error("invalid {setting}: {reason}")]
    Config {
        /// Its name.
        setting: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The crate was built without a feature that is needed.
    #[error("{needed_for} needs the feature `{feature}` of millrace-client: enable it in Cargo.toml")]
    MissingFeature {
        /// The Cargo feature.
        feature: &'static str,
        /// What needs it.
        needed_for: &'static str,
    },
    /// A connection could not be set up. No request was sent on it.
    #[error(
        "cannot connect to {address}: {source}; check that a broker listens there, with the same security protocol \
         as this client"
    )]
    Connect {
        /// The broker's address.
        address: String,
        /// The failure.
        source: Arc<io::Error>,
    },
    /// The connection was lost. The broker may have carried out the request.
    #[error("lost the connection to {address}: {source}")]
    Disconnected {
        /// The broker's address.
        address: String,
        /// The failure.
        source: Arc<io::Error>,
    },
    /// A response did not come in time. The broker may have carried out the request.
    #[error("{address} did not respond to {api:?} within {after:?}")]
    RequestTimedOut {
        /// The broker's address.
        address: String,
        /// The oldest request on the connection.
        api: Api,
        /// The time that it was given.
        after: Duration,
    },
    /// There is no connection to the broker yet. Nothing was sent.
    #[error("not connected to broker {broker}")]
    NotConnected {
        /// The broker's id.
        broker: i32,
    },
    /// One side rejected the other's TLS handshake or certificate.
    #[error("TLS with {address} failed: {reason}")]
    Tls {
        /// The broker's address.
        address: String,
        /// What was rejected.
        reason: String,
    },
    /// SASL authentication failed.
    #[error("authentication at {address} failed: {reason}")]
    Authentication {
        /// The broker's address.
        address: String,
        /// What was rejected.
        reason: String,
    },
    /// The OAUTHBEARER callback returned no usable token.
    #[error("no token for OAUTHBEARER: {reason}")]
    Token {
        /// The callback's error.
        reason: String,
    },
    /// The client has no Kerberos ticket for a broker, and cannot get one.
    #[error("no ticket for GSSAPI: {reason}")]
    Kerberos {
        /// What is missing, and what to do.
        reason: String,
        /// The KDC does not respond, so the client tries again.
        is_temporary: bool,
    },
    /// The broker's bytes are not a valid response.
    #[error("invalid response from {address}: {reason}")]
    Protocol {
        /// The broker's address.
        address: String,
        /// What is wrong with them.
        reason: String,
    },
    /// The broker and this client have no version of an API in common.
    #[error("the broker serves no version of {api:?} that this client can use: upgrade the broker")]
    UnsupportedVersion {
        /// The API.
        api: Api,
    },
    /// A request does not fit the protocol, for example because a name is too long.
    #[error("cannot encode {api:?}: {reason}")]
    Encode {
        /// The API.
        api: Api,
        /// What does not fit.
        reason: String,
    },
    /// The broker responded with an error code. [`Error::code`] gives its name.
    #[error("{about}: {}", describe(*code, message.as_deref()))]
    Broker {
        /// Kafka's error code.
        code: i16,
        /// What it concerns, such as `topic orders`.
        about: String,
        /// The broker's explanation.
        message: Option<String>,
    },
    /// The cluster has no such topic, or the broker that was asked does not know it yet.
    #[error("topic {topic} does not exist: check the name, or create it")]
    UnknownTopic {
        /// Its name.
        topic: String,
    },
    /// A call's time ran out.
    #[error("{operation} timed out{}", cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default())]
    TimedOut {
        /// The call.
        operation: &'static str,
        /// The last failure before that.
        cause: Option<Box<Error>>,
    },
    /// The operating system or the async runtime lacks something that the client needs, or is gone.
    #[error("cannot run the client: {reason}")]
    Runtime {
        /// What is missing.
        reason: String,
    },
    /// The client has been closed.
    #[error("the client is closed")]
    Closed,
    /// An error of a producer.
    #[error(transparent)]
    Produce(#[from] ProduceError),
    /// An error of a consumer.
    #[error(transparent)]
    Consume(ConsumeError),
}

impl Error {
    /// The error for a response's error code.
    pub fn broker(code: i16, about: impl Into<String>, message: Option<&str>) -> Self {
        Self::Broker {
            code,
            about: about.into(),
            message: message.filter(|text| !text.is_empty()).map(str::to_owned),
        }
    }

    /// Whether the same call may succeed later without a change by the application.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::Disconnected { .. }
            | Self::RequestTimedOut { .. }
            | Self::NotConnected { .. }
            | Self::Token { .. }
            | Self::Protocol { .. }
            | Self::UnknownTopic { .. }
            | Self::TimedOut { .. } => true,
            Self::Kerberos { is_temporary, .. } => *is_temporary,
            Self::Broker { code, .. } => is_retriable_code(*code),
            Self::Produce(error) => error.is_retriable(),
            Self::Consume(error) => error.is_retriable(),
            Self::Config { .. }
            | Self::MissingFeature { .. }
            | Self::Tls { .. }
            | Self::Authentication { .. }
            | Self::UnsupportedVersion { .. }
            | Self::Encode { .. }
            | Self::Runtime { .. }
            | Self::Closed => false,
        }
    }

    /// The broker's error code, if it sent one that this client knows.
    #[must_use]
    pub fn code(&self) -> Option<ResponseError> {
        match self {
            Self::Broker { code, .. } => ResponseError::from_code(*code),
            Self::UnknownTopic { .. } => Some(ResponseError::UnknownTopicOrPartition),
            _ => None,
        }
    }
}

fn describe(code: i16, message: Option<&str>) -> String {
    let name = ResponseError::from_code(code).map_or_else(|| format!("error {code}"), |error| error.to_string());
    match message {
        Some(message) => format!("{message} ({name})"),
        None => format!("the broker responded with {name}"),
    }
}

/// Whether Kafka's protocol guide marks an error code as retriable.
#[must_use]
pub fn is_retriable_code(code: i16) -> bool {
    use ResponseError as E;
    matches!(
        E::from_code(code),
        Some(
            E::CorruptMessage
                | E::UnknownTopicOrPartition
                | E::LeaderNotAvailable
                | E::NotLeaderOrFollower
                | E::RequestTimedOut
                | E::ReplicaNotAvailable
                | E::NetworkException
                | E::CoordinatorLoadInProgress
                | E::CoordinatorNotAvailable
                | E::NotCoordinator
                | E::NotEnoughReplicas
                | E::NotEnoughReplicasAfterAppend
                | E::NotController
                | E::ConcurrentTransactions
                | E::KafkaStorageError
                | E::FetchSessionIdNotFound
                | E::InvalidFetchSessionEpoch
                | E::ListenerNotFound
                | E::FencedLeaderEpoch
                | E::UnknownLeaderEpoch
                | E::OffsetNotAvailable
                | E::PreferredLeaderNotAvailable
                | E::EligibleLeadersNotAvailable
                | E::ElectionNotNeeded
                | E::UnstableOffsetCommit
                | E::ThrottlingQuotaExceeded
                | E::UnknownTopicId
                | E::InconsistentTopicId
                | E::FetchSessionTopicIdError
                | E::ShareSessionNotFound
                | E::InvalidShareSessionEpoch
                | E::ShareSessionLimitReached
        )
    )
}
