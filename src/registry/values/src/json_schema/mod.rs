//! JSON Schema, drafts 4 to 2020-12. A value is JSON already, so decoding only checks that and puts it
//! on one line. Only a value that is encoded is validated.
//!
//! [`compile()`] reads a schema and its references into a graph of [`node`]s. The registry compares
//! such graphs, and [`validate()`] checks a value against one, so both take the same schemas. The crate
//! `boon` checks only formats and meta-schemas: it refuses patterns with look-arounds, and many
//! schemas that registries accept.

mod addresses;
mod assertions;
mod compile;
mod draft;
pub mod node;
mod number;
mod pattern;
mod scopes;
mod steps;
mod validate;
mod validator;

use serde::{Deserialize, de::IgnoredAny};

pub(crate) use self::validator::Validator;
pub use self::{
    compile::{CompileError, Options, SUBSCHEMAS_MAX, compile},
    draft::Draft,
    number::Number,
    pattern::{Pattern, PatternLimits},
    steps::{OutOfSteps, Steps},
    validate::{Failure, Outcome, validate},
};
use crate::{error::ValueError, json::Json, limits::NAME_BYTES_MAX};

/// The schema's title, or an empty text.
pub(crate) fn title(schema: &str) -> String {
    #[derive(Deserialize)]
    struct Titled {
        title: String,
    }
    let title = serde_json::from_str(schema).map_or_else(|_| String::new(), |schema: Titled| schema.title);
    title[..title.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

/// Copies the value without the white space between its tokens, so numbers keep their digits.
pub(crate) fn write(bytes: &[u8], json: &mut Json<'_>) -> Result<(), ValueError> {
    let text = str::from_utf8(bytes).map_err(ValueError::mismatch)?;
    // serde_json skips a value without recursion.
    serde_json::from_str::<IgnoredAny>(text).map_err(ValueError::mismatch)?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    for &byte in bytes {
        match byte {
            b' ' | b'\t' | b'\n' | b'\r' if !is_in_string => {}
            b'{' | b'[' if !is_in_string => json.open(byte)?,
            b'}' | b']' if !is_in_string => json.close(byte)?,
            _ => json.raw(&[byte])?,
        }
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
    }
    Ok(())
}
