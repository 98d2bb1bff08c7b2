//! Background work on the records that a shard has stored.
//!
//! - [`retention`] deletes old segments, and the [`cleaner`] compacts them.
//! - [`verify`] finds damaged segments, and [`repair`] fills their holes from other replicas.
//! - The cleaner and repair both [`rewrite`] segments, and [`swap`] the new files in.
//! - [`replica_removal`] takes a partition off the node, and [`core_transfer`] moves one to another
//!   shard.
//! - [`erasure`] takes old records out of the journals.

mod cleaner;
mod core_transfer;
mod erasure;
mod repair;
mod replica_removal;
mod retention;
mod rewrite;
mod swap;
mod verify;
