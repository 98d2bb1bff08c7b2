//! AlterShareGroupOffsets, version 0 (KIP-932). Sets the start offsets of a share group without
//! members, and creates the group if it does not exist. What was known of later records is dropped.

use std::{rc::Rc, sync::Arc};

use millrace_engine::{Offset, PartitionKey};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
        alter_share_group_offsets::{
            AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsResponsePartition,
            AlterShareGroupOffsetsResponseTopic,
        },
    },
};
use uuid::Uuid;

use crate::{
    kafka::{
        common::{repeats, share_offsets, topics::certain_view_for},
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
    shard::view::View,
};

/// Handles a request. A new group counts against the memory share of `user`.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    user: Arc<str>,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let mut response = AlterShareGroupOffsetsResponse::default();
    match alter(service, user, request).await {
        Ok(topics) => response.responses = topics,
        Err(failure) => (response.error_code, response.error_message) = (failure.code(), failure.text()),
    }
    response
}

fn start(
    view: &View,
    topic: &str,
    wanted: &AlterShareGroupOffsetsRequestPartition,
) -> Result<(PartitionKey, Offset), Failure> {
    let key = share_offsets::partition(view, topic, wanted.partition_index)?;
    match wanted.start_offset {
        0.. => Ok((key, Offset(wanted.start_offset))),
        _ => Err(Failure::new(
            ResponseError::InvalidRequest,
            "a start offset cannot be negative",
        )),
    }
}

async fn alter(
    service: &Rc<Service<impl NodePlatform>>,
    user: Arc<str>,
    mut request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlterShareGroupOffsetsResponseTopic>, Failure> {
    share_offsets::check(&request.group_id)?;
    repeats::keep_last(
        &mut request.topics,
        |t| &mut t.partitions,
        |t, p| (t.topic_name.clone(), p.partition_index),
    );
    let view = certain_view_for(service, request.topics.iter().map(|t| (&*t.topic_name, Uuid::nil()))).await?;
    let named = request
        .topics
        .iter()
        .flat_map(|t| t.partitions.iter().map(move |p| (&t.topic_name, p)));
    let starts: Vec<_> = named.filter_map(|(topic, p)| start(&view, topic, p).ok()).collect();
    let mut results = Vec::new().into_iter();
    if !starts.is_empty() {
        let group = request.group_id.to_string();
        let altered = service.router.call(service, 0, move |service| async move {
            let groups = &service.node.coordinator().groups;
            groups
                .alter_share_offsets(&service.replication, &user, &group, starts)
                .await
        });
        results = altered.await.map_err(Failure::coordinator_stopping)??.into_iter();
    }
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| {
            let failure = match start(&view, &topic.topic_name, p) {
                Ok(_) => results.next().and_then(Result::err).map(Failure::from),
                Err(failure) => Some(failure),
            };
            AlterShareGroupOffsetsResponsePartition {
                partition_index: p.partition_index,
                error_code: failure.as_ref().map_or(0, Failure::code),
                error_message: failure.and_then(|failure| failure.text()),
            }
        });
        AlterShareGroupOffsetsResponseTopic {
            partitions: partitions.collect(),
            topic_id: share_offsets::topic_id(&view, &topic.topic_name),
            topic_name: topic.topic_name,
        }
    });
    Ok(topics.collect())
}
