//! FindCoordinator, versions 0 to 6. A group, a transactional id or, from version 6 on, a share
//! partition (KIP-932) belongs to one partition of an internal topic, whose leader coordinates it.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::share::state::{InvalidKey, ShareKey};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator::Coordinator},
};

use crate::{
    coordinator::groups::partition_of,
    kafka::{
        common::{create, repeats},
        errors::Failure,
        service::{Peer, Service, endpoints::Endpoint},
    },
    node::services::NodePlatform,
    shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC},
};

/// The topic of a type of coordinator.
fn topic_of(version: i16, key_type: i8) -> Result<&'static str, Failure> {
    match key_type {
        0 => Ok(OFFSETS_TOPIC),
        1 => Ok(TRANSACTIONS_TOPIC),
        2 if version >= 6 => Ok(SHARE_STATE_TOPIC),
        _ => Err(Failure::new(
            ResponseError::InvalidRequest,
            format!("version {version} of FindCoordinator has no coordinators of type {key_type}"),
        )),
    }
}

/// The coordinator of a key. Creates its topic if that does not exist.
async fn coordinator(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    topic: Result<&str, Failure>,
    key: &str,
) -> Result<Endpoint, Failure> {
    let topic = topic?;
    let share_key = (topic == SHARE_STATE_TOPIC)
        .then(|| key.parse::<ShareKey>())
        .transpose();
    let share_key =
        share_key.map_err(|error: InvalidKey| Failure::new(ResponseError::InvalidRequest, error.to_string()))?;
    (create::internal_topic(service, topic).await).map_err(|_| Failure::coordinator_not_available())?;
    let view = service.context.view();
    let found = view.image.topic(topic).and_then(|topic| {
        let partitions = topic.partitions.len();
        let partition = share_key.map_or_else(|| partition_of(key, partitions), |key| key.place(partitions));
        let leader = topic.partitions[partition as usize].leader?;
        if service.node.suspects.borrow().contains(&leader) {
            return None;
        }
        service.endpoints_of(peer.listener).of_node(&view.image, leader)
    });
    found.ok_or_else(Failure::coordinator_not_available)
}

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    mut request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let topic = topic_of(version, request.key_type);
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
