//! What several nodes (or one, as a quorum of one) agree on: metadata, groups and transactions.
//!
//! Everything here is sans-IO: inputs, time and randomness come in, outputs go out. [`metadata`]
//! holds the facts and their immutable image, [`controller`] turns `(image, request)` into
//! `(records, response)`, [`group`] and [`transaction`] are the coordinators, [`access`] says who
//! clients are and what they may do, [`cores`] says which core of a node has what, [`lease`] how
//! long a node may trust its metadata, [`distance`] when it needs longer leases, [`health`] when a
//! broker is fenced and what is wrong with a partition, [`clocks`] whether a node's clock is right,
//! [`lag`] how far a group is behind. The drivers are the node's.
//!
//! A module's head lists the invariants that it keeps. A panic ends the broker, so an assertion
//! checks only our own logic: no client, peer or stored record can make it fail.

pub mod access;
pub mod clocks;
pub mod controller;
pub mod cores;
pub mod distance;
pub mod group;
pub mod health;
pub mod lag;
pub mod lease;
pub mod metadata;
pub mod peer;
pub mod planner;
pub mod position;
pub mod promises;
pub mod raft;
mod record_fields;
pub mod replica;
pub mod share;
pub mod sight;
pub mod survival;
pub mod transaction;

/// Whether a collection with this many items is checked as a whole after a change. Debug builds
/// check small ones only, so that a change to a large one keeps its cost.
const fn is_fully_checked(item_count: usize) -> bool {
    cfg!(debug_assertions) && item_count <= 256
}
