//! Errors of the layers below Kafka's protocol. `kafka/errors.rs` says which code a client gets for
//! each.

use millrace_cluster::{
    controller::ControllerError, group::GroupError, metadata::record::DecodeError, raft::QuorumError,
    replica::ReplicaError, transaction::TransactionError,
};
use millrace_engine::{AppendError, BatchError, Offset, ProducerId, ReadError, StorageError};
use thiserror::Error;

use crate::router::Stopping;

/// Why the broker does not do what it was asked for.
#[derive(Debug, Error)]
pub enum BrokerError {
    /// There is no such topic or partition.
    #[error("This server does not host this topic-partition.")]
    UnknownPartition,
    /// No topic has this id.
    #[error("This server does not host this topic ID.")]
    UnknownTopicId,
    /// The client knows an older leader epoch than this node (KIP-320).
    #[error("the leader epoch in the request is older than the partition's")]
    FencedLeaderEpoch,
    /// The client knows a newer leader epoch than this node.
    #[error("the leader epoch in the request is newer than this broker knows")]
    UnknownLeaderEpoch,
    /// Another broker leads the partition.
    #[error("this broker does not lead the partition: ask for metadata again")]
    NotLeader,
    /// Batches of an idempotent producer that precede these are still to come: they were in flight
    /// to the previous leader.
    #[error("earlier batches of the producer have not arrived: send all again, in order")]
    SequenceGap,
    /// A batch has the sequence numbers of an earlier one, and the log does not have its records.
    #[error(
        "producer {producer_id} has already used sequence {sequence}, for offset {offset}, and the log does not have \
         these records there: send them with a new producer"
    )]
    SequenceReused {
        /// The producer.
        producer_id: ProducerId,
        /// First sequence number of both batches.
        sequence: i32,
        /// First offset of the earlier batch.
        offset: Offset,
    },
    /// Too few replicas are in sync to append.
    #[error("{in_sync} replicas are in sync, min.insync.replicas is {min_insync}")]
    NotEnoughReplicas {
        /// Replicas in sync.
        in_sync: usize,
        /// `min.insync.replicas` of the topic.
        min_insync: usize,
    },
    /// Too few replicas are in sync to acknowledge what was appended.
    #[error("{in_sync} replicas are in sync, min.insync.replicas is {min_insync}")]
    NotEnoughReplicasAfterAppend {
        /// Replicas in sync.
        in_sync: usize,
        /// `min.insync.replicas` of the topic.
        min_insync: usize,
    },
    /// The in-sync replicas did not acknowledge in the time that the client gave.
    #[error("the in-sync replicas did not all acknowledge in time")]
    AcknowledgementTimeout,
    /// A new leader has not heard from its followers yet, and cannot say where the log ends for
    /// consumers.
    #[error("the new leader does not know yet what its followers hold")]
    EndUnknown,
    /// A follower was asked for an offset that its leader has not sent it yet.
    #[error("this replica does not have that offset yet")]
    NotReplicated,
    /// This node has no replica of the partition.
    #[error("this broker has no replica of the partition")]
    NoReplica,
    /// This node has fewer cores.
    #[error("this broker has {cores} cores")]
    UnknownCore {
        /// Number of cores.
        cores: usize,
    },
    /// Partitions of the group coordinator's topic were to go to another core.
    #[error("the group coordinator's topic stays on its core, the first")]
    PinnedToFirstCore,
    /// The shard that owns the partition is gone: the broker is stopping.
    #[error("the broker is stopping")]
    Stopping,
    /// The engine does not append.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The engine cannot read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The disk, or the state of a log.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A batch is not valid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The controller refuses a change of the metadata.
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// A change of the metadata could not be made.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The group coordinator refuses.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The transaction coordinator refuses.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

impl From<ReplicaError> for BrokerError {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::NotLeader => Self::NotLeader,
            ReplicaError::EndUnknown => Self::EndUnknown,
            ReplicaError::SequenceGap => Self::SequenceGap,
            ReplicaError::NotEnoughReplicas { in_sync, min_insync } => Self::NotEnoughReplicas { in_sync, min_insync },
            ReplicaError::NotEnoughReplicasAfterAppend { in_sync, min_insync } => {
                Self::NotEnoughReplicasAfterAppend { in_sync, min_insync }
            }
        }
    }
}

impl BrokerError {
    /// Whether the partition is not served here at the moment: another broker leads it, its
    /// leadership is about to begin, or it is being transferred to another core. Whoever asks again
    /// finds it soon.
    #[must_use]
    pub fn is_elsewhere(&self) -> bool {
        let passes = |e: &StorageError| {
            matches!(
                e,
                StorageError::InTransfer | StorageError::Removed | StorageError::Truncated
            )
        };
        match self {
            Self::NotLeader | Self::SequenceGap | Self::Stopping => true,
            Self::Append(AppendError::UnknownPartition(_)) | Self::Read(ReadError::UnknownPartition(_)) => true,
            Self::Append(AppendError::Storage(e)) | Self::Read(ReadError::Storage(e)) | Self::Storage(e) => passes(e),
            _ => false,
        }
    }
}

/// Why metadata cannot be changed.
#[derive(Debug, Error)]
pub enum MetadataError {
    /// An append failed.
    #[error("cannot write to the metadata log: {0}")]
    Append(#[from] AppendError),
    /// It cannot be read.
    #[error("cannot read the metadata log: {0}")]
    Read(#[from] ReadError),
    /// A flush failed.
    #[error("cannot write to the metadata log: {0}")]
    Storage(#[from] StorageError),
    /// The quorum's member cannot go on.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// Records that do not decode.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// Too few voters answer, or there is no leader among them.
    #[error("the metadata quorum does not answer: a majority of its nodes must run and reach each other")]
    NoQuorum,
    /// The broker is stopping.
    #[error(transparent)]
    Stopping(#[from] Stopping),
}
