//! ExpireDelegationToken, versions 1 and 2 (KIP-48): sets the time at which a token expires. A period that is
//! not positive removes the token, which also closes the connections that have logged in with it.
//!
//! The response has no message, so REQUEST_TIMED_OUT says that some node has not applied the change. The log names it.

use std::rc::Rc;

use millrace_net::kafka::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use crate::{
    kafka::{
        common::{delegation, revocations},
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
    let expiring = async {
        let expires_ms = delegation::set_expiry(service, peer, request.hmac, period_ms).await?;
        revocations::confirm(service).await.map(|()| expires_ms)
    };
    match expiring.await {
        Ok(expires_ms) => response.expiry_timestamp_ms = expires_ms,
        Err(failure) => response.error_code = delegation::refusal_code(service, peer, &failure),
    }
    response
}
