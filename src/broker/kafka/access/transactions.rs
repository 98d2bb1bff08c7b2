//! Access rules for transactional ids, and for what a transaction writes.

use std::{collections::HashSet, iter};

use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        DescribeTransactionsRequest, DescribeTransactionsResponse, EndTxnRequest, EndTxnResponse,
        InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest, ListTransactionsResponse,
        TxnOffsetCommitRequest, TxnOffsetCommitResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        describe_transactions::TransactionState,
    },
};
use uuid::Uuid;

use super::{
    Ask, CLUSTER_DENIED, GROUP_DENIED, Guard, Restricted, TOPIC_DENIED, TRANSACTION_DENIED, groups::guard_commit,
    take_denied,
};
use crate::kafka::common::transactions::{added, marked};

impl Restricted for InitProducerIdRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<InitProducerIdResponse> {
        let (may, error) = match &self.transactional_id {
            Some(id) => (ask.transaction(Operation::Write, id), TRANSACTION_DENIED),
            None => (ask.produces(), CLUSTER_DENIED),
        };
        Guard::whole(may, || InitProducerIdResponse {
            error_code: error.code(),
            producer_epoch: -1,
            ..Default::default()
        })
    }
}

impl Restricted for AddPartitionsToTxnRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<AddPartitionsToTxnResponse> {
        let topics = &self.topics;
        if !ask.transaction(Operation::Write, &self.transactional_id) {
            return Guard::Closed(added(topics, |_, _| Some(TRANSACTION_DENIED)));
        }
        let names = topics.iter().map(|topic| topic.name.as_str());
        let denied: HashSet<&str> = names.filter(|name| !ask.topic(Operation::Write, name)).collect();
        Guard::whole(denied.is_empty(), || {
            added(topics, |name, _| match denied.contains(name) {
                true => Some(TOPIC_DENIED),
                false => Some(ResponseError::OperationNotAttempted),
            })
        })
    }
}

impl Restricted for AddOffsetsToTxnRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<AddOffsetsToTxnResponse> {
        let (may, error) = match ask.transaction(Operation::Write, &self.transactional_id) {
            true => (ask.group(Operation::Read, &self.group_id), GROUP_DENIED),
            false => (false, TRANSACTION_DENIED),
        };
        Guard::whole(may, || AddOffsetsToTxnResponse {
            error_code: error.code(),
            ..Default::default()
        })
    }
}

impl Restricted for TxnOffsetCommitRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.topics.iter().map(|t| t.topic_id)
    }

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<TxnOffsetCommitResponse> {
        let denial = match ask.transaction(Operation::Write, &self.transactional_id) {
            true => (!ask.group(Operation::Read, &self.group_id)).then_some(GROUP_DENIED),
            false => Some(TRANSACTION_DENIED),
        };
        guard_commit(self, denial, ask)
    }
}

impl Restricted for EndTxnRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<EndTxnResponse> {
        let may = ask.transaction(Operation::Write, &self.transactional_id);
        Guard::whole(may, || EndTxnResponse {
            error_code: TRANSACTION_DENIED.code(),
            ..Default::default()
        })
    }
}

impl Restricted for WriteTxnMarkersRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<WriteTxnMarkersResponse> {
        // Either permission is enough, and the audit log names the one that is used.
        let wanted = match ask.may_without_audit(Operation::Alter, ResourceType::Cluster, CLUSTER) {
            true => Operation::Alter,
            false => Operation::ClusterAction,
        };
        Guard::whole(ask.cluster(wanted), || {
            marked(&self.markers, iter::repeat(Some(CLUSTER_DENIED)))
        })
    }
}

impl Restricted for DescribeTransactionsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DescribeTransactionsResponse> {
        let denied = take_denied(&mut self.transactional_ids, |id| {
            ask.transaction(Operation::Describe, id)
        });
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            for state in &mut response.transaction_states {
                state.topics.retain(|t| ask.topic(Operation::Describe, &t.topic));
            }
            let denied = denied.into_iter().map(|transactional_id| TransactionState {
                error_code: TRANSACTION_DENIED.code(),
                transactional_id,
                ..Default::default()
            });
            response.transaction_states.extend(denied);
        }))
    }
}

impl Restricted for ListTransactionsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<ListTransactionsResponse> {
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            (response.transaction_states).retain(|t| ask.transaction(Operation::Describe, &t.transactional_id));
        }))
    }
}
