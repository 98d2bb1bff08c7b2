//! Kafka's coordinators. [`runtime`] runs a state machine of the `cluster` crate on an internal
//! topic: that of [`groups`] on the first shard, and those of [`transactions`] and [`share`] on
//! every shard.

pub mod groups;
pub mod runtime;
pub mod share;
pub mod transactions;
