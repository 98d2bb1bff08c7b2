//! DescribeGroups, versions 0 to 6. A group that is unknown or not classic is `Dead`, from version
//! 6 with GROUP_ID_NOT_FOUND (KIP-1043).

use std::rc::Rc;

use bytes::Bytes;
use bytestring::ByteString;
use millrace_cluster::group::{
    classic::{Group, GroupState},
    modern::GroupType,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeGroupsRequest, DescribeGroupsResponse,
        describe_groups::{DescribedGroup, DescribedGroupMember},
    },
};

use crate::{
    kafka::{
        common::{
            operations::{self, OF_GROUPS},
            repeats,
        },
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    mut request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    repeats::leave_out(&mut request.groups, Clone::clone);
    let asked = request.groups.clone();
    let groups = service
        .router
        .call(service, 0, move |service| async move {
            let mut found = Vec::with_capacity(asked.len());
            for id in asked {
                let coordinator = service.node.coordinator();
                let look = coordinator.groups.read(&service.replication, &id, |group| {
                    group.filter(|g| g.group_type() == GroupType::Classic).cloned()
                });
                found.push(look.await.map_err(Failure::from));
            }
            found
        })
        .await;
    let mut found = groups.unwrap_or_default().into_iter();
    let described = request
        .groups
        .into_iter()
        .map(|id| {
            let mut out = DescribedGroup {
                group_id: id.clone(),
                ..Default::default()
            };
            if version >= 3 {
                out.authorized_operations = operations::told(request.include_authorized_operations, OF_GROUPS);
            }
            let unavailable = || Err(Failure::coordinator_not_available());
            match found.next().unwrap_or_else(unavailable) {
                Err(failure) => DescribedGroup {
                    error_code: failure.code(),
                    ..out
                },
                Ok(Some(group)) => describe(out, &group, version),
                Ok(None) => {
                    out.group_state = ByteString::from_static("Dead");
                    if version >= 6 {
                        out.error_code = ResponseError::GroupIdNotFound.code();
                        out.error_message = Some(ByteString::from(format!(
                            "Group {} not found, or not a classic group.",
                            id.as_str()
                        )));
                    }
                    out
                }
            }
        })
        .collect();
    DescribeGroupsResponse {
        groups: described,
        ..Default::default()
    }
}

fn describe(out: DescribedGroup, group: &Group, version: i16) -> DescribedGroup {
    let text = |s: &str| ByteString::from(s.to_owned());
    let stable = group.state == GroupState::Stable;
    let protocol = group.protocol.clone().filter(|_| stable).unwrap_or_default();
    let members = group
        .members
        .iter()
        .map(|m| {
            let mut member = DescribedGroupMember {
                member_id: text(&m.id),
                client_id: text(&m.client_id),
                client_host: text(&m.client_host),
                member_metadata: if stable {
                    m.protocols.subscription(&protocol)
                } else {
                    Bytes::new()
                },
                // During a rebalance the assignment of the previous generation.
                member_assignment: m.assignment.clone(),
                ..Default::default()
            };
            if version >= 4 {
                member.group_instance_id = m.instance_id.as_deref().map(text);
            }
            member
        })
        .collect();
    DescribedGroup {
        group_state: ByteString::from_static(group.state.name()),
        protocol_type: text(group.protocol_type.as_deref().unwrap_or("")),
        protocol_data: text(&protocol),
        members,
        ..out
    }
}
