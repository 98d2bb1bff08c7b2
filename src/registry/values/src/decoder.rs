//! One type of any format, ready to decode values.

use std::{borrow::Cow, fmt};

use millrace_layout::Description;
use serde::{Deserialize, Serialize};

use crate::{
    avro,
    error::ValueError,
    frame::{Framed, SchemaId, TypeId},
    json::Json,
    json_schema, protobuf,
};

/// Writes the values of one schema or layout as JSON.
pub struct Decoder {
    pub(crate) format: Format,
    /// Estimated bytes of memory.
    pub(crate) weight: usize,
}

pub(crate) enum Format {
    Avro(avro::Table),
    Protobuf(protobuf::Schema),
    Json { title: String },
    Rkyv(Description),
}

/// What a value was decoded as. Commands and the console show these keys.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ValueType<'a> {
    /// `avro`, `protobuf`, `json` or `rkyv`.
    pub format: Cow<'a, str>,
    /// The name of the record, message or Rust type, or the title of a JSON Schema. It may be empty.
    #[serde(rename = "type")]
    pub name: Cow<'a, str>,
    /// The version of an rkyv type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The schema's number or GUID in the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_id: Option<SchemaId>,
}

impl ValueType<'_> {
    /// A copy that borrows nothing from the decoder.
    #[must_use]
    pub fn into_owned(self) -> ValueType<'static> {
        ValueType {
            format: self.format.into_owned().into(),
            name: self.name.into_owned().into(),
            ..self
        }
    }
}

/// As `Order v2`, or `shop.Order (schema 7)`.
impl fmt::Display for ValueType<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.name.is_empty() { &self.format } else { &self.name })?;
        self.version.map_or(Ok(()), |version| write!(f, " v{version}"))?;
        self.schema_id.map_or(Ok(()), |id| write!(f, " (schema {id})"))
    }
}

impl Decoder {
    /// For the rkyv values of a description.
    #[must_use]
    pub fn of_layout(description: Description) -> Self {
        Self {
            // The text is kept beside the structures that are parsed from it.
            weight: description.text().len() * 8,
            format: Format::Rkyv(description),
        }
    }

    /// Appends one line of JSON to `out`, of at most `bytes_max` bytes. A Protobuf value takes up to
    /// twice as much memory beside it. The time is proportional to those bytes and to the value's.
    ///
    /// # Errors
    /// [`ValueError`] if the bytes do not fit the type or exceed a limit. `out` is then unchanged.
    pub fn write_json(
        &self,
        value: &Framed<'_>,
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<ValueType<'_>, ValueError> {
        let start = out.len();
        let mut json = Json::new(out, bytes_max);
        let written = match &self.format {
            Format::Avro(schema) => (schema.write(value.payload, &mut json)).map(|name| ("avro", name, None)),
            Format::Protobuf(schema) => schema.write(value, &mut json).map(|name| ("protobuf", name, None)),
            Format::Json { title } => json_schema::write(value.payload, &mut json).map(|()| ("json", &**title, None)),
            Format::Rkyv(description) => match description.write_json(value.payload, out, bytes_max) {
                Ok(()) => Ok(("rkyv", description.name(), Some(description.version()))),
                Err(error) => Err(ValueError::Archive(error)),
            },
        };
        let (format, name, version) = written.inspect_err(|_| out.truncate(start))?;
        Ok(ValueType {
            format: format.into(),
            name: name.into(),
            version,
            schema_id: match value.id() {
                TypeId::Schema(id) => Some(id),
                TypeId::Layout(_) => None,
            },
        })
    }
}

impl fmt::Debug for Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder")
            .field("weight", &self.weight)
            .finish_non_exhaustive()
    }
}
