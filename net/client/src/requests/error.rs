//! Why a command failed, as one line that says what to do.

use std::io;

use bytestring::ByteString;
use millrace_wire::{address::AddressError, kafka::errors::ResponseError};
use thiserror::Error;

use super::terminal::escaped;

/// Why a command failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// `--bootstrap` has something that is no address.
    #[error("--bootstrap {address:?}: {reason}")]
    Address {
        /// As given.
        address: String,
        /// Why not.
        reason: AddressError,
    },
    /// A broker accepts no connection.
    #[error("{address} cannot be reached: {source}; name a running broker with --bootstrap HOST:PORT")]
    Connect {
        /// The address that was tried, the last one of several.
        address: String,
        /// Why it failed.
        source: io::Error,
    },
    /// TLS does not come about.
    #[error(
        "no TLS with {address}: {source}; in the file for --command-config, security.protocol must be that of the \
         broker's listener, ssl.ca.location name the CA of its certificate, and ssl.keystore.location a certificate of \
         this client if the broker asks for one"
    )]
    Tls {
        /// The address.
        address: String,
        /// Why it failed.
        source: io::Error,
    },
    /// A broker cannot be reached at the address that the cluster gives for it.
    #[error(
        "broker {broker} cannot be reached at {address}: {source}; this is the address that the cluster tells clients, \
         which `advertise` sets"
    )]
    Advertised {
        /// Id of the broker.
        broker: i32,
        /// Its address in the metadata.
        address: String,
        /// Why it failed.
        source: io::Error,
    },
    /// The connection is accepted, and nothing comes.
    #[error(
        "{address} accepts connections and does not answer: the broker may be paused or overloaded, or another program \
         listens there"
    )]
    Silent {
        /// The address.
        address: String,
    },
    /// Something listens, and does not answer as a Kafka broker.
    #[error(
        "{address} does not answer as a Kafka broker ({reason}): name the port for clients, as in --kafka-listen; if \
         that is right, security.protocol of --command-config must be that of the listener, or the broker has no room \
         for more connections"
    )]
    NotKafka {
        /// The address.
        address: String,
        /// What came instead of an answer.
        reason: String,
    },
    /// The connection failed during a request, or timed out.
    #[error("{address} did not respond: {source}")]
    Io {
        /// Address of the broker.
        address: String,
        /// The failure.
        source: io::Error,
    },
    /// The response is no valid one.
    #[error("the broker's response cannot be read: {0}")]
    Response(String),
    /// There is no such topic.
    #[error("topic {0} does not exist: `millrace topic list` shows all, `millrace topic create {0}` creates it")]
    UnknownTopic(ByteString),
    /// The topic has fewer partitions.
    #[error("topic {topic} has no partition {partition}: it has {count}, from 0")]
    UnknownPartition {
        /// The topic.
        topic: ByteString,
        /// As given.
        partition: i32,
        /// Number of partitions.
        count: usize,
    },
    /// No broker leads a partition.
    #[error(
        "partition {partition} of topic {topic} has no leader: `millrace cluster status` shows which nodes are down"
    )]
    NoLeader {
        /// The topic.
        topic: ByteString,
        /// The partition.
        partition: i32,
    },
    /// The broker is not in the metadata.
    #[error("there is no broker {0} that is up: `millrace cluster status` shows all")]
    NoBroker(i32),
    /// No broker coordinates the group.
    #[error(
        "group {0} has no coordinator: `millrace cluster status` shows which nodes are down; if none is, a disk is full, \
         and the log of its node says so"
    )]
    NoCoordinator(ByteString),
    /// A partition of `__transaction_state` has no leader, or its leader is not ready.
    #[error("some transactions have no coordinator: `millrace cluster status` shows which nodes are down")]
    NoTransactionCoordinator,
    /// An open transaction has offsets of the group.
    #[error(
        "an open transaction has offsets of group {0}: `millrace txn list --state Ongoing` shows the transactions that \
         are open"
    )]
    UnstableOffsets(ByteString),
    /// Standard input or standard output failed.
    #[error("{stream} failed: {source}")]
    Stream {
        /// Which of them.
        stream: &'static str,
        /// The failure.
        source: io::Error,
    },
    /// The broker does not reach the metadata quorum, or is stopping; the text says which.
    #[error("{0}")]
    NoController(String),
    /// The broker, or this command, refuses; the text says why.
    #[error("{0}")]
    Refused(String),
}

impl ClientError {
    /// Fails if a response has an error code, with the message that came with it.
    ///
    /// # Errors
    /// [`ClientError::NoController`] or [`ClientError::Refused`].
    pub fn check(code: i16, text: Option<&ByteString>) -> Result<(), Self> {
        match code {
            0 => Ok(()),
            _ => Err(Self::of_code(code, explain(code, text))),
        }
    }

    /// As [`Self::check`], for an error about the thing that `what` names.
    ///
    /// # Errors
    /// [`ClientError::NoController`] or [`ClientError::Refused`].
    pub fn check_about(what: &str, code: i16, text: Option<&ByteString>) -> Result<(), Self> {
        match code {
            0 => Ok(()),
            _ if text.is_some_and(|text| text.starts_with(&format!("{what} "))) => Self::check(code, text),
            _ => Err(Self::of_code(code, format!("{what}: {}", explain(code, text)))),
        }
    }

    fn of_code(code: i16, reason: String) -> Self {
        match ResponseError::from_code(code) {
            Some(ResponseError::NotController) => Self::NoController(reason),
            _ => Self::Refused(reason),
        }
    }

    /// Whether the same request may succeed soon, at another broker or after an election.
    #[must_use]
    pub fn passes(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Advertised { .. } | Self::Io { .. } => true,
            // The broker may have died during the handshake. What rustls refuses stays wrong.
            Self::Tls { source, .. } => source.kind() != io::ErrorKind::InvalidData,
            // A broker that ends has accepted a connection and does not answer.
            Self::NotKafka { .. } | Self::Silent { .. } => true,
            Self::NoBroker(_) | Self::NoLeader { .. } | Self::NoCoordinator(_) => true,
            Self::NoTransactionCoordinator | Self::UnstableOffsets(_) | Self::NoController(_) => true,
            _ => false,
        }
    }
}

/// Whether an error code means that the partition's leader is elsewhere or not ready yet.
#[must_use]
pub fn is_passing(code: i16) -> bool {
    use ResponseError::{
        FencedLeaderEpoch, InconsistentTopicId, KafkaStorageError, LeaderNotAvailable, NetworkException,
        NotEnoughReplicas, NotEnoughReplicasAfterAppend, NotLeaderOrFollower, OffsetNotAvailable, ReplicaNotAvailable,
        RequestTimedOut, UnknownLeaderEpoch, UnknownTopicId, UnknownTopicOrPartition,
    };
    matches!(
        ResponseError::from_code(code),
        Some(
            FencedLeaderEpoch
                | InconsistentTopicId
                | KafkaStorageError
                | LeaderNotAvailable
                | NetworkException
                | NotEnoughReplicas
                | NotEnoughReplicasAfterAppend
                | NotLeaderOrFollower
                | OffsetNotAvailable
                | ReplicaNotAvailable
                | RequestTimedOut
                | UnknownLeaderEpoch
                | UnknownTopicId
                | UnknownTopicOrPartition
        )
    )
}

/// The message of an error code: the broker's own, if it sent one.
#[must_use]
pub fn explain(code: i16, text: Option<&ByteString>) -> String {
    use ResponseError as E;
    if let Some(text) = text.filter(|t| !t.is_empty()) {
        return escaped(text).into_owned();
    }
    let Some(error) = E::from_code(code) else {
        return format!("error {code}");
    };
    let known = match error {
        E::UnknownTopicOrPartition => "there is no such topic or partition",
        E::CoordinatorLoadInProgress | E::NotController => {
            "the metadata quorum does not answer: `millrace cluster status` shows which of its nodes are down"
        }
        E::TopicAlreadyExists => "it exists already",
        E::OffsetOutOfRange => "the partition does not have this offset: `millrace topic describe` shows those it has",
        E::MessageTooLarge => "a record is larger than the topic's max.message.bytes",
        E::NotEnoughReplicas | E::NotEnoughReplicasAfterAppend => {
            "fewer replicas are in sync than min.insync.replicas asks for: `millrace cluster status` shows which nodes \
             are down"
        }
        E::KafkaStorageError => "the disk of the partition's leader is full or damaged: its log says more",
        E::NonEmptyGroup => "the group has members: stop its consumers first",
        E::GroupIdNotFound => "there is no such group: `millrace group list` shows all",
        E::ConcurrentTransactions => {
            "its transaction cannot be ended yet: `millrace txn describe` shows the partitions that it waits for"
        }
        E::TransactionalIdAuthorizationFailed
        | E::TopicAuthorizationFailed
        | E::GroupAuthorizationFailed
        | E::ClusterAuthorizationFailed => {
            "the user may not do this: an ACL must allow it, see `millrace acl add --help`"
        }
        other => return format!("the broker answers {other}"),
    };
    known.to_owned()
}
