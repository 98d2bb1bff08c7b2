//! TxnOffsetCommit, versions 0 to 6. The response is sent when the offsets are durable; they count
//! once their transaction is committed. From version 3 the member and its generation are checked
//! (KIP-447). Up to version 4 AddOffsetsToTxn must have come first; from version 5 the request adds
//! the group to the transaction itself (KIP-890). From version 6 topics are named by id (KIP-1319).

use std::{rc::Rc, sync::Arc};

use millrace_cluster::group::GroupError;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse},
};

use crate::{
    coordinator::{groups::TransactionalCommit, transactions::Writer},
    error::BrokerError,
    kafka::{
        common::commits::{self, Commit},
        errors::{Failure, of_transactional_offsets},
        service::Service,
    },
    node::services::NodePlatform,
    router::Stopping,
};

/// Handles a request of `user`.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    user: Arc<str>,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let asked = request.clone();
    let committed = (service.router).call(service, 0, move |service| async move {
        commit(&service, version, &user, &asked).await
    });
    let (own, shared) = match committed.await {
        Ok(codes) => codes,
        Err(Stopping) => (Vec::new(), Failure::coordinator_not_available().code()),
    };
    commits::respond(&request, own, shared)
}

/// Commits the offsets. Returns the error code of each partition in the order of the request, and
/// the code for all partitions without an error of their own.
async fn commit(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    user: &Arc<str>,
    request: &TxnOffsetCommitRequest,
) -> (Vec<i16>, i16) {
    let (groups, group) = (&service.node.coordinator().groups, request.group_id.as_str());
    let (codes, offsets) = commits::accept(service, version, request).await;
    let commit = TransactionalCommit {
        user,
        group,
        caller: request.caller(),
        producer: (request.producer_id, request.producer_epoch),
        offsets,
    };
    let writer = Writer {
        transactional_id: &request.transactional_id,
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        enlists: version >= 5,
    };
    let admit = async |key| {
        let admission = service.node.transactions.admit(&writer, key).await?;
        Ok(move || admission.check())
    };
    let committed = groups.commit_in_transaction(&service.replication, commit, admit).await;
    (codes, committed.map_or_else(|error| code(error, version), |()| 0))
}

/// The code of an error, among those that clients of this version know.
fn code(error: BrokerError, version: i16) -> i16 {
    match error {
        BrokerError::Group(GroupError::GroupNotFound) if version < 6 => ResponseError::IllegalGeneration.code(),
        BrokerError::Group(GroupError::Loading) if version < 2 => ResponseError::CoordinatorNotAvailable.code(),
        error => of_transactional_offsets(error, version).code(),
    }
}
