//! What nodes ask each other in calls of the kind `ConsoleState`. Questions and answers are JSON.
//! Later versions may add questions and optional fields, and change nothing else.

use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// Of the partitions that the node leads.
    HighWatermarks,
}
