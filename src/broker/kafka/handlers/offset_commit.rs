//! OffsetCommit, versions 2 to 10. The response is sent when the offsets are durable. Each
//! partition has its own result. Members of the consumer protocol need version 9. From version 10
//! topics are named by id.

use std::{rc::Rc, sync::Arc};

use millrace_net::kafka::{
    errors::ResponseError,
    messages::{OffsetCommitRequest, OffsetCommitResponse},
};

use crate::{
    kafka::{
        common::commits::{self, Commit},
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request of `user`.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    user: Arc<str>,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let asked = request.clone();
    let result = service
        .router
        .call(service, 0, move |service| async move {
            commit(&service, version, &user, asked).await
        })
        .await;
    match result.map_err(Failure::coordinator_stopping).and_then(|r| r) {
        Ok(codes) => commits::respond(&request, codes, 0),
        // Clients before version 9 do not know this error.
        Err(failure) if failure.error == ResponseError::GroupIdNotFound && version < 9 => {
            commits::respond(&request, Vec::new(), ResponseError::IllegalGeneration.code())
        }
        Err(failure) => commits::respond(&request, Vec::new(), failure.code()),
    }
}

/// Error codes of all partitions, in the order of the request.
async fn commit(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    user: &Arc<str>,
    request: OffsetCommitRequest,
) -> Result<Vec<i16>, Failure> {
    let (group, caller) = (request.group_id.as_str(), request.caller());
    let (groups, replication) = (&service.node.coordinator().groups, &service.replication);
    let (codes, offsets) = commits::accept(service, version, &request).await;
    let may_commit = groups.with(replication, group, |state, now| {
        state.check_commit(group, caller, version >= 9, &offsets, now)
    });
    may_commit.await?;
    groups.commit(replication, user, group, caller, offsets).await?;
    Ok(codes)
}
