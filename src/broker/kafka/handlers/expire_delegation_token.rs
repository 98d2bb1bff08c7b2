//! ExpireDelegationToken, versions 1 and 2 (KIP-48): sets the time at which a token expires. A period that is
//! not positive removes the token, which also closes the connections that have logged in with it.

use std::rc::Rc;

use millrace_net::kafka::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use crate::{
    kafka::{
        common::delegation,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let period_ms = request.expiry_time_period_ms;
    let mut response = ExpireDelegationTokenResponse::default();
    match delegation::set_expiry(service, peer, request.hmac, period_ms).await {
        Ok(expires_ms) => response.expiry_timestamp_ms = expires_ms,
        Err(failure) => response.error_code = delegation::refusal_code(service, peer, &failure),
    }
    response
}
