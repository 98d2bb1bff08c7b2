//! Blocking requests, one at a time on one thread: what Millrace's administrative commands use.
//!
//! [`connection`] is one connection, in the versions that both sides know, secured as its
//! [`Target`] says; [`cluster`] finds the broker that a request is for. On these stand
//! [`offsets`], [`committed`] and [`transactions`].
//! [`attempts`] says how often something is tried; [`terminal`] prints for people.
//!
//! Beside them, [`wire`] is for load generators, which own their sockets and pipeline requests.

pub mod attempts;
pub mod cluster;
pub mod committed;
pub mod connection;
pub mod error;
pub mod offsets;
pub mod terminal;
pub mod transactions;
pub mod wire;

pub use cluster::Cluster;
pub use connection::Connection;
pub use error::ClientError;
pub use terminal::tell;

pub use crate::security::Target;
