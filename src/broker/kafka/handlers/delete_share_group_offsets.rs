//! DeleteShareGroupOffsets, version 0 (KIP-932). Removes all state that a share group without
//! members has for some topics.

use std::rc::Rc;

use millrace_cluster::share::state::StateError;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
        delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic,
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
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let mut response = DeleteShareGroupOffsetsResponse::default();
    match delete(service, request).await {
        Ok(topics) => response.responses = topics,
        Err(failure) => (response.error_code, response.error_message) = (failure.code(), failure.text()),
    }
    response
}

async fn delete(
    service: &Rc<Service<impl NodePlatform>>,
    mut request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeleteShareGroupOffsetsResponseTopic>, Failure> {
    share_offsets::check(&request.group_id)?;
    if request.topics.is_empty() {
        return Ok(Vec::new());
    }
    repeats::leave_out(&mut request.topics, |topic| topic.topic_name.clone());
    let view = certain_view_for(service, request.topics.iter().map(|t| (&*t.topic_name, Uuid::nil()))).await?;
    let existing = request
        .topics
        .iter()
        .filter_map(|topic| view.image.topic(&topic.topic_name));
    let (group, ids) = (request.group_id.to_string(), existing.map(|topic| topic.id).collect());
    let deleted = service.router.call(service, 0, move |service| async move {
        let groups = &service.node.coordinator().groups;
        groups.delete_share_offsets(&service.replication, &group, ids).await
    });
    let mut results = deleted.await.map_err(Failure::coordinator_stopping)??.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let topic_id = share_offsets::topic_id(&view, &topic.topic_name);
        let failure = match (!topic_id.is_nil()).then(|| results.next()).flatten() {
            None => Some(Failure::unknown_partition()),
            Some(Err(StateError::NotInitialized)) => Some(Failure::new(
                ResponseError::UnknownTopicOrPartition,
                "the share group has no offsets for this topic",
            )),
            Some(result) => result.err().map(Failure::from),
        };
        DeleteShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name,
            topic_id,
            error_code: failure.as_ref().map_or(0, Failure::code),
            error_message: failure.and_then(|failure| failure.text()),
        }
    });
    Ok(topics.collect())
}
