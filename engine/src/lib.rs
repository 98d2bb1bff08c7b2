//! The storage of one shard: record batches, journal, segments, caches, recovery, retention.
//!
//! All code runs on one thread and does its I/O through [`host::Host`], which the machine
//! ([`disk::linux`]) and a seeded simulation ([`disk::sim`]) implement. The crate knows nothing
//! of sockets, Kafka's requests or clusters; of Kafka it knows record batches alone
//! ([`kafka_batch`]).
//!
//! Reading order: [`layout`] and [`batch`] (formats on disk) → [`journal`] (how an append becomes
//! durable) → [`log`] (one partition) → [`shard`] (all partitions: appends, reads, write-back) →
//! [`recovery`].

mod archive;
pub mod arena;
pub mod batch;
pub mod cache;
pub mod checkpoint;
pub mod checksum;
mod config;
pub mod cow_vec;
mod damage;
pub mod delays;
pub mod disk;
pub mod error;
pub mod high_watermark_checkpoint;
pub mod host;
pub mod index;
pub mod index_cache;
pub mod journal;
pub mod kafka_batch;
pub mod late_writes;
pub mod latencies;
pub mod layout;
pub mod log;
mod lru;
pub mod paged;
pub mod record_walk;
pub mod recovery;
pub mod retention;
pub mod salvage;
pub mod segment;
pub mod shard;
pub mod slab;
pub mod stream;
pub mod sync;
pub mod types;

pub use error::{AppendError, BatchError, ReadError, StorageError};
pub use types::{LeaderEpoch, Offset, PartitionKey, PartitionMap, PartitionSet, ProducerEpoch, ProducerId, ShardId};
