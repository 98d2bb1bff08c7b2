//! UnregisterController, version 0. Kafka keeps a controller's registration after it has left the quorum. Here only
//! voters count as controllers, and Kafka refuses to unregister a voter, so no request has an effect.

use std::rc::Rc;

use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{UnregisterControllerRequest, UnregisterControllerResponse},
};

use crate::{
    kafka::{common::survival::voters, errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    let id = request.controller_id;
    let voters = (service.router).call(service, 0, |service| async move { voters(&service.node) });
    let failure = match voters.await.unwrap_or_default() {
        voters if voters.is_empty() => Failure::new(ResponseError::NotController, "the metadata quorum has no leader"),
        voters if voters.contains(&NodeId(id)) => Failure::new(
            ResponseError::InvalidRequest,
            format!("node {id} is a voter: remove it from the quorum first, which also unregisters it as a controller"),
        ),
        _ => Failure::new(
            ResponseError::ControllerIdNotRegistered,
            format!("node {id} is not registered as a controller"),
        ),
    };
    UnregisterControllerResponse {
        error_code: failure.code(),
        error_message: failure.text(),
        ..Default::default()
    }
}
