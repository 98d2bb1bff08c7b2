//! OffsetDelete, version 0 (KIP-496).

use std::rc::Rc;

use millrace_net::kafka::messages::{
    OffsetDeleteRequest, OffsetDeleteResponse,
    offset_delete::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
};

use crate::{
    kafka::{errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let group = request.group_id.to_string();
    let view = service.context.view();
    let exists = |topic: &str, partition: i32| {
        let topic = view.image.topic(topic);
        topic.is_some_and(|t| usize::try_from(partition).is_ok_and(|p| p < t.partitions.len()))
    };
    let named =
        (request.topics.iter()).flat_map(|t| t.partitions.iter().map(|p| (t.name.to_string(), p.partition_index)));
    let partitions: Vec<(String, i32)> = named.filter(|(topic, partition)| exists(topic, *partition)).collect();
    let results = service
        .router
        .call(service, 0, move |service| async move {
            service
                .node
                .coordinator()
                .groups
                .remove(&service.replication, &group, |groups| {
                    groups.delete_offsets(&group, &partitions)
                })
                .await
        })
        .await;
    let results = match results {
        Ok(Ok(results)) => results,
        Ok(Err(error)) => {
            return OffsetDeleteResponse {
                error_code: Failure::from(error).code(),
                ..Default::default()
            };
        }
        Err(_) => {
            return OffsetDeleteResponse {
                error_code: Failure::coordinator_not_available().code(),
                ..Default::default()
            };
        }
    };
    let mut results = results.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| {
            let failure = match exists(&topic.name, p.partition_index) {
                true => results.next().and_then(Result::err).map(Failure::from),
                false => Some(Failure::unknown_partition()),
            };
            OffsetDeleteResponsePartition {
                partition_index: p.partition_index,
                error_code: failure.map_or(0, |f| f.code()),
            }
        });
        OffsetDeleteResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    OffsetDeleteResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}
