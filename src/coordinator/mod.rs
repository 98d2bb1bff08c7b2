//! Drivers of the first shard: the node's member of the metadata quorum ([`quorum`],
//! [`quorum_link`], [`liveness`]), changes of the metadata ([`controller`]), broker registration
//! and fencing ([`brokers`], [`lease`]), nodes that join ([`join`], [`admission`]), consumer groups
//! ([`groups`]), and transfers of partitions between cores ([`core_transfer`], [`balance`]).
//! [`producer_ids`] hands out ids for idempotent producers, and [`node`] has the state of this
//! layer. Decisions are made in the `cluster` crate.

pub mod admission;
pub mod balance;
pub mod brokers;
pub mod controller;
pub mod core_transfer;
pub mod groups;
pub mod join;
pub mod lease;
pub mod liveness;
pub mod node;
pub mod producer_ids;
pub mod quorum;

/// Another path of [`quorum::QuorumLink`].
pub mod quorum_link {
    pub use super::quorum::QuorumLink;
}
