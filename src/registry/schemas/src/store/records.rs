//! The records of the topic `_schemas`, in the format of Confluent's registry, which Karapace and
//! Redpanda share. Compaction compares the bytes of keys, so the order of their members is fixed.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;
use thiserror::Error;
use uuid::Uuid;

use super::{
    contract::{Metadata, RuleSet},
    guid::Guids,
    lenient::or_default,
    schema::{Reference, Schema, Version},
    settings::{Config, Mode},
    subject::{Context, Subject, VersionName},
};
use crate::formats::{Format, shortened};

/// The name of the header that holds [`Record::highest_id`], in decimal digits.
pub const HIGHEST_ID_HEADER: &str = "millrace.highest.id";

/// A record of `_schemas`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// JSON that says what the record is about.
    pub key: Vec<u8>,
    /// JSON, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The highest id that the context has given out. Every record of a version that this registry
    /// writes has it, so that the id outlives compaction as long as tombstones are kept.
    pub highest_id: Option<i32>,
}

impl Record {
    /// A record as it was read from the log.
    #[must_use]
    pub fn new(key: Vec<u8>, value: Option<Vec<u8>>, highest_id: Option<i32>) -> Self {
        Self { key, value, highest_id }
    }
}

/// Why a record of the log does not have the effect that its writer has meant.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SkippedRecord {
    /// The key is of a kind that only another registry knows, or is malformed.
    #[error("the key is unknown: {reason}")]
    UnknownKey {
        /// The parser's message.
        reason: String,
    },
    /// The value does not fit its key. What the key has named before is gone.
    #[error("the value cannot be read: {reason}")]
    UnreadableValue {
        /// The parser's message.
        reason: String,
    },
    /// Another registry has given out an id twice, as two leaders do.
    #[error(
        "{version} repeats the id {id} of {holder}, which is another schema, and so counts as deleted; register it \
         again if it is needed"
    )]
    RepeatedId {
        /// The id.
        id: i32,
        /// The version of the record.
        version: String,
        /// A version that has had the id before.
        holder: String,
    },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Key {
    Schema(VersionName),
    Config(Subject),
    Mode(Subject),
    Context(Context),
    /// Softly deletes the versions that the subject has at that point of the log, up to a number.
    DeleteSubject(Subject),
    /// Removes the softly deleted versions. Only other registries write it.
    ClearSubject(Subject),
    Noop,
}

#[derive(Serialize, Deserialize, Clone, Copy)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum KeyType {
    Schema,
    Config,
    Mode,
    Context,
    DeleteSubject,
    ClearSubject,
    Noop,
}

#[derive(Serialize, Deserialize)]
struct KeyJson {
    keytype: KeyType,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(default)]
    magic: u8,
    /// The offset at which Redpanda has meant to write the record.
    #[serde(skip_serializing)]
    seq: Option<i64>,
}

pub(super) struct ReadKey {
    pub(super) key: Key,
    /// At any other offset, the record has lost a race with another writer, and is void.
    pub(super) intended_offset: Option<i64>,
}

const TENANT: &str = "default";

impl Key {
    pub(super) fn read(bytes: &[u8]) -> Result<ReadKey, SkippedRecord> {
        let unknown = |reason: String| SkippedRecord::UnknownKey { reason };
        let json: KeyJson = serde_json::from_slice(bytes).map_err(|error| unknown(shortened(error)))?;
        let subject = Subject::parse(&json.subject.unwrap_or_default(), &Context::default());
        let key = match json.keytype {
            KeyType::Schema => {
                let number = json.version.ok_or_else(|| unknown("it has no version".to_owned()))?;
                Self::Schema(subject.version(number))
            }
            KeyType::Config => Self::Config(subject),
            KeyType::Mode => Self::Mode(subject),
            KeyType::Context => Self::Context(Context::named(&json.context.unwrap_or_default())),
            KeyType::DeleteSubject => Self::DeleteSubject(subject),
            KeyType::ClearSubject => Self::ClearSubject(subject),
            KeyType::Noop => Self::Noop,
        };
        let intended_offset = json.seq;
        Ok(ReadKey { key, intended_offset })
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let of = |keytype, subject: Option<&Subject>| KeyJson {
            keytype,
            tenant: None,
            context: None,
            subject: subject.and_then(stored_name),
            version: None,
            magic: 0,
            seq: None,
        };
        to_json(&match self {
            Self::Schema(name) => KeyJson {
                version: Some(name.number),
                magic: 1,
                ..of(KeyType::Schema, Some(&name.subject))
            },
            Self::Config(subject) => of(KeyType::Config, Some(subject)),
            Self::Mode(subject) => of(KeyType::Mode, Some(subject)),
            Self::Context(context) => KeyJson {
                tenant: Some(TENANT.to_owned()),
                context: Some(context.name().to_owned()),
                ..of(KeyType::Context, None)
            },
            Self::DeleteSubject(subject) => of(KeyType::DeleteSubject, Some(subject)),
            Self::ClearSubject(subject) => of(KeyType::ClearSubject, Some(subject)),
            Self::Noop => of(KeyType::Noop, None),
        })
    }
}

/// The settings of the default context have no subject.
fn stored_name(subject: &Subject) -> Option<String> {
    Some(subject.to_string()).filter(|name| !name.is_empty())
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionJson<'a> {
    #[serde(skip_deserializing)]
    subject: String,
    #[serde(skip_deserializing)]
    version: i32,
    id: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<Uuid>,
    /// The GUID as Confluent's registry states it, in Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    md5: Option<String>,
    /// Absent for Avro.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<Format>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<Box<RuleSet>>,
    schema: Cow<'a, str>,
    #[serde(default, deserialize_with = "or_default")]
    deleted: bool,
}

pub(super) fn read_version(value: &[u8]) -> Result<Version, SkippedRecord> {
    let json: VersionJson<'_> = read_value(value)?;
    let schema = Schema {
        format: json.schema_type.unwrap_or_default(),
        text: json.schema.into_owned(),
        references: json.references,
        metadata: json.metadata,
        rule_set: json.rule_set,
    };
    let mut version = Version::new(json.id, schema);
    let md5 = json.md5.and_then(|md5| BASE64_STANDARD.decode(md5).ok());
    if let Some(guid) = json.guid {
        version.guids = Guids::stated(guid);
    } else if let Some(guid) = md5.and_then(|md5| Uuid::from_slice(&md5).ok()) {
        version.guids.current = guid;
    }
    version.is_deleted = json.deleted;
    Ok(version)
}

/// The id of a version whose other parts may be unreadable.
pub(super) fn read_id(value: &[u8]) -> Option<i32> {
    #[derive(Deserialize)]
    struct Identified {
        id: i32,
    }
    read_value(value).ok().map(|identified: Identified| identified.id)
}

pub(super) fn read_mode(value: &[u8]) -> Result<Mode, SkippedRecord> {
    #[derive(Deserialize)]
    struct ModeJson {
        mode: Mode,
    }
    read_value(value).map(|json: ModeJson| json.mode)
}

/// The number up to which a subject's versions are deleted.
pub(super) fn read_last_deleted(value: &[u8]) -> Result<i32, SkippedRecord> {
    #[derive(Deserialize)]
    struct DeletionJson {
        version: i32,
    }
    read_value(value).map(|json: DeletionJson| json.version)
}

pub(super) fn read_value<T: DeserializeOwned>(value: &[u8]) -> Result<T, SkippedRecord> {
    serde_json::from_slice(value).map_err(|error| SkippedRecord::UnreadableValue {
        reason: shortened(error),
    })
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are strings")
}

impl Record {
    fn of(key: &Key, value: &impl Serialize) -> Self {
        Self::new(key.to_bytes(), Some(to_json(value)), None)
    }

    pub(crate) fn of_version(name: &VersionName, version: &Version, is_deleted: bool, highest_id: i32) -> Self {
        let schema = &version.schema;
        let derived = Guids::derived_from(schema);
        let Guids { current, early } = version.guids;
        let value = VersionJson {
            subject: name.subject.to_string(),
            version: name.number,
            id: version.id,
            // Some registries stop at a member that they do not know.
            guid: (early != derived.early).then_some(early),
            md5: (current != derived.current).then(|| BASE64_STANDARD.encode(current)),
            schema_type: Some(schema.format).filter(|format| *format != Format::Avro),
            references: schema.references.clone(),
            metadata: schema.metadata.clone(),
            rule_set: schema.rule_set.clone(),
            schema: Cow::Borrowed(&schema.text),
            deleted: is_deleted,
        };
        Self {
            highest_id: Some(highest_id.max(version.id)),
            ..Self::of(&Key::Schema(name.clone()), &value)
        }
    }

    pub(crate) fn of_config(subject: &Subject, config: &Config) -> Self {
        #[derive(Serialize)]
        struct ConfigJson<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            subject: Option<String>,
            #[serde(flatten)]
            config: &'a Config,
        }
        let value = ConfigJson {
            subject: stored_name(subject),
            config,
        };
        Self::of(&Key::Config(subject.clone()), &value)
    }

    pub(crate) fn of_mode(subject: &Subject, mode: Mode) -> Self {
        let mut value = json!({ "mode": mode });
        if let Some(name) = stored_name(subject) {
            value["subject"] = name.into();
        }
        Self::of(&Key::Mode(subject.clone()), &value)
    }

    pub(crate) fn of_context(context: &Context) -> Self {
        let value = json!({ "tenant": TENANT, "context": context.name() });
        Self::of(&Key::Context(context.clone()), &value)
    }

    pub(crate) fn of_deletion(last_deleted: &VersionName) -> Self {
        let value = json!({ "subject": last_deleted.subject, "version": last_deleted.number });
        Self::of(&Key::DeleteSubject(last_deleted.subject.clone()), &value)
    }
}
