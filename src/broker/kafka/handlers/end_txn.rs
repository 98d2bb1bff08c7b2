//! EndTxn, versions 0 to 5. Version 5 ends each transaction with a new epoch (KIP-890). The
//! response comes once the decision is committed, and the markers follow.

use std::rc::Rc;

use millrace_cluster::transaction::{Producer, TransactionRequest};
use millrace_engine::kafka_batch::Outcome;
use millrace_net::kafka::messages::{EndTxnRequest, EndTxnResponse};

use crate::{
    kafka::{common::transactions, service::Service},
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let end = TransactionRequest::End {
        producer: Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        },
        outcome: if request.committed {
            Outcome::Commit
        } else {
            Outcome::Abort
        },
        bumps_epoch: version >= 5,
    };
    match transactions::handle(service, request.transactional_id, end, version >= 2).await {
        Ok(next) => EndTxnResponse {
            producer_id: next.id,
            producer_epoch: next.epoch,
            ..Default::default()
        },
        Err(error) => EndTxnResponse {
            error_code: error.code(),
            ..Default::default()
        },
    }
}
