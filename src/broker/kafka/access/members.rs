//! Access rules for joining and describing consumer groups (KIP-848) and share groups (KIP-932).

use bytestring::ByteString;
use millrace_cluster::access::acl::{Operation, ResourceType};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
        ConsumerGroupHeartbeatResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
        ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, consumer_group_describe, share_group_describe,
    },
};

use super::{
    Ask, GROUP_DENIED, Guard, Restricted, TOPIC_DENIED, message, message_for_member, take_denied, topics::narrow,
};
use crate::kafka::common::operations::OF_GROUPS;

/// The error for a heartbeat that is not authorized. A pattern's topics are authorized when the
/// pattern is resolved.
fn denial(ask: &Ask, group: &str, topics: Option<&[ByteString]>) -> Option<ResponseError> {
    if !ask.group(Operation::Read, group) {
        return Some(GROUP_DENIED);
    }
    let may_describe = |topic: &ByteString| ask.topic(Operation::Describe, topic);
    (!topics.unwrap_or_default().iter().all(may_describe)).then_some(TOPIC_DENIED)
}

/// The messages of both group types have fields of the same names.
macro_rules! guard_heartbeat {
    ($request:ty, $response:ident) => {
        impl Restricted for $request {
            const IS_ADMINISTRATIVE: bool = false;

            fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<$response> {
                let refuse = |error: ResponseError| $response {
                    error_code: error.code(),
                    error_message: message_for_member(error),
                    ..Default::default()
                };
                let denial = denial(ask, &self.group_id, self.subscribed_topic_names.as_deref());
                denial.map_or(Guard::Open, |error| Guard::Closed(refuse(error)))
            }
        }
    };
}

guard_heartbeat!(ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse);
guard_heartbeat!(ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse);

/// As in Kafka, a group is refused if one of these assignments has a topic that the client may not
/// describe. Such topics are also left out of subscriptions.
macro_rules! guard_describe {
    ($request:ty, $response:ty, $messages:ident, $($assignment:ident),+) => {
        impl Restricted for $request {
            const IS_ADMINISTRATIVE: bool = false;

            fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<$response> {
                let refused = |group_id, error: ResponseError| $messages::DescribedGroup {
                    group_id,
                    error_code: error.code(),
                    error_message: message(error, Operation::Describe),
                    ..Default::default()
                };
                let denied = take_denied(&mut self.group_ids, |group| ask.group(Operation::Describe, group));
                let ask = ask.clone();
                Guard::Partly(Box::new(move |response| {
                    let may_describe = |topic: &ByteString| ask.topic(Operation::Describe, topic);
                    for group in &mut response.groups {
                        let assignments = group.members.iter().flat_map(|member| [$(&member.$assignment),+]);
                        if !assignments.flat_map(|a| &a.topic_partitions).all(|t| may_describe(&t.topic_name)) {
                            *group = refused(group.group_id.clone(), TOPIC_DENIED);
                        }
                        for member in &mut group.members {
                            member.subscribed_topic_names.retain(may_describe);
                        }
                        narrow(&ask, &mut group.authorized_operations, ResourceType::Group, &group.group_id, OF_GROUPS);
                    }
                    response.groups.extend(denied.into_iter().map(|id| refused(id, GROUP_DENIED)));
                }))
            }
        }
    };
}

guard_describe!(
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    consumer_group_describe,
    assignment,
    target_assignment
);
guard_describe!(
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    share_group_describe,
    assignment
);
