//! The state of one partition's log, without files.
//!
//! [`state`] assigns offsets and segment positions, [`epoch_cache`] has the first offset of each
//! leader epoch, [`producer_state`] the last batches of idempotent producers.

pub mod epoch_cache;
pub mod producer_state;
pub mod retention;
pub mod state;

pub use epoch_cache::EpochCache;
pub use producer_state::{IN_FLIGHT, ProducerEntry, ProducerStates, SequenceCheck, User};
pub use state::{LogConfig, LogState, SegmentMeta, Truncation};
