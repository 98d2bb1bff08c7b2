//! AddRaftVoter, version 0 (KIP-853): makes a learner of the metadata quorum a voter. The addresses
//! in the request are ignored; nodes register their own.

use std::{rc::Rc, time::Duration};

use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::messages::{AddRaftVoterRequest, AddRaftVoterResponse};

use crate::kafka::{
    common::raft_voters,
    service::{Service, idle},
};

/// Handles a request.
pub async fn handle(service: &Rc<Service>, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
    let patience = Duration::from_millis(request.timeout_ms.max(0) as u64).min(idle::wait_max(service));
    let (id, directory) = (NodeId(request.voter_id), request.voter_directory_id);
    let done = raft_voters::set(service, request.cluster_id.as_deref(), id, directory, true, patience);
    match done.await {
        Ok(()) => AddRaftVoterResponse::default(),
        Err(failure) => AddRaftVoterResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    }
}
