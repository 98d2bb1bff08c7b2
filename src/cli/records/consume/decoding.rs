//! Turns keys and values that name their type into JSON. It looks each type up when a record first
//! names it, and reports on standard error why records are printed as bytes.

use std::{
    collections::BTreeMap,
    fmt::Display,
    time::{Duration, Instant},
};

use millrace_client::{
    Config, Error,
    consumer::{Record, fetch_description},
    requests::{tell, terminal::escaped},
};
use millrace_values::{Cache, Decoder, Framed, KeyOrValue, Loaded, Subject, TypeId};

use crate::schema_source::SchemaSource;

/// Bytes of the JSON of one key or value.
const JSON_BYTES_MAX: usize = 16 << 20;
/// Timeout for finding a description, which its producer may still be writing. One missing
/// description does not make the cache pause other lookups.
const DESCRIPTION_TIME: Duration = Duration::from_secs(3);
/// Failures whose reason is printed; the others are only counted.
const TOLD_MAX: u64 = 10;

/// What is printed of a record's type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    None,
    /// As in `Order v2`.
    Text,
    /// The keys of a JSON object.
    Json,
}

/// The result for the key or the value of the latest record. Its buffers are used again.
#[derive(Default)]
pub(super) struct Decoded {
    json: Vec<u8>,
    /// The type, as the [`Label`] says.
    pub(super) label: Vec<u8>,
    /// Why bytes that name a type were not decoded.
    pub(super) error: Option<String>,
}

impl Decoded {
    /// `None` if the bytes were not decoded.
    pub(super) fn json(&self) -> Option<&[u8]> {
        Some(&self.json[..]).filter(|json| !json.is_empty())
    }
}

/// The sources of types, and what was loaded from them.
pub(super) struct Decoding {
    config: Config,
    registry: Option<SchemaSource>,
    schemas: Cache,
    layouts: Cache,
    /// The subjects of each topic's keys and values.
    subjects: BTreeMap<String, [Subject; 2]>,
    /// Keys and values that were not decoded.
    failures: u64,
}

impl Decoding {
    pub(super) fn new(config: Config, registry: Option<SchemaSource>) -> Self {
        Self {
            config,
            registry,
            schemas: Cache::default(),
            layouts: Cache::default(),
            subjects: BTreeMap::new(),
            failures: 0,
        }
    }

    /// Replaces `decoded` with the result for a part of the record.
    pub(super) fn decode(&mut self, record: &Record<'_>, part: KeyOrValue, label: Label, decoded: &mut Decoded) {
        decoded.json.clear();
        decoded.label.clear();
        decoded.error = None;
        let (name, bytes) = match part {
            KeyOrValue::Key => ("key", record.key()),
            KeyOrValue::Value => ("value", record.value()),
        };
        let Some(framed) = bytes.and_then(|bytes| Framed::of(part, bytes, record.headers())) else {
            return;
        };
        let reason = match self.decoder(record.topic(), part, framed.id()) {
            None => return,
            Some(Ok(decoder)) => match decoder.write_json(&framed, &mut decoded.json, JSON_BYTES_MAX) {
                Ok(of) => {
                    match label {
                        Label::None => {}
                        Label::Text => decoded.label.extend(escaped(&of.to_string()).bytes()),
                        Label::Json => serde_json::to_writer(&mut decoded.label, &of).expect("it has no maps"),
                    }
                    return;
                }
                Err(error) => error.to_string(),
            },
            Some(Err(reason)) => reason.to_string(),
        };
        let error = format!("{}: {reason}", framed.id());
        self.failures += 1;
        if self.failures <= TOLD_MAX {
            let (topic, partition, offset) = (record.topic(), record.partition(), record.offset());
            let error = escaped(&error);
            tell(format_args!(
                "millrace: the {name} at offset {offset} of {topic}-{partition} is not decoded: {error}"
            ));
        }
        decoded.error = Some(error);
    }

    /// Replaces `json` with a record's key. Returns false if the key names no schema.
    ///
    /// # Errors
    /// Why a key that seems to name one cannot be decoded.
    pub(super) fn decode_key(&mut self, record: &Record<'_>, json: &mut Vec<u8>) -> Result<bool, String> {
        let Some(framed) = (record.key()).and_then(|key| Framed::of(KeyOrValue::Key, key, record.headers())) else {
            return Ok(false);
        };
        let failed = |reason: &dyn Display| format!("{}: {reason}", framed.id());
        let decoder = self.decoder(record.topic(), KeyOrValue::Key, framed.id());
        let decoder = decoder.ok_or_else(|| failed(&"there is no registry to ask; name one with --schema-registry"))?;
        json.clear();
        let decoder = decoder.map_err(|reason| failed(&reason))?;
        (decoder.write_json(&framed, json, JSON_BYTES_MAX)).map_err(|error| failed(&error))?;
        Ok(true)
    }

    /// `None` for a schema if there is no registry.
    fn decoder(&mut self, topic: &str, part: KeyOrValue, id: TypeId) -> Option<Loaded> {
        Some(match id {
            TypeId::Schema(schema) => {
                let registry = self.registry.as_mut()?;
                let subjects = match self.subjects.get(topic) {
                    Some(subjects) => subjects,
                    None => (self.subjects.entry(topic.to_owned()))
                        .or_insert([KeyOrValue::Key, KeyOrValue::Value].map(|part| Subject::of(topic, part))),
                };
                let subject = Some(&subjects[usize::from(part == KeyOrValue::Value)]);
                let loaded = cached(&mut self.schemas, subject, id, || registry.load(subject, schema));
                if matches!(registry, SchemaSource::BuiltIn(built_in) if built_in.is_missing()) {
                    self.registry = None;
                    return None;
                }
                loaded
            }
            TypeId::Layout(layout) => cached(&mut self.layouts, None, id, || {
                let description = fetch_description(&self.config, layout, DESCRIPTION_TIME);
                description.map(Decoder::of_layout).map_err(|error| match error {
                    Error::TimedOut { .. } => format!(
                        "{error}. It is missing if its producer may not write that topic or has exited without a \
                         flush, or if a mirror's user may not read that topic at the source"
                    ),
                    other => other.to_string(),
                })
            }),
        })
    }
}

fn cached(
    cache: &mut Cache,
    subject: Option<&Subject>,
    id: TypeId,
    load: impl FnOnce() -> Result<Decoder, String>,
) -> Loaded {
    cache.get(subject, id, Instant::now).unwrap_or_else(|| {
        let began = Instant::now();
        let loaded = load();
        cache.insert(subject, id, loaded, began, Instant::now())
    })
}

impl Drop for Decoding {
    fn drop(&mut self) {
        if self.failures > TOLD_MAX {
            let more = self.failures - TOLD_MAX;
            tell(format_args!(
                "millrace: {more} more keys or values were not decoded; --output json has the reason for each"
            ));
        }
    }
}
