//! Reads of records.

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use millrace_cluster::metadata::NodeId;
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, ReadError, shard::PartitionStatus};

use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform},
};

/// Smallest part of a response for which records are read from disk, unless the client asked for
/// less.
const DISK_READ_MIN: usize = 64 << 10;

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
    /// Log start offset.
    pub log_start: Offset,
    /// Replica that the client should read from instead (KIP-392).
    pub preferred: Option<NodeId>,
    /// Latest epoch of the client's log that the leader has, and its end offset, if the logs
    /// diverge (KIP-595).
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl Given {
    /// No records, of a partition in this state.
    fn nothing(status: PartitionStatus) -> Self {
        Self {
            bytes: Bytes::new(),
            more: More::None,
            high_watermark: status.high_watermark,
            log_start: status.log_start,
            preferred: None,
            diverging: None,
        }
    }
}

/// Reads partitions of this shard in order, at most `room` bytes together. With `at_least_one` the
/// first batch is returned even if it is larger.
pub async fn read<P: Platform>(
    replication: &Rc<Replication<P>>,
    reads: &[Read],
    mut room: usize,
    mut at_least_one: bool,
) -> Vec<Result<Given, BrokerError>> {
    let mut given = Vec::with_capacity(reads.len());
    for read in reads {
        let most = room.min(read.max_bytes);
        let result = read_one(replication, read, most, at_least_one).await;
        if let Ok(g) = &result {
            room = room.saturating_sub(g.bytes.len());
            at_least_one &= g.bytes.is_empty();
        }
        given.push(result);
    }
    given
}

async fn read_one<P: Platform>(
    replication: &Rc<Replication<P>>,
    read: &Read,
    max_bytes: usize,
    at_least_one: bool,
) -> Result<Given, BrokerError> {
    let slot = replication.slot(&read.key).ok_or(BrokerError::NotLeader)?;
    let partition = Rc::clone(&slot.partition);
    slot.check_readable(read.epoch, read.followers)?;
    slot.check_not_deposed(replication)?;
    let leads = slot.check_leads(read.epoch).is_ok();
    if read.last_fetched_epoch > LeaderEpoch::NONE {
        let end = partition.with_state(|s| s.epochs.end_offset(read.last_fetched_epoch, s.log_end()));
        match end {
            // Only the leader can tell that the logs diverge: a follower may lack records that it
            // has not received yet.
            Some((epoch, end)) if !leads && (epoch < read.last_fetched_epoch || end < read.offset) => {
                return Err(BrokerError::NotReplicated);
            }
            Some((epoch, end)) if epoch < read.last_fetched_epoch || end < read.offset => {
                return Ok(Given {
                    diverging: Some((epoch, end)),
                    ..Given::nothing(partition.status())
                });
            }
            _ => {}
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
            ..Given::nothing(partition.status())
        });
    }
    let status = partition.status();
    if read.offset == status.high_watermark && !partition.is_removed() {
        // Most partitions of a fetch that waits have no news.
        return Ok(Given::nothing(status));
    }
    // For the last bytes of a response the disk is not read.
    let is_rest = !at_least_one && max_bytes < read.max_bytes.min(DISK_READ_MIN);
    let most = if is_rest && !partition.is_in_memory(read.offset) {
        0
    } else {
        max_bytes
    };
    let records = match replication
        .context
        .engine
        .read(read.key, read.offset, most, at_least_one)
        .await
    {
        // The leader has more, and this replica will have it soon.
        Err(ReadError::OffsetOutOfRange { offset, log_end, .. }) if offset > log_end && !leads => {
            return Err(BrokerError::NotReplicated);
        }
        other => other?,
    };
    let more = match records.next_offset < records.high_watermark {
        false => More::None,
        true if max_bytes < read.max_bytes => More::BesideOthers,
        true => More::BeyondItsOwn,
    };
    Ok(Given {
        bytes: records.bytes.into(),
        more,
        high_watermark: records.high_watermark,
        log_start: records.log_start,
        preferred: None,
        diverging: None,
    })
}
