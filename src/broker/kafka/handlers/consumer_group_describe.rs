//! ConsumerGroupDescribe, versions 0 and 1 (KIP-848). Version 1 tells which members use the classic
//! protocol (KIP-1099). A group of another type gets GROUP_ID_NOT_FOUND, after which tools try
//! DescribeGroups.

use std::rc::Rc;

use millrace_cluster::{
    group::{
        classic::Group,
        modern::{GroupType, ModernGroup, ModernMember},
    },
    metadata::Image,
};
use millrace_net::kafka::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
    consumer_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions},
};

use crate::{
    kafka::{
        common::{
            members,
            operations::{self, OF_GROUPS},
        },
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let found = members::describe(service, GroupType::Consumer, request.group_ids, describe).await;
    let groups = found.map(|(group_id, found)| match found {
        Ok(group) => DescribedGroup {
            group_id,
            authorized_operations: operations::told(request.include_authorized_operations, OF_GROUPS),
            ..group
        },
        Err(failure) => DescribedGroup {
            group_id,
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    });
    ConsumerGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    }
}

fn describe(group: &Group, consumer: &ModernGroup, image: &Image) -> DescribedGroup {
    DescribedGroup {
        group_state: group.state_name().into(),
        group_epoch: consumer.epoch(),
        assignment_epoch: consumer.assignment_epoch(),
        assignor_name: consumer.assignor_name().into(),
        members: consumer.members().map(|member| of_member(member, image)).collect(),
        ..Default::default()
    }
}

fn of_member(member: &ModernMember, image: &Image) -> Member {
    let named = |assignment| Assignment {
        topic_partitions: members::named(image, assignment, |topic_id, topic_name, partitions| TopicPartitions {
            topic_id,
            topic_name,
            partitions,
        }),
    };
    let (profile, assignment) = (&member.profile, member.assignment());
    Member {
        member_id: member.id.as_str().into(),
        instance_id: profile.instance_id.as_deref().map(Into::into),
        rack_id: profile.rack.as_deref().map(Into::into),
        member_epoch: member.epoch,
        client_id: profile.client_id.as_str().into(),
        client_host: profile.client_host.as_str().into(),
        subscribed_topic_names: profile.topics.iter().map(|name| name.as_str().into()).collect(),
        subscribed_topic_regex: profile.pattern.as_deref().map(Into::into),
        assignment: named(&assignment),
        target_assignment: named(member.target()),
        member_type: i8::from(!member.is_classic()),
    }
}
