//! The state and the calls that tasks and commands share.
//!
//! [`state`] is what a shard has of all mirrors. The state of partitions comes from [`reports`],
//! which are [`calls`] to the leaders, and what a copy never got from [`missing`].

pub(super) mod calls;
pub(super) mod missing;
pub(super) mod reports;
pub(super) mod state;
