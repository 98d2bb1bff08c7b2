//! Why tiered storage cannot go on.

use millrace_cluster::metadata::{NodeId, tier::OBJECTS_MAX};
use millrace_engine::Offset;
use rkyv::{Archive, Deserialize, Serialize};
use thiserror::Error;

use super::chain::NoChain;
use crate::{
    error::BrokerError,
    tiering::{reads::RemoteError, store::StoreError},
};

#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub(crate) enum TierError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Cut(#[from] CutError),
    /// A log or the metadata has failed.
    #[error("{reason}")]
    Broker { reason: String },
    /// Another change of the metadata came first. That is no fault.
    #[error("the partition's leader or settings have changed")]
    Superseded,
    #[error(
        "this broker has just started, and writes nothing to the object store until its cluster's next backup, or for \
         two remote.storage.backup.interval.ms"
    )]
    Starting,
    #[error("the cluster has not claimed its object store yet; if that lasts, see `millrace doctor`")]
    Unclaimed,
    #[error(
        "the object store belongs to cluster {cluster}: give this cluster a bucket or prefix of its own in \
         remote.storage.url, or rebuild the other one here with `millrace cluster restore`"
    )]
    Foreign { cluster: String },
    #[error(
        "the object store lacks {name}, so it is not the one that this cluster has written to: give all brokers the \
         same remote.storage.url, and share a folder between them. Nothing is uploaded or deleted meanwhile. To move \
         to another store, see docs/guides/object-stores.md"
    )]
    OtherStore { name: String },
    #[error(
        "the object store has the backup {name}, which is not from this cluster's history: these data folders are an \
         old copy, or a copy of them has used the store. Nothing is uploaded or deleted meanwhile. Stop the copy, or \
         start it without remote.storage.url. To go on with these folders and give up what only the other ones have \
         uploaded, stop those for good and delete {cluster}/metadata, /groups and /shares from the store"
    )]
    Forked { name: String, cluster: String },
    #[error(
        "node {node} does not find this cluster's claim in its object store, so the replicas keep their records: give \
         all brokers the same remote.storage.url, and share a folder between them"
    )]
    NotShared { node: NodeId },
    #[error(
        "{cause}, and this leader has no copy of its records. Other replicas keep theirs: put the object back, move \
         the leadership to one of them, or give the records up with `millrace topic trim` to offset {end}"
    )]
    Unrepairable { cause: RemoteError, end: Offset },
    #[error(
        "{cause}, and its records have left the disks: put the object back, or give them up with `millrace topic trim` \
         to offset {end}"
    )]
    Lost { cause: RemoteError, end: Offset },
    #[error("{cause}, so the backup is incomplete until the leader has replaced it")]
    DamagedBackup { cause: RemoteError },
    #[error("{cause}, so retention waits until that page of the objects below offset {end} is rebuilt")]
    LostPage { cause: RemoteError, end: Offset },
    #[error("{error}. It is the oldest restore point, so no object is deleted until it is back or has expired")]
    LostPoint { error: RemoteError },
    #[error(
        "{cause}, and that page cannot be rebuilt, because {reason}: put back what is missing, or give records up with \
         `millrace topic trim` to offset {end}"
    )]
    NotRebuilt {
        cause: RemoteError,
        reason: Box<NoChain>,
        end: Offset,
    },
    #[error("the partition has {OBJECTS_MAX} objects, which is the limit: lower retention.ms or retention.bytes")]
    TooManyObjects,
    #[error("the log ends at offset {log_end}, before its backup does at {end}: the backup is kept as it is")]
    BehindBackup { log_end: Offset, end: Offset },
    #[error(
        "the log has other records than its backup, which ends at offset {end}, so the backup is kept as it is. \
         `millrace cluster restore` into a new cluster gets them. To give them up and back up this log, set \
         remote.storage.backup=false, and then undo that"
    )]
    BesideBackup { end: Offset },
    #[error("the backup {name} has {bytes} bytes, and the limit is {limit}")]
    TooLarge { name: String, bytes: u64, limit: u64 },
}

impl From<StoreError> for TierError {
    fn from(error: StoreError) -> Self {
        Self::Remote(error.into())
    }
}

impl From<BrokerError> for TierError {
    fn from(error: BrokerError) -> Self {
        match error.is_elsewhere() {
            true => Self::Superseded,
            false => Self::Broker {
                reason: error.to_string(),
            },
        }
    }
}

/// Why a cut makes no restore point. The next one may.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub(crate) enum CutError {
    #[error("node {node} has not responded: {reason}")]
    Unreachable { node: NodeId, reason: String },
    #[error("node {node} {}", match refusal {
        PointRefusal::NotUploaded => "has records to upload",
        PointRefusal::MarkersMissing => "has a committed transaction that lacks a marker: `millrace txn list` shows it",
        PointRefusal::PauseEnded => "has gone on with commits before all nodes had responded",
        PointRefusal::Interrupted => "is stopping, or serves another leader of the quorum",
    })]
    Refused { node: NodeId, refusal: PointRefusal },
    #[error("{partition} has no leader that serves, or a new one: if that lasts, see `millrace cluster status`")]
    NoLeader { partition: String },
    #[error("records of {partition} were deleted or compacted before they were uploaded")]
    Lost { partition: String },
    #[error("{partition} is not uploaded up to offset {end}: if that lasts, see `millrace topic describe`")]
    Pending { partition: String, end: Offset },
}

/// Why a node cannot do its part in a restore point.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PointRefusal {
    NotUploaded,
    MarkersMissing,
    PauseEnded,
    Interrupted,
}
