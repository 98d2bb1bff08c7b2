//! Kafka's record batch ([`millrace_records`]), with the engine's type for offsets.

pub use millrace_records::{
    Marker, Outcome,
    kafka_batch::*,
    rewrite, stored,
    writer::{BatchWriter, NewRecord, build, build_transactional},
};

use crate::{error::BatchError, types::Offset};

/// The base offset that a batch states.
///
/// # Errors
/// [`BatchError::Truncated`].
#[inline]
pub fn base_offset(batch: &[u8]) -> Result<Offset, BatchError> {
    millrace_records::kafka_batch::base_offset(batch).map(Offset)
}
