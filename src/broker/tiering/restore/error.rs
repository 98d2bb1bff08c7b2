//! Why a step of a restore fails. Each message names the cause and what to do.

use millrace_cluster::{controller::ControllerError, metadata::NodeId};
use millrace_settings::units::exact_time_text;
use thiserror::Error;

use crate::{
    error::BrokerError,
    tiering::{reads::RemoteError, store::StoreError},
};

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
        "cluster {cluster} went on after what was restored, and a take-over would delete its newer records of \
         {topics}: restore them into a new cluster, or give them up with --discard-later-records"
    )]
    WentOn { cluster: String, topics: String },
    #[error("broker {node} has no object store: start all brokers with remote.storage.url")]
    NoStoreSetting { node: NodeId },
    #[error("the store has no backup yet: `millrace cluster status` shows whether the brokers can write to it")]
    NoBackupAtAll,
    #[error("the backup of cluster {cluster} has no restore point: restore it without --at")]
    NoPoint { cluster: String },
    #[error("the oldest restore point is from {}: choose a later time", exact_time_text(*oldest_ms))]
    BeforeOldest { oldest_ms: i64 },
    #[error(
        "the restore point of {} cannot be read, because {cause}: put it back, or choose another of `millrace backup \
         list` with --at",
        exact_time_text(*time_ms)
    )]
    PointDamaged { time_ms: i64, cause: String },
    #[error(
        "no restore point can be read, so groups could skip records: put one back, or accept that with \
         --skip-damaged. {damage}"
    )]
    PointsDamaged { damage: String },
    #[error("the restore point of {} has just expired: choose a later one", exact_time_text(*time_ms))]
    PointExpired { time_ms: i64 },
    #[error(
        "this cluster is restored to the point of {}, with other options: repeat the command without --at and \
         --all-records, or start a new cluster",
        exact_time_text(*time_ms)
    )]
    OtherPoint { time_ms: i64 },
    #[error("the store has lost {name}, which says what this restore takes: start a new cluster, and restore that")]
    LostPlan { name: String },
    #[error(
        "no restore point keeps topics: set remote.storage.backup.retention.ms for the future. That does not bring \
         back what is deleted already"
    )]
    NoKeptPoint,
    #[error(
        "the restore point of {} has no topic {topic}: choose another time, or leave --at out for the last point that \
         has it",
        exact_time_text(*time_ms)
    )]
    NotInPoint { topic: String, time_ms: i64 },
    #[error("no restore point since {} has a topic {topic}: check its name", exact_time_text(*oldest_ms))]
    InNoPoint { topic: String, oldest_ms: i64 },
    #[error(
        "topic {topic} was neither tiered nor backed up, so the store has none of its records. An earlier \
         topic of this name needs --at"
    )]
    NotInStore { topic: String },
    #[error("topic {topic} exists, and is not overwritten: choose another name with --as")]
    NameTaken { topic: String },
    #[error("several topics named {topic} were deleted, so choose one: {choices}")]
    SeveralDeleted { topic: String, choices: String },
    #[error(
        "an earlier command has restored {topic} with its retention: restore it again under another name, with --as"
    )]
    OtherRetention { topic: String },
    #[error("{topic} is an internal topic: name a topic of your own")]
    Internal { topic: String },
    #[error("topic {topic} was deleted during its restore: repeat this command")]
    Deleted { topic: String },
    #[error(
        "topic {topic} has {partitions} partitions, and the limit here is {limit}: restore a new cluster with \
         `millrace cluster restore --at`"
    )]
    TooWide {
        topic: String,
        partitions: usize,
        limit: usize,
    },
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// The same step may succeed soon.
    #[error("{reason}")]
    NotYet { reason: String },
}

impl RestoreError {
    pub(in crate::tiering) fn not_yet(reason: impl ToString) -> Self {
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
