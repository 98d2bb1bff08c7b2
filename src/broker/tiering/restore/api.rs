//! The steps of a restore and their responses, as JSON. `millrace cluster restore --output json` prints a
//! [`Report`], and the metadata stores its parts, so their keys are frozen.

use std::ops::Not;

pub use millrace_cluster::metadata::restore::{Origin, RestoredPartition, RestoredTopic};
use serde::{Deserialize, Serialize};

use crate::commands::Arguments;

/// A step of the restore from the store at `url`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Command {
    pub url: String,
    pub action: Action,
    #[serde(flatten)]
    pub choice: Choice,
}

/// What the operator has chosen. A broker of release 0.2 ignores it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Choice {
    /// The cluster as it was at the last restore point up to this time, ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<i64>,
    /// Also the transactions after the restore point.
    #[serde(skip_serializing_if = "Not::not")]
    pub takes_all: bool,
    /// The records of missing and altered objects are given up.
    #[serde(skip_serializing_if = "Not::not")]
    pub skips_damage: bool,
    /// A take-over may delete records that were not restored.
    #[serde(skip_serializing_if = "Not::not")]
    pub discards_later: bool,
}

impl Arguments for Command {
    const NAME: &'static str = "restore";
}

/// The steps in their order. Each names its response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// To every broker: `null` if it has that store.
    Check,
    /// [`Report`].
    Metadata {
        cluster_id: Option<String>,
        is_dry_run: bool,
        /// The caller accepts that nothing here enforces the old cluster's restrictions.
        #[serde(default)]
        is_without_authorizer: bool,
    },
    /// To every broker: [`Coordinated`].
    Groups,
    /// [`Waiting`].
    Finish,
    /// [`Waiting`].
    TakeOver,
}

/// What a step waits for; `None` once it is done.
pub type Waiting = Option<String>;

/// What a broker has done for groups.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Coordinated {
    /// Number of partitions of `__consumer_offsets`.
    pub partitions: usize,
    /// Those whose groups have their offsets now.
    pub done: Vec<u32>,
    /// Groups that have other offsets here already, and keep them.
    pub kept: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreState {
    /// A dry run.
    Planned,
    Restoring,
    Restored,
    TakenOver,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub state: RestoreState,
    #[serde(flatten)]
    pub origin: Origin,
    pub topics: Vec<RestoredTopic>,
}
