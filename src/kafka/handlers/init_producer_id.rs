//! InitProducerId, versions 0 to 5: ids for idempotent producers. Each request gets a new one, also
//! if it sends an id, which may be of another cluster. Transactional ids are refused: there are no
//! transactions yet.

use std::rc::Rc;

use millrace_net::kafka::{
    errors::ResponseError,
    messages::{InitProducerIdRequest, InitProducerIdResponse},
};

use crate::kafka::service::Service;

/// Handles a request.
pub async fn handle(service: &Rc<Service>, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let refuse = |code: i16| InitProducerIdResponse {
        error_code: code,
        producer_id: (-1).into(),
        producer_epoch: -1,
        ..Default::default()
    };
    if request.transactional_id.is_some() {
        return refuse(ResponseError::TransactionalIdAuthorizationFailed.code());
    }
    let id = service
        .router
        .call(service, 0, |service| async move {
            service.node.coordinator().producer_ids.next(&service.node).await
        })
        .await;
    match id {
        Ok(Ok(id)) => InitProducerIdResponse {
            producer_id: id,
            ..Default::default()
        },
        // Whatever the reason: with most other codes older producers fail for good (KAFKA-14417).
        _ => refuse(ResponseError::CoordinatorLoadInProgress.code()),
    }
}
