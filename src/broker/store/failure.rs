//! Why a request has failed, and what a user can do about it.
//!
//! The texts of `object_store`'s errors are never passed on whole. They have the response, in which a server may
//! repeat the request's token.

use std::{error::Error, iter};

use object_store::client::{HttpError, HttpErrorKind};

use super::StoreError;
use crate::config::object_store::{Bucket, Credentials, ENDPOINT, REGION, URL};

/// Most characters of a text from outside in a message.
const QUOTED_MAX: usize = 200;

/// A [`StoreError`] without the request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Missing,
    Short,
    /// The same request may succeed in a moment.
    Passing(String),
    Lasting(String),
}

impl Failure {
    pub(super) fn of_request(self, operation: &'static str, name: String) -> StoreError {
        match self {
            Self::Missing => StoreError::Missing { name },
            Self::Short => StoreError::Short { name },
            Self::Passing(reason) | Self::Lasting(reason) => StoreError::Failed {
                operation,
                name,
                reason,
            },
        }
    }
}

/// The HTTP status and the store's own code, if an error is a response.
fn response(error: &object_store::Error) -> Option<(u16, String)> {
    // The crate does not export the type that has them.
    let text = error.to_string();
    let after = |start: &str| text.split_once(start).map(|(_, rest)| rest);
    // A deletion of several objects reports its failures in a successful response.
    let status = after("non-2xx status code: ").map_or(Some(200), |rest| rest.get(..3)?.parse().ok())?;
    let code = after("<Code>")
        .or_else(|| after("(code: "))
        .or((status != 200).then_some(""))?;
    let code = code.chars().take_while(char::is_ascii_alphanumeric).take(QUOTED_MAX);
    Some((status, code.collect()))
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    iter::successors(Some(error as &dyn Error), |&error| error.source())
}

/// The innermost cause of an error, on one line.
pub(super) fn first_cause(error: &object_store::Error) -> String {
    let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
    let mut chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let start: String = chars.by_ref().take(QUOTED_MAX).collect();
    if chars.next().is_some() { start + "…" } else { start }
}

/// Whether an error says that an object is not there or too short, while its bucket is there.
pub(super) fn of_object(error: &object_store::Error) -> Option<Failure> {
    let (status, code) = response(error)?;
    match (status, code.as_str()) {
        // A proxy or another program at the endpoint has no such code.
        (404, "NoSuchKey" | "BlobNotFound") => Some(Failure::Missing),
        (416, _) => Some(Failure::Short),
        _ => None,
    }
}

/// Names the cause of an error, and the next step.
pub(super) fn explain(bucket: &Bucket, error: &object_store::Error) -> Failure {
    let server = bucket.endpoint.as_deref().unwrap_or("the cloud's server");
    let Some((status, code)) = response(error) else {
        let cause = first_cause(error);
        let transport = causes(error).find_map(|error| error.downcast_ref::<HttpError>());
        let peer = match bucket.credentials {
            Credentials::File(_) => server.to_owned(),
            Credentials::Instance => format!("{server} or this machine's metadata service"),
        };
        return match transport.map(HttpError::kind) {
            Some(HttpErrorKind::Connect) => Failure::Passing(format!(
                "cannot connect to {peer} ({cause}): check {ENDPOINT} and the network"
            )),
            Some(_) => Failure::Passing(format!(
                "no response from {peer} ({cause}): check the store and the network"
            )),
            // Such as a redirect to another region.
            None => Failure::Lasting(format!(
                "unexpected response from {peer} ({cause}): check {ENDPOINT} and {REGION}"
            )),
        };
    };
    let name = &bucket.name;
    let keys = match &bucket.credentials {
        Credentials::File(path) => format!("the keys in {}", path.display()),
        Credentials::Instance => "the credentials of this machine".to_owned(),
    };
    let said = format!("HTTP {status} {code}");
    let said = said.trim_end();
    Failure::Lasting(match (status, code.as_str()) {
        (_, "NoSuchBucket" | "ContainerNotFound") => {
            format!("the bucket {name} does not exist ({said}): create it, or correct {URL}")
        }
        (_, "RequestTimeTooSkewed") => format!("the store's clock differs too much ({said}): set this machine's time"),
        (301, _) | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") => {
            format!(
                "the bucket {name} is not in {} ({said}): correct {REGION}",
                bucket.region
            )
        }
        (401, _)
        | (
            _,
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "AuthenticationFailed" | "ExpiredToken" | "InvalidToken",
        ) => {
            format!("{keys} are wrong or have expired ({said}): replace them")
        }
        // Some servers say the same about a missing bucket.
        (403, _) | (_, "AccessDenied") => {
            format!(
                "{keys} are refused ({said}): check that the bucket {name} exists, and allow them to read, write, \
                 list and delete there"
            )
        }
        (408 | 429 | 500 | 502..=504, _) | (_, "RequestTimeout" | "SlowDown" | "InternalError") => {
            return Failure::Passing(format!("{server} is overloaded or failing ({said}): check the store"));
        }
        _ => format!("{server} refuses the request ({said}): check {URL} and {ENDPOINT}"),
    })
}
