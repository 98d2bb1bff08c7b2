//! InitProducerId, versions 0 to 5. An idempotent producer gets a new id with each request, also if
//! it sends one, which may be of another cluster. A transactional producer gets the next epoch of
//! its id (KIP-98, KIP-360), once the transaction of its predecessor is aborted.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::transaction::{Producer, TransactionRequest};
use millrace_engine::log::tagged_producer_id;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{InitProducerIdRequest, InitProducerIdResponse},
};

use crate::{
    kafka::{auth::authorizer::ANONYMOUS, common::transactions, service::Service},
    node::services::NodePlatform,
};

/// Handles a request. A new transactional id takes memory from the share of `user`.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    user: Arc<str>,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (error_code, producer_id, producer_epoch) = match producer(service, version, user, request).await {
        Ok(Producer { id, epoch }) => (0, id, epoch),
        Err(error) => (error.code(), -1, -1),
    };
    InitProducerIdResponse {
        error_code,
        producer_id,
        producer_epoch,
        ..Default::default()
    }
}

async fn producer(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    user: Arc<str>,
    request: InitProducerIdRequest,
) -> Result<Producer, ResponseError> {
    let Some(transactional_id) = request.transactional_id else {
        // Whatever the reason: with most other codes older producers fail for good (KAFKA-14417).
        let number = (service.node.unused_producer_id().await).ok_or(ResponseError::CoordinatorLoadInProgress)?;
        let id = match &*user {
            ANONYMOUS => number,
            user => tagged_producer_id(number, user),
        };
        return Ok(Producer { id, epoch: 0 });
    };
    let expected = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (id @ 0.., epoch @ 0..) => Some(Producer { id, epoch }),
        _ => return Err(ResponseError::InvalidRequest),
    };
    let init = TransactionRequest::Init {
        timeout_ms: request.transaction_timeout_ms,
        expected,
        user,
    };
    transactions::handle(service, transactional_id, init, version >= 4).await
}
