//! Why a schema is refused.

use std::fmt::Display;

use millrace_values::ParseError;
use thiserror::Error;

use crate::limits::{COMPARISON_DEPTH_MAX, NAME_BYTES_MAX, SCHEMA_BYTES_MAX, STEPS_MAX};

/// Bytes that are kept of a reason, which can quote a whole schema.
const REASON_BYTES_MAX: usize = 600;

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum FormatError {
    #[error("{reason}")]
    Invalid { reason: String },
    #[error("a name has more than {NAME_BYTES_MAX} bytes; shorten it")]
    LongName,
    #[error("the schema and its references have more than {} MiB; split the schema", SCHEMA_BYTES_MAX >> 20)]
    TooLong,
    #[error("the schema has more than {count_max} {elements}; split the schema")]
    TooMany { count_max: usize, elements: &'static str },
    #[error(
        "checking the schema takes more than {STEPS_MAX} steps; simplify the schema, or choose a compatibility level \
         that compares fewer versions"
    )]
    TooSlow,
    #[error(
        "comparing the schemas leads through more than {COMPARISON_DEPTH_MAX} levels; simplify the schema, or set the \
         compatibility level NONE"
    )]
    TooDeep,
}

impl FormatError {
    pub(crate) fn invalid(reason: impl Display) -> Self {
        Self::Invalid {
            reason: shortened(reason),
        }
    }
}

impl From<ParseError> for FormatError {
    fn from(error: ParseError) -> Self {
        match error {
            ParseError::Invalid { reason } => Self::invalid(reason),
            ParseError::LongName => Self::LongName,
        }
    }
}

/// Returns [`FormatError::Invalid`], with the arguments of `format!` as the reason.
macro_rules! refuse {
    ($($reason:tt)+) => {
        return Err($crate::formats::error::FormatError::invalid(format_args!($($reason)+)))
    };
}
pub(super) use refuse;

/// The text, or its beginning and an ellipsis.
pub(crate) fn shortened(text: impl Display) -> String {
    let mut text = text.to_string();
    if text.len() > REASON_BYTES_MAX {
        text.truncate(text.floor_char_boundary(REASON_BYTES_MAX));
        text.push('…');
    }
    text
}
