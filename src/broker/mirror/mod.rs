//! Mirrors: read-only copies of another cluster's topics, with the same offsets.
//!
//! Each folder uses only those before it:
//! - [`model`] says what a mirror is: its stored state, its commands and its errors.
//! - [`client`] has the client of a mirror's source.
//! - [`history`] has the checks that a copy and its source have the same history.
//! - [`shared`] has the state and the calls that tasks and commands share.
//! - [`records`] has the copying and verifying of records, on the leaders of their partitions.
//! - [`metadata`] has the copying of ACLs, topics, group offsets and rkyv descriptions.
//! - [`admin`] has the commands that manage mirrors.
//!
//! [`service`] starts the tasks and serves the calls of other nodes.
//!
//! Invariants:
//! - A copy holds one history of its source. Nothing that happens at the source truncates it.
//! - A topic that has moved in one of the [`stages`](model::stages) is in no mirror, so nothing of
//!   the source reaches it.
//! - Every change of the metadata names the state of the mirror that it was decided in, and fails in
//!   any other. So a command or a former steward that is late changes nothing.
//! - A command keeps no state of its own, and can be repeated on any node after any of its steps.

mod admin;
mod client;
mod history;
mod metadata;
mod model;
mod records;
mod service;
mod shared;

pub use self::{admin::status::Stats, model::api, shared::state::Mirrors};
pub(crate) use self::{service::start, shared::state::AccessControl};
