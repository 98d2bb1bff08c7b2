//! AddRaftVoter, versions 0 and 1 (KIP-853): makes a learner of the metadata quorum a voter. The
//! addresses in the request are ignored; nodes register their own. Without `ack_when_committed`
//! (KIP-1186) the response does not wait until the node votes.

use std::{rc::Rc, time::Duration};

use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::messages::{AddRaftVoterRequest, AddRaftVoterResponse};

use crate::{
    kafka::{
        common::raft_voters,
        service::{Service, idle},
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let patience = Duration::from_millis(request.timeout_ms.max(0) as u64).min(idle::wait_max(service));
    let (id, directory) = (NodeId(request.voter_id), request.voter_directory_id);
    let cluster_id = request.cluster_id.as_deref();
    let done = match request.ack_when_committed {
        true => raft_voters::set(service, cluster_id, id, directory, true, patience).await,
        false => raft_voters::record(service, cluster_id, id, directory, true).await,
    };
    match done {
        Ok(()) => AddRaftVoterResponse::default(),
        Err(failure) => AddRaftVoterResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    }
}
