//! Heartbeats of consumer groups and share groups.

use std::collections::BTreeSet;

use millrace_cluster::group::{assignors::Assignment, modern::Heartbeat};
use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, consumer_group_heartbeat::OwnedPartitions},
};

use crate::{
    requests,
    wire::{Route, Wire},
};

/// What the responses of both protocols say.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) member_epoch: i32,
    pub(crate) interval_ms: i32,
    pub(crate) assignment: Option<Assignment>,
}

/// `None` if no response has come in time.
pub(crate) async fn send(
    wire: &Wire,
    to: impl Into<Route>,
    heartbeat: Heartbeat,
) -> Option<Result<Response, ResponseError>> {
    macro_rules! exchange {
        ($request:expr) => {{
            let response = wire.request(to, 1, &$request).await?;
            let topics = response
                .assignment
                .map(|assignment| assignment.topic_partitions.into_iter());
            Some(requests::result(response.error_code).map(|()| Response {
                member_epoch: response.member_epoch,
                interval_ms: response.heartbeat_interval_ms,
                assignment: topics.map(|topics| topics.map(|t| (t.topic_id, t.partitions)).collect()),
            }))
        }};
    }
    let (group_id, member_id) = (heartbeat.group.into(), heartbeat.member_id.into());
    let subscribed_topic_names = (heartbeat.topics).map(|names| names.iter().map(|name| (&**name).into()).collect());
    if heartbeat.is_share {
        return exchange!(ShareGroupHeartbeatRequest {
            group_id,
            member_id,
            member_epoch: heartbeat.member_epoch,
            rack_id: None,
            subscribed_topic_names,
        });
    }
    let owned = |(topic_id, partitions)| OwnedPartitions { topic_id, partitions };
    exchange!(ConsumerGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch: heartbeat.member_epoch,
        instance_id: heartbeat.instance_id.map(Into::into),
        rack_id: None,
        rebalance_timeout_ms: heartbeat.rebalance_timeout_ms.unwrap_or(-1),
        subscribed_topic_names,
        subscribed_topic_regex: heartbeat.pattern.map(Into::into),
        server_assignor: heartbeat.assignor.map(Into::into),
        topic_partitions: heartbeat.owned.map(|topics| topics.into_iter().map(owned).collect()),
    })
}

pub(crate) fn keys_of(assignment: &Assignment) -> BTreeSet<PartitionKey> {
    let keys = assignment.iter().flat_map(|(&topic, partitions)| {
        partitions.iter().map(move |&index| PartitionKey {
            topic,
            partition: index as u32,
        })
    });
    keys.collect()
}

pub(crate) fn assignment_of(keys: &BTreeSet<PartitionKey>) -> Assignment {
    let mut assignment = Assignment::new();
    for key in keys {
        assignment.entry(key.topic).or_default().push(key.partition as i32);
    }
    assignment
}
