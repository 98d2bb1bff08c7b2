//! A partition's part of a Fetch response, or of a push.

use bytes::Bytes;
use millrace_engine::shard::Served;
use millrace_net::kafka::messages::fetch::{AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData};
use millrace_net::kafka::wire::Continuations;
use uuid::Uuid;

use crate::partitions::Given;

/// A partition that was read successfully.
#[must_use]
pub(crate) fn of_read(partition_index: i32, given: Given) -> PartitionData {
    let aborted = given.aborted.iter().map(|a| AbortedTransaction {
        producer_id: a.producer_id,
        first_offset: a.first_offset.0,
    });
    let diverging = given.diverging.map(|(epoch, end)| EpochEndOffset {
        epoch: epoch.0,
        end_offset: end.0,
    });
    PartitionData {
        partition_index,
        high_watermark: given.high_watermark.0,
        last_stable_offset: given.last_stable.0,
        log_start_offset: given.log_start.0,
        diverging_epoch: diverging.unwrap_or_default(),
        aborted_transactions: Some(aborted.collect()),
        preferred_read_replica: given.preferred.map_or(-1, |closer| closer.0),
        records: Some(given.bytes),
        ..Default::default()
    }
}

/// As [`of_read`]. Further pieces of the records go to `continuations`.
pub(crate) fn of_served(index: i32, given: Given<Served>, continuations: &mut Continuations) -> PartitionData {
    let (given, rest) = given.split();
    continuations.push(&given.bytes, rest);
    of_read(index, given)
}

/// A partition that cannot be read.
#[must_use]
pub(crate) fn of_error(partition_index: i32, error_code: i16) -> PartitionData {
    PartitionData {
        partition_index,
        error_code,
        high_watermark: -1,
        records: Some(Bytes::new()),
        ..Default::default()
    }
}

/// Appends a partition to the last topic if the ids match, or else to a new entry. So a topic may
/// appear twice.
pub fn append(topics: &mut Vec<FetchableTopicResponse>, topic_id: Uuid, data: PartitionData) {
    match topics.last_mut() {
        Some(last) if last.topic_id == topic_id => last.partitions.push(data),
        _ => topics.push(FetchableTopicResponse {
            topic_id,
            partitions: vec![data],
            ..Default::default()
        }),
    }
}
