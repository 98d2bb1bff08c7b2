//! Avro, Protobuf and JSON Schema: each is parsed, printed in the one spelling that is stored, and
//! compared with another version.
//!
//! Schemas are untrusted, and a panic or a stack overflow ends the broker. Every recursion has a
//! bound, and all work that can grow faster than a text spends the request's [`Budget`].

mod avro;
mod error;
mod indented;
mod json_schema;
mod protobuf;
mod work;

use std::fmt::{self, Display};

use millrace_values::{
    avro::{check_size as check_avro_size, is_evident as is_evidently_avro},
    ordered_json::Json,
};
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    error::{FormatError, shortened},
    work::{Budget, Incompatibility, Referenced, Strictness},
};
use crate::limits::SCHEMA_BYTES_MAX;

/// Bytes of a text that one step of parsing reads.
const BYTES_PER_STEP: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Format {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl Format {
    pub(crate) const ALL: [Self; 3] = [Self::Json, Self::Protobuf, Self::Avro];

    /// A stored text in lines, for people.
    pub(crate) fn indent(self, text: &str, budget: &mut Budget) -> Result<String, FormatError> {
        budget.spend(text.len() / BYTES_PER_STEP)?;
        match self {
            Self::Avro | Self::Json => indented::indent(&Json::parse(text)?, budget),
            Self::Protobuf => Ok(text.to_owned()),
        }
    }

    /// Whether `text` has something that is checked, and that its printed text lacks.
    pub(crate) fn is_compiled(self, text: &str) -> bool {
        self == Self::Protobuf && protobuf::is_descriptor(text)
    }

    /// Whether an import stores `text` as it is. Registries print Protobuf in different ways, and the
    /// GUID follows the text.
    pub(crate) fn is_imported_verbatim(self, text: &str) -> bool {
        self == Self::Protobuf && !protobuf::is_descriptor(text) && !text.starts_with('\u{feff}')
    }
}

impl Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Avro => "Avro",
            Self::Json => "JSON Schema",
            Self::Protobuf => "Protobuf",
        })
    }
}

pub(crate) enum Parsed {
    Avro(avro::Schema),
    Json(json_schema::Schema),
    Protobuf(protobuf::Schema),
}

impl Parsed {
    /// Each of `references` comes after those that it refers to.
    pub(crate) fn parse(
        format: Format,
        text: &str,
        references: &[Referenced<'_>],
        strictness: Strictness,
        budget: &mut Budget,
    ) -> Result<Self, FormatError> {
        let text = text.trim_start_matches('\u{feff}');
        let bytes = text.len() + references.iter().map(|reference| reference.text.len()).sum::<usize>();
        if bytes > SCHEMA_BYTES_MAX && strictness == Strictness::New {
            return Err(FormatError::TooLong);
        }
        budget.spend(bytes / BYTES_PER_STEP)?;
        if format == Format::Avro && strictness == Strictness::New {
            let texts = references.iter().map(|reference| reference.text).chain([text]);
            check_avro_size(texts).map_err(|error| FormatError::invalid(format_args!("{error}; split the schema")))?;
        }
        if format != Format::Protobuf
            && ["syntax", "message"]
                .iter()
                .any(|word| text.trim_start().starts_with(word))
        {
            return Err(FormatError::invalid(format_args!(
                "it is not {format}; choose the format PROTOBUF"
            )));
        }
        Ok(match format {
            Format::Avro => Self::Avro(avro::parse(text, references, strictness, budget)?),
            Format::Json => {
                let parsed = json_schema::parse(text, references, strictness, budget);
                Self::Json(parsed.map_err(|error| match error {
                    FormatError::Invalid { .. } if is_evidently_avro(text) => {
                        FormatError::invalid("it is Avro, and not JSON Schema; choose the format AVRO")
                    }
                    other => other,
                })?)
            }
            Format::Protobuf => Self::Protobuf(protobuf::parse(text, references, strictness, budget)?),
        })
    }

    fn format(&self) -> Format {
        match self {
            Self::Avro(_) => Format::Avro,
            Self::Json(_) => Format::Json,
            Self::Protobuf(_) => Format::Protobuf,
        }
    }

    /// The text to store. `normalize` also sorts whatever has no meaningful order.
    pub(crate) fn print(&self, normalize: bool, budget: &mut Budget) -> Result<String, FormatError> {
        match self {
            Self::Avro(schema) => avro::print(schema, normalize),
            Self::Json(schema) => Ok(json_schema::print(schema, normalize)),
            Self::Protobuf(schema) => protobuf::print(schema, normalize, budget),
        }
    }

    /// A text that all spellings of the schema share. It is never stored. Schemas that share it without `normalize`
    /// also share it with.
    pub(crate) fn normal_form(&self, normalize: bool, budget: &mut Budget) -> Result<String, FormatError> {
        match self {
            Self::Avro(schema) => avro::normal_form(schema, normalize),
            Self::Json(_) => self.print(normalize, budget),
            Self::Protobuf(schema) => protobuf::normal_form(schema, normalize, budget),
        }
    }

    /// What Confluent's registry stores of this schema, if it drops a part.
    pub(crate) fn abridged(&self, budget: &mut Budget) -> Result<Option<Self>, FormatError> {
        match self {
            Self::Protobuf(schema) => Ok(protobuf::abridged(schema, budget)?.map(Self::Protobuf)),
            Self::Avro(_) | Self::Json(_) => Ok(None),
        }
    }

    /// Whether a client that sends this schema means `stored`. If so, both have one normal form with `normalize`.
    pub(crate) fn finds(&self, stored: &Self, normalize: bool, budget: &mut Budget) -> Result<bool, FormatError> {
        match (self, stored) {
            (Self::Avro(sent), Self::Avro(stored)) if normalize => avro::finds_normalized(sent, stored),
            _ => Ok(self.normal_form(normalize, budget)? == stored.normal_form(normalize, budget)?),
        }
    }

    /// An Avro schema with the types of its references written out. The other formats have no such form.
    pub(crate) fn resolve(&self) -> Result<Option<String>, FormatError> {
        match self {
            Self::Avro(schema) => avro::print_resolved(schema).map(Some),
            Self::Json(_) | Self::Protobuf(_) => Ok(None),
        }
    }

    /// A Protobuf schema's descriptor in Base64. The other formats have no such form.
    pub(crate) fn serialize(&self, budget: &mut Budget) -> Result<Option<String>, FormatError> {
        match self {
            Self::Protobuf(schema) => protobuf::serialize(schema, budget).map(Some),
            Self::Avro(_) | Self::Json(_) => Ok(None),
        }
    }

    /// The reasons for which a reader with this schema cannot read the data of `writer`.
    pub(crate) fn breaks_reading(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, FormatError> {
        let breaks = match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => avro::compare(reader, writer, budget)?,
            (Self::Json(reader), Self::Json(writer)) => json_schema::compare(reader, writer, budget)?,
            (Self::Protobuf(reader), Self::Protobuf(writer)) => protobuf::compare(reader, writer, budget)?,
            _ => {
                let written = writer.format();
                let read = self.format();
                let cause = format!("the writer uses {written}, and the reader {read}");
                return Ok(vec![Incompatibility::new(cause, "use another subject")]);
            }
        };
        Ok(breaks.into_reasons())
    }
}
