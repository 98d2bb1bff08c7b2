//! Background work on the records that a shard has stored.
//!
//! - [`retention`] deletes old segments, and the [`cleaner`] compacts them.
//! - [`verify`] finds damaged segments.
//! - [`replica_removal`] takes a partition off the node, and [`core_transfer`] moves one to another
//!   shard.

mod cleaner;
mod core_transfer;
mod replica_removal;
mod retention;
mod verify;
