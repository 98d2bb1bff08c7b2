//! What the budget knows of a request.

use std::time::Duration;

use uuid::Uuid;

/// A request costs its bytes and so many more. Common volumes allow about one request for every 40 KB of their cap.
pub(super) const REQUEST_COST: u64 = 32 << 10;

/// A kind of request. Each kind may fill the window by itself, so that none waits for another in the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// Journal writes of a pinned topic, which never wait.
    Urgent,
    /// Journal writes of the metadata and of quiet topics.
    Quiet,
    /// All other writes.
    Bulk,
    Read,
    /// Flushes of the whole file system, one at a time.
    Sync,
}

pub(super) const LANES: [Lane; 5] = [Lane::Urgent, Lane::Quiet, Lane::Bulk, Lane::Read, Lane::Sync];

/// The owner of a share of a lane, on all shards together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Flow {
    Topic(Uuid),
    Pinned,
    WriteBack,
    /// Write-back that is slower than appends. A full journal would stop all topics.
    LateWriteBack,
    /// Compaction, verification, and all else that has no share of its own.
    Other,
}

impl Flow {
    pub(super) fn shares(self) -> u64 {
        match self {
            Self::Topic(_) | Self::Other => 1,
            Self::WriteBack => 2,
            Self::Pinned | Self::LateWriteBack => 16,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DiskRequest {
    pub(super) lane: Lane,
    pub(super) flow: Flow,
    pub(super) bytes: u64,
}

impl DiskRequest {
    pub(super) fn cost(&self) -> u64 {
        self.bytes + REQUEST_COST
    }

    /// Whether this is a write for which no client waits.
    pub(super) fn is_background(&self) -> bool {
        self.lane == Lane::Bulk && matches!(self.flow, Flow::WriteBack | Flow::Other)
    }
}

/// A request that the disk has completed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) took: Duration,
    pub(super) bytes: u64,
    /// The request began on a nearly empty queue.
    pub(super) was_alone: bool,
    /// The time for which the shard has seen the request in flight. A pause of the shard does not count.
    pub(super) watched: Duration,
}

impl Sample {
    /// Time that is allowed for each byte (250 MB/s): a large request is slow without any queue.
    const BYTE_NS: u64 = 4;

    /// The latency without the time that the bytes take.
    pub(super) fn delay(self) -> Duration {
        self.took
            .saturating_sub(Duration::from_nanos(self.bytes * Self::BYTE_NS))
    }
}
