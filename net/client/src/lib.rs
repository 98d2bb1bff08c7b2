//! A blocking Kafka client for Millrace's commands and benchmarks. It works with any broker that
//! speaks the protocol, and knows no engine and no settings of brokers.
//!
//! [`connection`] is one connection, in the versions that both sides know, secured as [`security`]
//! says; [`cluster`] finds the broker that a request is for. On these stand [`offsets`],
//! [`committed`], [`transactions`], [`producer`], [`consumer`] and [`member`], which joins a group.
//! [`records`], [`isolation`], [`partitioner`] and [`assignors`] do no I/O; [`attempts`] says how often
//! something is tried; [`terminal`] prints for people.
//!
//! Beside them, [`wire`] is for load generators, which own their sockets and pipeline requests.

pub mod assignors;
pub mod attempts;
pub mod cluster;
pub mod committed;
pub mod connection;
pub mod consumer;
pub mod error;
pub mod isolation;
pub mod member;
pub mod offsets;
pub mod partitioner;
pub mod producer;
pub mod records;
pub mod security;
pub mod terminal;
pub mod transactions;
pub mod wire;

pub use cluster::Cluster;
pub use connection::Connection;
pub use error::ClientError;
pub use security::{Security, Target};
pub use terminal::tell;
