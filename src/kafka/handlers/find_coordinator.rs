//! FindCoordinator, versions 0 to 6. The leader of a group's partition of the offsets topic
//! coordinates the group. Coordinators of transactions and share groups (types 1 and 2) are refused
//! with a message.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator::Coordinator},
};

use crate::{
    coordinator::groups::partition_of,
    kafka::{
        common::repeats,
        errors::Failure,
        service::{Peer, Service, endpoints::Endpoint},
    },
    shard::topics::OFFSETS_TOPIC,
};

fn check(key_type: i8) -> Result<(), Failure> {
    match key_type {
        0 => Ok(()),
        // The only code that all clients treat as final; they would repeat others for ever.
        1 => Err(Failure::new(
            ResponseError::TransactionalIdAuthorizationFailed,
            "transactions are not supported by Millrace yet: use a producer without transactional.id",
        )),
        _ => Err(Failure::new(
            ResponseError::InvalidRequest,
            format!("coordinators of type {key_type} are not supported by Millrace yet"),
        )),
    }
}

/// The coordinator of a group. Creates the offsets topic if it does not exist.
async fn coordinator(service: &Rc<Service>, peer: &Peer, key_type: i8, group: &str) -> Result<Endpoint, Failure> {
    check(key_type)?;
    if service.context.view().image.topic(OFFSETS_TOPIC).is_none() {
        service
            .router
            .call(service, 0, |service| async move {
                service
                    .node
                    .coordinator()
                    .groups
                    .create_topic(&service.replication)
                    .await
            })
            .await
            .map_err(Failure::coordinator_stopping)?
            .map_err(|_| Failure::coordinator_not_available())?;
    }
    let view = service.context.view();
    let found = view.image.topic(OFFSETS_TOPIC).and_then(|topic| {
        let partition = partition_of(group, topic.partitions.len());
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
    if version >= 4 {
        repeats::leave_out(&mut request.coordinator_keys, Clone::clone);
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = coordinator(service, peer, request.key_type, &key).await;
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
    match coordinator(service, peer, request.key_type, &request.key).await {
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
