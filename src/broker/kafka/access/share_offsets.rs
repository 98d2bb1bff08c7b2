//! Access rules for the offsets of share groups.

use std::collections::HashMap;

use millrace_cluster::access::acl::{Operation, ResourceType};
use millrace_net::kafka::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    alter_share_group_offsets::{AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic},
    delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic,
    describe_share_group_offsets::{
        DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponseGroup,
        DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
    },
};
use uuid::Uuid;

use super::{Ask, GROUP_DENIED, Guard, Restricted, TOPIC_DENIED, message, take_denied};

impl Restricted for DescribeShareGroupOffsetsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DescribeShareGroupOffsetsResponse> {
        let groups = take_denied(&mut self.groups, |group| {
            ask.group(Operation::Describe, &group.group_id)
        });
        let mut topics = HashMap::new();
        for group in &mut self.groups {
            if let Some(named) = &mut group.topics {
                let denied = take_denied(named, |topic| ask.topic(Operation::Describe, &topic.topic_name));
                topics.entry(group.group_id.clone()).or_insert(denied);
            }
        }
        let ask = ask.clone();
        // A request for all offsets silently omits the topics that the client may not describe.
        // Such a topic gets an error only if the request names it.
        Guard::Partly(Box::new(move |response| {
            for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
                (group.topics)
                    .retain(|topic| ask.may_without_audit(Operation::Describe, ResourceType::Topic, &topic.topic_name));
                let denied = topics.remove(&group.group_id).unwrap_or_default();
                group.topics.extend(denied.into_iter().map(not_described));
            }
            response
                .groups
                .extend(groups.into_iter().map(|group| DescribeShareGroupOffsetsResponseGroup {
                    group_id: group.group_id,
                    topics: Vec::new(),
                    error_code: GROUP_DENIED.code(),
                    error_message: message(GROUP_DENIED, Operation::Describe),
                }));
        }))
    }
}

fn not_described(topic: DescribeShareGroupOffsetsRequestTopic) -> DescribeShareGroupOffsetsResponseTopic {
    let error_message = message(TOPIC_DENIED, Operation::Describe);
    let partition = |partition_index| DescribeShareGroupOffsetsResponsePartition {
        partition_index,
        start_offset: -1,
        leader_epoch: -1,
        lag: -1,
        error_code: TOPIC_DENIED.code(),
        error_message: error_message.clone(),
    };
    DescribeShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name,
        topic_id: Uuid::nil(),
        partitions: topic.partitions.into_iter().map(partition).collect(),
    }
}

impl Restricted for AlterShareGroupOffsetsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<AlterShareGroupOffsetsResponse> {
        if !ask.group(Operation::Read, &self.group_id) {
            return Guard::Closed(AlterShareGroupOffsetsResponse {
                error_code: GROUP_DENIED.code(),
                error_message: message(GROUP_DENIED, Operation::Read),
                ..Default::default()
            });
        }
        let denied = take_denied(&mut self.topics, |topic| ask.topic(Operation::Read, &topic.topic_name));
        Guard::without(denied, |response: &mut AlterShareGroupOffsetsResponse, topic| {
            let error_message = message(TOPIC_DENIED, Operation::Read);
            let partitions = topic
                .partitions
                .iter()
                .map(|p| AlterShareGroupOffsetsResponsePartition {
                    partition_index: p.partition_index,
                    error_code: TOPIC_DENIED.code(),
                    error_message: error_message.clone(),
                });
            response.responses.push(AlterShareGroupOffsetsResponseTopic {
                partitions: partitions.collect(),
                topic_name: topic.topic_name,
                topic_id: Uuid::nil(),
            });
        })
    }
}

impl Restricted for DeleteShareGroupOffsetsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DeleteShareGroupOffsetsResponse> {
        if !ask.group(Operation::Delete, &self.group_id) {
            return Guard::Closed(DeleteShareGroupOffsetsResponse {
                error_code: GROUP_DENIED.code(),
                error_message: message(GROUP_DENIED, Operation::Delete),
                ..Default::default()
            });
        }
        let denied = take_denied(&mut self.topics, |topic| ask.topic(Operation::Read, &topic.topic_name));
        Guard::without(denied, |response: &mut DeleteShareGroupOffsetsResponse, topic| {
            response.responses.push(DeleteShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name,
                topic_id: Uuid::nil(),
                error_code: TOPIC_DENIED.code(),
                error_message: message(TOPIC_DENIED, Operation::Read),
            });
        })
    }
}
