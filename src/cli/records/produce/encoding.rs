//! Encodes the JSON of keys and values with registered schemas. Each schema is looked up when a line first needs it.

use std::collections::HashMap;

use millrace_client::requests::terminal::escaped;
use millrace_values::{EncodeError, Encoded, Encoder, Framed, KeyOrValue, SchemaId, Subject, load_encoder};
use serde::Deserialize;
use serde_json::value::RawValue;
use thiserror::Error;

use crate::{
    record_json::{Parsed, present, reason_of},
    schema_source::SchemaSource,
};

/// Schemas that are kept. With one more, all are looked up again.
const ENCODERS_MAX: usize = 100;

/// The options for encoding.
#[derive(clap::Args, Default)]
#[command(group = clap::ArgGroup::new("encodes").multiple(true))]
pub(super) struct EncodeOptions {
    /// Take each value for JSON as `consume --decode` prints it, and encode it with the latest schema of the subject
    /// TOPIC-value. With --input json, value_decoded and key_decoded are encoded, with the schemas that they name.
    #[arg(long, group = "encodes")]
    encode: bool,
    /// The same for each key, with the subject TOPIC-key.
    #[arg(long, group = "encodes")]
    pub(super) encode_key: bool,
    /// Encode the values with the schema that has this id.
    #[arg(long, value_name = "ID", requires = "encode", value_parser = schema_id)]
    value_schema: Option<SchemaId>,
    /// Encode the keys with the schema that has this id.
    #[arg(long, value_name = "ID", requires = "encode_key", value_parser = schema_id)]
    key_schema: Option<SchemaId>,
    /// Protobuf message of the values [default: the first of the schema]
    #[arg(long, value_name = "NAME", requires = "encode")]
    value_type: Option<String>,
    /// Protobuf message of the keys [default: the first of the schema]
    #[arg(long, value_name = "NAME", requires = "encode_key")]
    key_type: Option<String>,
    /// Encode with this Confluent-compatible schema registry [default: schema.registry.url of --command-config, or
    /// else of the profile, or else the cluster's own registry]
    #[arg(long, value_name = "URL", requires = "encodes")]
    pub(super) schema_registry: Option<String>,
}

fn schema_id(text: &str) -> Result<SchemaId, &'static str> {
    let number = text.parse().ok().filter(|number: &i32| *number > 0);
    (number.map(|number| SchemaId::Number(number.cast_unsigned())))
        .ok_or("expected a schema's id, as `millrace schema list` shows it")
}

/// What the options say of the keys, or of the values.
struct WantedEncoding<'a> {
    /// Whether plain text is encoded, too.
    is_asked: bool,
    id: Option<SchemaId>,
    type_name: Option<&'a str>,
}

impl EncodeOptions {
    pub(super) fn is_on(&self) -> bool {
        self.encode || self.encode_key
    }

    fn of(&self, part: KeyOrValue) -> WantedEncoding<'_> {
        match part {
            KeyOrValue::Key => WantedEncoding {
                is_asked: self.encode_key,
                id: self.key_schema,
                type_name: self.key_type.as_deref(),
            },
            KeyOrValue::Value => WantedEncoding {
                is_asked: self.encode,
                id: self.value_schema,
                type_name: self.value_type.as_deref(),
            },
        }
    }
}

/// `key_decoded` or `value_decoded` of a line.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object such as {\"json\": …}")]
struct Decoded<'a> {
    format: Option<String>,
    #[serde(rename = "type")]
    type_name: Option<String>,
    schema_id: Option<SchemaId>,
    /// Only an rkyv type has one.
    version: Option<u32>,
    #[serde(borrow, default, deserialize_with = "present")]
    json: Option<&'a RawValue>,
    /// Why `consume` has not decoded the bytes.
    error: Option<String>,
}

/// Why a line cannot be encoded.
#[derive(Debug, Error)]
#[error("the {} {problem}", name(*part))]
pub(super) struct EncodingError {
    part: KeyOrValue,
    problem: Problem,
}

#[derive(Debug, Error)]
enum Problem {
    #[error("{}", escaped(&.0.to_string()))]
    Encode(#[from] EncodeError),
    #[error("has no schema to be encoded with: {}", escaped(reason))]
    Lookup { reason: String },
    #[error("has a malformed decoded form: {}", escaped(reason))]
    Malformed { reason: String },
    #[error("has a decoded form without the field json: add that")]
    NoJson,
    #[error("is an rkyv archive, which only its Rust type can write: leave out --encode to copy its bytes")]
    Archive,
    #[error(
        "is not of the type {} that its id has in this registry: if it is from another one, choose a schema with --{}",
        escaped(found),
        flag
    )]
    OtherSchema { found: String, flag: String },
}

fn name(part: KeyOrValue) -> &'static str {
    match part {
        KeyOrValue::Key => "key",
        KeyOrValue::Value => "value",
    }
}

pub(super) struct Encoding<'a> {
    options: &'a EncodeOptions,
    source: SchemaSource,
    /// Without an id, it is that of the subject's latest version at its first use.
    encoders: HashMap<(Subject, Option<SchemaId>), Encoder>,
}

impl<'a> Encoding<'a> {
    pub(super) fn new(options: &'a EncodeOptions, source: SchemaSource) -> Self {
        Self {
            options,
            source,
            encoders: HashMap::new(),
        }
    }

    /// Looks up what lines of text will need, so that nobody types for a schema that is missing.
    pub(super) fn prepare(&mut self, topic: &str) -> Result<(), EncodingError> {
        for part in [KeyOrValue::Key, KeyOrValue::Value] {
            let choice = self.options.of(part);
            if choice.is_asked {
                let encoder = self.encoder(topic, part, choice.id);
                let checked = encoder.and_then(|encoder| Ok(encoder.value_type(choice.type_name)?));
                checked.map_err(|problem| EncodingError { part, problem })?;
            }
        }
        Ok(())
    }

    /// Replaces the key and the value of a record with their encoded forms.
    pub(super) fn encode(&mut self, topic: &str, record: &mut Parsed) -> Result<(), EncodingError> {
        for part in [KeyOrValue::Key, KeyOrValue::Value] {
            let encoded = self.encoded(topic, part, record);
            let Some(Encoded { bytes, id_header }) = encoded.map_err(|problem| EncodingError { part, problem })? else {
                continue;
            };
            // Deserializers would believe an old header more than the new bytes.
            record.headers.retain(|(name, _)| name != part.id_header());
            (record.headers).extend(id_header.map(|id| (part.id_header().to_vec(), Some(id))));
            match part {
                KeyOrValue::Key => record.key = Some(bytes),
                KeyOrValue::Value => record.value = Some(bytes),
            }
        }
        Ok(())
    }

    /// `None` if the part stays as it is.
    fn encoded(&mut self, topic: &str, part: KeyOrValue, record: &Parsed) -> Result<Option<Encoded>, Problem> {
        let choice = self.options.of(part);
        let (stored, decoded) = match part {
            KeyOrValue::Key => (record.key.as_deref(), &record.key_decoded),
            KeyOrValue::Value => (record.value.as_deref(), &record.value_decoded),
        };
        let Some(decoded) = decoded else {
            let Some(json) = stored.filter(|_| choice.is_asked) else {
                return Ok(None);
            };
            let encoder = self.encoder(topic, part, choice.id)?;
            return Ok(Some(encoder.encode(json, choice.type_name)?));
        };
        let decoded: Decoded<'_> = serde_json::from_str(decoded).map_err(|error| Problem::Malformed {
            reason: reason_of(&error),
        })?;
        let json = match decoded.json {
            _ if decoded.version.is_some() => return Err(Problem::Archive),
            Some(json) => json.get().as_bytes(),
            None if decoded.error.is_some() && stored.is_some() => return Ok(None),
            None => return Err(Problem::NoJson),
        };
        let encoder = self.encoder(topic, part, choice.id.or(decoded.schema_id))?;
        let own_name = decoded.type_name.as_deref();
        if choice.id.is_none() && choice.type_name.is_none() {
            let of = encoder.value_type(own_name).ok();
            if of.is_none_or(|of| decoded.format.is_some_and(|format| format != of.format)) {
                return Err(Problem::OtherSchema {
                    found: encoder.value_type(None)?.to_string(),
                    flag: format!("{}-schema", name(part)),
                });
            }
        }
        let type_name = choice.type_name.or(own_name.filter(|_| encoder.has_messages()));
        let headers = record.headers.iter().map(|(name, value)| (&name[..], value.as_deref()));
        let framed = stored.and_then(|bytes| Framed::of(part, bytes, headers));
        Ok(match framed {
            Some(framed) if encoder.is_unchanged(&framed, json, type_name)? => None,
            Some(_) => Some(encoder.encode_edited(json, type_name)?),
            None => Some(encoder.encode(json, type_name)?),
        })
    }

    fn encoder(&mut self, topic: &str, part: KeyOrValue, id: Option<SchemaId>) -> Result<&Encoder, Problem> {
        let key = (Subject::of(topic, part), id);
        if !self.encoders.contains_key(&key) {
            let loaded = self.source.look_up(|get| load_encoder(&key.0, id, get));
            let encoder = loaded.map_err(|reason| Problem::Lookup { reason })?;
            if self.encoders.len() == ENCODERS_MAX {
                self.encoders.clear();
            }
            self.encoders.insert(key.clone(), encoder);
        }
        Ok(&self.encoders[&key])
    }
}
