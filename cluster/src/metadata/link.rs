//! A mirror, as the metadata holds it. The names of fields and variants are its stored form.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::mirror::WriteGuard;

/// What an operator has asked to be mirrored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spec {
    /// The source's bootstrap addresses, separated by commas.
    pub brokers: String,
    /// Path of the file with the TLS and SASL settings, on every node.
    pub client_file: Option<String>,
    pub topics: Vec<String>,
    /// Regular expressions for whole names of topics.
    pub patterns: Vec<String>,
    pub is_all: bool,
    /// Regular expressions for topics that are left out.
    pub excluded: Vec<String>,
    /// Regular expressions for groups; all groups if there is none.
    pub groups: Vec<String>,
    /// Regular expressions for groups that are left out. From feature level 17 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded_groups: Vec<String>,
    pub skips_acls: bool,
    /// Empty partitions begin with the first record from this time on, ms since 1970.
    pub since_ms: Option<i64>,
    /// Records stay until they are this old, also if the source has deleted them.
    pub keep_ms: Option<i64>,
    /// Limit of each node's fetches.
    pub bytes_per_second: Option<u64>,
}

/// Where a mirror is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Copying,
    Paused,
    /// The logs stand still for one attempt to promote. Copying can go on afterwards.
    Sealed {
        attempt: u64,
    },
    /// Once the topics have their switch offsets, open transactions are aborted, and there is no way
    /// back to copying.
    FailingOver {
        has_offsets: bool,
    },
    /// The topics are writable. The source is watched for records that are not here.
    Promoted,
    /// This cluster is the source, and refuses writes.
    Frozen,
}

impl Phase {
    pub fn guard(self) -> Option<WriteGuard> {
        match self {
            Self::Copying | Self::Paused | Self::Sealed { .. } | Self::FailingOver { .. } => Some(WriteGuard::Copy),
            Self::Promoted => None,
            Self::Frozen => Some(WriteGuard::Frozen),
        }
    }

    /// Whether the mirror's topics are read-only copies.
    pub fn has_copies(self) -> bool {
        self.guard() == Some(WriteGuard::Copy)
    }

    /// The word that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Paused => "paused",
            Self::Sealed { .. } => "promoting",
            Self::FailingOver { .. } => "failing over",
            Self::Promoted => "promoted",
            Self::Frozen => "frozen",
        }
    }
}

/// What the metadata stores of a mirror: its source, its settings and its phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub spec: Spec,
    /// The id of the other cluster.
    pub cluster_id: String,
    pub phase: Phase,
    /// The [`Spec::keep_ms`] that the source had while it was the copy, or -1. `None` in a mirror that began below
    /// feature level 17, whose `keep_ms` counts for both clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_keep_ms: Option<i64>,
    /// A promotion has begun to freeze the source, and nothing has called that off.
    #[serde(default)]
    pub may_have_frozen: bool,
    /// The stages that have been promoted. Each makes this another link, so a change that was decided before it fails.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stages: u32,
    /// Of a frozen mirror: the version of the other cluster's metadata in which its latest freeze or thaw was decided.
    /// From feature level 17 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_version: Option<u64>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// A topic that was promoted in a stage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// Its id in this cluster.
    pub id: u128,
    pub source_id: u128,
    /// For each partition, the offset after the last record that came from the source.
    pub switch_offsets: Vec<i64>,
    /// When it was promoted, ms since 1970.
    #[serde(default)]
    pub moved_ms: i64,
}

/// The offsets of its source that a copy never got, by partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Missing {
    /// The source deleted these before they were copied.
    pub deleted: BTreeMap<u32, Holes>,
    /// [`Spec::since_ms`] left these out.
    pub skipped: BTreeMap<u32, Holes>,
    /// The source was known to have these at a failover.
    pub unreached: BTreeMap<u32, Holes>,
    /// The source's partition was seen without any offset, or was added later, so its copy is due all offsets.
    pub found_empty: BTreeSet<u32>,
    /// The source's log starts when the mirror chose the topic. The copy is due the offsets from there on, and from 0 in
    /// any further partition. From feature level 25 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts: Option<Vec<i64>>,
}

/// So many offsets between `from` and `until`, which is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holes {
    pub offsets: i64,
    pub from: i64,
    pub until: i64,
}

impl Link {
    pub fn new(spec: Spec, cluster_id: String, phase: Phase) -> Self {
        Self {
            spec,
            cluster_id,
            phase,
            source_keep_ms: None,
            may_have_frozen: false,
            stages: 0,
            peer_version: None,
        }
    }

    pub fn in_phase(&self, phase: Phase) -> Self {
        Self { phase, ..self.clone() }
    }
}
