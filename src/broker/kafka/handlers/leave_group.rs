//! LeaveGroup, versions 0 to 5; several members from version 3 (KIP-345).

use std::rc::Rc;

use millrace_cluster::group::coordinator::Leave;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        LeaveGroupRequest, LeaveGroupResponse,
        leave_group::{MemberIdentity, MemberResponse},
    },
};

use crate::{
    kafka::{errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    if request.group_id.is_empty() {
        return LeaveGroupResponse {
            error_code: ResponseError::InvalidGroupId.code(),
            ..Default::default()
        };
    }
    let members = if version >= 3 {
        request.members
    } else {
        vec![MemberIdentity {
            member_id: request.member_id,
            ..Default::default()
        }]
    };
    let group = request.group_id.to_string();
    let asked = members.clone();
    let results = service
        .router
        .call(service, 0, move |service| async move {
            let members = Vec::from_iter(asked.iter().map(|m| Leave {
                member_id: &m.member_id,
                instance_id: m.group_instance_id.as_deref(),
                reason: m.reason.as_deref(),
            }));
            service
                .node
                .coordinator()
                .groups
                .leave(&service.replication, &group, &members)
                .await
        })
        .await;
    let code = |e| Failure::from(e).code();
    let results = match results {
        Ok(Ok(results)) => results,
        Ok(Err(error)) => {
            return LeaveGroupResponse {
                error_code: code(error),
                ..Default::default()
            };
        }
        Err(_) => {
            return LeaveGroupResponse {
                error_code: Failure::coordinator_not_available().code(),
                ..Default::default()
            };
        }
    };
    if version < 3 {
        let first = results.into_iter().next().and_then(Result::err);
        return LeaveGroupResponse {
            error_code: first.map_or(0, code),
            ..Default::default()
        };
    }
    LeaveGroupResponse {
        members: members
            .into_iter()
            .zip(results)
            .map(|(m, result)| MemberResponse {
                member_id: m.member_id,
                group_instance_id: m.group_instance_id,
                error_code: result.err().map_or(0, code),
            })
            .collect(),
        ..Default::default()
    }
}
