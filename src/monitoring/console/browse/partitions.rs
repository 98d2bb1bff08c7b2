//! The part of browsing that runs on the shard that leads a partition. It copies batches, and never
//! decompresses one.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_broker::{
    error::BrokerError,
    kafka::{linux_calls, service::Service},
    partitions::{self, Isolation, Lookup, Read},
    replication::slot::Slot,
    tiering::reads::RemoteError,
};
use millrace_engine::{
    BatchError, LeaderEpoch, Offset, PartitionKey, ReadError, host::Host, kafka_batch::BatchInfo, shard::RecordTimes,
};

use super::{batches::Batches, messages::Bounds, outcomes::Uncommitted};

/// Partitions and segments that are visited before other tasks run.
const TURN: usize = 256;
/// Longest wait for a download from the object store. The console waits 4 s for a read.
const STORE_PATIENCE: Duration = Duration::from_secs(3);

/// A partition that this node leads.
#[derive(Clone, Copy, Debug)]
pub struct Led {
    /// The partition.
    pub key: PartitionKey,
    /// Its leader epoch.
    pub epoch: LeaderEpoch,
    /// Its shard.
    pub shard: usize,
}

/// What is known of a partition without a read.
#[derive(Clone, Copy, Debug)]
pub struct Outline {
    /// Its offsets.
    pub bounds: Bounds,
    /// No record has a later timestamp, ms.
    pub max_timestamp: i64,
}

/// The outline of each partition.
pub(crate) async fn outlines(service: Rc<Service>, partitions: Vec<Led>) -> Vec<Result<Outline, BrokerError>> {
    let replication = &service.replication;
    let (mut outlines, mut work) = (Vec::with_capacity(partitions.len()), 0);
    for led in partitions {
        let mut outline = || {
            let slot = replication.slot(&led.key).ok_or(BrokerError::NotLeader)?;
            slot.check_leads(led.epoch)?;
            slot.check_not_deposed(replication)?;
            slot.check_end_known()?;
            let (log_start, catalog) = (slot.log_start(), slot.catalog());
            let parts = catalog.as_ref().map_or(&[][..], |catalog| &catalog.parts);
            let uploaded = parts.iter().map(|part| part.max_timestamp).fold(-1, i64::max);
            Ok(slot.partition.with_state(|log| {
                work += log.segments().len() + parts.len();
                Outline {
                    bounds: Bounds {
                        log_start: log_start.0,
                        high_watermark: log.high_watermark().0,
                        last_stable_offset: log.last_stable_offset().0,
                    },
                    max_timestamp: log.segments().iter().map(|s| s.max_timestamp).fold(uploaded, i64::max),
                }
            }))
        };
        outlines.push(outline());
        work += 1;
        if work >= TURN {
            work = 0;
            service.context.host.yield_now().await;
        }
    }
    outlines
}

/// Avoids decompressing a batch: the result is its last offset and its largest timestamp.
struct Unopened;

impl RecordTimes for Unopened {
    async fn each(
        &self,
        info: &BatchInfo,
        _: Bytes,
        visit: &mut dyn FnMut(i32, i64) -> bool,
    ) -> Result<(), BatchError> {
        visit(info.last_offset_delta, info.max_timestamp);
        Ok(())
    }
}

/// An offset in the first batch with a record at or after a time, if there is one.
///
/// # Errors
/// This node no longer leads the partition in this epoch, or the log cannot be read.
pub(crate) async fn batch_at(service: Rc<Service>, led: Led, time_ms: i64) -> Result<Option<i64>, BrokerError> {
    let lookup = Lookup::Time(time_ms);
    let found = partitions::lookup(
        &service.replication,
        led.key,
        led.epoch,
        lookup,
        Isolation::Uncommitted,
        &Unopened,
    )
    .await?;
    Ok(Some(found.offset.0).filter(|offset| *offset >= 0))
}

/// Batches from the one that holds `offset` on: up to `max_bytes`, but at least one.
///
/// # Errors
/// This node no longer leads the partition in this epoch, the offset is out of range, or the log
/// cannot be read.
pub async fn read(
    service: Rc<Service>,
    led: Led,
    offset: i64,
    max_bytes: usize,
    is_committed: bool,
) -> Result<Batches, BrokerError> {
    let slot = service.replication.slot(&led.key).ok_or(BrokerError::NotLeader)?;
    slot.check_leads(led.epoch)?;
    slot.check_not_deposed(&service.replication)?;
    let (records, aborted) =
        match linux_calls::inspect(&service, led.key, Offset(offset), max_bytes, is_committed).await {
            Err(error) if has_left_the_disk(&slot, &error) => {
                let mut batches = read_uploaded(&service, led, offset, max_bytes).await?;
                batches.aborted.retain(|_| is_committed);
                return Ok(batches);
            }
            read => read?,
        };
    Ok(Batches {
        partition: led.key.partition,
        bytes: records.bytes.into(),
        aborted,
    })
}

/// As [`read`] of all records, with the transactions among them that are not committed.
pub(crate) async fn read_uncommitted(
    service: Rc<Service>,
    led: Led,
    offset: i64,
    max_bytes: usize,
) -> Result<(Batches, Uncommitted), BrokerError> {
    let slot = service.replication.slot(&led.key).ok_or(BrokerError::NotLeader)?;
    slot.check_leads(led.epoch)?;
    slot.check_not_deposed(&service.replication)?;
    let engine = &service.context.engine;
    let partition = &slot.partition;
    let from = Offset(offset);
    // The cleaner works below the last stable offset. There, only a committed read gets batches and
    // aborted transactions that belong together.
    let is_stable = from < partition.last_stable_offset();
    let (records, aborted, open) = if is_stable
        && let Ok((records, aborted)) = linux_calls::inspect(&service, led.key, from, max_bytes, true).await
    {
        (records, Some(aborted), Vec::new())
    } else {
        let (records, _) = match linux_calls::inspect(&service, led.key, from, max_bytes, false).await {
            Err(error) if has_left_the_disk(&slot, &error) => {
                let mut batches = read_uploaded(&service, led, offset, max_bytes).await?;
                let (aborted, open) = (Some(std::mem::take(&mut batches.aborted)), Vec::new());
                return Ok((batches, Uncommitted { aborted, open }));
            }
            read => read?,
        };
        // Get the open transactions first, so that one that is aborted meanwhile is in at least
        // one list.
        let open = partition.open_transactions();
        let aborted = match is_stable {
            true => None,
            false => engine.aborted(partition, from, records.next_offset).await.ok(),
        };
        (records, aborted, open)
    };
    let batches = Batches {
        partition: led.key.partition,
        bytes: records.bytes.into(),
        aborted: Vec::new(),
    };
    Ok((batches, Uncommitted { aborted, open }))
}

/// Whether a read has failed because only the object store has its records.
fn has_left_the_disk(slot: &Slot, error: &ReadError) -> bool {
    match error {
        ReadError::OffsetOutOfRange { offset, log_start, .. } => (slot.log_start()..*log_start).contains(offset),
        _ => false,
    }
}

/// Batches from the object store, with their aborted transactions. None of their transactions is open.
async fn read_uploaded(service: &Service, led: Led, offset: i64, max_bytes: usize) -> Result<Batches, BrokerError> {
    let read = Read {
        key: led.key,
        epoch: led.epoch,
        followers: false,
        rack: None,
        offset: Offset(offset),
        max_bytes,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let given = linux_calls::read_waiting(service, &read, STORE_PATIENCE).await?;
    if given.bytes.is_empty() {
        return Err(RemoteError::TimedOut.into());
    }
    Ok(Batches {
        partition: led.key.partition,
        bytes: given.bytes,
        aborted: given.aborted,
    })
}
