//! ShareGroupDescribe, version 1 (KIP-932). A group of another type gets GROUP_ID_NOT_FOUND.

use std::rc::Rc;

use millrace_cluster::{
    group::{
        classic::Group,
        modern::{GroupType, ModernGroup, ModernMember},
    },
    metadata::Image,
};
use millrace_net::kafka::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    share_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions},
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
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut response = ShareGroupDescribeResponse::default();
    for (group_id, found) in members::describe(service, GroupType::Share, request.group_ids, describe).await {
        let is_asked = request.include_authorized_operations && found.is_ok();
        let group = found.unwrap_or_else(|failure| DescribedGroup {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        });
        response.groups.push(DescribedGroup {
            group_id,
            authorized_operations: operations::told(is_asked, OF_GROUPS),
            ..group
        });
    }
    response
}

fn describe(group: &Group, share: &ModernGroup, image: &Image) -> DescribedGroup {
    DescribedGroup {
        group_state: group.state_name().into(),
        group_epoch: share.epoch(),
        assignment_epoch: share.assignment_epoch(),
        assignor_name: share.assignor_name().into(),
        members: share.members().map(|member| of_member(member, image)).collect(),
        ..Default::default()
    }
}

fn of_member(member: &ModernMember, image: &Image) -> Member {
    let of_topic = |topic_id, topic_name, partitions| TopicPartitions {
        topic_id,
        topic_name,
        partitions,
    };
    let profile = &member.profile;
    Member {
        member_id: member.id.as_str().into(),
        rack_id: profile.rack.as_deref().map(Into::into),
        member_epoch: member.epoch,
        client_id: profile.client_id.as_str().into(),
        client_host: profile.client_host.as_str().into(),
        subscribed_topic_names: profile.topics.iter().map(|name| name.as_str().into()).collect(),
        assignment: Assignment {
            topic_partitions: members::named(image, &member.assignment(), of_topic),
        },
    }
}
