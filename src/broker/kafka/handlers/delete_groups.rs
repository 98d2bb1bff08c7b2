//! DeleteGroups, versions 0 to 3: deletes groups without members, with their offsets or the state
//! of their share partitions.

use std::rc::Rc;

use millrace_net::kafka::messages::{DeleteGroupsRequest, DeleteGroupsResponse, delete_groups::DeletableGroupResult};

use crate::{
    kafka::{
        common::repeats::{Named, Repeats},
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    let mut repeats = Repeats::among(request.groups_names.iter().cloned());
    for id in request.groups_names {
        if repeats.next(&id) == Named::Again {
            continue;
        }
        let group = id.to_string();
        let deleted = service
            .router
            .call(service, 0, move |service| async move {
                service
                    .node
                    .coordinator()
                    .groups
                    .delete(&service.replication, &group)
                    .await
            })
            .await;
        let failure = match deleted {
            Ok(deleted) => deleted.err().map(Failure::from),
            Err(_) => Some(Failure::coordinator_not_available()),
        };
        results.push(DeletableGroupResult {
            group_id: id,
            error_code: failure.as_ref().map_or(0, Failure::code),
            error_message: failure.as_ref().and_then(Failure::text),
        });
    }
    DeleteGroupsResponse {
        results,
        ..Default::default()
    }
}
