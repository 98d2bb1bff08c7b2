//! The copying and verifying of records, on the leaders of their partitions.
//!
//! Each shard's [`fetcher`] fills the partitions that it leads, with a [`lane`] for each broker of
//! the source. A fetch has the size of a [`window`], and leaves [`quiet`] partitions to its session. Its
//! records are written in [`pieces`], after the [`proofs`] that they continue the copy, which may need a
//! [`witness`]. [`verify`] compares a copy's batches with the source's.

pub(super) mod fetcher;
mod lane;
mod pieces;
mod proofs;
mod quiet;
pub(super) mod verify;
mod window;
mod witness;
