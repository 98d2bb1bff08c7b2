//! What a request leads to.

use std::borrow::Cow;

use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::error::Refusal;
use crate::{
    formats::Format,
    store::{Context, Metadata, NamedVersion, Record, Reference, RuleSet, Store, Subject},
};

/// Bytes of an error's message, which may quote what the request has sent.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// An HTTP response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// JSON, except for the text of a Protobuf schema.
    pub body: String,
}

impl Response {
    /// An error as Confluent's clients read it. `code` is an HTTP status, or a status and two more
    /// digits.
    #[must_use]
    pub fn error(code: u32, message: &str) -> Self {
        let status = if code < 1000 { code } else { code / 100 };
        let kept = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        let ellipsis = if kept.len() < message.len() { "…" } else { "" };
        Self {
            status: u16::try_from(status).unwrap_or(500),
            body: json!({ "error_code": code, "message": format!("{kept}{ellipsis}") }).to_string(),
        }
    }

    /// The message of an [error](Self::error).
    #[must_use]
    pub fn message(&self) -> String {
        let error: Value = serde_json::from_str(&self.body).unwrap_or_default();
        error["message"].as_str().unwrap_or_default().to_owned()
    }
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Self {
        Self::error(refusal.code(), &refusal.to_string())
    }
}

/// The result of a [`Call`](crate::Call) on one state of the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// To be sent once `records` are committed.
    pub response: Response,
    /// To be appended as one batch at the store's [log end](crate::Store::log_end). If the log has
    /// grown meanwhile, the call must be decided again.
    pub records: Vec<Record>,
    /// Whether the response may be sent although the store is behind the log. That holds only for a
    /// schema that was found by its id.
    pub(crate) holds_if_behind: bool,
}

impl Decision {
    pub(super) fn json(body: &impl Serialize) -> Self {
        Self::text(serde_json::to_string(body).expect("all keys are strings"))
    }

    pub(super) fn text(body: String) -> Self {
        Response { status: 200, body }.into()
    }

    pub(super) fn after(self, records: Vec<Record>) -> Self {
        Self { records, ..self }
    }
}

impl From<Response> for Decision {
    fn from(response: Response) -> Self {
        Self {
            response,
            records: Vec::new(),
            holds_if_behind: false,
        }
    }
}

/// A version in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Shown<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a Subject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<i32>,
    guid: Uuid,
    schema_type: Format,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    references: Cow<'a, [Reference]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<&'a RuleSet>,
    schema: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
    /// The subjects whose requests go to this one.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    aliases: &'a [&'a Subject],
    /// The highest id of the context.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_id: Option<i32>,
}

impl<'a> Shown<'a> {
    pub(super) fn of(store: &Store, found: NamedVersion<'a>) -> Self {
        let schema = &found.version.schema;
        Self {
            subject: Some(&found.name.subject),
            version: Some(found.name.number),
            id: Some(found.version.id),
            guid: store.guid_of(found.version),
            schema_type: schema.format,
            references: Cow::Borrowed(&schema.references),
            metadata: schema.metadata.as_deref(),
            rule_set: schema.rule_set.as_deref(),
            schema: &schema.text,
            deleted: found.version.is_deleted,
            aliases: &[],
            max_id: None,
        }
    }

    /// Without the schema's contents.
    pub(super) fn identity_only(self) -> Self {
        Self {
            references: Cow::Borrowed(&[]),
            metadata: None,
            rule_set: None,
            schema: "",
            ..self
        }
    }

    pub(super) fn with_aliases(self, aliases: &'a [&'a Subject]) -> Self {
        Self { aliases, ..self }
    }

    pub(super) fn with_max_id(self, max_id: Option<i32>) -> Self {
        Self { max_id, ..self }
    }

    /// Each reference names its context, also the default one. `context` is that of the version.
    pub(super) fn with_qualified_references(mut self, context: &Context) -> Self {
        for reference in self.references.to_mut() {
            reference.subject = reference.target(context).subject.with_context();
        }
        self
    }

    pub(super) fn with_text(self, schema: &'a str) -> Self {
        Self { schema, ..self }
    }

    /// Without what belongs to one subject.
    pub(super) fn schema_only(self) -> Self {
        Self {
            subject: None,
            version: None,
            id: None,
            deleted: false,
            ..self
        }
    }
}
