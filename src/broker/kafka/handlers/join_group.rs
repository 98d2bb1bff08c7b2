//! JoinGroup, versions 0 to 9: classic protocol, static membership (KIP-345), required member ids
//! (KIP-394).

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_cluster::group::coordinator::{Join, Joined};
use millrace_engine::host::Host;
use millrace_net::kafka::messages::{JoinGroupRequest, JoinGroupResponse, join_group::JoinGroupResponseMember};

use crate::{
    kafka::{
        errors::Failure,
        limits::request_memory::RequestPermit,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Longest client id at the start of a member id, bytes.
const PREFIX_MAX: usize = 1_000;

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    client_id: Option<ByteString>,
    peer: &Peer,
    held: RequestPermit,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let member_id = request.member_id.to_string();
    let client_id = client_id.map_or_else(String::new, |c| c.to_string());
    let prefix = request
        .group_instance_id
        .as_ref()
        .map_or(client_id.as_str(), |i| i.as_str());
    let prefix = &prefix[..prefix.floor_char_boundary(PREFIX_MAX)];
    let join = Join {
        group: request.group_id.to_string(),
        member_id: member_id.clone(),
        instance_id: request.group_instance_id.as_ref().map(|i| i.to_string()),
        client_id: client_id.clone(),
        client_host: format!("/{}", peer.address.ip()),
        session_timeout_ms: request.session_timeout_ms,
        // Version 0 has no field for the rebalance timeout.
        rebalance_timeout_ms: if version == 0 {
            request.session_timeout_ms
        } else {
            request.rebalance_timeout_ms
        },
        protocol_type: request.protocol_type.to_string(),
        protocols: request
            .protocols
            .iter()
            // Copied, so that the member does not keep the whole request in memory.
            .map(|p| (p.name.to_string(), Bytes::copy_from_slice(&p.metadata)))
            .collect::<Vec<_>>()
            .into(),
        require_member_id: version >= 4,
        knows_skip_assignment: version >= 9,
        new_member_id: format!("{prefix}-{}", service.context.host.random_id()),
    };
    drop((request, held));
    let (hangup, user) = (Arc::clone(&peer.hangup), peer.access.principal());
    let joined = service
        .router
        .call(service, 0, move |service| async move {
            service
                .node
                .coordinator()
                .groups
                .join(&service.replication, &user, join, &hangup)
                .await
        })
        .await;
    match joined {
        Ok(Ok(joined)) => answer(version, joined),
        Ok(Err((error, member_id))) => refuse(version, Failure::from(error).code(), member_id),
        Err(_) => refuse(version, Failure::coordinator_not_available().code(), member_id),
    }
}

fn refuse(version: i16, code: i16, member_id: String) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: code,
        generation_id: -1,
        protocol_name: if version >= 7 {
            None
        } else {
            Some(ByteString::default())
        },
        member_id: ByteString::from(member_id),
        ..Default::default()
    }
}

fn answer(version: i16, joined: Joined) -> JoinGroupResponse {
    let members = joined
        .members
        .into_iter()
        .map(|(id, instance, metadata)| {
            let mut member = JoinGroupResponseMember {
                member_id: ByteString::from(id),
                metadata,
                ..Default::default()
            };
            if version >= 5 {
                member.group_instance_id = instance.map(ByteString::from);
            }
            member
        })
        .collect();
    let mut response = JoinGroupResponse {
        generation_id: joined.generation,
        protocol_name: Some(ByteString::from(joined.protocol.unwrap_or_default())),
        leader: ByteString::from(joined.leader),
        member_id: ByteString::from(joined.member_id),
        members,
        ..Default::default()
    };
    if version >= 7 {
        response.protocol_type = joined.protocol_type.map(ByteString::from);
    }
    if version >= 9 {
        response.skip_assignment = joined.skip_assignment;
    }
    response
}
