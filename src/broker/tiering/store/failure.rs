//! Why a request has failed, and what a user can do about it.
//!
//! Of a response only the status, the code and the message are passed on. `responses.rs` has removed the request's
//! credentials from them.

use std::{error::Error, iter};

use millrace_settings::object_store::{BULK_DELETE, Bucket, Credentials, ENDPOINT, REGION, URL};
use object_store::client::{HttpError, HttpErrorKind};

use super::StoreError;

/// Most characters of a text from outside in a message.
const QUOTED_MAX: usize = 400;
/// A longer word in such a text may be a token. Only an ARN is kept.
const WORD_MAX: usize = 100;
/// What precedes the status of a refused request in the crate's errors.
const WHOLE_REQUEST: &str = "non-2xx status code: ";

/// A [`StoreError`] without the request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StoreFailure {
    Missing,
    Short,
    /// The same request may succeed in a moment.
    Passing(String),
    Lasting(String),
}

impl StoreFailure {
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

/// The objects of a deletion that may still exist.
#[derive(Default, Debug, PartialEq, Eq)]
pub(super) struct Left {
    pub(super) names: Vec<String>,
    /// Why the first of them is left.
    pub(super) failure: Option<StoreFailure>,
}

impl Left {
    pub(super) fn add(&mut self, names: &[String], failure: impl FnOnce() -> StoreFailure) {
        self.names.extend_from_slice(names);
        self.failure.get_or_insert_with(failure);
    }
}

/// A store's refusal of a request, or of one object in a deletion.
struct Response {
    status: u16,
    code: String,
    message: String,
}

impl Response {
    fn of(error: &object_store::Error) -> Option<Self> {
        // The crate does not export the types that have these parts.
        let text = error.to_string();
        let after = |start: &str| text.split_once(start).map(|(_, rest)| rest);
        if let Some(rest) = after(WHOLE_REQUEST) {
            let body = rest.split_once(": ").map_or("", |(_, body)| body);
            return Some(Self::of_body(rest.get(..3)?.parse().ok()?, body));
        }
        if let Some(body) = after("returned error response: ") {
            return Some(Self::of_body(200, body));
        }
        // A deletion of several objects reports its failures in a successful response.
        let rest = after("elete failed for ").or_else(|| after("request failed for key "))?;
        let (_, rest) = rest.split_once(": ")?;
        Some(match rest.rsplit_once(" (code: ") {
            // Azure's code is a status.
            Some((message, code)) => match code.trim_end_matches(')').parse() {
                Ok(status) => Self::new(status, "", message),
                Err(_) => Self::new(200, code, message),
            },
            None => Self::new(rest.get(..3)?.parse().ok()?, "", rest.get(3..)?),
        })
    }

    /// Stores respond in XML, and most services that issue tokens in JSON.
    fn of_body(status: u16, body: &str) -> Self {
        if let Ok(json) = serde_json::from_str::<serde_json::Value>(body) {
            let first = |paths: [&str; 3]| paths.iter().find_map(|path| json.pointer(path)?.as_str());
            let code = first(["/error", "/code", "/error/status"]);
            let message = first(["/error_description", "/message", "/error/message"]);
            return Self::new(status, code.unwrap_or_default(), message.unwrap_or_default());
        }
        let element = |start: &str| body.split_once(start)?.1.split('<').next();
        // Google has the specific reason in `Details`.
        let message = element("<Details>").or_else(|| element("<Message>"));
        let message = message.unwrap_or(if body.contains('<') { "" } else { body });
        let entities = [
            ("&quot;", "\""),
            ("&#34;", "\""),
            ("&apos;", "'"),
            ("&#39;", "'"),
            ("&amp;", "&"),
        ];
        let message = (entities.iter()).fold(message.to_owned(), |text, (entity, plain)| text.replace(entity, plain));
        Self::new(status, element("<Code>").unwrap_or_default(), &message)
    }

    fn new(status: u16, code: &str, message: &str) -> Self {
        let code = code
            .chars()
            .take_while(|c| c.is_ascii_alphanumeric() || "._".contains(*c));
        Self {
            status,
            code: code.take(WORD_MAX).collect(),
            // Azure's further lines have the request's id and time.
            message: quoted(message.trim().lines().next().unwrap_or_default()),
        }
    }
}

/// A text from outside as one short line.
fn quoted(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let words = words.filter(|word| !word.is_empty());
    let is_shown = |word: &str| word.len() <= WORD_MAX || word.trim_start_matches('"').starts_with("arn:");
    let line = Vec::from_iter(words.map(|word| if is_shown(word) { word } else { "…" })).join(" ");
    let mut chars = line.chars();
    let start: String = chars.by_ref().take(QUOTED_MAX).collect();
    if chars.next().is_some() { start + "…" } else { start }
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    iter::successors(Some(error as &dyn Error), |&error| error.source())
}

/// The innermost cause of an error, on one line.
pub(super) fn first_cause(error: &object_store::Error) -> String {
    quoted(&causes(error).last().map(ToString::to_string).unwrap_or_default())
}

/// Whether an error says that an object is not there or too short, while its bucket is there.
pub(super) fn of_object(error: &object_store::Error) -> Option<StoreFailure> {
    let response = Response::of(error)?;
    match (response.status, response.code.as_str()) {
        // A proxy or another program at the endpoint has no such code.
        (200 | 404, "NoSuchKey" | "BlobNotFound") => Some(StoreFailure::Missing),
        (416, _) => Some(StoreFailure::Short),
        _ => None,
    }
}

/// Whether the error of a deletion says that the object is not there.
pub(super) fn is_gone(error: &object_store::Error) -> bool {
    // The parts of a batch response have only a status.
    let is_part = || !error.to_string().contains(WHOLE_REQUEST);
    of_object(error) == Some(StoreFailure::Missing)
        || matches!(error, object_store::Error::NotFound { .. }) && is_part()
}

/// Whether S3 may have refused an upload because a bucket with Object Lock requires a checksum.
pub(super) fn asks_for_checksum(error: &object_store::Error) -> bool {
    Response::of(error).is_some_and(|r| r.status == 400 && ["InvalidRequest", "MissingContentMD5"].contains(&&*r.code))
}

/// Whether a read has been refused as S3 does for a missing object, if the keys may not list the whole bucket.
pub(super) fn may_hide_missing(error: &object_store::Error) -> bool {
    Response::of(error).is_some_and(|r| r.status == 403 && r.code == "AccessDenied")
}

/// Names the cause of an error, and the next step.
pub(super) fn explain(bucket: &Bucket, error: &object_store::Error) -> StoreFailure {
    let server = bucket.endpoint.as_deref().unwrap_or("the cloud's server");
    let peer = match bucket.credentials {
        Credentials::File(_) => server.to_owned(),
        Credentials::Instance => format!("{server} or this machine's metadata service"),
        Credentials::Workload => format!("{server} or the service that issues the role's credentials"),
    };
    let Some(Response { status, code, message }) = Response::of(error) else {
        let cause = first_cause(error);
        let transport = causes(error).find_map(|error| error.downcast_ref::<HttpError>());
        return match transport.map(HttpError::kind) {
            Some(HttpErrorKind::Connect) => StoreFailure::Passing(format!(
                "cannot connect to {peer} ({cause}): check {ENDPOINT} and the network"
            )),
            Some(HttpErrorKind::Decode) => {
                StoreFailure::Passing(format!("unexpected response from {peer} ({cause}): check the store"))
            }
            Some(_) => StoreFailure::Passing(format!(
                "no response from {peer} ({cause}): check the store and the network"
            )),
            // Such as a redirect to another region.
            None => StoreFailure::Lasting(format!(
                "unexpected response from {peer} ({cause}): check {ENDPOINT} and {REGION}"
            )),
        };
    };
    let name = &bucket.name;
    let keys = match &bucket.credentials {
        Credentials::File(path) => format!("the keys in {}", path.display()),
        Credentials::Instance => "the credentials of this machine".to_owned(),
        Credentials::Workload => "the credentials of this pod or task".to_owned(),
    };
    let mut said = format!("HTTP {status} {code}").trim_end().to_owned();
    if !message.is_empty() {
        said = format!("{said}: {message}");
    }
    let mentions = |words: &[&str]| words.iter().any(|word| said.to_ascii_lowercase().contains(word));
    StoreFailure::Lasting(match (status, code.as_str()) {
        (408 | 429 | 500 | 502..=504, _)
        | (
            _,
            "RequestTimeout"
            | "SlowDown"
            | "InternalError"
            | "Throttling"
            | "ThrottlingException"
            | "KMS.ThrottlingException",
        ) => {
            return StoreFailure::Passing(format!("{peer} is overloaded or failing ({said}): check the store"));
        }
        (_, "InvalidObjectState" | "BlobArchived") => {
            format!("the object is archived ({said}): restore it, and remove the rule that archives objects")
        }
        _ if code.starts_with("KMS.") || mentions(&[" kms:"]) => format!(
            "the bucket's KMS key cannot be used ({said}): enable the key, and allow {keys} kms:GenerateDataKey and \
             kms:Decrypt"
        ),
        (
            _,
            "RetentionPolicyNotMet"
            | "ObjectUnderActiveHold"
            | "BlobImmutableDueToPolicy"
            | "BlobImmutableDueToLegalHold",
        ) => {
            return retained(&said);
        }
        (200 | 403 | 409, _) if mentions(&["object lock", "retention policy", "is retained", "immutable"]) => {
            return retained(&said);
        }
        _ if mentions(&["identitytoken", "idprejectedclaim", "sts:assumerole", "aadsts"]) => {
            format!("the token of this pod is refused ({said}): let the role trust the pod's service account")
        }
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
        (405 | 501, _) if bucket.has_bulk_delete && error.to_string().contains("POST ") => {
            format!("{server} does not delete several objects at once ({said}): set {BULK_DELETE}=false")
        }
        _ => format!("{peer} refuses the request ({said}): check {URL} and {ENDPOINT}"),
    })
}

fn retained(said: &str) -> StoreFailure {
    StoreFailure::Lasting(format!(
        "the store retains the object ({said}): wait for the end of its retention, or release its hold"
    ))
}
