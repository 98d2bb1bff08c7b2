//! The Millrace broker: shards and the messages between them, and one handler per Kafka API.
//!
//! Layers, each of which knows only those before it: [`shard`] is what all know of the shard they
//! run on; [`replication`] keeps replicas in step; [`partitions`] appends to them and reads them;
//! [`compaction`] cleans their logs; [`peers`] connects nodes; [`share`] hands out records to share
//! groups; [`coordinator`] runs groups, transactions and share state; [`node`] runs the metadata
//! quorum and the controller; [`registry_topic`] is the log of the schema registry; [`scrubber`]
//! finds and repairs damaged segments; [`tiering`] writes to the object store, and its `store` and
//! `reads` are lower layers; [`mirror`] copies other clusters; [`kafka`] serves the protocol;
//! [`server`] starts and stops all of it.
//!
//! Below them, [`router`] carries work between shards, [`host`] looks at the machine and [`data_dir`]
//! at the data folder. [`commands`] is how administrative commands travel. The settings are in
//! [`millrace_settings`].
//!
//! The commands and the console get the schemas of records through [`schema_registry`].

pub mod commands;
pub mod compaction;
pub mod coordinator;
pub mod data_dir;
pub mod error;
pub mod hangups;
pub mod host;
pub mod kafka;
pub mod log_rate_limiter;
mod log_targets;
pub mod logging;
pub mod mirror;
pub mod node;
pub mod partitions;
pub mod peers;
pub mod registry_topic;
pub mod replication;
pub mod router;
pub mod schema_registry;
mod scrubber;
pub mod server;
pub mod shard;
pub mod share;
pub mod tiering;
