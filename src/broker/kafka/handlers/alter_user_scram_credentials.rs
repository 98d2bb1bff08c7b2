//! AlterUserScramCredentials, version 0 (KIP-554): sets and removes users' passwords. Clients send
//! them salted and hashed, never readable. Each user has one result.
//!
//! Unlike in Kafka, a password that is replaced or deleted takes the user's delegation tokens with it.

use std::{
    collections::{BTreeSet, HashMap},
    rc::Rc,
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_cluster::{
    access::scram::{ScramCredential, ScramMechanism},
    controller::{access, delegation},
    metadata::{Image, MetadataRecord},
};
use millrace_net::{
    kafka::{
        errors::ResponseError,
        messages::{
            AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
            alter_user_scram_credentials::AlterUserScramCredentialsResult,
        },
    },
    random,
};

use crate::{
    kafka::{common::revocations, errors::Failure, service::Service},
    node::{controller::propose_each, services::NodePlatform},
};

/// A change of one user's password.
enum PasswordChange {
    Delete(i8),
    Set {
        mechanism: i8,
        iterations: i32,
        salt: Bytes,
        salted_password: Bytes,
    },
}

impl PasswordChange {
    fn mechanism(&self) -> i8 {
        match self {
            Self::Delete(mechanism) | Self::Set { mechanism, .. } => *mechanism,
        }
    }
}

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let deletions = request
        .deletions
        .into_iter()
        .map(|d| (d.name, PasswordChange::Delete(d.mechanism)));
    let upsertions = request.upsertions.into_iter().map(|u| {
        let set = PasswordChange::Set {
            mechanism: u.mechanism,
            iterations: u.iterations,
            salt: u.salt,
            salted_password: u.salted_password,
        };
        (u.name, set)
    });
    let mut users: Vec<(ByteString, Vec<PasswordChange>)> = Vec::new();
    let mut places: HashMap<ByteString, usize> = HashMap::new();
    for (user, change) in deletions.chain(upsertions) {
        let place = *places.entry(user.clone()).or_insert(users.len());
        match users.get_mut(place) {
            Some((_, changes)) => changes.push(change),
            None => users.push((user, vec![change])),
        }
    }
    let names: Vec<ByteString> = users.iter().map(|(user, _)| user.clone()).collect();
    let changed = propose_each(&service.node, users, false, |_, image, (user, changes)| {
        let had_password = ScramMechanism::ALL
            .into_iter()
            .any(|m| image.credential(user, m).is_some());
        Ok::<_, Failure>((decide(image, user, changes)?, had_password))
    });
    let changed = changed.await;
    let revokes = changed.iter().flatten().any(|had_password| *had_password);
    let message = revocations::message(service, revokes).await;
    let results = names.into_iter().zip(changed).map(|(user, changed)| match changed {
        Ok(_) => AlterUserScramCredentialsResult {
            user,
            error_message: message.clone(),
            ..Default::default()
        },
        Err(failure) => AlterUserScramCredentialsResult {
            user,
            error_code: failure.code(),
            error_message: failure.text(),
        },
    });
    AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

fn decide(image: &Image, user: &str, changes: &[PasswordChange]) -> Result<Vec<MetadataRecord>, Failure> {
    let mechanisms: BTreeSet<i8> = changes.iter().map(PasswordChange::mechanism).collect();
    if mechanisms.len() < changes.len() {
        return Err(Failure::new(
            ResponseError::DuplicateResource,
            "A user credential cannot be altered twice in the same request",
        ));
    }
    let mut records = Vec::new();
    let mut ends_password = false;
    for change in changes {
        let mechanism = ScramMechanism::ALL.into_iter().find(|m| m.code() == change.mechanism());
        let mechanism = mechanism
            .ok_or_else(|| Failure::new(ResponseError::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))?;
        ends_password |= image.credential(user, mechanism).is_some();
        records.extend(match change {
            PasswordChange::Delete(_) => access::delete_credential(image, user, mechanism)?,
            PasswordChange::Set {
                iterations,
                salt,
                salted_password,
                ..
            } => {
                if salted_password.len() != mechanism.key_bytes() {
                    return Err(Failure::new(
                        ResponseError::UnacceptableCredential,
                        "The salted password has a wrong length",
                    ));
                }
                let iterations = u32::try_from(*iterations).unwrap_or(0);
                let credential = ScramCredential::new(mechanism, salt.to_vec(), iterations, salted_password);
                access::set_credential(image, user, mechanism, credential, random::bytes())?
            }
        });
    }
    if ends_password {
        records.extend(delegation::revoke_all_of(image, user));
    }
    Ok(records)
}
