//! DescribeDelegationToken, versions 1 to 3 (KIP-48). A description has the token's password, so this handler
//! itself leaves out the tokens that the client may not see.

use std::{collections::HashSet, rc::Rc};

use millrace_cluster::{
    access::acl::{Operation, ResourceType},
    metadata::delegation_token::DelegationToken,
};
use millrace_net::kafka::messages::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
    describe_delegation_token::{DescribedDelegationToken, DescribedDelegationTokenRenewer},
};

use crate::{
    kafka::{
        common::delegation::{USER, read_all, refusal_code, user_of},
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let owners = request.owners.map(|owners| {
        let users = owners.into_iter().filter(|owner| owner.principal_type == USER);
        HashSet::<String>::from_iter(users.map(|owner| owner.principal_name.into()))
    });
    let user = user_of(peer);
    let access = peer.access.copy();
    let rules = service.clients.authorizer.by_acls_alone();
    let now_ms = service.context.wall_ms();
    let described = read_all(service, move |secret, image| {
        let may = |wanted, resource, name: &str| access.judge(&rules, image.acls(), wanted, resource, name);
        let is_shown = |(id, token): &(String, DelegationToken)| {
            let mut users = [&token.owner, &token.requester].into_iter().chain(&token.renewers);
            token.is_valid_at(now_ms)
                && (owners.as_ref()).is_none_or(|owners| users.any(|name| owners.contains(name)))
                && (token.is_managed_by(&user)
                    || may(Operation::Describe, ResourceType::DelegationToken, id)
                    || may(
                        Operation::DescribeTokens,
                        ResourceType::User,
                        &format!("{USER}:{}", token.owner),
                    ))
        };
        let shown = image.tokens().filter(is_shown);
        Vec::from_iter(shown.map(|(id, token)| describe(version, secret.hmac(&id), id, token)))
    });
    let mut response = DescribeDelegationTokenResponse::default();
    match described.await {
        Ok(tokens) => response.tokens = tokens,
        Err(failure) => response.error_code = refusal_code(service, peer, &failure),
    }
    response
}

fn describe(version: i16, hmac: Vec<u8>, id: String, token: DelegationToken) -> DescribedDelegationToken {
    let renewers = token.renewers.into_iter().map(|name| DescribedDelegationTokenRenewer {
        principal_type: USER.into(),
        principal_name: name.into(),
    });
    let mut described = DescribedDelegationToken {
        principal_type: USER.into(),
        principal_name: token.owner.into(),
        issue_timestamp: token.issued_ms,
        expiry_timestamp: token.expires_ms,
        max_timestamp: token.ends_ms,
        token_id: id.into(),
        hmac: hmac.into(),
        renewers: renewers.collect(),
        ..Default::default()
    };
    if version >= 3 {
        described.token_requester_principal_type = USER.into();
        described.token_requester_principal_name = token.requester.into();
    }
    described
}
