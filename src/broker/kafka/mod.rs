//! The Kafka protocol. Each of these uses only those before it:
//!
//! 1. [`errors`] maps our errors to Kafka's codes.
//! 2. [`limits`] bounds the memory, connections and rates of clients.
//! 3. [`auth`] says who clients are and what they may do, and [`schemas`] which schemas there are.
//! 4. [`service`] is the state of a shard, and of each of its clients.
//! 5. [`common`] is what handlers share.
//! 6. [`access`] takes out of a request what its client may not do; [`fetch`] reads partitions,
//!    and [`share`] acquires and acknowledges their records for share groups.
//! 7. [`handlers`] has one file for each API.
//! 8. [`connection`] reads requests, calls handlers and keeps the order of responses.
//! 9. [`listen`] accepts connections over TCP, and [`local_sockets`] those within the host.
//! 10. [`linux_calls`] has what the console and the schema registry call.

pub mod access;
pub mod auth;
pub mod common;
pub mod connection;
pub mod core_ports;
pub mod errors;
pub mod fetch;
pub(crate) mod handlers;
pub mod limits;
pub mod linux_calls;
pub mod listen;
pub(crate) mod local_sockets;
pub mod schemas;
pub mod service;
pub mod share;
