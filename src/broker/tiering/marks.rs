//! The ends of logs at a restore point, which decide what the point needs of the store.

use std::collections::BTreeMap;

use millrace_engine::{Offset, PartitionKey};
use rkyv::{Archive, Deserialize, Serialize};

/// What a point knows of a partition that it has waited for.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Mark {
    /// The last stable offset.
    pub stable: Offset,
    /// The first offset that a group has yet to read.
    pub needed_from: Option<Offset>,
}

pub(super) type Marks = BTreeMap<PartitionKey, Mark>;
