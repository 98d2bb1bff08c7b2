//! The transaction coordinator, without I/O: KIP-98, 360, 588, 664 and both protocol versions of
//! KIP-890.
//!
//! `state.rs` has the state of one transactional id, and `transitions.rs` the changes that requests
//! make to it. The [`Coordinator`] holds the ids of one partition of `__transaction_state`, whose
//! format is in [`records`]. `totals.rs` counts ids and their memory, `coordinator/eviction.rs`
//! makes room for new ones, and `filter.rs` selects ids for a list. [`calls`] has the calls between
//! coordinators and partition leaders.

pub mod calls;
mod coordinator;
mod error;
mod filter;
pub mod records;
mod state;
mod totals;
mod transitions;

pub use self::{
    coordinator::{Coordinator, TransactionStep},
    error::TransactionError,
    filter::{Filter, IdPattern, PatternError},
    state::{Partitions, Producer, Transaction, TransactionState},
    totals::Totals,
    transitions::{PARTITIONS_MAX, TransactionConfig, TransactionRequest},
};
