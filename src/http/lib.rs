//! The HTTP server of metrics, the console and the schema registry. Each [`Port`] runs it on the thread of its
//! [`Routes`], so that a scrape delays no lookup of a schema.
//!
//! [`server`] accepts connections within their [`PortLimits`]. The [`gate`] makes the TLS handshake, and checks each
//! request: its [`host_names`], and its [`logins`] against the users that the [`FirstShard`] knows.
//!
//! Invariant: routes get only requests that have passed the gate, on loopback as on any other address. Health checks
//! are the one exception, and get only a path.

mod first_shard;
mod gate;
mod host_names;
mod logins;
mod port;
mod refusal;
mod server;

pub use self::{
    first_shard::FirstShard,
    port::Port,
    refusal::GateRefusal,
    server::{PortLimits, Response, Routes, Sender, TRANSFER_TIME},
};
