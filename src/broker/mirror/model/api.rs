//! The commands of mirrors and their responses, as JSON. `millrace mirror --output json` prints the
//! responses, so their keys are frozen.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::keep::Keeps;
pub use super::{error::MirrorRefusal, stored::Spec};
use crate::commands::Arguments;

/// A command for the mirror `name`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    pub name: String,
    #[serde(flatten)]
    pub action: Action,
}

impl Arguments for Command {
    const NAME: &'static str = "mirror";
}

/// Each names its response, unless that is `null`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    /// [`Plan`].
    Create {
        spec: Spec,
        is_dry_run: bool,
    },
    /// A list of [`Status`]: of all mirrors if the name is empty.
    Status,
    Pause,
    Resume,
    /// [`Switch`]. A source that cannot be frozen must not have grown for `quiet_ms`.
    Promote {
        quiet_ms: u64,
    },
    /// [`Switch`], with the topics of the stage.
    PromoteStage {
        stage: Stage,
        quiet_ms: u64,
    },
    /// The copies as a list of [`Bundle`], or only those of a stage. It changes nothing.
    Bundles {
        stage: Option<Stage>,
    },
    /// [`Switch`].
    Failover,
    /// A [`Compared`] for each cursor.
    Verify {
        cursors: Vec<Cursor>,
    },
    /// A list of [`Uncopied`].
    Uncopied,
    Resync {
        topic: String,
    },
    Delete {
        with_topics: bool,
    },
    /// [`Switch`], with a note for each topic that needs a resync.
    Reverse {
        brokers: String,
        client_file: Option<String>,
    },
    /// From the cluster `cluster_id` to its source: the final log ends, as a list of [`TopicEnds`]. Other topics are
    /// thawed, unless they are `kept`.
    Freeze {
        cluster_id: String,
        topics: Vec<String>,
        #[serde(default)]
        kept: BTreeSet<String>,
        /// The version of the sender's metadata in which it was decided. Release 0.2 neither sends nor reads it.
        version: Option<u64>,
    },
    /// From the cluster `cluster_id` to its source, with the fields of `Freeze`.
    Thaw {
        cluster_id: String,
        #[serde(default)]
        kept: BTreeSet<String>,
        version: Option<u64>,
    },
    /// As `Freeze`, but all topics that are frozen stay so. Without topics it changes nothing.
    FreezeStage {
        cluster_id: String,
        topics: Vec<String>,
        version: Option<u64>,
    },
    /// From an old source to the promoted mirror: [`SourceHistory`].
    History,
}

/// Topics that are promoted while the others stay copies.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Stage {
    pub topics: BTreeSet<String>,
    /// Groups that may also have offsets in the other copies.
    pub split_groups: BTreeSet<String>,
}

/// Topics that belong together, because groups have offsets in several of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    pub topics: BTreeSet<String>,
    pub groups: BTreeSet<String>,
}

/// What a mirror would copy.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Plan {
    pub cluster_id: String,
    pub topics: Vec<String>,
    pub partitions: usize,
    pub groups: usize,
    pub acls: usize,
    /// What keeps the mirror from being created.
    pub problems: Vec<String>,
    /// What is not copied, or works differently here.
    pub notes: Vec<String>,
    /// The smallest stages that split no group.
    #[serde(default)]
    pub bundles: Vec<Bundle>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    pub name: String,
    pub state: String,
    pub source: String,
    pub cluster_id: String,
    pub problems: Vec<String>,
    pub topics: Vec<TopicStatus>,
    /// The topics that were promoted in stages.
    #[serde(default)]
    pub moved: BTreeSet<String>,
    /// What the topics never got from the source. `None` from a broker of release 0.2.
    #[serde(default)]
    pub missing: Option<Vec<String>>,
    /// The topics that are promoted, with their switch offsets.
    #[serde(default)]
    pub switched: Vec<TopicEnds>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicStatus {
    pub name: String,
    pub partitions: usize,
    /// Offsets that the source was last seen to have, and this cluster has not committed.
    pub lag_records: Option<i64>,
    /// Time since the copy last had all of the source.
    pub lag_ms: Option<u64>,
}

/// The outcome of a promotion, a failover or a reversal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Switch {
    pub topics: Vec<TopicEnds>,
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicEnds {
    pub name: String,
    /// For each partition, the offset after the last record that both clusters have.
    pub end_offsets: Vec<i64>,
}

/// What a promoted mirror knows of its source.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::mirror) struct SourceHistory {
    /// Its `keep_ms` is the longer one of `keeps`, for a broker that does not know those.
    pub spec: Spec,
    #[serde(default)]
    pub keeps: Option<Keeps>,
    pub source_cluster_id: String,
    /// Each with its id at the source, and its id in the responding cluster.
    pub topics: Vec<(TopicEnds, String, String)>,
    /// By topic, a time at which the old source had all its records, ms since 1970.
    #[serde(default)]
    pub current_ms: BTreeMap<String, i64>,
    /// The last of the spec's exclusions is the topic of descriptions, for a cluster that would take it for a copy.
    #[serde(default)]
    pub adds_descriptions: bool,
    /// The ACLs that the mirror has copied, in their stored form.
    #[serde(default)]
    pub acls: Vec<String>,
    /// By topic and partition, where the abort markers of a failover end.
    #[serde(default)]
    pub abort_ends: BTreeMap<String, BTreeMap<u32, i64>>,
}

/// Where the comparison of a partition goes on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cursor {
    pub topic: String,
    pub partition: u32,
    pub offset: i64,
    /// Where the comparison ends; `None` for the end of the copy.
    pub until: Option<i64>,
    /// The source's high watermark at the first step, which fills it in.
    #[serde(default)]
    pub source_end: Option<i64>,
}

/// One step of a partition's comparison.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Compared {
    /// `None` at the end, or at a difference.
    pub next: Option<Cursor>,
    /// It includes the abort markers that each cluster has written after a failover.
    pub equal_batches: u64,
    /// Batches that compaction has changed or removed on one side.
    pub compacted_batches: u64,
    pub difference: Option<String>,
    /// At the end, the offsets below `source_end` that are not compared. A copy that lags gets them later.
    #[serde(default)]
    pub rest: Option<Cursor>,
    /// The partition is being copied, so a wait for the rest may succeed.
    #[serde(default)]
    pub is_copying: bool,
}

/// A chosen topic of the source whose partitions have no copies, from `partition` on.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uncopied {
    pub topic: String,
    pub partition: u32,
}
