//! The blocking requests that need more than one [connection](millrace_client::requests::Connection).
//!
//! [`cluster`] finds the broker that a request is for. On it stand [`offsets`], [`committed`] and
//! [`transactions`]. [`attempts`] says how often something is tried.

pub mod attempts;
pub mod cluster;
pub mod committed;
pub mod offsets;
pub mod rights;
pub mod transactions;

pub use cluster::Cluster;
