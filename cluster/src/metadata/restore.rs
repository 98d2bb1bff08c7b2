//! What the metadata and its backups hold for a restore. The names of fields are the stored form, and
//! `millrace cluster restore --output json` prints them.

use serde::{Deserialize, Serialize};

use super::points::PointId;

/// The backup that a restore began with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    pub cluster_id: String,
    /// Ms since 1970.
    pub backup_ms: i64,
    pub users: usize,
    pub acls: usize,
    pub quotas: usize,
    /// Groups with offsets.
    pub groups: usize,
    /// What is not restored, or differs here.
    pub notes: Vec<String>,
    /// The restore point, unless the backup has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<ChosenPoint>,
    /// The operator has accepted that objects are missing or altered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_damage: bool,
}

/// A restore point, and how far a restore keeps to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChosenPoint {
    #[serde(flatten)]
    pub id: PointId,
    pub extent: Extent,
}

/// Which records a restore takes. The offsets of groups are always those of the restore point.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Extent {
    /// The topics and records of the point.
    Point,
    /// The topics of the newest backup, with all their records. Only partitions with later transactions end at the
    /// point.
    Consistent,
    /// All topics and records of the newest backup, so a transaction may be there in part.
    All,
}

/// Where a single topic was restored from.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TopicOrigin {
    /// Its name at the restore point.
    pub name: String,
    pub point: ChosenPoint,
    pub topic: RestoredTopic,
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoredTopic {
    pub name: String,
    pub id: String,
    pub replication_factor: usize,
    /// All partitions of the topic, in the order of their indexes.
    pub partitions: Vec<RestoredPartition>,
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoredPartition {
    /// The offset after the last restored record.
    pub end_offset: i64,
    /// Time of the newest restored record, ms since 1970; `None` if the store has none.
    pub whole_until_ms: Option<i64>,
    /// The offset after the last uploaded record, if that is beyond the restored ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uploaded_end_offset: Option<i64>,
}

/// What a broker's settings let clients do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// There is no authorizer.
    Open,
    /// `allow.everyone.if.no.acl.found`.
    OpenWithoutAcl,
    ByAcl,
}
