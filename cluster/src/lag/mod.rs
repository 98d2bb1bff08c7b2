//! How far a group is behind in a partition. `group describe`, the console, the metrics and the responses about share
//! groups all ask here.
//!
//! A group stands at its [position](crate::group::offsets::Committed::position), and a share group at its start
//! offset. Without a position in a partition of an [assigned topic](crate::group::classic::Group::assigned_topics), it
//! stands at the log start offset. A new group that is stuck would otherwise seem to have no lag.
//!
//! The age and the cause of lag begin as the [`facts`] of a group's coordinator: its positions, how fast those move,
//! and the members. [`calls`] add what the partitions' leaders know, which find ages with [`append_times`]. [`cause()`]
//! judges the result, and [`verdict`] is what users get.

pub mod append_times;
pub mod calls;
mod cause;
pub mod facts;
pub mod verdict;

pub use self::cause::{Cause, CauseKind, LATE_MS, cause};
pub use crate::position::records;

/// A time span, rounded down to a unit of which it has at least two.
#[must_use]
pub fn span(ms: i64) -> String {
    match ms.max(0) / 1_000 {
        0 => format!("{} ms", ms.max(0)),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

fn deletion_text(group: &str, topic: &str, offsets: i64) -> String {
    format!(
        "retention or a trim has deleted {offsets} of the offsets in {topic} before {group} read them: raise the \
         topic's retention. Then start the group, move it with `millrace group seek`, or delete it"
    )
}
