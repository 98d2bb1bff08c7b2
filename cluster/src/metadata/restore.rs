//! What the metadata and its backups hold for a restore. The names of fields are the stored form, and
//! `millrace cluster restore --output json` prints them.

use serde::{Deserialize, Serialize};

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
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Topic {
    pub name: String,
    pub id: String,
    pub replication_factor: usize,
    /// All partitions of the topic, in the order of their indexes.
    pub partitions: Vec<Partition>,
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Partition {
    /// The offset after the last restored record.
    pub end_offset: i64,
    /// Time of the newest restored record, ms since 1970; `None` if the store has none.
    pub whole_until_ms: Option<i64>,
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
