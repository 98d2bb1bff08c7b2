//! Why a schema cannot be used, and why a value cannot be decoded.

use std::fmt::Display;

use thiserror::Error;

use crate::limits::{
    NAME_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX, SCHEMA_MEMORY_MAX, VALUE_DEPTH_MAX,
};

/// Bytes that are kept of a library's message, which can quote a whole schema.
const QUOTED_BYTES_MAX: usize = 300;

/// Why a schema cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SchemaError {
    /// A request failed.
    #[error("{reason}")]
    Request {
        /// What the caller's function reported.
        reason: String,
    },
    /// A response is not what a registry sends.
    #[error("the registry's response has no schema: {reason}")]
    Response {
        /// What is wrong with it.
        reason: String,
    },
    /// The schema is malformed, or uses something that is not supported.
    #[error("the schema cannot be parsed: {reason}")]
    Invalid {
        /// What is wrong with it.
        reason: String,
    },
    /// See [`SCHEMA_BYTES_MAX`].
    #[error("the schema and its references have more than {} MiB", SCHEMA_BYTES_MAX >> 20)]
    TooLong,
    /// See [`SCHEMA_MEMORY_MAX`].
    #[error("the schema has too many definitions: they would take more than {} MiB", SCHEMA_MEMORY_MAX >> 20)]
    TooComplex,
    /// See [`SCHEMA_DEPTH_MAX`].
    #[error("the schema nests deeper than {SCHEMA_DEPTH_MAX} levels")]
    TooDeep,
    /// See [`NAME_BYTES_MAX`].
    #[error("the schema has a name of more than {NAME_BYTES_MAX} bytes")]
    LongName,
    /// See [`REFERENCES_MAX`].
    #[error("the schema refers to more than {REFERENCES_MAX} others")]
    TooManyReferences,
    /// A subject has no version.
    #[error("the registry has no subject {subject}: add it with `millrace schema register`")]
    NoSubject {
        /// Its name.
        subject: String,
    },
    /// The schema has rules for its writers, which may encrypt fields.
    #[error("the schema has rules, which only Confluent's serializers run: write its records with one of those")]
    HasRules,
    /// A schema refers to itself, directly or not.
    #[error("the schema's references form a cycle")]
    Cycle,
}

impl SchemaError {
    pub(crate) fn invalid(reason: impl Display) -> Self {
        Self::Invalid { reason: quoted(reason) }
    }
}

impl From<ParseError> for SchemaError {
    fn from(error: ParseError) -> Self {
        match error {
            ParseError::Invalid { reason } => Self::invalid(reason),
            ParseError::LongName => Self::LongName,
        }
    }
}

/// Why a text is not JSON, or no Avro schema.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ParseError {
    /// It is malformed.
    #[error("{reason}")]
    Invalid {
        /// What is wrong. It can quote the whole text.
        reason: String,
    },
    /// See [`NAME_BYTES_MAX`].
    #[error("a name has more than {NAME_BYTES_MAX} bytes")]
    LongName,
}

impl ParseError {
    pub(crate) fn invalid(reason: impl Display) -> Self {
        Self::Invalid {
            reason: reason.to_string(),
        }
    }
}

/// Why a value cannot be decoded.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ValueError {
    /// The bytes are not of the type that they name.
    #[error("the bytes do not fit the type: {reason}")]
    Mismatch {
        /// What is wrong with them.
        reason: String,
    },
    /// See [`VALUE_DEPTH_MAX`].
    #[error("the value nests deeper than {VALUE_DEPTH_MAX} levels")]
    TooDeep,
    /// The JSON, or the memory to make it, is above the caller's limit.
    #[error("the value expands to more than {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// An rkyv archive does not fit its description, or is above a limit.
    #[error(transparent)]
    Archive(millrace_layout::JsonError),
}

impl ValueError {
    #[cold]
    pub(crate) fn mismatch(reason: impl Display) -> Self {
        Self::Mismatch { reason: quoted(reason) }
    }
}

pub(crate) fn quoted(text: impl Display) -> String {
    let text = text.to_string();
    match text.len() > QUOTED_BYTES_MAX {
        true => format!("{}…", &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]),
        false => text,
    }
}

/// Counts the estimated memory of a schema before a parser takes it.
#[derive(Default)]
pub(crate) struct SchemaMemory(pub(crate) usize);

impl SchemaMemory {
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.0 += bytes;
        match self.0 > SCHEMA_MEMORY_MAX {
            true => Err(SchemaError::TooComplex),
            false => Ok(()),
        }
    }
}
