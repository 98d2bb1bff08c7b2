//! Reads of records.

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use millrace_cluster::metadata::NodeId;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ReadError,
    log::{Aborted, LogState},
    shard::Partition,
};

use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform},
};

/// Smallest part of a response for which records are read from disk, unless the client asked for
/// less.
const DISK_READ_MIN: usize = 64 << 10;

/// Which records a consumer may see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Those below the high watermark.
    Uncommitted,
    /// Those below the last stable offset. The consumer skips aborted transactions itself.
    Committed,
}

impl Isolation {
    /// The `isolation_level` of a request. An unknown level gets the stricter one.
    #[must_use]
    pub fn of_level(level: i8) -> Self {
        if level == 0 { Self::Uncommitted } else { Self::Committed }
    }

    /// The offset after the last record that may be seen.
    pub(crate) fn limit(self, log: &LogState) -> Offset {
        match self {
            Self::Uncommitted => log.high_watermark(),
            Self::Committed => log.last_stable_offset(),
        }
    }
}

/// A read of one partition.
#[derive(Clone, Debug)]
pub struct Read {
    /// The partition.
    pub key: PartitionKey,
    /// Leader epoch of the request's metadata.
    pub epoch: LeaderEpoch,
    /// The client may read from followers (Fetch 11 and above).
    pub followers: bool,
    /// Rack of the client, if replicas are selected by rack.
    pub rack: Option<Arc<str>>,
    /// First offset to read.
    pub offset: Offset,
    /// Most bytes.
    pub max_bytes: usize,
    /// Leader epoch of the last record that the client has, if it says so.
    pub last_fetched_epoch: LeaderEpoch,
}

/// What a partition has after the records that it returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum More {
    /// Nothing, or nothing to read here.
    None,
    /// More records, which the limit of the whole response left out.
    BesideOthers,
    /// More records, which the limit for this partition left out.
    BeyondItsOwn,
}

/// Result of a read.
#[derive(Debug)]
pub struct Given {
    /// Whole batches.
    pub bytes: Bytes,
    /// What follows these batches.
    pub more: More,
    /// High watermark.
    pub high_watermark: Offset,
    /// Last stable offset.
    pub last_stable: Offset,
    /// Under [`Isolation::Committed`], the aborted transactions that overlap these batches, by first
    /// offset.
    pub aborted: Vec<Aborted>,
    /// Log start offset.
    pub log_start: Offset,
    /// Replica that the client should read from instead (KIP-392).
    pub preferred: Option<NodeId>,
    /// Latest epoch of the client's log that the leader has, and its end offset, if the logs
    /// diverge (KIP-595).
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl Given {
    /// No records, and the offsets that a partition has now.
    fn nothing(partition: &Partition) -> Self {
        partition.with_state(|log| Self {
            bytes: Bytes::new(),
            more: More::None,
            high_watermark: log.high_watermark(),
            last_stable: log.last_stable_offset(),
            aborted: Vec::new(),
            log_start: log.log_start(),
            preferred: None,
            diverging: None,
        })
    }

    /// Bytes of memory that the batches and the aborted transactions take.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.bytes.len() + size_of_val(&self.aborted[..])
    }
}

/// Reads partitions of this shard in order, at most `room` bytes together. With `at_least_one` the
/// first batch is returned even if it is larger.
pub async fn read<P: Platform>(
    replication: &Rc<Replication<P>>,
    reads: &[Read],
    room: usize,
    at_least_one: bool,
) -> Vec<Result<Given, BrokerError>> {
    read_isolated(replication, reads, Isolation::Uncommitted, room, at_least_one).await
}

/// As [`read`], at an isolation level. Lists of aborted transactions use up `room`, too.
pub async fn read_isolated<P: Platform>(
    replication: &Rc<Replication<P>>,
    reads: &[Read],
    isolation: Isolation,
    mut room: usize,
    mut at_least_one: bool,
) -> Vec<Result<Given, BrokerError>> {
    let mut given = Vec::with_capacity(reads.len());
    for read in reads {
        let most = room.min(read.max_bytes);
        let result = read_one(replication, read, isolation, most, at_least_one).await;
        if let Ok(g) = &result {
            room = room.saturating_sub(g.memory());
            at_least_one &= g.bytes.is_empty();
        }
        given.push(result);
    }
    given
}

/// Reads one partition, at most `max_bytes` unless `at_least_one`.
pub(crate) async fn read_one<P: Platform>(
    replication: &Rc<Replication<P>>,
    read: &Read,
    isolation: Isolation,
    max_bytes: usize,
    at_least_one: bool,
) -> Result<Given, BrokerError> {
    let slot = replication.slot(&read.key).ok_or(BrokerError::NotLeader)?;
    let partition = Rc::clone(&slot.partition);
    slot.check_readable(read.epoch, read.followers)?;
    slot.check_not_deposed(replication)?;
    let leads = slot.check_leads(read.epoch).is_ok();
    if read.last_fetched_epoch > LeaderEpoch::NONE {
        let (epoch, end) = partition.with_state(|s| s.epochs.common_end(read.last_fetched_epoch, s.log_end()));
        if epoch < read.last_fetched_epoch || end < read.offset {
            // Only the leader can tell that the logs diverge: a follower may lack records that it
            // has not received yet.
            if !leads {
                return Err(BrokerError::NotReplicated);
            }
            return Ok(Given {
                diverging: Some((epoch, end)),
                ..Given::nothing(&partition)
            });
        }
    }
    // Only the leader says that a position does not exist: followers send the consumer back to it.
    if let Some(closer) = read
        .rack
        .as_deref()
        .and_then(|rack| slot.preferred_read_replica(replication, rack, read.offset))
    {
        return Ok(Given {
            preferred: Some(closer),
            ..Given::nothing(&partition)
        });
    }
    let hidden = partition.with_state(|log| isolation.limit(log)..=log.high_watermark());
    if hidden.contains(&read.offset) && !partition.is_removed() {
        // Most partitions of a fetch that waits have no news.
        return Ok(Given::nothing(&partition));
    }
    // For the last bytes of a response the disk is not read.
    let is_rest = !at_least_one && max_bytes < read.max_bytes.min(DISK_READ_MIN);
    let most = if is_rest && !partition.is_in_memory(read.offset) {
        0
    } else {
        max_bytes
    };
    let engine = &replication.context.engine;
    let result = match isolation {
        Isolation::Uncommitted => {
            (engine.read(read.key, read.offset, most, at_least_one).await).map(|r| (r, Vec::new()))
        }
        Isolation::Committed => engine.read_committed(read.key, read.offset, most, at_least_one).await,
    };
    let (records, mut aborted) = match result {
        // The leader has more, and this replica will have it soon.
        Err(ReadError::OffsetOutOfRange { offset, log_end, .. }) if offset > log_end && !leads => {
            return Err(BrokerError::NotReplicated);
        }
        other => other?,
    };
    // Some clients rely on this order.
    aborted.sort_unstable_by_key(|a| a.first_offset);
    let more = match records.next_offset < partition.with_state(|log| isolation.limit(log)) {
        false => More::None,
        true if max_bytes < read.max_bytes => More::BesideOthers,
        true => More::BeyondItsOwn,
    };
    Ok(Given {
        bytes: records.bytes.into(),
        more,
        aborted,
        ..Given::nothing(&partition)
    })
}
