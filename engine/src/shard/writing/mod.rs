//! Changes at the end of a log, and their way to the disk.
//!
//! 1. [`Shard::admit`](super::Shard::admit) waits for room in the queue.
//! 2. [`append`] assigns offsets and segment positions, and queues the batch for the journal. Its
//!    [`route`] may lead to [`segment_writes`] at the same time.
//! 3. [`commit`] writes and flushes the journal's next group, and wakes the tasks that wait for it.
//!    With [`staging`], a batch is acknowledged before this step.
//! 4. [`write_back`] copies batches from memory to segments, which frees the journal's files.
//!
//! [`transactions`] appends markers, and [`replica`] has a follower's appends and truncations.
//! [`mirrored`] appends the batches of another cluster.

pub(super) mod append;
mod commit;
mod groups;
pub(super) mod mirrored;
mod producer_handover;
mod replica;
mod route;
mod segment_writes;
mod staging;
mod transactions;
mod write_back;
