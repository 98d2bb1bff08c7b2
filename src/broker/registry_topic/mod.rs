//! The topic of the built-in schema registry, which is a crate above the broker's and has threads of its own.
//!
//! The registry of any node reads the topic and appends to it through [`client`], which calls the partition's
//! `leader`. An append succeeds only at the end that its sender has read, so the registries need no election.

pub mod client;
mod leader;
mod messages;
mod settings;

pub(crate) use self::{leader::serve_calls, settings::check_settings};
