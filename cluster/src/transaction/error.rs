//! Why the transaction coordinator refuses a request.

use rkyv::{Archive, Deserialize, Serialize};
use thiserror::Error;

use super::PARTITIONS_MAX;

/// Why a request is refused. It is sent between nodes, so new variants go last.
#[derive(Archive, Serialize, Deserialize, Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum TransactionError {
    /// Another broker coordinates the id, or may do so.
    #[error("another broker coordinates this transactional id")]
    NotCoordinator,
    /// The log is being loaded, or takes no records for now.
    #[error("the transaction coordinator is not available yet: try again")]
    Loading,
    /// The markers of the previous transaction were not written in time.
    #[error("the previous transaction is still being completed: try again")]
    Concurrent,
    /// Nodes of the previous release send it until they hear that the feature level has been raised.
    #[error("a node has yet to enable transactions: try again")]
    NotEnabled,
    /// The transactional id is the empty string.
    #[error("a transactional id must not be empty")]
    EmptyId,
    /// The timeout is out of range.
    #[error("transaction.timeout.ms must be from 1 to {max_ms}, the broker's transaction.max.timeout.ms")]
    InvalidTimeout {
        /// `transaction.max.timeout.ms`.
        max_ms: i32,
    },
    /// The transactional id is unknown or has expired, or has another producer id.
    #[error("the producer id does not belong to this transactional id: initialize the producer again")]
    UnknownProducer,
    /// The producer's epoch is not the current one.
    #[error("a newer producer has this transactional id, or the transaction has timed out")]
    Fenced,
    /// No transaction is open, or it has ended the other way.
    #[error("no transaction is open, or it has ended with the other outcome")]
    InvalidState,
    /// A batch is for a partition that the open transaction lacks.
    #[error("the partition was not added to the transaction")]
    NotEnlisted,
    /// A marker of the producer reached the partition between the check and the append.
    #[error("the producer's transaction ended before the records were appended")]
    Overtaken,
    /// The memory for transactional ids, or the user's share of it, is used up.
    #[error("too many transactional ids: reuse ids, lower transactional.id.expiration.ms, or raise `memory`")]
    NoRoom,
    /// The transaction would exceed [`PARTITIONS_MAX`].
    #[error("a transaction may have at most {PARTITIONS_MAX} partitions")]
    TooManyPartitions,
}

impl TransactionError {
    /// Whether the same request may succeed later.
    #[must_use]
    pub fn is_retriable(self) -> bool {
        matches!(
            self,
            Self::NotCoordinator | Self::Loading | Self::Concurrent | Self::Overtaken
        )
    }
}
