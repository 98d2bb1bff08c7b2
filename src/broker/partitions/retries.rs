//! Tells a producer's retry from other records with the same sequence numbers.
//!
//! The log knows a retry by its numbers alone, and appends nothing. But KafkaJS gives the numbers of a failed call to
//! the next one, whose records would then be acknowledged and lost. So a retry must have the keys, values and headers
//! that the log has. Its timestamps and compression may differ, because clients build a batch again.

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, ReadError,
    kafka_batch::{self, BatchInfo},
};

use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform, slot::Slot},
    shard::batch_pair::{self, Pair, PairVerdict, Timestamps},
};

/// How the stored records compare with those of a batch.
enum StoredRecords {
    Same,
    Different,
    /// Some or all of the stored ones have left the disk, and the rest agree.
    Unknown,
}

/// Fails unless a batch is a retry of the one at `base_offset`, whose sequence numbers it has. If the stored records are
/// gone, the numbers are believed unless the client `may_reuse` them.
pub(super) async fn check<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    epoch: LeaderEpoch,
    base_offset: Offset,
    (info, batch): (BatchInfo, Bytes),
    may_reuse: bool,
) -> Result<(), BrokerError> {
    let is_retry = match compare(replication, slot, base_offset, &batch).await? {
        StoredRecords::Same => true,
        StoredRecords::Different => false,
        StoredRecords::Unknown => !may_reuse,
    };
    if is_retry {
        return Ok(());
    }
    // The error can end a producer, and the log of a deposed leader may have batches that are not to stay.
    slot.check_leads(epoch)?;
    slot.check_not_deposed(replication)?;
    let error = BrokerError::SequenceReused {
        producer_id: info.producer_id,
        sequence: info.base_sequence,
        offset: base_offset,
    };
    // KafkaJS does not get the error's message.
    if let Some(before) = replication.reused_sequences.note() {
        tracing::warn!(partition = %slot.key, before, "refused a batch: {error}");
    }
    Err(error)
}

async fn compare<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    base_offset: Offset,
    batch: &Bytes,
) -> Result<StoredRecords, BrokerError> {
    let context = &replication.context;
    let read = async || {
        let stored = match context.engine.batches_from(slot.key, base_offset, 0).await {
            Err(ReadError::OffsetOutOfRange { .. }) => None,
            read => read?.into_iter().next(),
        };
        Ok::<_, ReadError>(stored.filter(|stored| stored.header.is_kafka()).map(|stored| Pair {
            base_offset,
            ours: stored.payload,
            theirs: batch.clone(),
            timestamps: Timestamps::Ignored,
        }))
    };
    match read().await? {
        None => return Ok(StoredRecords::Unknown),
        Some(pair) if pair.has_equal_bytes()? => return Ok(StoredRecords::Same),
        Some(_) => {}
    }
    // A small request can name many large batches, so none of them stays in memory during this wait.
    let _turn = replication.retry_turn.acquire(1).await;
    let Some(pair) = read().await? else {
        return Ok(StoredRecords::Unknown);
    };
    let is_whole = kafka_batch::header(&pair.ours)?.record_count == kafka_batch::header(batch)?.record_count;
    let verdicts = batch_pair::compare(context, vec![pair]).await;
    Ok(match verdicts.map_err(|(_, error)| error)?[0] {
        PairVerdict::Agrees if is_whole => StoredRecords::Same,
        PairVerdict::Agrees | PairVerdict::Lacks(_) => StoredRecords::Unknown,
        PairVerdict::Differs(_) => StoredRecords::Different,
    })
}
