//! Finding and repairing damaged segments: the types and decisions, without I/O.
//!
//! [`Shard::verify`](crate::shard::Shard::verify) reads a segment from the disk and *marks* it if it is
//! damaged, as a reader does that meets damage. [`Shard::repair`](crate::shard::Shard::repair) rewrites
//! a marked segment: its sound batches from the old file, and those of each *hole* from another
//! replica. `patch` decides which of these may be used. The new file takes the old one's place as a
//! cleaned segment does, and only when it is whole, so a repair never removes a sound batch.

pub(crate) mod patch;
pub(crate) mod starts;

use std::{future::Future, ops::Range, path::PathBuf};

use thiserror::Error;

use self::patch::Hole;
use crate::{compaction::CleanError, error::StorageError, format::batch::Batch, types::Offset};

/// Most ranges of offsets that one mark lists. The last one then reaches to the end of the last hole.
pub(crate) const RANGES_MAX: usize = 16;

/// The mark of a damaged segment. It lasts until the segment is repaired or removed, or the broker
/// stops.
#[derive(Clone, Debug)]
pub struct DamagedSegment {
    /// Its first offset.
    pub base: Offset,
    /// The file, the byte and the check that failed first.
    pub reason: String,
    /// The offsets that cannot be read; `None` until the segment is verified. Empty if the damage is
    /// outside its batches.
    pub offsets: Option<Vec<Range<Offset>>>,
    /// The damage is only [suspected](crate::shard::Shard::suspect_damage): no read has confirmed
    /// it yet.
    pub is_suspected: bool,
    /// A read of the segment has failed.
    pub has_failed_reads: bool,
    /// The hole that the next repair requests from other replicas before it writes anything.
    pub(crate) lacking: Option<Hole>,
    /// The first offset of an earlier segment that must be repaired first, and the marker that needs it.
    pub(crate) awaited: Option<(Offset, Offset)>,
}

/// What the verification of a segment has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified {
    /// The offset after the last one that was verified.
    pub until: Offset,
    /// The segment is damaged, and has a mark now.
    pub is_damaged: bool,
    /// The segment's index file, if that was damaged and has been rewritten.
    pub rebuilt_index: Option<PathBuf>,
}

/// Batches of one replica for the repair of another.
#[derive(Clone, Default, Debug)]
pub struct SoundBatches {
    /// Consecutive batches and gaps, from the one that holds the first offset asked for.
    pub batches: Vec<Batch>,
    /// The replica's log has been cleaned, there or on the leader that it was copied from.
    pub is_compacted: bool,
}

/// The other replicas of a partition.
pub trait Replicas {
    /// The number of other replicas.
    fn count(&self) -> usize;

    /// Whether a replica is in the ISR. One outside it may have been compacted by records that this
    /// log never had.
    fn is_in_sync(&self, replica: usize) -> bool;

    /// The result of [`Shard::sound_batches`](crate::shard::Shard::sound_batches) on a replica,
    /// which is empty if the replica does not respond. The repair checks every batch.
    fn read(&self, replica: usize, offsets: Range<Offset>) -> impl Future<Output = SoundBatches>;
}

/// A verification or repair has ended early. The segment is as it was.
#[derive(Debug, Error)]
pub enum ScrubError {
    /// Not a failure: the log has changed meanwhile, or the work is not wanted any more.
    #[error("the log has changed meanwhile, or the broker is stopping")]
    Interrupted,
    /// A replica has the batch, but it does not fit this log. It may fit once both logs are
    /// compacted.
    #[error("the other replicas' copies of offset {offset} are compacted differently, or of another leader epoch")]
    NoFittingCopy {
        /// The first offset that is lacking.
        offset: Offset,
    },
    /// No replica that responds has the batch.
    #[error("no other replica that responds has a sound copy of offset {offset}")]
    NoSoundCopy {
        /// The first offset that is lacking.
        offset: Offset,
    },
    /// An abort marker is lost, and so are headers that may say where its transaction begins.
    #[error("the transaction that is aborted at offset {marker} may begin in an earlier segment, which is damaged")]
    UnknownStart {
        /// The marker's offset.
        marker: Offset,
    },
    /// Only a segment that no truncation will change is rewritten.
    #[error("the segment has records that are not committed yet")]
    Uncommitted,
    /// There is no room for a new segment beside the old one.
    #[error("the disk has no room for a second copy of the segment")]
    DiskFull,
    /// A file could not be written, or the partition is offline.
    #[error(transparent)]
    Storage(StorageError),
}

impl From<CleanError> for ScrubError {
    fn from(error: CleanError) -> Self {
        match error {
            CleanError::Interrupted => Self::Interrupted,
            CleanError::DiskFull => Self::DiskFull,
            CleanError::Storage(error) => Self::Storage(error),
        }
    }
}

impl From<StorageError> for ScrubError {
    fn from(error: StorageError) -> Self {
        CleanError::from(error).into()
    }
}
