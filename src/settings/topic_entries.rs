//! The table of topic settings. It makes [`TopicSettings`], and the broker
//! settings that hold their defaults. Its rows are written like those of `entries.rs`.

use std::time::Duration;

use super::{
    choices::{CleanupPolicy, CommitQuorum, CompressionType, Durability, TimestampType},
    dynamic::ChosenRetentions,
    entries::{INT, MAX},
    tables::{Scope, SettingRow, define_topic_settings, optional, settings_struct},
    value::{ByteSize, Decimal, ValueKind::*},
};

const SUBJECT_STRATEGIES: &[&str] = &["io.confluent.kafka.serializers.subject.TopicNameStrategy"];

define_topic_settings! {
    /// Settings of a topic that the broker's code reads, with the values in force.
    pub struct TopicSettings {
        "Retention" {
            /// `delete` deletes segments by `retention.ms` and `retention.bytes`. `compact` removes
            /// records that a later one with the same key has replaced. An empty list keeps all
            /// records.
            cleanup_policy: Vec<CleanupPolicy> =
                "cleanup.policy", ListOf(CleanupPolicy::WORDS), "delete", default in "log.cleanup.policy";
            /// Segments are deleted when both their newest timestamp and their last append are older than this; -1
            /// disables the limit. Unless this or its default is set, they also stay until share groups have finished
            /// them.
            retention: Option<Duration> =
                "retention.ms", Long(-1, MAX), "604800000", default in "log.retention.ms";
            /// The oldest segments are deleted when the partition is larger than this; -1 disables
            /// the limit.
            retention_bytes: Option<ByteSize> =
                "retention.bytes", Long(i64::MIN, MAX), "-1", default in "log.retention.bytes";
        }
        "Compaction" {
            /// A partition is cleaned when more than this share of its cleanable bytes is new
            /// since the last pass.
            min_cleanable_dirty_ratio: Decimal =
                "min.cleanable.dirty.ratio", Ratio, "0.5", default in "log.cleaner.min.cleanable.ratio";
            /// Records that are younger than this are not cleaned.
            min_compaction_lag: Duration =
                "min.compaction.lag.ms", Long(0, MAX), "0", default in "log.cleaner.min.compaction.lag.ms";
            /// A partition is cleaned, whatever its share of new bytes, when one of its new records
            /// is older than this. The active segment is closed for that.
            max_compaction_lag: Duration =
                "max.compaction.lag.ms", Long(1, MAX), "9223372036854775807",
                default in "log.cleaner.max.compaction.lag.ms";
            /// Minimum time that tombstones and transaction markers are kept after their first
            /// cleaning. They also stay until every replica has cleaned its log past them and,
            /// unless this or its default is set, until every group has passed them.
            delete_retention: Duration =
                "delete.retention.ms", Long(0, MAX), "86400000", default in "log.cleaner.delete.retention.ms";
        }
        "Segments and durability" {
            /// Maximum size of a segment. The next batch starts a new one.
            segment_bytes: ByteSize =
                "segment.bytes", Int(1 << 14, INT), "1073741824", default in "log.segment.bytes";
            /// Maximum age of the active segment. The next append starts a new one.
            segment: Duration = "segment.ms", Long(1, MAX), "604800000", default in "log.roll.ms";
            /// When a record is acknowledged and visible. `flushed` waits for the flush, and
            /// survives a power failure. `written` waits for the write. `memory` does not wait for
            /// the disk, and keeps a copy in `memory.journal.dir`. Both survive the death of the
            /// process. If empty, it is `flushed`, or `written` with `flush.messages` above 1.
            durability: Durability = "durability", OneOf(Durability::WORDS), "";
            /// Number of records after which the log is flushed to disk. 1 flushes before each
            /// acknowledgement. With a higher value the broker still waits for the write, but a
            /// power failure can lose acknowledged records. Kafka's default never flushes. With
            /// `durability=flushed` it is ignored; with `written` or `memory`, 1 means no limit.
            flush_messages: i64 =
                "flush.messages", Long(1, MAX), "1", default in "log.flush.interval.messages";
            /// Maximum time that a record stays unflushed if it is acknowledged before its flush.
            /// By default there is no limit.
            flush: Duration =
                "flush.ms", Long(0, MAX), "9223372036854775807", default in "log.flush.interval.ms";
            /// Minimum size of the ISR for producers with acks=all. With fewer replicas in sync
            /// they get NOT_ENOUGH_REPLICAS. A new cluster of three or more nodes uses 2. A partition never
            /// needs more replicas than it has.
            min_insync_replicas: usize =
                "min.insync.replicas", Int(1, INT), "1", default in "min.insync.replicas";
        }
        "Batches" {
            /// Maximum size of a record batch, after compression. Larger ones are rejected with
            /// MESSAGE_TOO_LARGE. So are those above 240 MiB, which could not be replicated.
            max_message_bytes: ByteSize =
                "max.message.bytes", Int(0, INT), "1048588", default in "message.max.bytes";
            /// Maximum size of a batch after decompression, if `decompress.max.bytes` of the broker
            /// is not lower. Larger ones are rejected with INVALID_RECORD.
            max_decompressed_message_bytes: ByteSize =
                "max.decompressed.message.bytes", Int(1, 2_147_483_639), "2147483639";
            /// Timestamp of records: `CreateTime` keeps the producer's, `LogAppendTime` sets the
            /// broker's time.
            message_timestamp_type: TimestampType =
                "message.timestamp.type", OneOf(TimestampType::WORDS), "CreateTime",
                default in "log.message.timestamp.type";
            /// How far a record's timestamp may be in the past. Batches with older ones are
            /// rejected with INVALID_TIMESTAMP. Ignored with `LogAppendTime`.
            message_timestamp_before_max: Duration =
                "message.timestamp.before.max.ms", Long(0, MAX), "9223372036854775807",
                default in "log.message.timestamp.before.max.ms";
            /// How far a record's timestamp may be in the future. Batches with later ones are
            /// rejected with INVALID_TIMESTAMP. Ignored with `LogAppendTime`.
            message_timestamp_after_max: Duration =
                "message.timestamp.after.max.ms", Long(0, MAX), "3600000",
                default in "log.message.timestamp.after.max.ms";
            /// Codec that batches are stored with. `producer` keeps the producer's; with any other
            /// value, batches in other codecs are compressed again by the broker.
            compression_type: CompressionType =
                "compression.type", OneOf(CompressionType::WORDS), "producer", default in "compression.type";
            /// Level at which the broker compresses with gzip; -1 is the codec's default, 6.
            compression_gzip_level: i32 =
                "compression.gzip.level", IntOr(-1, 1, 9), "-1", default in "compression.gzip.level";
            /// Level at which the broker compresses with LZ4. 9 selects the fast compressor, as in
            /// Kafka.
            compression_lz4_level: i32 =
                "compression.lz4.level", Int(1, 17), "9", default in "compression.lz4.level";
            /// Level at which the broker compresses with Zstandard.
            compression_zstd_level: i32 =
                "compression.zstd.level", Int(-131_072, 22), "3", default in "compression.zstd.level";
        }
        "Share groups" {
            /// Allows share groups to write their dead letters to this topic.
            errors_deadletterqueue_group_enable: bool = "errors.deadletterqueue.group.enable", Bool, "false";
        }
        "Leader election" {
            /// Allows a replica that is not in sync to lead when no other is left. Acknowledged
            /// records that it lacks are lost. For all topics it can be enabled only at run time.
            unclean_leader_election_enable: bool =
                "unclean.leader.election.enable", Bool, "false", default in "unclean.leader.election.enable";
        }
        "Replication" {
            /// The replicas that a record waits for before it is acknowledged under acks=all, and
            /// visible. `isr` waits for all in-sync replicas. `majority` waits for a majority of
            /// the replicas and for `min.insync.replicas` of them, or for the whole ISR if that is
            /// smaller.
            commit_quorum: CommitQuorum =
                "commit.quorum", OneOf(CommitQuorum::WORDS), "isr", default in "commit.quorum";
        }
        "Schemas" {
            /// Rejects a batch with INVALID_RECORD unless each key is null or has the id of a schema in the subject
            /// `TOPIC-key` of the built-in registry.
            validates_keys: bool = "confluent.key.schema.validation", Bool, "false";
            /// The same for values and the subject `TOPIC-value`.
            validates_values: bool = "confluent.value.schema.validation", Bool, "false";
        }
        "Tiered storage" {
            /// Uploads the topic's records to the object store of `remote.storage.url`. `retention.ms` and
            /// `retention.bytes` then apply to the whole log, and `local.retention.ms` and
            /// `local.retention.bytes` to the brokers' disks. Not for compacted or internal topics.
            remote_storage_enable: bool = "remote.storage.enable", Bool, "false";
            /// Whether a topic that is not tiered is backed up to the object store, for a restore. `false` also
            /// deletes an existing backup. Below level 25 the default covers only compacted
            /// topics, and the repartition and subscription topics of Kafka Streams.
            // No `bool`: the metadata and older brokers also have the word `auto`.
            remote_storage_backup: String =
                "remote.storage.backup", Bool, "true", default in "log.remote.storage.backup";
            /// Uploaded segments are deleted from the brokers' disks when their latest record is older than
            /// this. -2 uses `retention.ms`, which is also the maximum; -1 disables the limit.
            local_retention_ms: i64 =
                "local.retention.ms", Long(-2, MAX), "-2", default in "log.local.retention.ms";
            /// The oldest uploaded segments are deleted from the brokers' disks when the partition is larger
            /// than this there. -2 uses `retention.bytes`, which is also the maximum; -1 disables the limit.
            local_retention_bytes: i64 =
                "local.retention.bytes", Long(-2, MAX), "-2", default in "log.local.retention.bytes";
            /// Delays the upload of records until they are this old, or `remote.copy.lag.bytes` is reached.
            /// 0 does not delay it; -1 uses the local retention time, which is also the maximum. A restore
            /// loses the records that are not uploaded.
            remote_copy_lag_ms: i64 =
                "remote.copy.lag.ms", Long(-1, MAX), "0", default in "log.remote.copy.lag.ms";
            /// Delays the upload of records until this many bytes follow them, or `remote.copy.lag.ms` is
            /// reached. 0 does not delay it; -1 uses the local retention size, which is also the maximum.
            remote_copy_lag_bytes: i64 =
                "remote.copy.lag.bytes", Long(-1, MAX), "-1", default in "log.remote.copy.lag.bytes";
            /// Stops uploads. Records in the store stay readable until retention deletes them.
            /// `local.retention.ms` and `local.retention.bytes` must be -2, or equal to the total retention.
            remote_log_copy_disable: bool = "remote.log.copy.disable", Bool, "false";
            /// Allows `remote.storage.enable` to be turned off, which deletes the topic's records from the
            /// store. Those that are no longer on the brokers' disks are lost.
            remote_log_delete_on_disable: bool = "remote.log.delete.on.disable", Bool, "false";
        }
    }
    others {
        "Throttling of followers that are not in sync" {
            /// Replicas that send no faster than `leader.replication.throttled.rate` while they
            /// lead.
            "leader.replication.throttled.replicas", Replicas, "";
            /// Replicas that their leaders send to no faster than
            /// `leader.replication.throttled.rate`.
            "follower.replication.throttled.replicas", Replicas, "";
        }
        "Placement of replicas" {
            /// Keeps automatic balancing and `millrace cluster rebalance` from changing the topic's replicas and
            /// preferred leaders. A replica is still replaced if its node is drained, or has been down for
            /// `broker.replacement.timeout.ms`.
            "replica.placement.fixed", Bool, "false";
        }
        "The topic of the schema registry" {
            /// Leaves the topic `_schemas` to the built-in schema registry, which sets this when it creates the topic.
            /// Clients can then neither write to the topic nor delete it. It is compacted, keeps its tombstones, is
            /// flushed, and has no unclean elections.
            "registry.managed", Bool, "false";
            /// The lowest id that the registry gives to a new schema. A failover and a restore raise it above the ids
            /// that they may have lost.
            "registry.id.min", Int(0, INT), "0";
        }
        "Subjects of schemas" {
            /// How the subject of the topic's keys is named. Only the topic's name is supported.
            "confluent.key.subject.name.strategy", OneOf(SUBJECT_STRATEGIES),
                "io.confluent.kafka.serializers.subject.TopicNameStrategy";
            /// The same for values.
            "confluent.value.subject.name.strategy", OneOf(SUBJECT_STRATEGIES),
                "io.confluent.kafka.serializers.subject.TopicNameStrategy";
        }
        "Accepted without effect" {
            /// Deleted files are renamed at once, and their space is freed in the background.
            "file.delete.delay.ms", Long(0, MAX), "60000";
            /// The offset index has an entry every 128 KiB.
            "index.interval.bytes", Int(0, INT), "4096";
            /// The journal is always preallocated.
            "preallocate", Bool, "false";
            /// The index of a segment grows with it.
            "segment.index.bytes", Int(4, INT), "10485760";
            /// `segment.ms` is applied without jitter.
            "segment.jitter.ms", Long(0, MAX), "0";
        }
    }
}
