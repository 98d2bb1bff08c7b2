//! RenewDelegationToken, versions 1 and 2 (KIP-48): prolongs a token, up to its end.

use std::rc::Rc;

use millrace_net::kafka::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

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
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let period_ms = delegation::lifetimes(service).renewal_ms(request.renew_period_ms);
    let mut response = RenewDelegationTokenResponse::default();
    match delegation::set_expiry(service, peer, request.hmac, period_ms).await {
        Ok(expires_ms) => response.expiry_timestamp_ms = expires_ms,
        Err(failure) => response.error_code = delegation::refusal_code(service, peer, &failure),
    }
    response
}
