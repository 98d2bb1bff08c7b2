//! Requests and responses of the share coordinator, and of a partition's leader about its share
//! groups. Every call is safe to repeat.

use rkyv::{Archive, Deserialize, Serialize};

use super::{StateBatch, StateError};
use crate::{position, replica::message::Key};

/// Operations on one group's states in one partition of `__share_group_state`. No two operations
/// name the same consumed partition.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StateRequest {
    /// Id of the group.
    pub group: String,
    /// Each with the partition that the group consumes.
    pub operations: Vec<(Key, Operation)>,
}

/// A result for each operation of a [`StateRequest`], or an error for all.
pub type Response = Result<Vec<Result<Answer, StateError>>, StateError>;

/// An operation on the state of one share partition.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Returns the state with up to [`BATCHES_MAX`](super::BATCHES_MAX) batches, and fences the partition's earlier
    /// leaders.
    Read { leader_epoch: i32 },
    /// Merges changes into the state.
    Write(Update),
    /// Returns its [`Summary`].
    Summarize,
    /// Creates the state unless it exists.
    Initialize { start_offset: Option<i64> },
    /// Replaces the state if it still has `state_epoch`, or creates it if that is `None`. So a late
    /// repetition cannot undo what workers have done since.
    Reset {
        state_epoch: Option<i32>,
        start_offset: i64,
    },
    /// Removes the state if it still has `state_epoch`.
    Delete { state_epoch: Option<i32> },
}

impl Operation {
    /// Whether it may create, replace or remove a state. Those do not commute, unlike the others.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        matches!(self, Self::Initialize { .. } | Self::Reset { .. } | Self::Delete { .. })
    }
}

/// The result of an [`Operation`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The change is committed.
    Done,
    /// For [`Operation::Read`].
    Stored(StoredState),
    /// For [`Operation::Summarize`]; `None` if there is no state.
    Summary(Option<Summary>),
}

/// The durable state of a share partition.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StoredState {
    /// Differs after every reset or deletion. Compare it only for equality.
    pub state_epoch: i32,
    /// Everything below is done. `None` until the first write, whose leader chooses it.
    pub start_offset: Option<i64>,
    /// Sorted, disjoint and not below the start offset. Other offsets were never delivered.
    pub batches: Vec<StateBatch>,
}

impl StoredState {
    /// The state without the offsets from `end` on; `None` if it has no such offsets.
    #[must_use]
    pub fn truncated(&self, end: i64) -> Option<Self> {
        let reaches_end = self.batches.last().is_some_and(|batch| batch.last_offset >= end);
        let below = self.batches.iter().filter(|batch| batch.first_offset < end);
        let shortened = below.map(|batch| StateBatch {
            last_offset: batch.last_offset.min(end - 1),
            ..*batch
        });
        (reaches_end || self.start_offset > Some(end)).then(|| Self {
            state_epoch: self.state_epoch,
            start_offset: self.start_offset.min(Some(end)),
            batches: shortened.collect(),
        })
    }
}

/// What has changed in a share partition since its leader's last write.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Update {
    /// The state epoch that the leader's read returned.
    pub state_epoch: i32,
    /// The partition's leader epoch, as in the read.
    pub leader_epoch: i32,
    /// Everything below is done. The stored start offset never goes back.
    pub start_offset: i64,
    /// Sorted and disjoint; at most [`BATCHES_MAX`](super::BATCHES_MAX).
    pub batches: Vec<StateBatch>,
}

/// How far a share group has come in a partition.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// As in [`StoredState`].
    pub state_epoch: i32,
    /// Epoch of the latest leader that has read the state, or under which it was reset; else -1.
    pub leader_epoch: i32,
    /// As in [`StoredState`].
    pub start_offset: Option<i64>,
    /// Offsets from the start offset on that are acknowledged or archived (KIP-1226).
    pub delivery_complete_count: i64,
}

impl Summary {
    /// Offsets below `end_offset` that are not done yet; `None` without a start offset.
    #[must_use]
    pub fn lag(&self, end_offset: i64) -> Option<i64> {
        Some(position::records(
            self.start_offset?,
            self.delivery_complete_count,
            end_offset,
        ))
    }
}

/// A request to the leader of a consumed partition.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum LeaderRequest {
    /// Drops the leader's cached state of a group.
    Forget { group: String },
    /// Returns the high watermark.
    EndOffset,
}

/// The response to a [`LeaderRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum LeaderResponse {
    /// For [`LeaderRequest::Forget`].
    Forgotten,
    /// For [`LeaderRequest::EndOffset`].
    EndOffset(i64),
    /// The request has to be sent again. The text says why.
    Failed(String),
}
