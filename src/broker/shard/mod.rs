//! What every layer of the broker knows of the shard it runs on: its [`context`] (storage, clock,
//! settings, stop), its [`view`] of the metadata, how a new view is [`install`]ed, and the
//! [`topics`] that the broker itself uses.
//!
//! The layers above are `replication`, `peers`, `coordinator`, `kafka` and the server, each of
//! which knows only those before it. Each has a struct with its state on a shard that derefs to the
//! one below, so that functions of a lower layer take it as it is. Where a lower layer needs a
//! higher one, it defines a trait that the higher one implements.

pub(crate) mod batch_pair;
pub mod cleaner_stats;
pub mod context;
pub(crate) mod decompression;
pub mod disk_health;
pub mod durability;
pub mod install;
mod lease;
pub mod levels;
pub mod pools;
mod pressure;
pub(crate) mod produce_gate;
pub(crate) mod recovered;
mod reserved;
pub mod scrubber_stats;
pub mod set_aside;
pub mod settings;
pub mod topics;
pub mod view;
