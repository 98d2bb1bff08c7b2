//! Tells a producer's retry from other records with the same sequence numbers.
//!
//! The log knows a retry by its numbers alone, and appends nothing. But KafkaJS gives the numbers of a failed call to
//! the next one, whose records would then be acknowledged and lost. So a retry must have the keys, values and headers
//! that the log has. Its timestamps and compression may differ, because clients build a batch again.

use bytes::Bytes;
use millrace_engine::{LeaderEpoch, Offset, ReadError, host::Host, kafka_batch::BatchInfo};

use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform, slot::Slot},
    shard::{
        batch_pair::{self, Pair, Timestamps, Verdict},
        context::Context,
    },
};

/// How far a producer's clock may be ahead of the broker's.
const CLOCK_SKEW_MS: i64 = 60_000;

/// Fails unless a batch is a retry of the one at `base_offset`, whose sequence numbers it has.
pub(super) async fn check<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    epoch: LeaderEpoch,
    base_offset: Offset,
    (info, batch): (BatchInfo, Bytes),
) -> Result<(), BrokerError> {
    // Before the read, during which the producer's next batch may be appended.
    let last_written_ms = (slot.partition).with_state(|log| log.producers.last_written_ms(info.producer_id));
    let is_retry = match compare(&replication.context, slot, base_offset, batch).await? {
        Verdict::Agrees => true,
        Verdict::Differs(_) => false,
        // Without the stored records only the time tells: those of a retry existed at the first attempt.
        Verdict::Lacks(_) => last_written_ms.is_some_and(|ms| info.base_timestamp <= ms.saturating_add(CLOCK_SKEW_MS)),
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

async fn compare(
    context: &Context<impl Host>,
    slot: &Slot,
    base_offset: Offset,
    batch: Bytes,
) -> Result<Verdict, BrokerError> {
    let stored = match context.engine.batches_from(slot.key, base_offset, 0).await {
        Err(ReadError::OffsetOutOfRange { .. }) => None,
        read => read?.into_iter().next(),
    };
    let Some(stored) = stored.filter(|stored| stored.header.is_kafka()) else {
        return Ok(Verdict::Lacks(base_offset));
    };
    let pair = Pair {
        base_offset,
        ours: stored.payload,
        theirs: batch,
        timestamps: Timestamps::Ignored,
    };
    if pair.has_equal_bytes()? {
        return Ok(Verdict::Agrees);
    }
    let verdicts = batch_pair::compare(context, vec![pair]).await;
    Ok(verdicts.map_err(|(_, error)| error)?[0])
}
