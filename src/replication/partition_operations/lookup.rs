//! Offsets found by name or time.

use millrace_engine::{LeaderEpoch, Offset, PartitionKey, ReadError, shard::RecordTimes};

use super::read::Isolation;
use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform},
};

/// An offset that ListOffsets asks for.
#[derive(Clone, Copy, Debug)]
pub enum Lookup {
    /// Log start offset.
    Earliest,
    /// High watermark, or last stable offset.
    Latest,
    /// The record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// The first record at or after this time, ms.
    Time(i64),
}

/// Result of a lookup; all fields are -1 if there is none.
#[derive(Clone, Copy, Debug)]
pub struct Looked {
    /// Offset.
    pub offset: Offset,
    /// Timestamp.
    pub timestamp: i64,
    /// Leader epoch.
    pub leader_epoch: LeaderEpoch,
}

/// Looks up an offset of a partition that this node leads under `epoch`. `times` reads the
/// timestamps in compressed batches.
///
/// # Errors
/// This node does not lead the partition in the given epoch, does not know the high watermark yet,
/// or cannot read the log.
pub async fn lookup<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    lookup: Lookup,
    times: &impl RecordTimes,
) -> Result<Looked, BrokerError> {
    lookup_isolated(replication, key, epoch, lookup, Isolation::Uncommitted, times).await
}

/// As [`lookup`], at an isolation level. As in Kafka, a record that `read_committed` consumers cannot
/// see yet counts as not found, also the one with the largest timestamp.
///
/// # Errors
/// This node does not lead the partition in the given epoch, does not know the high watermark yet,
/// or cannot read the log.
pub async fn lookup_isolated<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    lookup: Lookup,
    isolation: Isolation,
    times: &impl RecordTimes,
) -> Result<Looked, BrokerError> {
    let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
    slot.check_readable(epoch, false)?;
    slot.check_not_deposed(replication)?;
    let partition = &slot.partition;
    let status = partition.status();
    let at = |offset: Offset| Looked {
        offset,
        timestamp: -1,
        leader_epoch: partition.with_state(|s| {
            s.epochs
                .epoch_of(offset.min(s.log_end() - 1))
                .or(s.epochs.latest())
                .unwrap_or(LeaderEpoch::NONE)
        }),
    };
    let none = Looked {
        offset: Offset(-1),
        timestamp: -1,
        leader_epoch: LeaderEpoch::NONE,
    };
    let end_known = slot.check_end_known();
    let mut log_start = status.log_start;
    let found = loop {
        let found = match lookup {
            Lookup::Earliest => return Ok(at(status.log_start)),
            Lookup::Latest => {
                end_known?;
                return Ok(at(partition.with_state(|log| isolation.limit(log))));
            }
            Lookup::Time(time) => replication.context.engine.find_time(key, time, times).await,
            Lookup::MaxTimestamp => replication.context.engine.find_max_timestamp(key, times).await,
        };
        match found {
            Err(ReadError::OffsetOutOfRange { .. }) => {
                let before = std::mem::replace(&mut log_start, partition.status().log_start);
                // Retention may have deleted the segment meanwhile.
                if log_start == before {
                    break None;
                }
            }
            other => break other?,
        }
    };
    let visible = found.filter(|f| isolation == Isolation::Uncommitted || f.offset < partition.last_stable_offset());
    if visible.is_none() && (found.is_some() || matches!(lookup, Lookup::Time(_))) {
        // There may be a record below the high watermark that a new leader does not know yet.
        end_known?;
    }
    Ok(visible.map_or(none, |f| Looked {
        offset: f.offset,
        timestamp: f.timestamp,
        leader_epoch: f.leader_epoch,
    }))
}
