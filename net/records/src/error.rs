//! Why a batch is refused.

use thiserror::Error;

/// A record batch is malformed.
#[derive(Debug, Error, PartialEq, Eq, Clone)]
pub enum BatchError {
    /// It is shorter than a batch header, or than it states.
    #[error("record batch truncated: {have} bytes of {need}")]
    Truncated {
        /// Bytes present.
        have: usize,
        /// Bytes needed.
        need: usize,
    },
    /// Message format v0 or v1, which Kafka 4 refuses, too.
    #[error("record batch has magic {magic}, only 2 is supported")]
    UnsupportedMagic {
        /// The magic byte.
        magic: i8,
    },
    /// Its CRC-32C differs from the one that it states.
    #[error("record batch CRC is {stated:#010x}, its bytes give {actual:#010x}")]
    Crc {
        /// The CRC in the header.
        stated: u32,
        /// The CRC of the bytes.
        actual: u32,
    },
    /// Counts, deltas or attributes contradict each other.
    #[error("invalid record batch: {reason}")]
    Invalid {
        /// The rule that is broken.
        reason: &'static str,
    },
    /// Its records do not decompress, or to more than the limit.
    #[error("records do not decompress: {reason}")]
    Decompress {
        /// The codec's error.
        reason: String,
    },
}

pub(crate) fn invalid(reason: &'static str) -> BatchError {
    BatchError::Invalid { reason }
}
