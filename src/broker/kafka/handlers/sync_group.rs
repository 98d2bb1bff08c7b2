//! SyncGroup, versions 0 to 5: the group's leader sends all assignments, and each member gets its
//! own.

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_cluster::group::{GroupError, coordinator::Caller};
use millrace_net::kafka::messages::{SyncGroupRequest, SyncGroupResponse};

use crate::{
    kafka::{
        errors::Failure,
        limits::request_memory::RequestPermit,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    held: RequestPermit,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let hangup = Arc::clone(&peer.hangup);
    let text = |s: &ByteString| s.to_string();
    let (group, member_id, generation) = (
        request.group_id.to_string(),
        text(&request.member_id),
        request.generation_id,
    );
    let instance_id = request.group_instance_id.as_ref().map(text);
    let protocol = (
        request.protocol_type.as_ref().map(text),
        request.protocol_name.as_ref().map(text),
    );
    // Copied, so that the group does not keep the whole request in memory.
    let assignments = (request.assignments.iter())
        .map(|a| (text(&a.member_id), Bytes::copy_from_slice(&a.assignment)))
        .collect();
    drop((request, held));
    let synced = service
        .router
        .call(service, 0, move |service| async move {
            let caller = Caller {
                member_id: &member_id,
                instance_id: instance_id.as_deref(),
                generation,
            };
            let protocol = (protocol.0.as_deref(), protocol.1.as_deref());
            service
                .node
                .coordinator()
                .groups
                .sync(&service.replication, &group, caller, protocol, assignments, &hangup)
                .await
        })
        .await;
    match synced {
        Ok(Ok(synced)) => SyncGroupResponse {
            protocol_type: synced.protocol_type.map(ByteString::from),
            protocol_name: synced.protocol.map(ByteString::from),
            assignment: synced.assignment,
            ..Default::default()
        },
        // Java's consumer does not expect that a group is still loading, and throws.
        Ok(Err(GroupError::Loading)) => SyncGroupResponse {
            error_code: Failure::from(GroupError::RebalanceInProgress).code(),
            ..Default::default()
        },
        Ok(Err(error)) => SyncGroupResponse {
            error_code: Failure::from(error).code(),
            ..Default::default()
        },
        Err(_) => SyncGroupResponse {
            error_code: Failure::coordinator_not_available().code(),
            ..Default::default()
        },
    }
}
