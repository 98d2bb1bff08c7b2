//! Kafka requests about one partition, and that partition's part of their responses.

use bytes::Bytes;
use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{delete_records::*, fetch::*, offset_commit::*, offset_fetch::*, produce::*},
};

use crate::wire::{Route, Wire};

/// The first versions that name topics by id.
pub(crate) const PRODUCE: i16 = 13;
pub(crate) const FETCH: i16 = 13;
pub(crate) const OFFSET_COMMIT: i16 = 10;
/// The last version that asks for one group.
pub(crate) const OFFSET_FETCH: i16 = 7;

pub(crate) fn result(code: i16) -> Result<(), ResponseError> {
    match code {
        0 => Ok(()),
        code => Err(ResponseError::from_code(code).expect("a known error code")),
    }
}

/// Appends a batch to each partition of a topic with acks=all.
pub(crate) fn produce(batches: impl IntoIterator<Item = (PartitionKey, Bytes)>, timeout_ms: i32) -> ProduceRequest {
    let mut topic = TopicProduceData::default();
    for (key, batch) in batches {
        topic.topic_id = key.topic;
        topic.partition_data.push(PartitionProduceData {
            index: key.partition as i32,
            records: Some(batch),
        });
    }
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms,
        topic_data: vec![topic],
    }
}

/// The base offset of a partition's batch.
pub(crate) fn produced(response: &ProduceResponse, key: PartitionKey) -> Result<Offset, ResponseError> {
    let mut all = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let partition = all
        .find(|p| p.index == key.partition as i32)
        .expect("a result for each batch");
    result(partition.error_code).map(|()| Offset(partition.base_offset))
}

/// Fetches without a session and without waiting, from a leader or a follower.
pub(crate) fn fetch(key: PartitionKey, epoch: LeaderEpoch, offset: Offset, max_bytes: i32) -> FetchRequest {
    let partition = FetchPartition {
        partition: key.partition as i32,
        current_leader_epoch: epoch.0,
        fetch_offset: offset.0,
        partition_max_bytes: max_bytes,
        ..Default::default()
    };
    FetchRequest {
        max_bytes,
        topics: vec![FetchTopic {
            topic_id: key.topic,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// `None` if the request as a whole has failed.
pub(crate) fn fetched(mut response: FetchResponse) -> Option<PartitionData> {
    response.responses.pop()?.partitions.pop()
}

/// Commits offsets, each with its metadata, as a client outside the group.
pub(crate) fn commit(group: &str, offsets: &[(PartitionKey, i64, String)]) -> OffsetCommitRequest {
    let topic = |(key, offset, metadata): &(PartitionKey, i64, String)| OffsetCommitRequestTopic {
        topic_id: key.topic,
        partitions: vec![OffsetCommitRequestPartition {
            partition_index: key.partition as i32,
            committed_offset: *offset,
            committed_metadata: Some(metadata.as_str().into()),
            ..Default::default()
        }],
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: offsets.iter().map(topic).collect(),
        ..Default::default()
    }
}

pub(crate) fn is_committed(response: &OffsetCommitResponse, key: PartitionKey) -> bool {
    let topic = response.topics.iter().find(|topic| topic.topic_id == key.topic);
    topic.is_some_and(|topic| topic.partitions[0].error_code == 0)
}

/// Asks for a group's offsets of one partition of each of these topics.
pub(crate) fn fetch_offsets(group: &str, topics: &[&str], partition: u32) -> OffsetFetchRequest {
    let topic = |name: &&str| OffsetFetchRequestTopic {
        name: (*name).into(),
        partition_indexes: vec![partition as i32],
    };
    OffsetFetchRequest {
        group_id: group.into(),
        topics: Some(topics.iter().map(topic).collect()),
        ..Default::default()
    }
}

/// A topic's entry; `None` after an error. Its offset is -1 if the group has none.
pub(crate) fn offset_of<'a>(
    response: &'a OffsetFetchResponse,
    topic: &str,
) -> Option<&'a OffsetFetchResponsePartition> {
    let found = response.topics.iter().find(|found| found.name == topic)?;
    found
        .partitions
        .first()
        .filter(|p| p.error_code == 0 && response.error_code == 0)
}

/// Deletes the records below an offset. Returns the new log start offset if that is confirmed.
pub(crate) async fn delete_records(
    wire: &Wire,
    route: impl Into<Route>,
    (topic, partition): (&str, u32),
    to: Offset,
) -> Option<Offset> {
    if let Some(topic) = wire.cluster.image().topic(topic) {
        wire.cluster.allow_deletion(topic.key(partition), to);
    }
    let partitions = vec![DeleteRecordsPartition {
        partition_index: partition as i32,
        offset: to.0,
    }];
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: topic.into(),
            partitions,
        }],
        timeout_ms: 200,
    };
    let deleted = wire.request(route, 2, &request).await?.topics.pop()?.partitions.pop()?;
    (deleted.error_code == 0).then_some(Offset(deleted.low_watermark))
}
