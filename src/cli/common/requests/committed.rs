//! Committed offsets of consumer groups.

use std::collections::BTreeMap;

use bytestring::ByteString;
use millrace_client::requests::ClientError;
use millrace_net::kafka::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};

use super::cluster::Cluster;
use super::rights::{Operation, check_right};

/// All committed offsets of a group, by topic and partition.
///
/// # Errors
/// [`ClientError`].
pub fn fetch(
    cluster: &mut Cluster,
    group: &ByteString,
) -> Result<BTreeMap<ByteString, BTreeMap<i32, i64>>, ClientError> {
    let request = OffsetFetchRequest {
        group_id: group.clone(),
        topics: None,
        ..Default::default()
    };
    let answer = cluster.ask_coordinator(group, 7, &request, |r| r.error_code)?;
    let about = format!("group {group}");
    check_right(&about, answer.error_code, Operation::Describe)?;
    let mut found = BTreeMap::new();
    for topic in answer.topics {
        let mut offsets = BTreeMap::new();
        for partition in topic.partitions {
            check_right(&about, partition.error_code, Operation::Describe)?;
            if partition.committed_offset >= 0 {
                offsets.insert(partition.partition_index, partition.committed_offset);
            }
        }
        found.insert(topic.name, offsets);
    }
    Ok(found)
}

/// A request that commits offsets of one topic, for a member and its generation, or for neither
/// (`""` and −1).
#[must_use]
pub fn request(
    group: &ByteString,
    member: (&ByteString, i32),
    topic: &ByteString,
    offsets: &BTreeMap<i32, i64>,
) -> OffsetCommitRequest {
    let partitions = offsets.iter().map(|(partition, offset)| OffsetCommitRequestPartition {
        partition_index: *partition,
        committed_offset: *offset,
        committed_metadata: Some(ByteString::new()),
        ..Default::default()
    });
    OffsetCommitRequest {
        group_id: group.clone(),
        member_id: member.0.clone(),
        generation_id_or_member_epoch: member.1,
        topics: vec![OffsetCommitRequestTopic {
            name: topic.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// The first error code of a response; 0 if everything was committed.
#[must_use]
pub fn code(response: &OffsetCommitResponse) -> i16 {
    let codes = response.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
    codes.into_iter().find(|code| *code != 0).unwrap_or(0)
}
