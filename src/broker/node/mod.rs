//! A node as a member of its cluster. Decisions are made in the `cluster` crate.
//!
//! [`Node`] has one shard's layers, and `wiring.rs` lets the lower ones call the higher ones. The
//! rest runs on the first shard, where [`member`] starts it. [`quorum`] is the node's member of the
//! metadata quorum, and [`controller`] makes changes through it. `leader_requests.rs` has those that replicas
//! ask for. [`brokers`] keeps this broker registered (`registration.rs`) and fences others (`fencing.rs`).
//! [`lease`] bounds how long this node trusts its metadata, and [`liveness`] and
//! [`suspicion`] notice dead processes. [`join`] and [`admission`] bring nodes into a cluster,
//! [`core_transfer`], [`balance`] and `pins.rs` move partitions between cores, and [`producer_ids`]
//! hands out ids for producers. `slow_disk.rs` hands partitions over while the disk is slow, and
//! `clock.rs` stops a broker whose clock is wrong. `promises.rs` stands in for the lease while the quorum is away.
//! `upkeep.rs` chooses voters, and `rebalancing.rs` moves replicas between nodes. `handovers.rs` has leaders prepare
//! before they are replaced on purpose. `held_names.rs` frees the names of deleted topics.
//! `added_partitions.rs` gives groups their offsets in new partitions, and `positions.rs` tells where groups stand.
//! `rules.rs` checks changes against the rules for prefixes of topic names.
//!
//! What is generic over [`services`] also runs in `tests/simulation`.
//!
//! # Invariants
//!
//! - Shards get no metadata from before this start's registration, and none below the lowest feature level of this
//!   build. The metadata on a shard never goes back.
//! - A registration gives every partition that the broker leads a new leader epoch.
//! - A shard opens only partitions that have a replica on this node, and a core transfer moves only such a one.
//! - A change of the metadata returns only when the shards have installed it.
//! - The quorum's member goes on only when what it has stored is durable.
//! - A lease ends at most its length after the query that confirmed it. A broker that is resigning takes none.

mod added_partitions;
pub mod admission;
pub mod balance;
pub(crate) mod brokers;
pub(crate) mod clock;
pub(crate) mod condition;
mod confirmations;
pub mod controller;
pub mod core_transfer;
mod fencing;
mod handovers;
pub mod held_names;
pub mod join;
mod leader_requests;
pub mod lease;
mod linux;
pub(crate) mod liveness;
mod load;
pub mod member;
mod migration;
mod pins;
mod positions;
pub(crate) mod producer_ids;
mod promises;
pub mod quorum;
mod rebalancing;
pub mod registration;
pub(crate) mod rules;
pub mod services;
pub(crate) mod slow_disk;
mod state;
pub mod suspicion;
pub(crate) mod upkeep;
pub mod usage;
mod wiring;

pub use self::state::{Coordinator, Node};
