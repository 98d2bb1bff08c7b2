//! What the metadata holds of restore points, and of partitions that are restored from one.

use millrace_engine::Offset;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::tier::Catalog;

/// The name of a restore point. Versions order points, because clocks may be wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct PointId {
    /// The version of the metadata just before the point.
    pub version: u64,
    /// Ms since 1970.
    pub time_ms: i64,
}

/// A deleted topic, and the last point before its deletion. The names of the fields are the stored form.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeletedTopic {
    pub name: String,
    pub point: PointId,
    pub partitions: usize,
    /// The offsets between the starts and the ends of all partitions.
    pub offsets: i64,
}

/// A restore point that is complete in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredPoint {
    /// Size of its object.
    pub bytes: u64,
    /// The retention that it was taken under, ms. With 0, its records leave the store when they are deleted.
    pub retention_ms: u64,
}

impl StoredPoint {
    /// Whether the point keeps records and topics that were deleted after it.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.retention_ms > 0
    }
}

/// Uploaded records that a restored partition appends to its log before it serves. They follow those of its catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tail {
    /// The records end here, and the transactions that are open there are aborted.
    pub end: Offset,
    /// The operator has given up the records of damaged objects.
    pub skips_damage: bool,
    /// The objects with the records from its `start` on. They may go beyond `end`.
    pub objects: Catalog,
}

/// Objects that a restored partition shares with the partition of the same index in another topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Loan {
    /// The topic in whose folder they are.
    pub lender: Uuid,
    /// They have a lower generation than this, and at least that of the partition's previous loan.
    pub generation: u64,
}
