//! Heartbeat, versions 0 to 4.

use std::rc::Rc;

use millrace_cluster::group::{GroupError, coordinator::Caller};
use millrace_net::kafka::messages::{HeartbeatRequest, HeartbeatResponse};

use crate::{
    kafka::{errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(service: &Rc<Service<impl NodePlatform>>, request: HeartbeatRequest) -> HeartbeatResponse {
    let result = service
        .router
        .call(service, 0, move |service| async move {
            let caller = Caller {
                member_id: &request.member_id,
                instance_id: request.group_instance_id.as_deref(),
                generation: request.generation_id,
            };
            service
                .node
                .coordinator()
                .groups
                .with(&service.replication, &request.group_id, |groups, now| {
                    groups.heartbeat(&request.group_id, caller, now)
                })
                .await
        })
        .await;
    let code = match result {
        // The member's session begins anew once the group is loaded. Clients take an error for a
        // reason to join again.
        Ok(Ok(()) | Err(GroupError::Loading)) => 0,
        Ok(Err(error)) => Failure::from(error).code(),
        Err(_) => Failure::coordinator_not_available().code(),
    };
    HeartbeatResponse {
        error_code: code,
        ..Default::default()
    }
}
