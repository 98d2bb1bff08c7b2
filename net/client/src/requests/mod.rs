//! Blocking requests, one at a time on one thread: what Millrace's administrative commands use.
//!
//! [`connection`] is one connection, in the versions that both sides know, secured as [`security`]
//! says; [`cluster`] finds the broker that a request is for. On these stand [`offsets`],
//! [`committed`] and [`transactions`].
//! [`records`] does no I/O; [`attempts`] says how often something is tried; [`terminal`] prints for
//! people.
//!
//! Beside them, [`wire`] is for load generators, which own their sockets and pipeline requests.

pub mod attempts;
pub mod cluster;
pub mod committed;
pub mod connection;
pub mod error;
pub mod offsets;
pub mod records;
pub mod terminal;
pub mod transactions;
pub mod wire;

pub use cluster::Cluster;
pub use connection::Connection;
pub use error::ClientError;
pub use terminal::tell;

// The broker's crate exports this module as `millrace::client`, with these paths in it.
pub use crate::{
    assignors, isolation, partitioner, security,
    security::{Security, Target},
};
