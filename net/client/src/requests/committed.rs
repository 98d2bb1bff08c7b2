//! Committed offsets of consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
        offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::OffsetFetchRequestTopic,
    },
};

use super::{cluster::Cluster, error::ClientError};

/// All committed offsets of a group, by topic and partition.
///
/// # Errors
/// [`ClientError`].
pub fn fetch(
    cluster: &mut Cluster,
    group: &ByteString,
) -> Result<BTreeMap<ByteString, BTreeMap<i32, i64>>, ClientError> {
    fetch_some(cluster, group, None)
}

/// The committed offsets of some partitions, if no open transaction can change them (KIP-447).
///
/// # Errors
/// [`ClientError::UnstableOffsets`], and other [`ClientError`]s.
pub fn fetch_stable(
    cluster: &mut Cluster,
    group: &ByteString,
    topic: &ByteString,
    partitions: &BTreeSet<i32>,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let topics = vec![OffsetFetchRequestTopic {
        name: topic.clone(),
        partition_indexes: partitions.iter().copied().collect(),
    }];
    Ok(fetch_some(cluster, group, Some(topics))?
        .remove(topic)
        .unwrap_or_default())
}

/// All offsets as they are, or the stable ones of some `topics`.
fn fetch_some(
    cluster: &mut Cluster,
    group: &ByteString,
    topics: Option<Vec<OffsetFetchRequestTopic>>,
) -> Result<BTreeMap<ByteString, BTreeMap<i32, i64>>, ClientError> {
    let request = OffsetFetchRequest {
        group_id: group.clone(),
        require_stable: topics.is_some(),
        topics,
        ..Default::default()
    };
    let answer = cluster.ask_coordinator(group, 7, &request, |r| r.error_code)?;
    let about = format!("group {group}");
    ClientError::check_about(&about, answer.error_code, None)?;
    let mut found = BTreeMap::new();
    for topic in answer.topics {
        let mut offsets = BTreeMap::new();
        for partition in topic.partitions {
            if partition.error_code == ResponseError::UnstableOffsetCommit.code() {
                return Err(ClientError::UnstableOffsets(group.clone()));
            }
            ClientError::check_about(&about, partition.error_code, None)?;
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
