//! Millrace as a library: the stable paths of the broker, its monitoring and its commands, which are
//! crates of their own. [`server`] runs a broker.

pub mod client;
pub mod server;

pub use millrace_broker::{
    address, compaction, config, coordinator, data_dir,
    data_dir::{identity, power_loss, registrations},
    error, hangups, host,
    host::{container, cpus, doctor, placement},
    kafka::listen,
    log_rate_limiter, logging, node, peers, random, replication, router, scrubber,
    server::first_user,
    shard, share, store,
};
pub use millrace_cli as cli;
pub use millrace_cli::{admin, command_line, exposure, offline, tune};
pub use millrace_monitoring as monitoring;

/// The Kafka protocol: connections, access rules, and one handler for each API.
pub mod kafka {
    pub use millrace_broker::kafka::*;
    pub use millrace_monitoring::browse;
}
