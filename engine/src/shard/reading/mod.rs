//! Reads of a shard's partitions.
//!
//! [`read`] serves recent batches from memory, as copies or [`served`] pieces. For older batches,
//! [`indexes`] says where to begin, and [`segment_reads`] reads the file through the read cache or a
//! [`window`]. [`read_ahead`] fills the cache. [`transactions`] adds what `read_committed` needs, and
//! [`time_lookup`] finds records by timestamp. A [`segment_walk`] bypasses the caches and continues
//! behind damage.

mod indexes;
mod pieces;
pub(super) mod read;
mod read_ahead;
mod segment_reads;
pub(super) mod segment_walk;
pub(super) mod served;
pub(super) mod time_lookup;
mod transactions;
mod window;
