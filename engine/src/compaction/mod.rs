//! The decisions of log compaction, without I/O. [`Shard::clean`](crate::shard::Shard::clean) drives
//! them.
//!
//! A *pass* has two phases. It reads the dirty part of the log into a `key_map`, which holds the last
//! offset of each key. Then it takes all batches from the log start on through the `filter`, and
//! `output` lays out what stays as new segments. `plan` says which segments a pass takes, and when
//! one is due.
//!
//! Offsets stay contiguous: each run of removed batches leaves a *gap*, a header without a payload.
//! So a hole in a segment still means that records were lost.

pub(crate) mod filter;
mod key_map;
mod open_batch;
pub(crate) mod output;
pub(crate) mod plan;

use std::{future, pin::Pin, sync::Arc};

use bytes::Bytes;
use thiserror::Error;

pub use self::plan::Need;
use crate::{
    error::{BatchError, StorageError},
    types::Offset,
};

/// Kafka's compression codecs, by their numbers; never asked for 0. They run on helper threads. A
/// batch for which a call fails stays as it is, and so do all later tombstones.
pub trait Codecs: Send + Sync {
    /// Waits for the memory to work on these compressed batches, one after the other. Each is a codec and its
    /// records.
    fn reserve(&self, _batches: &[(i16, &[u8])]) -> Reserving {
        Box::pin(future::ready(Box::new(()) as Box<dyn Send>))
    }

    /// Gives `take` the records of a compressed batch, in pieces of any size.
    ///
    /// # Errors
    /// They are malformed, or larger than the implementation's limit. The first error of `take`.
    fn decompress(&self, codec: i16, packed: &[u8], take: &mut TakePiece<'_>) -> Result<(), BatchError>;

    /// Compresses records.
    ///
    /// # Errors
    /// The codec is unknown, or fails.
    fn compress(&self, codec: i16, plain: &[u8]) -> Result<Bytes, BatchError>;

    /// Begins to compress exactly `plain_bytes` of records, which are too many to hold at once.
    ///
    /// # Errors
    /// The codec is unknown, or fails.
    fn packer(&self, codec: i16, plain_bytes: usize) -> Result<Box<dyn Packer>, BatchError>;
}

/// Resolves to a value that holds memory until it is dropped.
pub type Reserving = Pin<Box<dyn Future<Output = Box<dyn Send>>>>;

/// Receives the next decompressed bytes of a batch.
pub type TakePiece<'a> = dyn FnMut(&[u8]) -> Result<(), BatchError> + 'a;

/// Compresses one batch in pieces.
pub trait Packer {
    /// Takes the next bytes. Returns the length of what has come out so far.
    ///
    /// # Errors
    /// The codec fails.
    fn push(&mut self, plain: &[u8]) -> Result<usize, BatchError>;

    /// The compressed records.
    ///
    /// # Errors
    /// The codec fails.
    fn finish(self: Box<Self>) -> Result<Bytes, BatchError>;
}

/// A topic's settings for compaction.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CompactionConfig {
    /// `min.cleanable.dirty.ratio`: a pass is due when more than this share of the bytes is dirty.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: a segment with a younger record is not cleaned.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`: a segment that was begun so long ago is closed and cleaned.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`: how long a tombstone or marker stays after its first pass.
    pub delete_retention_ms: i64,
}

impl Default for CompactionConfig {
    fn default() -> Self {
        Self {
            min_dirty_ratio: 0.5,
            min_lag_ms: 0,
            max_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 3_600_000,
        }
    }
}

/// The settings and limits of one pass.
pub struct Pass<'a> {
    /// The topic's settings.
    pub config: CompactionConfig,
    /// Tombstones and markers are removed only below this offset, to which all replicas have
    /// cleaned.
    pub removable_below: Offset,
    /// Most bytes of the key map, at 24 for each key. With a full map the pass cleans less of the log.
    pub map_bytes: usize,
    /// Limit of reads and writes together; `u64::MAX` for none.
    pub bytes_per_second: u64,
    /// For compressed batches.
    pub codecs: Arc<dyn Codecs>,
    /// Called after each read and write, and before each swap. Returning false ends the pass.
    pub is_wanted: &'a dyn Fn() -> bool,
}

/// What a pass did.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct PassReport {
    /// [`Partition::cleaned_to`](crate::shard::Partition::cleaned_to) after the pass.
    pub cleaned_to: Offset,
    /// Bytes read, in both phases.
    pub read_bytes: u64,
    /// Bytes written to new segments.
    pub written_bytes: u64,
    /// Size of the segments that the pass cleaned.
    pub bytes_before: u64,
    /// Size of those segments after the pass.
    pub bytes_after: u64,
    /// Records removed, markers included.
    pub removed_records: u64,
    /// Records without a key that the pass found. They are kept.
    pub keyless_records: u64,
    /// Batches that the pass could not decompress or compress again. They are kept.
    pub unopened_batches: u64,
    /// Distinct keys in the map.
    pub keys: u64,
    /// The map had no room for all dirty records.
    pub is_map_full: bool,
}

/// A pass ended early. The segments that it had swapped by then stay cleaned.
#[derive(Debug, Error)]
pub enum CleanError {
    /// Not a failure: the next pass continues.
    #[error("the pass gave way to a core transfer, removal, truncation, repair, new settings or a stop")]
    Interrupted,
    /// There is no room for a cleaned segment beside the old one. Segments that fit were cleaned.
    #[error("the disk has no room for a cleaned segment beside the old one: free some space, or delete topics")]
    DiskFull,
    /// A file could not be read or written. The partition is offline only if its log is damaged.
    #[error(transparent)]
    Storage(StorageError),
}

impl From<StorageError> for CleanError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::InTransfer | StorageError::Removed | StorageError::Truncated => Self::Interrupted,
            error if error.is_disk_full() => Self::DiskFull,
            error => Self::Storage(error),
        }
    }
}
