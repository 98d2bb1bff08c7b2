//! The share coordinator, without I/O: the durable state of share partitions (KIP-932, KIP-1226).
//!
//! The [`Coordinator`] holds the states of one partition of `__share_group_state`, whose format is
//! in [`records`]. `key.rs` says which partition has a state, `batches.rs` merges the delivery
//! states of offsets, and [`calls`] and `large_calls.rs` have the requests of other shards.

mod batches;
pub mod calls;
mod coordinator;
mod error;
mod key;
pub mod large_calls;
pub mod records;

pub(super) use self::batches::{DETAILED_MAX, LARGE_BATCHES_MAX};
pub use self::{
    batches::{BATCHES_MAX, DeliveryState, StateBatch},
    calls::{StoredState, Summary, Update},
    coordinator::{Coordinator, OperationStep},
    error::StateError,
    key::{InvalidKey, ShareKey},
};
