//! Blocking requests, one at a time on one thread: what Millrace's administrative commands use.
//!
//! [`connection`] is one connection, in the versions that both sides know, secured as its
//! [`Target`] says; [`terminal`] prints for people.
//!
//! Beside them, [`wire`] is for load generators, which own their sockets and pipeline requests.
//! [`key_search`] decides which partitions a search for a key reads.

pub mod connection;
pub mod error;
pub mod key_search;
pub mod terminal;
pub mod wire;

pub use connection::Connection;
pub use error::ClientError;
pub use terminal::tell;

pub use crate::security::Target;
