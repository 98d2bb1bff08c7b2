//! DeleteGroups, versions 0 to 2: deletes groups without members, and their offsets.

use std::rc::Rc;

use millrace_net::kafka::messages::{DeleteGroupsRequest, DeleteGroupsResponse, delete_groups::DeletableGroupResult};

use crate::kafka::{
    common::repeats::{Named, Repeats},
    errors::Failure,
    service::Service,
};

/// Handles a request.
pub async fn handle(service: &Rc<Service>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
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
                    .remove(&service.replication, &group, |groups| groups.delete(&group))
                    .await
            })
            .await;
        let code = match deleted {
            Ok(Ok(())) => 0,
            Ok(Err(error)) => Failure::from(error).code(),
            Err(_) => Failure::coordinator_not_available().code(),
        };
        results.push(DeletableGroupResult {
            group_id: id,
            error_code: code,
        });
    }
    DeleteGroupsResponse {
        results,
        ..Default::default()
    }
}
