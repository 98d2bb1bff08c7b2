//! The requests for groups with the consumer protocol (KIP-848) and for share groups (KIP-932).

use std::collections::BTreeMap;

use bytestring::ByteString;
use millrace_cli_common::requests::Cluster;
use millrace_cli_common::requests::rights::{Operation, check_right};
use millrace_client::requests::ClientError;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterShareGroupOffsetsRequest, ApiRequest, ConsumerGroupDescribeRequest, DescribeShareGroupOffsetsRequest,
        ShareGroupDescribeRequest,
        alter_share_group_offsets::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
        consumer_group_describe,
        describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup,
        share_group_describe,
    },
};

use super::{Assigned, ByPartition, Described, Position, ShownMember, assign, committed_positions, partitions};

pub(super) const CONSUMER: &str = "consumer";
pub(super) const SHARE: &str = "share";

fn is_absent(code: i16) -> bool {
    [ResponseError::GroupIdNotFound, ResponseError::UnsupportedVersion]
        .iter()
        .any(|error| error.code() == code)
}

/// `None` if the group is not of the request's type, or the cluster does not have that type.
pub(super) fn ask<Q: ApiRequest>(
    cluster: &mut Cluster,
    group: &ByteString,
    request: &Q,
    code: impl Fn(&Q::Response) -> i16,
) -> Result<Option<Q::Response>, ClientError> {
    let response = match cluster.ask_coordinator(group, 1, request, &code) {
        // The broker does not serve the request.
        Err(ClientError::Refused(_)) => return Ok(None),
        response => response?,
    };
    if is_absent(code(&response)) {
        return Ok(None);
    }
    check_right(&format!("group {group}"), code(&response), Operation::Describe)?;
    Ok(Some(response))
}

/// The groups of ConsumerGroupDescribe and ShareGroupDescribe are two types with the same fields.
macro_rules! described {
    ($cluster:ident, $found:ident, $group_type:ident, $positions:ident) => {{
        let mut assigned = Assigned::new();
        for member in &$found.members {
            for topic in &member.assignment.topic_partitions {
                assign(&mut assigned, &member.member_id, &topic.topic_name, &topic.partitions);
            }
        }
        let members = $found.members.iter().map(|m| ShownMember {
            epoch: Some(m.member_epoch),
            ..ShownMember::new(&m.member_id, &m.client_id, &m.client_host)
        });
        Described {
            group: $found.group_id.to_string(),
            group_type: Some($group_type),
            epoch: Some($found.group_epoch),
            state: $found.group_state.to_string(),
            assignor: $found.assignor_name.to_string(),
            members: Some(members.collect()),
            partitions: partitions($cluster, &$positions, assigned, $group_type == SHARE)?,
            jobs: None,
            streams: None,
            lateness: None,
        }
    }};
}

/// `None` if there is no such group with the consumer protocol.
pub(super) fn find_consumers(
    cluster: &mut Cluster,
    group: &ByteString,
) -> Result<Option<consumer_group_describe::DescribedGroup>, ClientError> {
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![group.clone()],
        ..Default::default()
    };
    let response = ask(cluster, group, &request, |r| {
        r.groups.first().map_or(0, |g| g.error_code)
    })?;
    Ok(response.and_then(|mut response| response.groups.pop()))
}

/// `None` if there is no such group with the consumer protocol.
pub(super) fn describe_consumers(cluster: &mut Cluster, group: &ByteString) -> Result<Option<Described>, ClientError> {
    let Some(found) = find_consumers(cluster, group)? else {
        return Ok(None);
    };
    let positions = committed_positions(cluster, group)?;
    Ok(Some(described!(cluster, found, CONSUMER, positions)))
}

/// `None` if there is no such share group.
pub(super) fn find_shared(
    cluster: &mut Cluster,
    group: &ByteString,
) -> Result<Option<share_group_describe::DescribedGroup>, ClientError> {
    let request = ShareGroupDescribeRequest {
        group_ids: vec![group.clone()],
        ..Default::default()
    };
    let response = ask(cluster, group, &request, |r| {
        r.groups.first().map_or(0, |g| g.error_code)
    })?;
    Ok(response.and_then(|mut response| response.groups.pop()))
}

/// `None` if there is no such share group.
pub(super) fn describe_shared(cluster: &mut Cluster, group: &ByteString) -> Result<Option<Described>, ClientError> {
    let Some(found) = find_shared(cluster, group)? else {
        return Ok(None);
    };
    let positions = start_positions(cluster, group)?;
    let mut described = described!(cluster, found, SHARE, positions);
    described.jobs = super::jobs::ask(cluster, group)?;
    Ok(Some(described))
}

/// A share group's start offsets, with their lag.
pub(super) fn start_positions(cluster: &mut Cluster, group: &ByteString) -> Result<ByPartition<Position>, ClientError> {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: group.clone(),
            topics: None,
        }],
    };
    let response = ask(cluster, group, &request, |r| {
        r.groups.first().map_or(0, |g| g.error_code)
    })?;
    let mut positions = ByPartition::new();
    for topic in response.into_iter().flat_map(|r| r.groups).flat_map(|g| g.topics) {
        let of_topic: &mut BTreeMap<_, _> = positions.entry(topic.topic_name).or_default();
        // A partition that cannot be asked does not hide the others.
        let known = |number: i64, code: i16| (code == 0 && number >= 0).then_some(number);
        of_topic.extend(topic.partitions.iter().map(|p| {
            let (offset, lag) = (known(p.start_offset, p.error_code), known(p.lag, p.error_code));
            (
                p.partition_index,
                Position {
                    offset,
                    lag,
                    error_code: p.error_code,
                },
            )
        }));
    }
    Ok(positions)
}

/// Sets a share group's start offsets.
pub(super) fn set_starts(
    cluster: &mut Cluster,
    group: &ByteString,
    offsets: &ByPartition<i64>,
) -> Result<(), ClientError> {
    let partition = |(index, offset): (&i32, &i64)| AlterShareGroupOffsetsRequestPartition {
        partition_index: *index,
        start_offset: *offset,
    };
    let topics = offsets
        .iter()
        .map(|(topic, offsets)| AlterShareGroupOffsetsRequestTopic {
            topic_name: topic.clone(),
            partitions: offsets.iter().map(partition).collect(),
        });
    let request = AlterShareGroupOffsetsRequest {
        group_id: group.clone(),
        topics: topics.collect(),
    };
    let response = cluster.ask_coordinator(group, 0, &request, |r| r.error_code)?;
    let about = format!("group {group}");
    ClientError::check_about(&about, response.error_code, response.error_message.as_ref())?;
    for topic in &response.responses {
        for partition in &topic.partitions {
            let about = format!(
                "{about}, partition {} of topic {}",
                partition.partition_index, topic.topic_name
            );
            ClientError::check_about(&about, partition.error_code, partition.error_message.as_ref())?;
        }
    }
    Ok(())
}
