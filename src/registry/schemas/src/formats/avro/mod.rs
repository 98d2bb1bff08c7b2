//! Avro. [`print`](mod@print) writes a schema as Avro's Java library does, and [`compare`] applies the
//! rules of schema resolution.
//!
//! The crate `apache-avro` cannot do this: it drops the order of properties, and its check of
//! compatibility ignores aliases and named types.

mod compare;
mod defaults;
mod logical;
mod normalize;
mod print;

pub(super) use millrace_values::avro::types::Schema;

pub(super) use self::{
    compare::compare,
    print::{finds_normalized, normal_form, print, print_resolved},
};
use super::{Budget, FormatError, Referenced, Strictness};

/// Each of `references` uses only the names of those before it.
pub(super) fn parse(
    text: &str,
    references: &[Referenced<'_>],
    strictness: Strictness,
    budget: &mut Budget,
) -> Result<Schema, FormatError> {
    let references = references.iter().map(|reference| reference.text);
    let schema = millrace_values::avro::parse(text, references, strictness)?;
    if strictness == Strictness::New {
        defaults::check(&schema, text, budget)?;
    }
    Ok(schema)
}
