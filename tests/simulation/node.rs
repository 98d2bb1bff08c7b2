//! The topics and timeouts of the simulated cluster, and the metadata records that describe them.

use std::rc::Rc;

use millrace_broker::replication::Replication;
use millrace_cluster::metadata::{ConfigResource, MetadataRecord, PartitionImage};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::{admin::all_replicas, network::Simulated};

/// The topic that every history has.
pub(crate) const TOPIC: Uuid = Uuid::from_u128(7);
pub(crate) const TOPIC_NAME: &str = "records";
/// The compacted topic, in the histories that have one.
pub(crate) const TABLE_NAME: &str = "table";
pub(crate) const TABLE: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(8),
    partition: 0,
};
pub(crate) const PARTITIONS: u32 = 3;
/// `min.insync.replicas`.
pub(crate) const MIN_INSYNC: usize = 2;
/// `broker.session.timeout.ms`.
pub(crate) const SESSION_MS: i64 = 450;
/// Session timeout of consumer groups and share groups, ms.
pub(crate) const GROUP_SESSION_MS: i64 = 700;
/// `group.share.record.lock.duration.ms`, at its lower bound.
pub(crate) const LOCK_MS: i64 = 1_000;
/// Free space below which clients' appends are refused.
pub(crate) const FREE_BYTES_MIN: u64 = 4 << 20;

/// The replicas of a running shard.
pub(crate) type Broker = Rc<Replication<Simulated>>;

pub(crate) fn key(partition: u32) -> PartitionKey {
    PartitionKey {
        topic: TOPIC,
        partition,
    }
}

pub(crate) fn setting(resource: ConfigResource, name: &str, value: impl ToString) -> MetadataRecord {
    MetadataRecord::Config {
        resource,
        name: name.into(),
        value: Some(value.to_string()),
    }
}

/// The records of a topic whose partitions are led by different brokers.
pub(crate) fn topic(id: Uuid, name: &str, partitions: u32, configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let mut records = vec![MetadataRecord::Topic {
        id: id.into_bytes(),
        name: name.into(),
    }];
    let of_topic = |&(key, value): &(&str, &str)| setting(ConfigResource::Topic(name.into()), key, value);
    records.extend(configs.iter().map(of_topic));
    records.extend((0..partitions).map(|partition| MetadataRecord::Partition {
        topic: id.into_bytes(),
        partition,
        state: PartitionImage::new(all_replicas(partition)),
    }));
    records
}

/// The records of the compacted topic, whose cleaner is busy.
pub(crate) fn table() -> Vec<MetadataRecord> {
    let configs = [
        ("segment.bytes", "16384"),
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "100"),
        ("max.compaction.lag.ms", "200"),
        ("min.cleanable.dirty.ratio", "0.1"),
    ];
    topic(TABLE.topic, TABLE_NAME, 1, &configs)
}
