//! Drivers of the first shard. Decisions are made in the `cluster` crate.
//!
//! [`quorum`] is the node's member of the metadata quorum, and [`controller`] makes changes through
//! it. [`brokers`] registers and fences brokers, [`lease`] bounds how long this node trusts its
//! metadata, and [`liveness`] and [`suspicion`] notice dead processes. [`runtime`] runs coordinators
//! on internal topics: that of [`groups`], and on every shard those of [`transactions`] and
//! [`share`]. [`join`] and [`admission`] bring nodes into a cluster, [`core_transfer`] and [`balance`]
//! move partitions between cores, and [`producer_ids`] hands out ids for producers.
//!
//! [`node`] has the state of this layer and [`member`] starts its tasks. What is generic over
//! [`services`] also runs in `tests/simulation`.

pub mod admission;
pub mod balance;
pub mod brokers;
pub mod controller;
pub mod core_transfer;
pub mod groups;
pub mod join;
pub mod lease;
mod linux;
pub mod liveness;
pub mod member;
pub mod node;
pub mod producer_ids;
pub mod quorum;
pub mod runtime;
pub mod services;
pub mod share;
pub mod suspicion;
pub mod transactions;

/// Another path of [`quorum::QuorumLink`].
pub mod quorum_link {
    pub use super::quorum::QuorumLink;
}
