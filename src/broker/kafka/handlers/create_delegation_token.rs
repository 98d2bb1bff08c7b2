//! CreateDelegationToken, versions 1 to 3 (KIP-48). From version 3 the owner can be another user (KIP-373).

use std::rc::Rc;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use millrace_cluster::{
    access::acl::Operation,
    controller::delegation::{self, DelegationError, TokenSurvey},
    metadata::delegation_token::DelegationToken,
};
use millrace_engine::host::Host;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse},
};

use crate::{
    kafka::{
        auth::delegation::secret,
        common::delegation::{USER, lifetimes, read_all, refusal_code, user_of},
        errors::Failure,
        service::{Peer, Service},
    },
    node::{controller::propose, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    create(service, version, peer, request)
        .await
        .unwrap_or_else(|failure| CreateDelegationTokenResponse {
            error_code: refusal_code(service, peer, &failure),
            ..Default::default()
        })
}

/// The token that a request asks for, without its times.
fn wanted(peer: &Peer, request: &CreateDelegationTokenRequest) -> Result<DelegationToken, DelegationError> {
    let other = request.owner_principal_name.as_deref().filter(|name| !name.is_empty());
    let has_other_type = other.is_some() && request.owner_principal_type.as_deref() != Some(USER);
    if has_other_type || request.renewers.iter().any(|renewer| renewer.principal_type != USER) {
        return Err(DelegationError::NoUser);
    }
    let requester = user_of(peer);
    let owner = other.unwrap_or(&requester).to_owned();
    Ok(DelegationToken {
        alias: peer.access.alias_name().filter(|_| owner == requester),
        owner,
        requester,
        renewers: (request
            .renewers
            .iter()
            .map(|renewer| renewer.principal_name.to_string()))
        .collect(),
        ..Default::default()
    })
}

async fn create(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    request: CreateDelegationTokenRequest,
) -> Result<CreateDelegationTokenResponse, Failure> {
    let now_ms = service.context.wall_ms();
    let token = lifetimes(service).issue(wanted(peer, &request)?, request.max_lifetime_ms, now_ms);
    // Command lines would take an id that begins with a dash for a flag.
    let mut random_ids = std::iter::repeat_with(|| URL_SAFE_NO_PAD.encode(service.context.host.random_id()));
    let id = random_ids.find(|id| !id.starts_with('-')).expect("there is no last id");
    let mut response = CreateDelegationTokenResponse {
        principal_type: USER.into(),
        principal_name: token.owner.as_str().into(),
        issue_timestamp_ms: token.issued_ms,
        expiry_timestamp_ms: token.expires_ms,
        max_timestamp_ms: token.ends_ms,
        token_id: id.as_str().into(),
        ..Default::default()
    };
    if version >= 3 {
        response.token_requester_principal_type = USER.into();
        response.token_requester_principal_name = token.requester.as_str().into();
    }
    let requester = token.requester.clone();
    let survey = read_all(service, move |_, image| TokenSurvey::of(image, &requester, now_ms)).await?;
    let secret = secret(&service.context).ok_or(DelegationError::Disabled)?;
    response.hmac = secret.hmac(&id).into();
    let password = peer.access.password();
    propose(&service.node, false, move |_, image| {
        // The token would outlive a revocation that has overtaken this request.
        if password.as_ref().is_some_and(|password| !password.is_in(image)) {
            let reason = "the client's password was replaced or deleted: log in again";
            return Err(Failure::new(ResponseError::DelegationTokenRequestNotAllowed, reason));
        }
        delegation::create(image, &id, &token, &survey).map_err(Failure::from)
    })
    .await?;
    peer.access
        .note_token(Operation::Create.name(), &response.token_id, None);
    Ok(response)
}
