//! Common code of the APIs of delegation tokens (KIP-48). Their responses have no message, so the log has the reason
//! of a refusal. It never has an HMAC.

use std::rc::Rc;

use bytes::Bytes;
use millrace_cluster::{
    access::acl::Operation,
    controller::delegation::{self, DelegationError, TokenLifetimes, TokenSecret},
    metadata::Image,
};
use millrace_engine::host::Host;

use super::topics::require_latest;
use crate::{
    kafka::{
        auth::delegation::secret,
        errors::Failure,
        service::{Peer, Service},
    },
    node::{controller::propose_each, services::NodePlatform},
};

/// The only type of principals.
pub(in crate::kafka) const USER: &str = "User";

/// The name of a client's user.
pub(in crate::kafka) fn user_of(peer: &Peer) -> String {
    let principal = peer.access.principal();
    principal.strip_prefix("User:").unwrap_or(&principal).to_owned()
}

pub(in crate::kafka) fn lifetimes(service: &Service<impl NodePlatform>) -> TokenLifetimes {
    let settings = service.context.settings();
    TokenLifetimes::new(settings.token_lifetime_max_ms, settings.token_renewal_ms)
}

/// Runs `read` on a helper thread, with the secret and all metadata that was committed before the call. A node
/// that may lack some of it fails.
pub(in crate::kafka) async fn read_all<T: Send + 'static>(
    service: &Rc<Service<impl NodePlatform>>,
    read: impl FnOnce(&TokenSecret, &Image) -> T + Send + 'static,
) -> Result<T, Failure> {
    let secret = secret(&service.context).ok_or(DelegationError::Disabled)?;
    require_latest(service).await?;
    let _turn = service.reading_tokens.acquire(1).await;
    let view = service.context.view();
    Ok(service
        .context
        .host
        .spawn_blocking(move || read(&secret, &view.image))
        .await)
}

/// Lets the token with this HMAC expire `period_ms` from now, and returns that time.
pub(in crate::kafka) async fn set_expiry(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    hmac: Bytes,
    period_ms: i64,
) -> Result<i64, Failure> {
    let found = read_all(service, move |secret, image| secret.find(image, &hmac)).await?;
    let id = found.ok_or(DelegationError::NotFound)?;
    let user = user_of(peer);
    let now_ms = service.context.wall_ms();
    let changed = propose_each(&service.node, vec![id.clone()], false, move |_, image, id| {
        let new = delegation::set_expiry(image, id, &user, period_ms, now_ms)?;
        Ok::<_, Failure>((vec![new.record], new.expires_ms))
    });
    let result = changed.await.pop().expect("each item has a result");
    peer.access.note_token(
        Operation::Alter.name(),
        &id,
        result.as_ref().err().map(|failure| &*failure.message),
    );
    result
}

/// The error code of a refusal, whose reason goes to the log.
pub(in crate::kafka) fn refusal_code(service: &Service<impl NodePlatform>, peer: &Peer, failure: &Failure) -> i16 {
    if let Some(before) = service.refused_tokens.note() {
        let user = &*peer.access.principal();
        let reason = &*failure.message;
        tracing::warn!(user, reason, before, "refused a request about a delegation token");
    }
    failure.code()
}
