//! The errors of the engine. Callers match on variants, never on texts.

use std::{
    io,
    path::{Path, PathBuf},
};

pub use millrace_records::BatchError;
use thiserror::Error;

use crate::types::{Offset, PartitionKey, ProducerEpoch, ProducerId};

/// Linux's numbers (errno(3)) for blocks that a disk cannot read: EIO, and for direct reads ENODATA and
/// EILSEQ.
const UNREADABLE: [i32; 3] = [5, 61, 84];

/// Whether the disk cannot read a block any more.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| UNREADABLE.contains(&code))
}

/// The disk failed, or what it holds cannot be trusted.
#[derive(Debug, Error)]
pub enum StorageError {
    /// The operating system refused an operation.
    #[error("{operation} {path}: {source}", path = path.display())]
    Io {
        /// What was tried, as a verb.
        operation: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Bytes that were durable are damaged.
    #[error("{path} is corrupt at byte {position}: {reason}", path = path.display())]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// First damaged byte.
        position: u64,
        /// The check that failed.
        reason: String,
    },
    /// A file is missing that every such folder has.
    #[error("{path} is missing or not complete: {reason}", path = path.display())]
    Missing {
        /// The file or folder.
        path: PathBuf,
        /// What it held, and what to do.
        reason: String,
    },
    /// A file of a format that this build cannot read.
    #[error("{path}: {reason}", path = path.display())]
    Incompatible {
        /// The refused file.
        path: PathBuf,
        /// Magic, version or feature bits that differ, by name.
        reason: String,
    },
    /// The partition is held for a core transfer, or an earlier replica of it is still being
    /// purged. Both end by themselves.
    #[error("the partition is being moved to another core, or is not ready yet")]
    InTransfer,
    /// The partition was deleted, or released to another shard.
    #[error("the partition is not on this shard any more")]
    Removed,
    /// The records that were waited for are not in the log any more: another leader's log lacks
    /// them.
    #[error("the records were truncated, because another leader does not have them")]
    Truncated,
    /// An earlier write or flush failed, or the log is damaged: it takes no appends until the
    /// process is restarted.
    #[error("the log was taken offline by an earlier failure: {cause}")]
    Offline {
        /// What failed, with its error.
        cause: String,
    },
}

impl StorageError {
    /// For `map_err`: makes an [`Io`](Self::Io) error.
    pub(crate) fn io<'a>(operation: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Self + use<'a> {
        move |source| Self::Io {
            operation,
            path: path.to_owned(),
            source,
        }
    }

    /// Whether the cause is a lack of memory or file descriptors, or an interruption: the file may
    /// be sound.
    #[must_use]
    pub(crate) fn is_shortage(&self) -> bool {
        use io::ErrorKind::{Interrupted, OutOfMemory, WouldBlock};
        match self {
            Self::Io { source, .. } => {
                matches!(source.kind(), Interrupted | OutOfMemory | WouldBlock) || is_out_of_files(source)
            }
            _ => false,
        }
    }

    /// Whether the disk cannot read a block.
    #[must_use]
    pub(crate) fn is_unreadable(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_unreadable(source))
    }

    /// Whether a file could not be opened for lack of file descriptors or memory: to be tried
    /// again.
    #[must_use]
    pub(crate) fn is_not_opened(&self) -> bool {
        match self {
            Self::Io { operation, source, .. } => {
                is_out_of_files(source) || matches!(*operation, "open" | "create") && self.is_shortage()
            }
            _ => false,
        }
    }

    /// Whether the disk or a quota is full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            }
            Self::Corrupt { .. }
            | Self::Missing { .. }
            | Self::Incompatible { .. }
            | Self::InTransfer
            | Self::Removed
            | Self::Truncated
            | Self::Offline { .. } => false,
        }
    }
}

/// Whether the process or the system has no file descriptors left: ENFILE and EMFILE of Linux, which
/// have no `ErrorKind`. Only an open fails with them.
fn is_out_of_files(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(23 | 24))
}

/// A batch was not appended.
#[derive(Debug, Error)]
pub enum AppendError {
    /// The shard does not hold this partition.
    #[error("partition {0} is not here")]
    UnknownPartition(PartitionKey),
    /// The disk failed, or the log takes no appends now.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Too little of the disk is free. Appends are accepted again when there is more.
    #[error("the disk is full: {reason}")]
    DiskFull {
        /// Free bytes needed, and the folder.
        reason: String,
    },
    /// The batch is malformed.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A sequence number leaves a gap (KIP-98).
    #[error("producer {producer_id} sent sequence {got} where {expected} was due")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// Sequence number that follows the last batch.
        expected: i32,
        /// First sequence of the batch.
        got: i32,
    },
    /// The producer has written under a later epoch.
    #[error("producer {producer_id} epoch {got} is fenced by {current}")]
    ProducerFenced {
        /// The producer.
        producer_id: ProducerId,
        /// Latest epoch seen.
        current: ProducerEpoch,
        /// Epoch of the batch.
        got: ProducerEpoch,
    },
    /// The batch is not transactional, or has another epoch, while its producer has a transaction open.
    #[error(
        "producer {producer_id} has a transaction of epoch {epoch} open since offset {first_offset}, and this batch \
         is not part of it: commit or abort the transaction first"
    )]
    TransactionOpen {
        /// The producer.
        producer_id: ProducerId,
        /// Epoch of the open transaction.
        epoch: ProducerEpoch,
        /// Its first offset.
        first_offset: Offset,
    },
    /// The batch would open one transaction too many.
    #[error("this {scope} has reached its limit of {max} open transactions: try again when some have ended")]
    TooManyTransactions {
        /// The limit.
        max: usize,
        /// What it is the limit of: "partition" or "core".
        scope: &'static str,
    },
    /// The batch's producer is new, and all that could be forgotten for it may still retry a batch.
    #[error(
        "this {scope} has too many idempotent producers that have written in the last minutes: try again later, reuse \
         producers, or give the broker more memory and the topic more partitions"
    )]
    TooManyProducers {
        /// What has reached its limit: "partition" or "core".
        scope: &'static str,
    },
    /// A later coordinator has written a marker for this producer.
    #[error("the marker of producer {producer_id} has coordinator epoch {got}, which is fenced by {current}")]
    CoordinatorFenced {
        /// The producer.
        producer_id: ProducerId,
        /// Coordinator epoch of its last marker.
        current: i32,
        /// Coordinator epoch of this marker.
        got: i32,
    },
}

/// Records could not be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The shard does not hold this partition.
    #[error("partition {0} is not here")]
    UnknownPartition(PartitionKey),
    /// Below the log start offset or above the log end offset.
    #[error("offset {offset} is outside [{log_start}, {log_end}]")]
    OffsetOutOfRange {
        /// The offset asked for.
        offset: Offset,
        /// Log start offset.
        log_start: Offset,
        /// Log end offset.
        log_end: Offset,
    },
    /// The disk failed, or the records are damaged.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A look-up by timestamp could not decode a stored batch.
    #[error(transparent)]
    Batch(#[from] BatchError),
}
