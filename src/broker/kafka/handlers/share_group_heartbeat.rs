//! ShareGroupHeartbeat, version 1 (KIP-932). A partition is assigned once its share state exists.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::group::modern::Heartbeat;
use millrace_net::kafka::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    share_group_heartbeat::{Assignment, TopicPartitions},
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
    client_id: Option<ByteString>,
    peer: &Peer,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let heartbeat = Heartbeat {
        is_share: true,
        group: request.group_id.into(),
        member_id: request.member_id.into(),
        member_epoch: request.member_epoch,
        rack: request.rack_id.map(String::from),
        topics: members::copied(request.subscribed_topic_names),
        ..Default::default()
    };
    let of_topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    match members::heartbeat(service, peer, client_id, heartbeat).await {
        Ok(response) => ShareGroupHeartbeatResponse {
            member_id: Some(response.member_id.into()),
            member_epoch: response.member_epoch,
            heartbeat_interval_ms: response.interval_ms,
            assignment: response.assignment.map(|assignment| Assignment {
                topic_partitions: assignment.into_iter().map(of_topic).collect(),
            }),
            ..Default::default()
        },
        Err(failure) => ShareGroupHeartbeatResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    }
}
