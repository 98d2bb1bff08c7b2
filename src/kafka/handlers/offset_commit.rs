//! OffsetCommit, versions 2 to 10. The response is sent when the offsets are durable. Each
//! partition has its own result. From version 10 topics are named by id.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::group::coordinator::Caller;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        OffsetCommitRequest, OffsetCommitResponse,
        offset_commit::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
    },
};

use crate::{
    coordinator::groups::RequestedOffset,
    kafka::{auth::authorizer::ANONYMOUS, common::topics::view_for, errors::Failure, service::Service},
};

/// Handles a request of a client that has not logged in.
pub async fn handle(service: &Rc<Service>, version: i16, request: OffsetCommitRequest) -> OffsetCommitResponse {
    handle_as(service, version, ANONYMOUS.into(), request).await
}

/// Handles a request of `user`.
pub async fn handle_as(
    service: &Rc<Service>,
    version: i16,
    user: Arc<str>,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let asked = request.clone();
    let result = service
        .router
        .call(service, 0, move |service| async move {
            commit(&service, version, &user, asked).await
        })
        .await;
    let codes = match result.map_err(Failure::coordinator_stopping).and_then(|r| r) {
        Ok(codes) => codes,
        Err(mut failure) => {
            // Clients before version 9 do not know this error.
            if failure.error == ResponseError::GroupIdNotFound && version < 9 {
                failure = ResponseError::IllegalGeneration.into();
            }
            let count = request.topics.iter().map(|t| t.partitions.len()).sum();
            vec![failure.code(); count]
        }
    };
    let mut codes = codes.into_iter();
    let topics = request
        .topics
        .iter()
        .map(|topic| OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|p| OffsetCommitResponsePartition {
                    partition_index: p.partition_index,
                    error_code: codes.next().unwrap_or(0),
                })
                .collect(),
        })
        .collect();
    OffsetCommitResponse {
        topics,
        ..Default::default()
    }
}

/// Error codes of all partitions, in the order of the request.
async fn commit(
    service: &Rc<Service>,
    version: i16,
    user: &Arc<str>,
    request: OffsetCommitRequest,
) -> Result<Vec<i16>, Failure> {
    let caller = Caller {
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        generation: request.generation_id_or_member_epoch,
    };
    let coordinator = service.node.coordinator();
    let now = service.context.wall_ms();
    let view = view_for(service, request.topics.iter().map(|t| (t.name.as_str(), t.topic_id))).await;
    let groups = &coordinator.groups;
    let may_commit = groups.with(&service.replication, &request.group_id, |state, now| {
        state.check_commit(&request.group_id, caller, now)
    });
    may_commit.await?;
    let (mut codes, mut accepted) = (Vec::new(), Vec::new());
    for topic in &request.topics {
        for p in &topic.partitions {
            let requested = RequestedOffset {
                topic: &topic.name,
                topic_id: (version >= 10).then_some(topic.topic_id),
                partition: p.partition_index,
                offset: p.committed_offset,
                leader_epoch: p.committed_leader_epoch,
                metadata: p.committed_metadata.as_deref(),
            };
            match groups.accept(&view.image, &requested, now) {
                Ok(offset) => {
                    accepted.push(offset);
                    codes.push(0);
                }
                Err(error) => codes.push(Failure::from(error).code()),
            }
        }
    }
    groups
        .commit_as(&service.replication, user, &request.group_id, caller, accepted)
        .await?;
    Ok(codes)
}
