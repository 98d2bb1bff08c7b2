//! The blocking client of 0.1. New programs use the `millrace-client` crate.

pub mod consumer;
pub mod member;
pub mod producer;

pub use millrace_client::requests::*;
