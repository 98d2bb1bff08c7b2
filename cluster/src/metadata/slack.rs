//! The *slack* of each partition: how many of its in-sync and eligible replicas may lack a committed
//! record. It is 0 unless the partition commits at a majority (`cluster/src/replica/majority.rs`).
//!
//! Like the last unclean election, it is kept among the configuration entries, under a name that no
//! topic can have.

use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::{ConfigResource, Image, MetadataRecord};

/// The resource whose entries map a topic's partition indexes to their slack.
pub(super) fn resource(topic: &Uuid) -> ConfigResource {
    ConfigResource::Topic(format!("slack/{topic}"))
}

/// The record that sets a partition's slack. Shards act on it with the partition's next record.
pub(crate) fn record(key: PartitionKey, slack: usize) -> MetadataRecord {
    MetadataRecord::Config {
        resource: resource(&key.topic),
        name: key.partition.to_string(),
        value: (slack > 0).then(|| slack.to_string()),
    }
}

impl Image {
    /// How many of a partition's in-sync and eligible replicas may lack a committed record.
    #[must_use]
    pub fn slack(&self, key: &PartitionKey) -> usize {
        let slack = self.config(&resource(&key.topic), &key.partition.to_string());
        slack.and_then(|slack| slack.parse().ok()).unwrap_or(0)
    }
}
