//! DescribeUserScramCredentials, version 0 (KIP-554): which users have passwords, and how many
//! iterations protect them.

use std::{collections::BTreeMap, rc::Rc};

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        describe_user_scram_credentials::{CredentialInfo, DescribeUserScramCredentialsResult},
    },
};

use crate::{
    kafka::{
        common::repeats::{Named, Repeats},
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
#[must_use]
pub(crate) fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let view = service.context.view();
    let mut known: BTreeMap<&str, Vec<CredentialInfo>> = BTreeMap::new();
    for (user, mechanism, credential) in view.image.credentials() {
        known.entry(user).or_default().push(CredentialInfo {
            mechanism: mechanism.code(),
            iterations: credential.iterations as i32,
        });
    }
    let of_user = |user: ByteString, credential_infos| DescribeUserScramCredentialsResult {
        user,
        error_message: None,
        credential_infos,
        ..Default::default()
    };
    let asked = request.users.unwrap_or_default();
    let results = if asked.is_empty() {
        known
            .into_iter()
            .map(|(user, all)| of_user(ByteString::from(user), all))
            .collect()
    } else {
        let mut repeats = Repeats::among(asked.iter().map(|u| u.name.clone()));
        let once = asked.into_iter().map(|u| (repeats.next(&u.name), u.name));
        let once = once.filter(|(times, _)| *times != Named::Again).collect::<Vec<_>>();
        let one = |(times, user): (Named, ByteString)| {
            let failed = |user: ByteString, error: ResponseError, reason: String| DescribeUserScramCredentialsResult {
                user,
                error_code: error.code(),
                error_message: Some(ByteString::from(reason)),
                ..Default::default()
            };
            match known.remove(user.as_str()) {
                _ if times == Named::First => {
                    let reason = format!(
                        "Cannot describe SCRAM credentials for the same user twice in a single request: {user}"
                    );
                    failed(user, ResponseError::DuplicateResource, reason)
                }
                Some(all) => of_user(user, all),
                None => {
                    let reason = format!("Attempt to describe a user credential that does not exist: {user}");
                    failed(user, ResponseError::ResourceNotFound, reason)
                }
            }
        };
        once.into_iter().map(one).collect()
    };
    DescribeUserScramCredentialsResponse {
        error_message: None,
        results,
        ..Default::default()
    }
}
