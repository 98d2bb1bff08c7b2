//! Turns keys and values that name their type into JSON. It looks each type up when a record first
//! names it, and reports on standard error why records are printed as bytes.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use millrace_broker::schema_registry::Registry;
use millrace_client::{
    Config,
    consumer::{Record, fetch_description},
    requests::{ClientError, tell, terminal::escaped},
};
use millrace_values::{Cache, Decoder, Framed, Loaded, Part, TypeId};

use crate::command_line::profile::{REGISTRY_LOGIN, REGISTRY_URL};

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
    registry: Option<Registry>,
    schemas: Cache,
    layouts: Cache,
    /// Keys and values that were not decoded.
    failures: u64,
}

/// The registry of `--schema-registry`, or else that of the client properties. Their login is sent
/// only to the address that they name.
pub(super) fn registry(flag: Option<&str>, all: &BTreeMap<String, String>) -> Result<Option<Registry>, ClientError> {
    let property = |name: &str| all.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let Some(url) = flag.or(property(REGISTRY_URL)) else {
        return Ok(None);
    };
    let login = REGISTRY_LOGIN.into_iter().find_map(property);
    let registry = Registry::new(url, login.filter(|_| property(REGISTRY_URL) == Some(url)));
    registry
        .map(Some)
        .map_err(|error| ClientError::Refused(error.to_string()))
}

impl Decoding {
    pub(super) fn new(config: Config, registry: Option<Registry>) -> Self {
        Self {
            config,
            registry,
            schemas: Cache::default(),
            layouts: Cache::default(),
            failures: 0,
        }
    }

    /// Replaces `decoded` with the result for a part of the record.
    pub(super) fn decode(&mut self, record: &Record<'_>, part: Part, label: Label, decoded: &mut Decoded) {
        decoded.json.clear();
        decoded.label.clear();
        decoded.error = None;
        let (name, bytes) = match part {
            Part::Key => ("key", record.key()),
            Part::Value => ("value", record.value()),
        };
        let Some(framed) = bytes.and_then(|bytes| Framed::of(part, bytes, record.headers())) else {
            return;
        };
        let reason = match self.decoder(framed.id()) {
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

    /// `None` for a schema if there is no registry.
    fn decoder(&mut self, id: TypeId) -> Option<Loaded> {
        Some(match id {
            TypeId::Schema(schema) => {
                let registry = self.registry.as_ref()?;
                cached(&mut self.schemas, id, || registry.load(schema))
            }
            TypeId::Layout(layout) => cached(&mut self.layouts, id, || {
                let description = fetch_description(&self.config, layout, DESCRIPTION_TIME);
                description.map(Decoder::of_layout).map_err(|error| error.to_string())
            }),
        })
    }
}

fn cached(cache: &mut Cache, id: TypeId, load: impl FnOnce() -> Result<Decoder, String>) -> Loaded {
    cache.get(id, Instant::now).unwrap_or_else(|| {
        let began = Instant::now();
        let loaded = load();
        cache.insert(id, loaded, began, Instant::now())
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
