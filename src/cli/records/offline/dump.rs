//! What `log dump` prints.

use millrace_engine::{
    format::batch::{Batch, PayloadFormat},
    kafka_batch::{self, Outcome, rewrite},
};
use serde::Serialize;

/// A batch, as `dump` prints it.
#[derive(Serialize)]
pub(super) struct Dumped {
    base_offset: i64,
    last_offset: i64,
    records: i32,
    leader_epoch: i32,
    /// ms since 1970.
    max_timestamp: i64,
    /// Kafka's attributes: codec in the lowest three bits.
    attributes: i16,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    bytes: u32,
    /// Where it is stored: first offset of the segment, and byte in its file.
    segment: i64,
    position: u64,
    /// 0 unless compaction has rewritten the segment.
    generation: u32,
    /// `records`, `commit`, `abort`, or `gap` for batches that compaction has removed.
    kind: &'static str,
    transactional: bool,
    /// Set only for a marker.
    #[serde(skip_serializing_if = "Option::is_none")]
    coordinator_epoch: Option<i32>,
    /// When its tombstones, or the marker, may be removed; ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    delete_horizon: Option<i64>,
}

impl Dumped {
    pub(super) fn of(batch: &Batch, generation: u32) -> Self {
        let header = &batch.header;
        let info = kafka_batch::header(&batch.payload).ok().filter(|_| header.is_kafka());
        Self {
            base_offset: header.base_offset.0,
            last_offset: header.last_offset.0,
            records: header.record_count,
            leader_epoch: header.leader_epoch.0,
            max_timestamp: header.max_timestamp,
            attributes: header.attributes,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            // A marker's stored header has the coordinator's epoch there.
            base_sequence: info.map_or(header.base_sequence, |info| info.base_sequence),
            bytes: header.payload_len,
            segment: header.segment_base.0,
            position: header.segment_position,
            generation,
            kind: match header.format {
                PayloadFormat::KafkaV2 | PayloadFormat::Metadata => "records",
                PayloadFormat::Marker { outcome, .. } => match outcome {
                    Outcome::Commit => "commit",
                    Outcome::Abort => "abort",
                },
                PayloadFormat::Gap => "gap",
            },
            transactional: header.is_transactional(),
            coordinator_epoch: header.coordinator_epoch(),
            delete_horizon: info.as_ref().and_then(rewrite::delete_horizon),
        }
    }
}
