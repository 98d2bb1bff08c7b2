//! The free space of nodes, and the size and traffic of partitions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::metadata::NodeId;

/// Commands of other versions read this, so fields are only added.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The uptime of the node that has asked the others.
    pub at_ms: u64,
    /// The bytes that each running node has above `disk.free.bytes.min`.
    pub free_bytes: BTreeMap<i32, u64>,
    /// The partitions of each topic, by their indexes.
    pub topics: BTreeMap<String, Vec<LogUsage>>,
    /// The topics with a [fixed placement](crate::controller::fixed_placement).
    #[serde(default)]
    pub fixed_topics: BTreeSet<String>,
}

/// A partition's log on its leader. Nodes of other versions read this too.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub struct LogUsage {
    pub bytes: u64,
    /// Bytes that were produced and read. Two counts can be compared within a leader epoch.
    pub traffic: u64,
    pub epoch: i32,
    pub is_damaged: bool,
    /// Traffic per second.
    #[serde(skip)]
    pub rate: u64,
}

impl Usage {
    #[must_use]
    pub fn free(&self, node: NodeId) -> Option<u64> {
        self.free_bytes.get(&node.0).copied()
    }

    #[must_use]
    pub fn log(&self, topic: &str, partition: u32) -> LogUsage {
        let log = self.topics.get(topic).and_then(|logs| logs.get(partition as usize));
        log.copied().unwrap_or_default()
    }

    /// Computes the rates. A partition whose count has restarted keeps its earlier rate.
    pub fn compare_with(&mut self, earlier: &Self) {
        let elapsed_ms = self.at_ms.saturating_sub(earlier.at_ms).max(1);
        for (name, logs) in &mut self.topics {
            for (log, before) in logs.iter_mut().zip(earlier.topics.get(name).into_iter().flatten()) {
                let traffic = log
                    .traffic
                    .checked_sub(before.traffic)
                    .filter(|_| log.epoch == before.epoch);
                log.rate = traffic.map_or(before.rate, |bytes| bytes.saturating_mul(1_000) / elapsed_ms);
            }
        }
    }
}
