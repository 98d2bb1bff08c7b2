//! The state of one partition's log, without files.
//!
//! [`state`] assigns offsets and segment positions, [`epoch_cache`] has the first offset of each
//! leader epoch, [`producer_state`] the last batches of idempotent producers, [`transactions`] the
//! open ones and the last stable offset, [`cleaning`] what compaction has done.

pub(crate) mod cleaning;
mod clock_steps;
pub mod epoch_cache;
mod producer_owners;
pub(crate) mod producer_state;
pub mod retention;
mod segment_meta;
pub mod state;
pub mod transactions;

pub use cleaning::Cleaning;
pub use clock_steps::{ClockSteps, SharedClockSteps};
pub use epoch_cache::EpochCache;
pub use producer_owners::tagged_producer_id;
pub use producer_state::{IN_FLIGHT, ProducerEntry, ProducerStates, SequenceCheck, User};
pub use segment_meta::SegmentMeta;
pub use state::{LogConfig, LogState, Truncation};
pub use transactions::{ABORTS_PER_SEGMENT, Aborted, OPEN_TRANSACTIONS_MAX, OpenTransaction, Transactions};
