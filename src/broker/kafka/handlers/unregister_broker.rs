//! UnregisterBroker, version 0 (KIP-631): removes a broker for good.

use std::rc::Rc;

use millrace_cluster::{controller::brokers, metadata::NodeId};
use millrace_net::kafka::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use crate::{
    kafka::{errors::Failure, service::Service},
    node::{controller::propose, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let broker = NodeId(request.broker_id);
    let done = propose(&service.node, false, move |_, image| {
        brokers::unregister(image, broker).map_err(Failure::from)
    });
    match done.await {
        Ok(()) => UnregisterBrokerResponse::default(),
        Err(failure) => UnregisterBrokerResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    }
}
