//! ConsumerGroupHeartbeat, versions 0 and 1 (KIP-848). From version 1 the client chooses its member
//! id (KIP-1082), and may subscribe with a regular expression.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::group::{assignors::Assignment, modern::Heartbeat};
use millrace_engine::host::Host;
use millrace_net::kafka::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    consumer_group_heartbeat::{self as message, AssignedPartitions, OwnedPartitions},
};

use crate::{
    kafka::{
        common::members,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    client_id: Option<ByteString>,
    peer: &Peer,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let heartbeat = Heartbeat {
        group: request.group_id.into(),
        member_id: match version == 0 && request.member_epoch == 0 && request.member_id.is_empty() {
            true => service.context.host.random_id().to_string(),
            false => request.member_id.into(),
        },
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.map(String::from),
        rack: request.rack_id.map(String::from),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topics: members::copied(request.subscribed_topic_names),
        pattern: request.subscribed_topic_regex.map(String::from),
        assignor: request.server_assignor.map(String::from),
        owned: request.topic_partitions.map(owned),
        ..Default::default()
    };
    match members::heartbeat(service, peer, client_id, heartbeat).await {
        Ok(response) => ConsumerGroupHeartbeatResponse {
            member_id: Some(response.member_id.into()),
            member_epoch: response.member_epoch,
            heartbeat_interval_ms: response.interval_ms,
            assignment: response.assignment.map(assigned),
            ..Default::default()
        },
        Err(failure) => ConsumerGroupHeartbeatResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    }
}

fn owned(topics: Vec<OwnedPartitions>) -> Assignment {
    let mut owned = Assignment::new();
    for topic in topics {
        owned.entry(topic.topic_id).or_default().extend(topic.partitions);
    }
    owned
}

fn assigned(assignment: Assignment) -> message::Assignment {
    let of_topic = |(topic_id, partitions)| AssignedPartitions { topic_id, partitions };
    message::Assignment {
        topic_partitions: assignment.into_iter().map(of_topic).collect(),
    }
}
