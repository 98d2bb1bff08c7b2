//! Why the share coordinator refuses an operation.

use rkyv::{Archive, Deserialize, Serialize};
use thiserror::Error;

/// Why a share partition's state was not read or changed. It is sent between nodes, so new variants
/// go last.
#[derive(Archive, Serialize, Deserialize, Error, Clone, PartialEq, Eq, Debug)]
pub enum StateError {
    /// Nodes of the previous release send it until they hear that the feature level has been raised.
    #[error("a node has yet to enable share groups: try again")]
    NotEnabled,
    /// The state was never initialized, or is deleted.
    #[error("the share group has no state for this partition")]
    NotInitialized,
    /// The state was reset, or deleted and initialized again, since the caller read it.
    #[error("the share group's state for this partition has been reset")]
    FencedStateEpoch,
    /// A later leader of the partition has read the state.
    #[error("the partition has a new leader")]
    FencedLeaderEpoch,
    /// The topic is deleted.
    #[error("the partition does not exist")]
    UnknownPartition,
    /// The state would exceed the coordinator's memory, or the number of batches that a state may have.
    #[error("the share coordinator has no room for more state: delete unused share groups, or raise `memory`")]
    NoRoom,
    /// The operation is malformed.
    #[error("invalid share state: {reason}")]
    Invalid {
        /// What is wrong.
        reason: String,
    },
    /// No coordinator has confirmed the operation. It may have taken effect, or may do so later.
    #[error("the share coordinator is not available: {reason}")]
    Unavailable {
        /// What became of the last attempt.
        reason: String,
    },
}

impl StateError {
    /// [`Unavailable`](Self::Unavailable), for this reason.
    #[must_use]
    pub fn unavailable(reason: impl std::fmt::Display) -> Self {
        let reason = reason.to_string();
        Self::Unavailable { reason }
    }

    /// [`Invalid`](Self::Invalid), for this reason.
    #[must_use]
    pub fn invalid(reason: impl std::fmt::Display) -> Self {
        let reason = reason.to_string();
        Self::Invalid { reason }
    }
}
