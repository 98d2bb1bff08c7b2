//! DescribeTopicPartitions, version 0 (KIP-966): topics in pages, with eligible leader replicas.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
        describe_topic_partitions::{
            Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
        },
    },
};

use crate::{
    kafka::{
        common::operations::OF_TOPICS,
        service::{Service, endpoints},
    },
    node::services::NodePlatform,
    shard::topics::is_written_by_brokers,
};

/// Most partitions in one response (Kafka's `max.request.partition.size.limit`).
const PARTITIONS_MAX: i32 = 2000;

/// Handles a request.
#[must_use]
pub(crate) fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let view = service.context.view();
    let endpoints = service.endpoints();
    let down = endpoints::down(&view.image, &service.node.suspects.borrow());
    let mut names: Vec<String> = request.topics.iter().map(|t| t.name.to_string()).collect();
    let all = names.is_empty();
    if all {
        names = view.image.topics().map(|t| t.name.clone()).collect();
    }
    names.sort_unstable();
    names.dedup();
    let mut first = 0;
    if let Some(cursor) = &request.cursor {
        names.retain(|n| n.as_str() >= cursor.topic_name.as_str());
        if names.first().is_some_and(|n| n.as_str() == cursor.topic_name.as_str()) {
            first = usize::try_from(cursor.partition_index).unwrap_or(0);
        }
    }
    let mut room = request.response_partition_limit.clamp(1, PARTITIONS_MAX) as usize;
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        let topic_name = ByteString::from(name.clone());
        let mut topic = DescribeTopicPartitionsResponseTopic {
            name: Some(topic_name.clone()),
            topic_authorized_operations: OF_TOPICS,
            ..Default::default()
        };
        let Some(image) = view.image.topic(&name) else {
            // A node without a lease may have been cut off while the topic was created.
            let error = if service.context.has_lease() {
                ResponseError::UnknownTopicOrPartition
            } else {
                ResponseError::LeaderNotAvailable
            };
            topic.error_code = error.code();
            response.topics.push(topic);
            // The cursor was for this topic.
            first = 0;
            continue;
        };
        if room == 0 {
            response.next_cursor = Some(Cursor {
                topic_name,
                partition_index: 0,
            });
            break;
        }
        topic.topic_id = image.id;
        topic.is_internal = is_written_by_brokers(&name);
        topic.partitions = image
            .partitions
            .iter()
            .enumerate()
            .skip(first)
            .take(room)
            .map(|(index, p)| {
                let broker = endpoints.naming(&view, image.id, index as u32, p.leader);
                DescribeTopicPartitionsResponsePartition {
                    partition_index: index as i32,
                    leader_id: (view.image.serving_leader((image, index as u32, p)).as_ref()).map_or(-1, &broker),
                    leader_epoch: p.leader_epoch.0,
                    replica_nodes: p.replicas.iter().map(&broker).collect(),
                    isr_nodes: p.isr.iter().map(&broker).collect(),
                    offline_replicas: endpoints::offline(&p.replicas, &down, &broker),
                    eligible_leader_replicas: Some(p.elr.iter().map(&broker).collect()),
                    last_known_elr: Some(Vec::new()),
                    ..Default::default()
                }
            })
            .collect();
        let shown = topic.partitions.len();
        room -= shown;
        let next = first + shown;
        first = 0;
        response.topics.push(topic);
        if next < image.partitions.len() {
            response.next_cursor = Some(Cursor {
                topic_name,
                partition_index: next as i32,
            });
            break;
        }
    }
    response
}
