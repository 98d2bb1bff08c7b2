//! The Millrace broker: configuration, shards and the messages between them, one handler per Kafka
//! API.
//!
//! Layers, each of which knows only those before it: [`shard`] is what all know of the shard they
//! run on; [`replication`] appends to partitions, reads them and replicates them; [`compaction`]
//! cleans their logs; [`peers`] connects nodes; [`share`] hands out records to share groups;
//! [`coordinator`] runs groups, transactions and share state; [`node`] runs the metadata quorum and the
//! controller; [`scrubber`] finds and repairs damaged segments; [`kafka`] serves the protocol;
//! [`monitoring`] serves metrics; [`server`] starts and stops all of it.
//!
//! Below them, [`router`] carries work between shards, [`config`] is the one registry of settings,
//! [`host`] looks at the machine and [`data_dir`] at the data folder.
//!
//! [`cli`] has the other commands of the program. They reach a running cluster through [`client`].
//! They and the console get the schemas of records through `schema_registry`.

pub mod cli;
pub mod compaction;
pub mod config;
pub mod coordinator;
pub mod data_dir;
pub mod error;
pub mod hangups;
pub mod host;
pub mod kafka;
pub mod log_rate_limiter;
pub mod logging;
mod mirror;
pub mod monitoring;
pub mod node;
pub mod peers;
pub mod random;
mod remote;
pub mod replication;
pub mod router;
mod schema_registry;
pub mod scrubber;
pub mod server;
pub mod shard;
pub mod share;
pub mod store;
mod tiering;

#[cfg(test)]
pub use millrace_client::requests as client;
pub use millrace_net::address;

#[cfg(not(test))]
mod compat;
#[cfg(not(test))]
pub use compat::*;
