//! TxnOffsetCommit, versions 0 to 6. The response is sent when the offsets are durable; they count
//! once their transaction is committed. From version 3 the member and its generation are checked
//! (KIP-447). Up to version 4 AddOffsetsToTxn must have come first; from version 5 the request adds
//! the group to the transaction itself (KIP-890). From version 6 topics are named by id (KIP-1319).

use std::{rc::Rc, sync::Arc};

use millrace_cluster::group::{GroupError, coordinator::Caller};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        txn_offset_commit::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
    },
};

use crate::{
    coordinator::{
        groups::{RequestedOffset, TransactionalCommit},
        transactions::Writer,
    },
    error::BrokerError,
    kafka::{
        common::topics::view_for,
        errors::{Failure, of_transactional_offsets},
        service::Service,
    },
    router::Stopping,
};

/// Handles a request of `user`.
pub async fn handle(
    service: &Rc<Service>,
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
    let mut own = own.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| TxnOffsetCommitResponsePartition {
            partition_index: p.partition_index,
            error_code: own.next().filter(|code| *code != 0).unwrap_or(shared),
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

/// The error code of each partition in the order of the request, and that of all which have none.
async fn commit(
    service: &Rc<Service>,
    version: i16,
    user: &Arc<str>,
    request: &TxnOffsetCommitRequest,
) -> (Vec<i16>, i16) {
    let (groups, group) = (&service.node.coordinator().groups, request.group_id.as_str());
    let view = view_for(service, request.topics.iter().map(|t| (t.name.as_str(), t.topic_id))).await;
    let (mut codes, mut offsets) = (Vec::new(), Vec::new());
    let now = service.context.wall_ms();
    for topic in &request.topics {
        for p in &topic.partitions {
            let requested = RequestedOffset {
                topic: &topic.name,
                topic_id: (version >= 6).then_some(topic.topic_id),
                partition: p.partition_index,
                offset: p.committed_offset,
                leader_epoch: p.committed_leader_epoch,
                metadata: p.committed_metadata.as_deref(),
            };
            let accepted = groups.accept(&view.image, &requested, now);
            codes.push(
                accepted
                    .map(|offset| offsets.push(offset))
                    .map_or_else(|error| Failure::from(error).code(), |()| 0),
            );
        }
    }
    let commit = TransactionalCommit {
        user,
        group,
        caller: Caller {
            member_id: &request.member_id,
            instance_id: request.group_instance_id.as_deref(),
            generation: request.generation_id_or_member_epoch,
        },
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
