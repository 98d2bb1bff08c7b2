//! The metadata log in the engine: the records that the quorum's member persists.

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, ReadError,
    format::batch::PayloadFormat,
    host::Host,
    log::{LogConfig, LogState},
    shard::Shard,
};

use crate::{error::MetadataError, shard::topics::METADATA_KEY};

/// Opens the metadata log and reads its records. For a damaged log it returns the records before
/// the damage and the error, and the log can still be [cleared](clear_log). Call it before the
/// shard has other partitions.
pub async fn read_log<H: Host>(
    engine: &Shard<H>,
    recovered: Option<LogState>,
) -> Result<(Vec<Bytes>, Option<ReadError>), MetadataError> {
    let config = LogConfig {
        segment_bytes: 4 << 20,
        retention_ms: -1,
        ..LogConfig::default()
    };
    engine.add_partition(recovered.unwrap_or_else(|| LogState::new(METADATA_KEY)), config);
    let log = engine.partition(&METADATA_KEY).expect("it was just added");
    // Damage takes a log offline unless the log is replicated and repairs are enabled.
    let set_repairable = |is_repairable| {
        engine.set_repairing(is_repairable);
        engine.set_replicated(&log, is_repairable);
    };
    let mut stored = Vec::new();
    set_repairable(true);
    let read = engine.visit(METADATA_KEY, log.status().log_start, |batch| {
        if batch.header.format == PayloadFormat::Metadata {
            stored.push(batch.payload.clone());
        }
        true
    });
    let read = read.await;
    set_repairable(false);
    match read {
        Err(error) if !log.is_damaged() => Err(error.into()),
        read => Ok((stored, read.err())),
    }
}

/// Deletes all records of the metadata log.
pub async fn clear_log<H: Host>(engine: &Shard<H>) -> Result<(), MetadataError> {
    let log = engine.partition(&METADATA_KEY).expect("the log is open");
    delete_before(engine, log.status().log_end).await
}

/// Writes the first record of a new cluster's metadata log.
///
/// # Errors
/// The record cannot be written.
pub async fn begin_log<H: Host>(engine: &Shard<H>, founding: Vec<u8>) -> Result<Vec<Bytes>, MetadataError> {
    let bytes = Bytes::from(founding);
    persist(engine, bytes.clone()).await?;
    Ok(vec![bytes])
}

/// Appends bytes to the metadata log, durably. Returns their offset.
pub(super) async fn persist<H: Host>(engine: &Shard<H>, bytes: Bytes) -> Result<Offset, MetadataError> {
    let appended = engine.append_metadata(METADATA_KEY, LeaderEpoch(0), bytes)?;
    if let Some(log) = engine.partition(&METADATA_KEY) {
        log.wait_durable(appended.end_offset).await?;
        assert!(
            log.status().durable_end >= appended.end_offset,
            "the quorum would count on metadata that is not durable"
        );
    }
    Ok(appended.base_offset)
}

pub(super) async fn delete_before<H: Host>(engine: &Shard<H>, start: Offset) -> Result<(), MetadataError> {
    if let Some(log) = engine.partition(&METADATA_KEY) {
        engine.delete_records(&log, start).await?;
    }
    Ok(())
}
