//! RemoveRaftVoter, version 0 (KIP-853): makes a voter of the metadata quorum a learner.

use std::{rc::Rc, time::Duration};

use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

use crate::{
    kafka::{common::raft_voters, service::Service},
    node::services::NodePlatform,
};

/// Longest wait until the change is in effect.
const PATIENCE: Duration = Duration::from_secs(10);

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let (id, directory) = (NodeId(request.voter_id), request.voter_directory_id);
    let done = raft_voters::set(service, request.cluster_id.as_deref(), id, directory, false, PATIENCE);
    match done.await {
        Ok(()) => RemoveRaftVoterResponse::default(),
        Err(failure) => RemoveRaftVoterResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    }
}
