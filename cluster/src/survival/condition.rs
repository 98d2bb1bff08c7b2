//! What running nodes know of themselves, and the metadata does not have.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::metadata::NodeId;

/// Nodes of other versions read this, so fields are only added.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Condition {
    /// The node refuses the records of clients, also as a follower.
    pub is_disk_full: bool,
    /// The node's `leader.replication.throttled.rate`, if that is a limit.
    pub throttled_rate: Option<u64>,
    /// The running nodes that do not respond to this node.
    pub unreachable: Vec<i32>,
}

/// The nodes that were asked, with `None` for one that has not responded. Other nodes count as sound.
pub type Conditions = BTreeMap<NodeId, Option<Condition>>;
