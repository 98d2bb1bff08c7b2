//! The steps of `millrace backup` and `millrace topic restore`, and their responses, as JSON.

pub use millrace_cluster::metadata::{
    points::{DeletedTopic, PointId},
    restore::{ChosenPoint, Extent, TopicOrigin},
};
use serde::{Deserialize, Serialize};

pub use crate::tiering::check::{Checked, Cursor, Damage};
use crate::{commands::Arguments, tiering::restore::api::Choice};

/// Each step names its response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// [`Points`]. Without an id it is this cluster's, unless only another cluster has backups.
    List { cluster_id: Option<String> },
    /// [`Verified`].
    Verify {
        cluster_id: Option<String>,
        choice: Choice,
        reads_all: bool,
        from: Option<Cursor>,
    },
    /// Asks for a restore point. The response is the `version` of [`Await`](Self::Await).
    Request,
    /// [`Taken`], or `null` until a backup has that point.
    Await { version: u64 },
    /// To every broker: [`Problems`].
    Problems,
    /// A step of the restore of the topic `name` as `new_name`.
    Topic {
        name: String,
        new_name: String,
        step: TopicStep,
    },
}

impl Arguments for Command {
    const NAME: &'static str = "backup";
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicStep {
    /// [`Search`]: the point at a time, or that of the topic's deletion, or else the newest one `before` another that
    /// has the topic.
    Find {
        at_ms: Option<i64>,
        before: Option<PointId>,
    },
    /// [`Checked`].
    Check { point: PointId, from: Option<Cursor> },
    /// `null`.
    Create {
        point: PointId,
        /// The topic gets no retention, so that its records stay.
        keeps_records: bool,
        skips_damage: bool,
    },
    /// What the topic waits for; `null` once it serves.
    Wait,
    /// The next [`GroupOffset`]s after so many. There are none at the end.
    Offsets { point: PointId, after: usize },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Search {
    Found(Box<FoundTopic>),
    /// The search goes on before this point.
    Before(PointId),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FoundTopic {
    #[serde(flatten)]
    pub origin: TopicOrigin,
    /// An earlier command has created the topic.
    pub exists: bool,
    /// Where the groups were at the point.
    pub groups: Vec<GroupOffset>,
    pub notes: Vec<String>,
    /// Whether the point has the topic's own dead-letter topic, too.
    #[serde(default)]
    pub has_dead_letters: bool,
}

/// Offsets of groups in one response.
pub const OFFSETS_MAX: usize = 10_000;

#[derive(Debug, Serialize, Deserialize)]
pub struct GroupOffset {
    pub group: String,
    pub partition: u32,
    pub offset: i64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_share_group: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Points {
    pub cluster_id: String,
    /// Time of the newest backup of the metadata, ms since 1970.
    pub backup_ms: i64,
    /// Oldest first.
    pub points: Vec<ListedPoint>,
    /// Oldest first.
    #[serde(default)]
    pub deleted_topics: Vec<DeletedTopic>,
    /// Newer backups that are damaged.
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ListedPoint {
    #[serde(flatten)]
    pub id: PointId,
    /// The point has the topics and records that were deleted after it.
    pub keeps_deleted: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Verified {
    pub cluster_id: String,
    pub backup_ms: i64,
    pub point: Option<ChosenPoint>,
    /// Newer backups and points that are damaged.
    pub notes: Vec<String>,
    pub checked: Checked,
    /// The topics that a restore would bring back empty.
    #[serde(default)]
    pub without_backup: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Taken {
    #[serde(flatten)]
    pub id: PointId,
    /// Topics whose records are not in the store, or not all of them.
    pub left_out: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Problems {
    /// Why there is no newer restore point, if this broker leads the quorum.
    pub point: Option<String>,
    /// The restored partitions that a damaged object holds up, each with its topic.
    pub refills: Vec<(String, String)>,
}
