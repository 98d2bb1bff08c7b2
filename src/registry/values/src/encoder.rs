//! One schema of any format, ready to encode the JSON that a [`Decoder`] writes.

use serde_json::error::Category;
use thiserror::Error;

use crate::{
    avro::{self, encode::Numbers},
    decoder::{Decoder, Format, ValueType},
    error::quoted,
    frame::{Framed, SchemaId, TypeId},
    json_schema::Validator,
    misfit::{Misfit, Problem, listed},
    ordered_json::Json,
    protobuf::{self, Indexed},
};

/// Encodes the values of one schema, as Confluent's serializers do.
pub struct Encoder {
    pub(crate) id: SchemaId,
    pub(crate) writer: Writer,
    pub(crate) decoder: Decoder,
}

pub(crate) enum Writer {
    Avro(avro::types::Schema),
    Protobuf(Vec<Indexed>),
    Json(Validator),
}

/// A key or value.
#[derive(PartialEq, Eq, Debug)]
pub struct Encoded {
    pub bytes: Vec<u8>,
    /// The value of its [header](crate::KeyOrValue::id_header), if the schema is named by a GUID. A number is in `bytes`.
    pub id_header: Option<Vec<u8>>,
}

/// Why a key or value cannot be encoded. Each text continues a sentence that begins with "the value".
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum EncodeError {
    #[error("is not UTF-8 at byte {position}: convert the input with `iconv`")]
    NotUtf8 { position: usize },
    #[error("is not whole JSON: put each value on one line, as `jq -c` does")]
    Incomplete,
    #[error(
        "is not valid JSON: {reason} at column {column}; strings and names need double quotes, and a line has one value"
    )]
    Syntax { reason: String, column: usize },
    #[error("cannot have the type {wanted}: schema {id} has {known}")]
    NoType {
        wanted: String,
        id: SchemaId,
        known: String,
    },
    #[error("does not fit {of}: {misfit}")]
    Misfit { of: String, misfit: Misfit },
    #[error("has lost digits: {0}")]
    Rounded(Misfit),
}

fn parse(json: &[u8]) -> Result<Json, EncodeError> {
    let text = str::from_utf8(json).map_err(|error| EncodeError::NotUtf8 {
        position: error.valid_up_to() + 1,
    })?;
    Json::parse_value(text).map_err(syntax)
}

fn syntax(error: serde_json::Error) -> EncodeError {
    if error.classify() == Category::Eof {
        return EncodeError::Incomplete;
    }
    // The parser's line is not that of the input.
    let message = error.to_string();
    EncodeError::Syntax {
        reason: quoted(message.rsplit_once(" at line ").map_or(&*message, |(reason, _)| reason)),
        column: error.column(),
    }
}

/// Fails if a whole number has become the nearest floating-point one, as in jq 1.6 and JavaScript.
fn check_rounding(old: &Json, new: &Json) -> Result<(), Misfit> {
    match (old, new) {
        (Json::Object(old), Json::Object(new)) => old.iter().try_for_each(|(name, old)| match new.get(name) {
            Some(new) => check_rounding(old, new).map_err(|misfit| misfit.in_member(name)),
            None => Ok(()),
        }),
        (Json::Array(old), Json::Array(new)) => (old.iter().zip(new).enumerate())
            .try_for_each(|(index, (old, new))| check_rounding(old, new).map_err(|misfit| misfit.in_item(index))),
        (Json::Number(old), Json::Number(new)) if old != new => {
            let rounded = old.parse::<i128>().map(|whole| (whole as f64).to_string());
            match rounded.as_ref() == Ok(new) {
                true => Err(Problem::Rounded { stored: old.clone() }.into()),
                false => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

impl Encoder {
    /// The type with this name, or else the schema's first. Only Protobuf's schemas have several, whose names may be
    /// given without their package.
    ///
    /// # Errors
    /// [`EncodeError::NoType`].
    pub fn value_type(&self, name: Option<&str>) -> Result<ValueType<'_>, EncodeError> {
        let (format, own) = match (&self.writer, &self.decoder.format) {
            (Writer::Protobuf(messages), _) => ("protobuf", self.message(messages, name)?.descriptor.full_name()),
            (_, Format::Avro(table)) => ("avro", table.name()),
            (_, Format::Json { title }) => ("json", title.as_str()),
            _ => unreachable!("an encoder has the decoder of its own schema"),
        };
        match name {
            Some(name) if format != "protobuf" && name != own => Err(self.no_type(name, [own])),
            _ => Ok(ValueType {
                format: format.into(),
                name: own.into(),
                version: None,
                schema_id: Some(self.id),
            }),
        }
    }

    /// Whether the schema has several types to choose from.
    #[must_use]
    pub fn has_messages(&self) -> bool {
        matches!(self.writer, Writer::Protobuf(_))
    }

    /// Encodes one JSON value as the [type](Self::value_type) with this name.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn encode(&self, json: &[u8], type_name: Option<&str>) -> Result<Encoded, EncodeError> {
        self.write(json, type_name, Numbers::Guessed)
    }

    /// As [`encode`](Self::encode), for the edited JSON of a stored value. That does not say in which branch of an Avro
    /// union a number was.
    ///
    /// # Errors
    /// Also if a number fits several branches, and names none.
    pub fn encode_edited(&self, json: &[u8], type_name: Option<&str>) -> Result<Encoded, EncodeError> {
        self.write(json, type_name, Numbers::Refused)
    }

    fn write(&self, json: &[u8], type_name: Option<&str>, numbers: Numbers) -> Result<Encoded, EncodeError> {
        let of = self.value_type(type_name)?;
        let value = parse(json)?;
        let mut frame = self.id.to_bytes();
        let mut payload = Vec::new();
        let written = match &self.writer {
            Writer::Avro(schema) => avro::encode::write(schema, &value, json.len(), numbers, &mut payload),
            Writer::Protobuf(messages) => {
                let message = self.message(messages, type_name)?;
                frame.extend(&message.indexes);
                protobuf::encode::write(&message.descriptor, &value, &mut payload)
            }
            Writer::Json(validator) => {
                payload = value.to_string().into_bytes();
                validator.check(&value, json.len())
            }
        };
        written.map_err(|misfit| EncodeError::Misfit {
            of: of.to_string(),
            misfit,
        })?;
        Ok(match self.id {
            SchemaId::Number(_) => Encoded {
                bytes: [frame, payload].concat(),
                id_header: None,
            },
            // Serializers write a GUID only into a header.
            SchemaId::Guid(_) => Encoded {
                bytes: payload,
                id_header: Some(frame),
            },
        })
    }

    /// Whether `stored` has this type and decodes to this JSON. Equal JSON can be encoded in several ways, and other
    /// bytes would make a key another key.
    ///
    /// # Errors
    /// [`EncodeError::Rounded`] if an editor of the JSON has damaged a number.
    pub fn is_unchanged(&self, stored: &Framed<'_>, json: &[u8], type_name: Option<&str>) -> Result<bool, EncodeError> {
        /// Decoding may spell numbers and strings longer than the JSON does, and takes memory beside them.
        const GROWTH_MAX: usize = 1_024;
        if stored.id() != TypeId::Schema(self.id) {
            return Ok(false);
        }
        let mut decoded = Vec::new();
        let of = (self.decoder).write_json(stored, &mut decoded, json.len().saturating_mul(GROWTH_MAX));
        let (Ok(of), Ok(old)) = (of, parse(&decoded)) else {
            return Ok(false);
        };
        let new = parse(json)?;
        check_rounding(&old, &new).map_err(EncodeError::Rounded)?;
        Ok(old == new && of == self.value_type(type_name)?)
    }

    fn message<'a>(&self, all: &'a [Indexed], name: Option<&str>) -> Result<&'a Indexed, EncodeError> {
        let has_name = |message: &&Indexed| {
            let full = message.descriptor.full_name();
            let short = full.strip_prefix(message.descriptor.package_name());
            name.is_none_or(|name| name == full || Some(name) == short.and_then(|short| short.strip_prefix('.')))
        };
        let names = all.iter().map(|message| message.descriptor.full_name());
        (all.iter().find(has_name)).ok_or_else(|| self.no_type(name.unwrap_or("of a message"), names))
    }

    fn no_type<'a>(&self, wanted: &str, known: impl IntoIterator<Item = &'a str>) -> EncodeError {
        let known = listed(known);
        EncodeError::NoType {
            wanted: quoted(wanted),
            id: self.id,
            known: if known.is_empty() {
                "no named type".to_owned()
            } else {
                known
            },
        }
    }
}
