//! Why a step of a restore fails. Each message names the cause and what to do.

use millrace_cluster::{
    controller::ControllerError,
    metadata::{NodeId, TIERING_LEVEL},
};
use thiserror::Error;

use crate::{error::BrokerError, remote::RemoteError, store::StoreError};

/// Names in one message. The rest is counted.
const LISTED_MAX: usize = 20;

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum RestoreError {
    #[error("broker {node} has no object store: start all brokers with that URL as remote.storage.url")]
    NoStore { node: NodeId },
    #[error(
        "broker {node} has the store {url}, and reads no other: pass that URL, or start all brokers with the \
         backup's URL as remote.storage.url"
    )]
    OtherStore { node: NodeId, url: String },
    #[error(
        "a restore needs feature level {TIERING_LEVEL}, and the cluster has {level}: upgrade all brokers, and run \
         `millrace cluster upgrade`"
    )]
    Level { level: u16 },
    #[error("a restore needs a cluster without topics, and this one has {topics}: start a new cluster")]
    NotEmpty { topics: String },
    #[error("the store has no backup of another cluster: check remote.storage.url, also its prefix")]
    NoBackup,
    #[error("the store has backups of several clusters, so choose one with --cluster-id: {clusters}")]
    Several { clusters: String },
    #[error("the store has no backup of cluster {wanted}, but of {clusters}")]
    UnknownCluster { wanted: String, clusters: String },
    #[error("no backup of cluster {cluster} can be read, so put an intact copy of one back: {damage}")]
    Unreadable { cluster: String, damage: String },
    #[error("the folder {folder} has a backup of cluster {cluster}: give the folder that name again")]
    Renamed { folder: String, cluster: String },
    #[error("this cluster is restored from {source_id}: start a new cluster to restore another one")]
    OtherSource { source_id: String },
    #[error(
        "the backup's ACLs would take Alter on the cluster from you: run this as one of super.users, or allow it \
         yourself first with `millrace acl add`"
    )]
    LockOut,
    #[error(
        "the old cluster restricted access, and broker {node} has no authorizer, so everybody could use the restored \
         topics: set authorizer.class.name on all brokers, or accept that with --without-authorizer"
    )]
    NoAuthorizer { node: NodeId },
    #[error("topic {topic} was created here during the restore: stop the clients, delete it, and repeat this command")]
    TopicExists { topic: String },
    #[error("group {group} has members here, so its offsets cannot be restored: stop them, and repeat this command")]
    GroupInUse { group: String },
    #[error("the offsets of group {group} cannot be restored, so change that and repeat this command: {reason}")]
    Group { group: String, reason: String },
    #[error("the restore is not complete: repeat `millrace cluster restore`")]
    Incomplete,
    #[error(
        "cluster {cluster} may still use the store, since its last backup is from {time}: stop it, and repeat \
         --take-over after {quiet_s} s without a backup"
    )]
    StillRuns {
        cluster: String,
        time: String,
        quiet_s: u64,
    },
    #[error(
        "cluster {cluster} went on after the restored backup, and a take-over would delete its newer records of \
         {topics}: restore into a new cluster, or give them up by deleting {cluster}/metadata from the store"
    )]
    WentOn { cluster: String, topics: String },
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// The same step may succeed soon.
    #[error("{reason}")]
    NotYet { reason: String },
}

impl RestoreError {
    pub(super) fn not_yet(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self::NotYet { reason }
    }

    /// Whether the same step may succeed soon. A backup that is missing has just been replaced.
    pub(crate) fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::NotYet { .. } | Self::Remote(RemoteError::Store(StoreError::Missing { .. }))
        )
    }
}

impl From<BrokerError> for RestoreError {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::Controller(refused) => refused.into(),
            other => Self::not_yet(other),
        }
    }
}

/// The first names of a list, and the number of the others; `None` if it is empty.
pub(super) fn abridged(names: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let mut names = names.into_iter();
    let first: Vec<_> = names.by_ref().take(LISTED_MAX).map(|name| name.to_string()).collect();
    match names.count() {
        _ if first.is_empty() => None,
        0 => Some(first.join(", ")),
        others => Some(format!("{} and {others} more", first.join(", "))),
    }
}
