//! FindCoordinator, versions 0 to 6. A group or a transactional id belongs to one partition of an
//! internal topic, whose leader coordinates it. Coordinators of share groups (type 2) are refused
//! with a message.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator::Coordinator},
};
use uuid::Uuid;

use crate::{
    coordinator::{groups::partition_of, transactions::check_enabled},
    kafka::{
        common::{create, repeats, topics::view_for},
        errors::Failure,
        service::{Peer, Service, endpoints::Endpoint},
    },
    shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC},
};

/// The topic of a type of coordinator.
async fn topic_of(service: &Rc<Service>, key_type: i8) -> Result<&'static str, Failure> {
    match key_type {
        0 => Ok(OFFSETS_TOPIC),
        1 => {
            // Another node may have just raised the feature level.
            let view = view_for(service, [(TRANSACTIONS_TOPIC, Uuid::nil())].into_iter()).await;
            check_enabled(&view.image)?;
            Ok(TRANSACTIONS_TOPIC)
        }
        _ => Err(Failure::new(
            ResponseError::InvalidRequest,
            format!("coordinators of type {key_type} are not supported by Millrace yet"),
        )),
    }
}

/// The coordinator of a group or transactional id. Creates its topic if that does not exist.
async fn coordinator(
    service: &Rc<Service>,
    peer: &Peer,
    topic: Result<&str, Failure>,
    key: &str,
) -> Result<Endpoint, Failure> {
    let topic = topic?;
    (create::internal_topic(service, topic).await).map_err(|_| Failure::coordinator_not_available())?;
    let view = service.context.view();
    let found = view.image.topic(topic).and_then(|topic| {
        let partition = partition_of(key, topic.partitions.len());
        let leader = topic.partitions[partition as usize].leader?;
        if service.node.suspects.borrow().contains(&leader) {
            return None;
        }
        service.endpoints_of(peer.listener).of_node(&view.image, leader)
    });
    found.ok_or_else(Failure::coordinator_not_available)
}

/// Handles a request.
pub async fn handle(
    service: &Rc<Service>,
    version: i16,
    peer: &Peer,
    mut request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let topic = topic_of(service, request.key_type).await;
    if version >= 4 {
        repeats::leave_out(&mut request.coordinator_keys, Clone::clone);
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = coordinator(service, peer, topic.clone(), &key).await;
            let answer = Coordinator {
                key,
                ..Default::default()
            };
            coordinators.push(match found {
                Ok(at) => Coordinator {
                    node_id: at.id,
                    host: ByteString::from(at.host),
                    port: i32::from(at.port),
                    ..answer
                },
                Err(failure) => Coordinator {
                    node_id: -1,
                    port: -1,
                    error_code: failure.code(),
                    error_message: failure.text(),
                    ..answer
                },
            });
        }
        return FindCoordinatorResponse {
            coordinators,
            ..Default::default()
        };
    }
    match coordinator(service, peer, topic, &request.key).await {
        Ok(at) => FindCoordinatorResponse {
            node_id: at.id,
            host: ByteString::from(at.host),
            port: i32::from(at.port),
            ..Default::default()
        },
        Err(failure) => FindCoordinatorResponse {
            node_id: -1,
            port: -1,
            error_code: failure.code(),
            error_message: if version >= 1 { failure.text() } else { None },
            ..Default::default()
        },
    }
}
