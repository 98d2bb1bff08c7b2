//! ShareAcknowledge, versions 1 and 2 (KIP-932); version 2 has renewals (KIP-1222). A partition
//! without an error has its acknowledgements committed in `__share_group_state`.

use std::{rc::Rc, sync::Arc};

use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ShareAcknowledgeRequest, ShareAcknowledgeResponse,
        share_acknowledge::{LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse},
    },
};

use crate::{
    kafka::{
        access::share::RefusedTopics,
        common::topics::view_for,
        errors::Failure,
        service::{
            Peer, Service,
            share_sessions::{CLOSING, OPENING, SessionChange},
        },
        share::{
            self,
            acknowledgements::{Acknowledgements, Confirmations},
            leaders::Leaders,
        },
    },
    node::services::NodePlatform,
    share::partitions::Retry,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let served = serve(service, peer, request).await;
    served.unwrap_or_else(|failure| ShareAcknowledgeResponse {
        error_code: failure.code(),
        error_message: failure.text(),
        ..Default::default()
    })
}

async fn serve(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, Failure> {
    view_for(service, request.topics.iter().map(|t| ("", t.topic_id))).await;
    let id = share::identify(service, peer, request.group_id.as_ref(), request.member_id.as_ref())?;
    let epoch = request.share_session_epoch;
    if epoch == OPENING {
        let message = "ShareAcknowledge cannot open a share session: send a ShareFetch of epoch 0";
        return Err(Failure::new(ResponseError::InvalidShareSessionEpoch, message));
    }
    let holder = (service
        .clients
        .share_sessions
        .advance(&id, epoch, SessionChange::default())?)
    .holder;
    let mut all = Confirmations::new();
    let mut acknowledgements = Acknowledgements::in_epoch(epoch, request.is_renew_ack);
    for topic in request.topics {
        for partition in topic.partitions {
            let key = share::key(topic.topic_id, partition.partition_index);
            all.insert(key, Ok(()));
            for batch in partition.acknowledgement_batches {
                acknowledgements.add(key, batch.first_offset, batch.last_offset, &batch.acknowledge_types);
            }
        }
    }
    let refused = RefusedTopics::among(service, peer, all.keys());
    all.extend((acknowledgements.confirm(service, &id.group, holder, |key| refused.failure(key))).await);
    if epoch == CLOSING {
        share::release(service, Arc::clone(&id.group), holder, Retry::AtOnce).await;
    }
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: share::lock_duration_ms(service, &id.group),
        ..respond(Leaders::new(service, peer), all)
    })
}

fn respond(mut leaders: Leaders<'_, impl NodePlatform>, confirmations: Confirmations) -> ShareAcknowledgeResponse {
    let mut topics: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (key, confirmed) in confirmations {
        let failure = confirmed.err();
        let (leader_id, leader_epoch) = leaders.name(key, &failure);
        let data = PartitionData {
            partition_index: share::index(key),
            error_code: failure.as_ref().map_or(0, Failure::code),
            error_message: failure.as_ref().and_then(Failure::text),
            current_leader: LeaderIdAndEpoch {
                leader_id,
                leader_epoch,
            },
        };
        match topics.last_mut() {
            Some(last) if last.topic_id == key.topic => last.partitions.push(data),
            _ => topics.push(ShareAcknowledgeTopicResponse {
                topic_id: key.topic,
                partitions: vec![data],
            }),
        }
    }
    let endpoints = leaders.named.into_iter().map(|(node_id, address)| NodeEndpoint {
        node_id,
        host: address.host,
        port: address.port,
        rack: address.rack,
    });
    ShareAcknowledgeResponse {
        responses: topics,
        node_endpoints: endpoints.collect(),
        ..Default::default()
    }
}
