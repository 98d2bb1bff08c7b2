//! ListGroups, versions 0 to 5, with filters by state (KIP-518) and type (KIP-848).

use std::{collections::HashSet, rc::Rc};

use bytestring::ByteString;
use millrace_cluster::group::classic::Group;
use millrace_net::kafka::messages::{ListGroupsRequest, ListGroupsResponse, list_groups::ListedGroup};

use crate::{
    kafka::{
        errors::Failure,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: ListGroupsRequest,
    peer: &Peer,
) -> ListGroupsResponse {
    // Tools ask every broker and may not expect a group twice: only the core that coordinates
    // answers for its node.
    if peer.to_core && !service.node.is_coordinator() {
        return ListGroupsResponse::default();
    }
    let describe = |group: &Group| {
        let state = group.state_name();
        let of_type = group.group_type().name();
        (group.id.clone(), group.protocol_type.clone(), state, of_type)
    };
    let groups = service
        .router
        .call(service, 0, move |service| async move {
            service
                .node
                .coordinator()
                .groups
                .list(&service.replication, describe)
                .await
        })
        .await;
    let groups = groups.map_err(Failure::coordinator_stopping);
    let mut groups = match groups.and_then(|listed| listed.map_err(Failure::from)) {
        Ok(groups) => groups,
        Err(failure) => {
            return ListGroupsResponse {
                error_code: failure.code(),
                ..Default::default()
            };
        }
    };
    groups.sort_unstable();
    let lower = |filter: &[ByteString]| filter.iter().map(|f| f.to_ascii_lowercase()).collect::<HashSet<_>>();
    let (states, types) = (lower(&request.states_filter), lower(&request.types_filter));
    let is_listed = |filter: &HashSet<String>, value: &str| filter.is_empty() || filter.contains(value);
    groups
        .retain(|(_, _, state, of_type)| is_listed(&states, &state.to_ascii_lowercase()) && is_listed(&types, of_type));
    let listed = |(id, protocol_type, state, of_type): (String, Option<String>, &'static str, &'static str)| {
        let mut group = ListedGroup {
            group_id: ByteString::from(id),
            protocol_type: ByteString::from(protocol_type.unwrap_or_default()),
            ..Default::default()
        };
        if version >= 4 {
            group.group_state = ByteString::from_static(state);
        }
        if version >= 5 {
            group.group_type = ByteString::from_static(of_type);
        }
        group
    };
    let groups = service.long_responses.build(groups.len(), groups, listed).await;
    ListGroupsResponse {
        groups,
        ..Default::default()
    }
}
