//! Access rules of delegation tokens (KIP-48). A client that is anonymous, or has logged in with a token, may use none
//! of these APIs. Which tokens a client may see or change depends on the tokens, so the handlers decide that.

use millrace_cluster::access::acl::{Operation, ResourceType};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
        DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
        RenewDelegationTokenRequest, RenewDelegationTokenResponse,
    },
};

use super::{ANONYMOUS, Ask, Guard, Restricted};

const NOT_ALLOWED: ResponseError = ResponseError::DelegationTokenRequestNotAllowed;

impl Ask {
    fn manages_tokens(&self) -> bool {
        *self.access.principal() != *ANONYMOUS && !self.access.is_by_token()
    }

    /// Whether it may create a token that logs in as this principal.
    fn creates_tokens_of(&self, owner: &str) -> bool {
        if *self.access.principal() == *owner {
            return true;
        }
        let rules = self.shard.authorizer().by_acls_alone();
        let wanted = Operation::CreateTokens;
        let view = self.shard.view();
        let may = (self.access).judge(&rules, view.image.acls(), wanted, ResourceType::User, owner);
        self.access.note(wanted, ResourceType::User.name(), owner, may);
        may
    }
}

impl Restricted for CreateDelegationTokenRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<Self::Response> {
        let owner = self.owner_principal_name.as_deref().filter(|name| !name.is_empty());
        let error = if !ask.manages_tokens() {
            NOT_ALLOWED
        } else if owner.is_some_and(|name| !ask.creates_tokens_of(&format!("User:{name}"))) {
            ResponseError::DelegationTokenAuthorizationFailed
        } else {
            return Guard::Open;
        };
        Guard::Closed(CreateDelegationTokenResponse {
            error_code: error.code(),
            ..Default::default()
        })
    }
}

macro_rules! for_users {
    ($($Request:ty => $Response:ident;)+) => {$(
        impl Restricted for $Request {
            // Only such requests are restricted on brokers without ACLs, too.
            const IS_ADMINISTRATIVE: bool = true;

            fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<$Response> {
                Guard::whole(ask.manages_tokens(), || $Response { error_code: NOT_ALLOWED.code(),
..Default::default()
})
            }
        }
    )+};
}

for_users! {
    RenewDelegationTokenRequest => RenewDelegationTokenResponse;
    ExpireDelegationTokenRequest => ExpireDelegationTokenResponse;
    DescribeDelegationTokenRequest => DescribeDelegationTokenResponse;
}
