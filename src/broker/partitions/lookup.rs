//! Offsets found by name or time.

use std::time::Duration;

use futures_lite::future;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ReadError,
    shard::{FoundTime, RecordTimes},
};

use super::read::Isolation;
use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform, slot::Slot},
    tiering::reads::RemoteError,
};

/// Longest search in the object store. Clients give up on a request after 30 s.
const STORE_PATIENCE: Duration = Duration::from_secs(20);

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

const NONE: Looked = Looked {
    offset: Offset(-1),
    timestamp: -1,
    leader_epoch: LeaderEpoch::NONE,
};

/// An offset at the border between the tiers. [`Lookup`] is exhaustive and released.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Tier {
    /// The first offset on this broker's disk (KIP-405).
    EarliestLocal,
    /// The last offset in the object store (KIP-1005).
    LatestUploaded,
    /// The first offset that has yet to be uploaded (KIP-1023).
    EarliestPending,
}

/// An offset with its leader epoch.
fn at(slot: &Slot, offset: Offset) -> Looked {
    let status = slot.partition.status();
    let latest = (offset >= status.log_start).then_some(status.latest_epoch);
    Looked {
        offset,
        timestamp: -1,
        leader_epoch: (slot.epoch_of(offset.min(status.log_end - 1)).or(latest)).unwrap_or(LeaderEpoch::NONE),
    }
}

/// Looks up an offset of a partition that this node leads under `epoch`.
pub(crate) fn lookup_tier<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    tier: Tier,
) -> Result<Looked, BrokerError> {
    let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
    slot.check_readable(epoch, false)?;
    slot.check_not_deposed(replication)?;
    let uploaded_end = slot.catalog().map(|catalog| catalog.end).filter(|end| *end > Offset(0));
    let offset = match tier {
        Tier::EarliestLocal => Some(slot.partition.status().log_start.max(slot.log_start())),
        Tier::LatestUploaded => uploaded_end.map(|end| end - 1),
        Tier::EarliestPending => slot.catalog().map(|catalog| catalog.end.max(slot.log_start())),
    };
    Ok(offset.map_or(NONE, |offset| at(&slot, offset)))
}

/// Looks up an offset of a partition that this node leads under `epoch`. `times` reads the
/// timestamps in compressed batches. As in Kafka, a record that `read_committed` consumers cannot
/// see yet counts as not found, also the one with the largest timestamp.
///
/// # Errors
/// This node does not lead the partition in the given epoch, does not know the high watermark yet,
/// or cannot read the log.
pub async fn lookup<P: Platform>(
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
    let at = |offset| at(&slot, offset);
    let end_known = slot.check_end_known();
    let mut log_start = status.log_start;
    let found = loop {
        let found = match lookup {
            Lookup::Earliest => return Ok(at(slot.log_start())),
            Lookup::Latest => {
                end_known?;
                return Ok(at(partition.with_state(|log| isolation.limit(log))));
            }
            Lookup::Time(time) => find_time(replication, &slot, time, times).await,
            Lookup::MaxTimestamp => find_max_timestamp(replication, &slot, times).await,
        };
        match found {
            Err(BrokerError::Read(ReadError::OffsetOutOfRange { .. })) => {
                let before = std::mem::replace(&mut log_start, partition.status().log_start);
                // Retention may have deleted the segment meanwhile.
                if log_start == before {
                    break None;
                }
            }
            other => break other?,
        }
    };
    if slot.catalog().is_some() && found.is_some_and(|found| found.offset < slot.log_start()) {
        // The catalog has deleted the record, and the local log is about to.
        return Err(BrokerError::EndUnknown);
    }
    let visible = found.filter(|f| isolation == Isolation::Uncommitted || f.offset < partition.last_stable_offset());
    if visible.is_none() && (found.is_some() || matches!(lookup, Lookup::Time(_))) {
        // There may be a record below the high watermark that a new leader does not know yet.
        end_known?;
    }
    Ok(visible.map_or(NONE, |f| Looked {
        offset: f.offset,
        timestamp: f.timestamp,
        leader_epoch: f.leader_epoch,
    }))
}

/// Fails if the object store takes too long for a search.
async fn in_time<P: Platform, T>(
    replication: &Replication<P>,
    search: impl Future<Output = Result<T, BrokerError>>,
) -> Result<T, BrokerError> {
    let late = async {
        replication.context.sleep(STORE_PATIENCE).await;
        Err(RemoteError::TimedOut.into())
    };
    future::or(search, late).await
}

/// The first record at or after a time, in both tiers.
async fn find_time<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    time: i64,
    times: &impl RecordTimes,
) -> Result<Option<FoundTime>, BrokerError> {
    let local = replication.context.engine.find_time(slot.key, time, times).await?;
    // The store comes second, so that it has the records that have left the disk meanwhile.
    let offsets = slot.log_start()..slot.partition.status().log_start;
    let Some(catalog) = slot.catalog().filter(|_| !offsets.is_empty()) else {
        return Ok(local);
    };
    let search = replication.remote.search((slot.key, &catalog), offsets, times);
    Ok(in_time(replication, search.first_at(time)).await?.or(local))
}

/// The first record with the largest timestamp, in both tiers.
async fn find_max_timestamp<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    times: &impl RecordTimes,
) -> Result<Option<FoundTime>, BrokerError> {
    let local = replication.context.engine.find_max_timestamp(slot.key, times).await?;
    let Some(catalog) = slot.catalog().filter(|catalog| catalog.has_records()) else {
        return Ok(local);
    };
    let search = (replication.remote).search((slot.key, &catalog), catalog.start..catalog.end, times);
    match in_time(replication, search.max_timestamp()).await? {
        largest if largest < local.map_or(0, |local| local.timestamp) => Ok(local),
        largest => find_time(replication, slot, largest, times).await,
    }
}
