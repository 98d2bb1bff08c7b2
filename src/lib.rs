//! The Millrace broker: configuration, shards and the messages between them, one handler per Kafka
//! API.
//!
//! Layers, each of which knows only those before it: [`shard`] is what all know of the shard they
//! run on; [`replication`] appends to partitions, reads them and replicates them; [`peers`]
//! connects nodes; [`coordinator`] runs the metadata quorum, the controller and consumer groups;
//! [`kafka`] serves the protocol; [`monitoring`] serves metrics; [`server`] starts and stops all of
//! it.
//!
//! Beside them, [`router`] carries work between shards; [`config`] is the one registry of settings;
//! [`doctor`] and [`tune`] look at the host, and [`exposure`] at what is open to whom; [`offline`] reads the records of a stopped broker;
//! [`first_user`] lets somebody log in to a new cluster.
//!
//! [`command_line`] has the commands that are clients of a running cluster, through [`client`].

pub mod admin;
pub mod command_line;
pub mod config;
pub mod container;
pub mod coordinator;
pub mod cpus;
pub mod doctor;
pub mod error;
pub mod exposure;
pub mod first_user;
pub mod hangups;
pub mod identity;
pub mod kafka;
mod leftovers;
pub mod log_rate_limiter;
pub mod logging;
pub mod monitoring;
pub mod offline;
pub mod peers;
pub mod placement;
pub mod power_loss;
pub mod random;
pub mod registrations;
pub mod replication;
pub mod router;
pub mod server;
pub mod shard;
pub mod tune;

pub use millrace_client as client;
pub use millrace_net::address;

#[cfg(not(test))]
mod compat;
#[cfg(not(test))]
pub use compat::*;
