//! Topics that the broker itself uses.

use millrace_cluster::{
    access::letter_topics,
    controller::{
        leadership::{MIN_INSYNC, UNCLEAN},
        topics::NewTopic,
    },
    share::dead_letters::ACCEPTS,
};
use millrace_engine::PartitionKey;
use millrace_settings::{BrokerSettings, ByteSize};
use uuid::Uuid;

/// Topic of the group coordinator. Unlike other topics it stays on shard 0.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Topic of the transaction coordinators.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// Topic of the share coordinators.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// A coordinator's topic.
///
/// A client may have created it with any settings. Whatever they say, its logs are always flushed,
/// may use the disk's reserve, and are left alone by retention and compaction: the coordinator
/// bounds them by snapshots.
#[derive(Debug)]
pub struct InternalTopic {
    /// Its name.
    pub name: &'static str,
    shape: fn(&BrokerSettings) -> Shape,
}

/// The configuration of an internal topic that follows from the broker's settings.
struct Shape {
    partitions: i32,
    replication_factor: i16,
    segment_bytes: ByteSize,
    /// `None` for the default of all topics.
    min_insync: Option<usize>,
}

/// The entry of [`OFFSETS_TOPIC`].
pub(crate) const OFFSETS: InternalTopic = InternalTopic {
    name: OFFSETS_TOPIC,
    shape: |settings| Shape {
        partitions: settings.offsets_topic_num_partitions,
        replication_factor: settings.offsets_topic_replication_factor,
        segment_bytes: settings.offsets_topic_segment_bytes,
        min_insync: None,
    },
};

/// The entry of [`TRANSACTIONS_TOPIC`].
pub(crate) const TRANSACTIONS: InternalTopic = InternalTopic {
    name: TRANSACTIONS_TOPIC,
    shape: |settings| Shape {
        partitions: settings.transaction_state_log_num_partitions,
        replication_factor: settings.transaction_state_log_replication_factor,
        segment_bytes: settings.transaction_state_log_segment_bytes,
        min_insync: Some(settings.transaction_state_log_min_isr),
    },
};

/// The entry of [`SHARE_STATE_TOPIC`].
pub(crate) const SHARE_STATE: InternalTopic = InternalTopic {
    name: SHARE_STATE_TOPIC,
    shape: |settings| Shape {
        partitions: settings.share_coordinator_state_topic_num_partitions,
        replication_factor: settings.share_coordinator_state_topic_replication_factor,
        segment_bytes: settings.share_coordinator_state_topic_segment_bytes,
        min_insync: Some(settings.share_coordinator_state_topic_min_isr),
    },
};

/// The topics of all coordinators.
pub(crate) const INTERNAL_TOPICS: &[InternalTopic] = &[OFFSETS, TRANSACTIONS, SHARE_STATE];

impl InternalTopic {
    /// The coordinator's topic of this name.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        INTERNAL_TOPICS.iter().find(|topic| topic.name == name)
    }

    /// Number of replicas that it has once there are enough brokers.
    #[must_use]
    pub(crate) fn replication_factor(&self, settings: &BrokerSettings) -> usize {
        (self.shape)(settings).replication_factor as usize
    }

    /// The request that creates it.
    #[must_use]
    pub(crate) fn new_topic(&self, settings: &BrokerSettings) -> NewTopic {
        let shape = (self.shape)(settings);
        let mut configs = vec![
            ("segment.bytes".into(), Some(shape.segment_bytes.0.to_string())),
            // What the coordinator does by snapshots, as tools know it.
            ("cleanup.policy".into(), Some("compact".into())),
        ];
        configs.extend(shape.min_insync.map(|min| (MIN_INSYNC.into(), Some(min.to_string()))));
        NewTopic {
            name: self.name.into(),
            partitions: shape.partitions,
            replication_factor: shape.replication_factor,
            assignments: Vec::new(),
            configs,
        }
    }
}

/// Whether this is a coordinator's topic.
#[must_use]
pub fn is_internal(name: &str) -> bool {
    InternalTopic::find(name).is_some()
}

/// Whether only brokers write to this topic. Clients are told that it is internal.
#[must_use]
pub fn is_written_by_brokers(name: &str) -> bool {
    is_internal(name) || letter_topics::is_own_topic(name)
}

/// The request that creates a topic's own dead-letter topic. Whatever the broker's defaults are, it keeps each
/// letter as safely as [`SHARE_STATE_TOPIC`] keeps the fact that its job is finished.
pub(crate) fn new_letters_topic(name: &str, settings: &BrokerSettings) -> NewTopic {
    let min_insync = settings.share_coordinator_state_topic_min_isr.to_string();
    let configs = [
        // A node of an older release takes letters only with this.
        (ACCEPTS, "true"),
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("flush.messages", "1"),
        ("max.message.bytes", "1048588"),
        ("message.timestamp.type", "CreateTime"),
        (MIN_INSYNC, min_insync.as_str()),
        (UNCLEAN, "false"),
    ];
    NewTopic {
        name: name.into(),
        partitions: 1,
        replication_factor: settings.share_coordinator_state_topic_replication_factor,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.into(), Some(value.into()))).into(),
    }
}

/// What the registry's topic has, whatever its own settings say. Tombstones carry the highest id.
pub(crate) const REGISTRY_SETTINGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "9223372036854775807"),
    ("durability", "flushed"),
    (UNCLEAN, "false"),
];

/// Topic id of the metadata log, as Kafka's `__cluster_metadata`.
pub(crate) const METADATA_TOPIC_ID: Uuid = Uuid::from_u128(1);
/// The metadata log.
pub const METADATA_KEY: PartitionKey = PartitionKey {
    topic: METADATA_TOPIC_ID,
    partition: 0,
};
