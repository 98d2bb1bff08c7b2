//! The storage of one shard: record batches, journal, segments, caches, recovery, retention.
//!
//! All code runs on one thread and does its I/O through [`host::Host`], which the machine
//! ([`disk::linux`]) and a seeded simulation ([`disk::sim`]) implement. The crate knows nothing
//! of sockets, Kafka's requests or clusters; of Kafka it knows record batches alone
//! ([`kafka_batch`]).
//!
//! Reading order: [`mod@format`] (formats on disk) → [`journal`] (how an append becomes durable) →
//! [`log`] (one partition) → [`segment`] (its files) → [`shard`] (all partitions: appends, reads,
//! write-back) → [`recovery`] → [`compaction`] → [`scrub`] → [`memory_journal`].

pub mod collections;
pub mod compaction;
mod config;
pub mod delays;
pub mod device;
pub mod disk;
pub mod error;
pub mod format;
pub mod host;
pub mod journal;
pub mod kafka_batch;
pub mod late_writes;
pub mod latencies;
pub mod log;
pub mod memory_journal;
pub mod pacer;
pub mod pool;
pub mod recovery;
pub mod scrub;
pub mod segment;
pub mod shard;
pub mod stream;
pub mod sync;
pub mod types;
pub mod watch;

pub use error::{AppendError, BatchError, ReadError, StorageError};
pub use millrace_records::{checksum, record_walk};
pub use types::{LeaderEpoch, Offset, PartitionKey, PartitionMap, PartitionSet, ProducerEpoch, ProducerId, ShardId};
