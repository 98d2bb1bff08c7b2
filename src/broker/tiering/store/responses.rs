//! Checks each HTTP response before `object_store` parses it.
//!
//! A panic ends the broker, and version 0.14.3 of the crate panics or runs out of memory on these responses:
//! - a `Content-Length` that it cannot allocate, or a body without an end;
//! - an error of S3's DeleteObjects for a key that was not in the request;
//! - a part of a batch response whose `Content-ID` was not in the request, or with a header name over 64 KiB;
//! - a token's lifetime or a `Content-Range` whose number overflows.
//!
//! After an update of the crate, search its clients for `unwrap`, `expect`, indexes and `Instant::now() +` again.

use std::collections::HashSet;

use bytes::Bytes;
use futures_lite::{StreamExt, future::Boxed};
use hyper::{
    Method,
    header::{AUTHORIZATION, CONTENT_RANGE, CONTENT_TYPE, RANGE},
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
        ReqwestConnector,
    },
};
use percent_encoding::percent_decode_str;
use thiserror::Error;

/// Largest body other than an object's bytes. A page of 1,000 names of 1 KiB has less than 2 MiB.
const BODY_BYTES_MAX: usize = 8 << 20;
/// Longest line of a batch response.
const LINE_BYTES_MAX: usize = 32 << 10;
/// A number with at most so many digits fits into an `i64`, also as seconds from now.
const DIGITS_MAX: usize = 18;
/// The parameters of queries and forms that carry a credential.
const SECRET_PARAMETERS: [&str; 5] = [
    "sig",
    "WebIdentityToken",
    "client_assertion",
    "client_secret",
    "refresh_token",
];

/// What is wrong with a response.
#[derive(Debug, Error, PartialEq, Eq)]
enum Malformed {
    #[error("the response is larger than {} MiB", BODY_BYTES_MAX >> 20)]
    TooLarge,
    #[error("the response to a deletion names an object that was not in the request")]
    OtherObject,
    #[error("the response has a line of more than {} KiB", LINE_BYTES_MAX >> 10)]
    LongLine,
    #[error("the response has a number of more than {DIGITS_MAX} digits")]
    LargeNumber,
}

impl From<Malformed> for HttpError {
    fn from(malformed: Malformed) -> Self {
        Self::new(HttpErrorKind::Decode, malformed)
    }
}

/// Makes the crate's usual HTTP clients, with the checks. Those that fetch credentials get them too.
#[derive(Debug)]
pub(super) struct CheckedConnector;

impl HttpConnector for CheckedConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(CheckedClient(client)))
    }
}

#[derive(Debug)]
struct CheckedClient(HttpClient);

impl HttpService for CheckedClient {
    // The signature that `async_trait` gives the method.
    fn call<'client, 'future>(&'client self, request: HttpRequest) -> Boxed<Result<HttpResponse, HttpError>>
    where
        'client: 'future,
        Self: 'future,
    {
        Box::pin(exchange(self.0.clone(), request))
    }
}

async fn exchange(client: HttpClient, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    let (head, body) = client.execute(request.clone()).await?.into_parts();
    if let Some(range) = head.headers.get(CONTENT_RANGE) {
        check_numbers(range.as_bytes())?;
    }
    // An object's bytes, which their reader counts.
    if head.status.is_success() && request.headers().contains_key(RANGE) {
        return Ok(HttpResponse::from_parts(head, body));
    }
    let body = read_bounded(body).await?;
    let text = String::from_utf8_lossy(&body);
    if !head.status.is_success() {
        return Ok(HttpResponse::from_parts(head, without_secrets(&request, &text).into()));
    }
    if text.trim_start().starts_with(['{', '[']) {
        check_lifetimes(&body)?;
    }
    let content_type = head.headers.get(CONTENT_TYPE);
    if content_type.is_some_and(|kind| kind.as_bytes().starts_with(b"multipart/")) {
        check_batch(posted(&request), &text)?;
    }
    if request.uri().query() == Some("delete") && text.contains("Error") {
        let text = without_secrets(&request, &text);
        check_deleted_keys(posted(&request), &text)?;
        return Ok(HttpResponse::from_parts(head, text.into()));
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

async fn read_bounded(body: HttpResponseBody) -> Result<Bytes, HttpError> {
    let (mut bytes, mut pieces) = (Vec::new(), body.bytes_stream());
    while let Some(piece) = pieces.next().await {
        bytes.extend_from_slice(&piece?);
        if bytes.len() > BODY_BYTES_MAX {
            return Err(Malformed::TooLarge.into());
        }
    }
    Ok(bytes.into())
}

/// The body of a deletion, or the form that asks for a token.
fn posted(request: &HttpRequest) -> &str {
    let body = request.body().as_bytes().filter(|_| request.method() == Method::POST);
    body.and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
}

/// A server's error may repeat the credentials of the request.
fn without_secrets(request: &HttpRequest, text: &str) -> String {
    let headers = [AUTHORIZATION.as_str(), "x-amz-security-token"].map(|name| request.headers().get(name));
    // The signature or token is the last word of `Authorization`.
    let of_headers = (headers.into_iter().flatten()).filter_map(|value| value.to_str().ok()?.rsplit(' ').next());
    let of_parameters = [request.uri().query().unwrap_or_default(), posted(request)]
        .into_iter()
        .flat_map(|form| form.split('&').filter_map(|pair| pair.split_once('=')))
        .filter_map(|(name, value)| SECRET_PARAMETERS.contains(&name).then_some(value));
    let secrets = of_headers.chain(of_parameters).filter(|secret| !secret.is_empty());
    secrets.fold(text.to_owned(), |text, secret| {
        let decoded = percent_decode_str(secret).decode_utf8_lossy();
        text.replace(secret, "…").replace(&*decoded, "…")
    })
}

/// Other fields may have any digits, as the names of roles do.
fn check_lifetimes(json: &[u8]) -> Result<(), Malformed> {
    let Ok(serde_json::Value::Object(fields)) = serde_json::from_slice(json) else {
        return check_numbers(json);
    };
    let mut lifetimes = fields.iter().filter(|(name, _)| name.starts_with("expires"));
    lifetimes.try_for_each(|(_, value)| check_numbers(value.to_string().as_bytes()))
}

fn check_numbers(text: &[u8]) -> Result<(), Malformed> {
    match text.split(|b| !b.is_ascii_digit()).any(|run| run.len() > DIGITS_MAX) {
        true => Err(Malformed::LargeNumber),
        false => Ok(()),
    }
}

fn content_ids(batch: &str) -> impl Iterator<Item = &str> {
    let headers = batch.lines().filter_map(|line| line.split_once(':'));
    headers.filter_map(|(name, value)| name.trim().eq_ignore_ascii_case("content-id").then_some(value.trim()))
}

/// Azure numbers the parts of a batch from 0.
fn check_batch(request: &str, response: &str) -> Result<(), Malformed> {
    let parts = content_ids(request).count();
    if response.lines().any(|line| line.len() > LINE_BYTES_MAX) {
        return Err(Malformed::LongLine);
    }
    match content_ids(response).any(|id| id.parse().is_ok_and(|index: usize| index >= parts)) {
        true => Err(Malformed::OtherObject),
        false => Ok(()),
    }
}

/// The text of all that an XML parser may take for an element `Key`; `None` for any but the plain form.
fn keys(xml: &str) -> impl Iterator<Item = Option<&str>> {
    let tags = xml.split('<').zip(xml.split('<').skip(1).chain([""]));
    tags.filter_map(|(tag, next)| {
        let name = tag.split(['>', '/', ' ', '\t', '\r', '\n']).next()?;
        let key = tag.strip_prefix("Key>");
        let key = key.filter(|key| next.starts_with("/Key>") && key.trim() == *key);
        (name.rsplit(':').next() == Some("Key")).then_some(key)
    })
}

fn check_deleted_keys(request: &str, response: &str) -> Result<(), Malformed> {
    let requested: HashSet<_> = keys(request).flatten().collect();
    match keys(response).all(|key| key.is_some_and(|key| requested.contains(key))) {
        true => Ok(()),
        false => Err(Malformed::OtherObject),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lifetime_is_refused_for_its_digits() {
        let check = |json: &str| check_lifetimes(json.replace('N', &u64::MAX.to_string()).as_bytes());
        assert_eq!(check(r#"{"RoleArn": "role/task-N", "expires_in": 60}"#), Ok(()));
        for json in [r#"{"expires_in": N}"#, r#"{"expires_on": "N"}"#, r#"["token", N]"#] {
            assert_eq!(check(json), Err(Malformed::LargeNumber));
        }
    }

    #[test]
    fn an_error_of_a_deletion_must_name_a_requested_key_in_the_plain_form() {
        let check = |key: &str| {
            let response = format!("<DeleteResult><Error>{key}<Code>NoSuchKey</Code></Error></DeleteResult>");
            check_deleted_keys("<Delete><Object><Key>c/one</Key></Object></Delete>", &response)
        };
        assert_eq!(check("<Key>c/one</Key>"), Ok(()));
        for key in [
            "<Key></Key>",
            "<Key/>",
            "<Key>c/two</Key>",
            "<s3:Key>c/two</s3:Key>",
            "<Key >c/two</Key>",
            "<Key>c/one<![CDATA[more]]></Key>",
            "<!--<Key>c/one</Key>--><Key>c/two</Key>",
        ] {
            assert_eq!(check(key), Err(Malformed::OtherObject), "{key}");
        }
    }
}
