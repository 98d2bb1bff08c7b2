//! DescribeTransactions, version 0 (KIP-664). An id that is named twice is described once. A
//! decided transaction lists all its partitions until the last one has its marker.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeTransactionsRequest, DescribeTransactionsResponse,
        describe_transactions::{TopicData, TransactionState},
    },
};

use crate::{
    kafka::{
        common::{repeats, transactions::on_coordinator},
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    mut request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    repeats::leave_out(&mut request.transactional_ids, Clone::clone);
    let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
    for transactional_id in request.transactional_ids {
        let described = describe(service, transactional_id.clone()).await;
        transaction_states.push(described.unwrap_or_else(|failure| TransactionState {
            error_code: failure.code(),
            transactional_id,
            ..Default::default()
        }));
    }
    DescribeTransactionsResponse {
        transaction_states,
        ..Default::default()
    }
}

async fn describe(
    service: &Rc<Service<impl NodePlatform>>,
    transactional_id: ByteString,
) -> Result<TransactionState, Failure> {
    let found = on_coordinator(service, transactional_id.clone(), async |transactions, id| {
        transactions.describe(id).await
    });
    let transaction = found.await?.ok_or(ResponseError::TransactionalIdNotFound)?;
    let topics = transaction.partitions.topics().map(|(_, name, indexes)| TopicData {
        topic: name.into(),
        partitions: indexes.iter().map(|index| index.cast_signed()).collect(),
    });
    Ok(TransactionState {
        error_code: 0,
        transactional_id,
        transaction_state: ByteString::from_static(transaction.state.name()),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.started_ms,
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics: topics.collect(),
    })
}
