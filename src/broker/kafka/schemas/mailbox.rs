//! How the shards and the console reach the registry of their node.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use millrace_values::SchemaId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{commands::Arguments, kafka::auth::authorizer::Access};

/// A request of the registry's HTTP API, as an administrative command.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct ApiRequest {
    pub method: String,
    /// The path and the query.
    pub target: String,
    #[serde(default)]
    pub body: String,
}

impl ApiRequest {
    pub fn get(target: impl Into<String>) -> Self {
        Self {
            method: "GET".into(),
            target: target.into(),
            body: String::new(),
        }
    }

    /// Asks for the latest version of each subject, without its text.
    pub fn latest_versions() -> Self {
        Self::get("/schemas?latestOnly=true&format=omitted")
    }

    /// Asks what has changed in `version`, or else the latest, since the version `since`, or else the one before.
    pub fn changes(subject: &str, version: Option<u32>, since: Option<u32>) -> Self {
        let query = since.map(|number| format!("?since={number}")).unwrap_or_default();
        Self::get(format!("{}/changes{query}", version_path(subject, version)))
    }
}

impl Arguments for ApiRequest {
    const NAME: &'static str = "schemas";
}

/// The response to an [`ApiRequest`].
#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct ApiResponse {
    pub status: u16,
    pub body: String,
}

impl ApiResponse {
    pub fn is_ok(&self) -> bool {
        self.status == 200
    }

    /// The message of an error.
    pub fn message(&self) -> String {
        let error: serde_json::Value = serde_json::from_str(&self.body).unwrap_or_default();
        error["message"].as_str().unwrap_or_default().to_owned()
    }
}

/// A subject as a segment of a path, with the slash before it.
pub fn subject_path(subject: &str) -> String {
    /// What stays readable in the audit log.
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');
    // The registry skips an empty segment, and refuses the default context in place of a subject.
    let subject = if subject.is_empty() { ":.:" } else { subject };
    format!("/{}", utf8_percent_encode(subject, ESCAPED))
}

/// The path of a version, or else of the subject's latest.
pub fn version_path(subject: &str, version: Option<u32>) -> String {
    let version = version.map_or("latest".into(), |number| number.to_string());
    format!("/subjects{}/versions/{version}", subject_path(subject))
}

/// Whose rights a request has.
pub enum Caller {
    Client(Box<Access>),
    /// Whoever may read the records of this topic.
    ReaderOf(String),
}

impl From<Access> for Caller {
    fn from(client: Access) -> Self {
        Self::Client(Box::new(client))
    }
}

/// What the registry is asked.
pub enum Question {
    Call {
        request: ApiRequest,
        caller: Caller,
        reply: flume::Sender<ApiResponse>,
    },
    /// Which of the ids are not those of versions of the subject.
    Unknown {
        subject: String,
        ids: Vec<SchemaId>,
        reply: flume::Sender<Result<Vec<SchemaId>, String>>,
    },
}

/// What the registry publishes.
#[derive(Default, Debug)]
pub struct Counters {
    /// Grows after each change of what the node knows.
    pub generation: AtomicU64,
    pub versions: AtomicU64,
    pub stored_bytes: AtomicU64,
    /// Records of the topic that could not be read.
    pub skipped_records: AtomicU64,
    /// Whether the last attempt to read the topic to its end has succeeded.
    pub is_current: AtomicBool,
    /// Responses with a status below 400, below 500, and above.
    pub responses: [AtomicU64; 3],
}

/// Why the registry has not responded.
#[derive(Clone, Debug, Error)]
pub enum MailboxError {
    #[error("this broker has no schema registry: set registry.listen on all brokers, and restart them")]
    Off,
    #[error("the schema registry is starting or busy")]
    Busy,
    #[error("{reason}")]
    Unavailable { reason: String },
}

/// The sending end of the registry's questions.
#[derive(Clone, Debug)]
pub struct Mailbox {
    pub questions: flume::Sender<Question>,
    pub counters: Arc<Counters>,
}

impl Mailbox {
    pub async fn call(&self, request: ApiRequest, caller: Caller) -> Result<ApiResponse, MailboxError> {
        self.ask(|reply| Question::Call { request, caller, reply }).await
    }

    pub(super) async fn unknown(&self, subject: String, ids: Vec<SchemaId>) -> Result<Vec<SchemaId>, MailboxError> {
        let unknown = self.ask(|reply| Question::Unknown { subject, ids, reply }).await?;
        unknown.map_err(|reason| MailboxError::Unavailable { reason })
    }

    pub(super) fn generation(&self) -> u64 {
        self.counters.generation.load(Ordering::Acquire)
    }

    async fn ask<T>(&self, question: impl FnOnce(flume::Sender<T>) -> Question) -> Result<T, MailboxError> {
        let (reply, replied) = flume::bounded(1);
        self.questions
            .try_send(question(reply))
            .map_err(|_| MailboxError::Busy)?;
        replied.recv_async().await.map_err(|_| MailboxError::Busy)
    }
}
