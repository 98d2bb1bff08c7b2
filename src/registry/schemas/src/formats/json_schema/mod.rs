//! JSON Schema, drafts 4 to 2020-12. [`compile`] turns a schema and its references into a graph of
//! [`node`]s, and [`compare`] checks that one graph accepts every value that another does.
//!
//! As in Confluent's registry, these keywords are not compared: `format`, `contains`,
//! `propertyNames`, `if`, `then`, `else`, and those that begin with `content` or `unevaluated`. Nor is
//! it checked that a new branch of a `oneOf` excludes the old ones.

mod addresses;
mod case;
mod compare;
mod compile;
mod node;
mod scalars;

pub(super) use self::compare::compare;
use millrace_values::ordered_json::Json;

use self::node::Graph;
use super::{
    error::FormatError,
    work::{Budget, Referenced, Strictness},
};

pub(crate) struct Schema {
    json: Json,
    pub(super) graph: Graph,
}

pub(super) fn parse(
    text: &str,
    references: &[Referenced<'_>],
    strictness: Strictness,
    budget: &mut Budget,
) -> Result<Schema, FormatError> {
    let json = Json::parse(text)?;
    let documents = references.iter().map(|reference| Json::parse(reference.text));
    let documents: Vec<Json> = documents.collect::<Result<_, _>>()?;
    let mut addresses = addresses::Addresses::default();
    addresses.add_document("", &json);
    for (reference, document) in references.iter().zip(&documents) {
        addresses.add_document(reference.name, document);
    }
    let graph = compile::compile(&json, &addresses, strictness, budget)?;
    Ok(Schema { json, graph })
}

/// With `normalize`, the members of all objects are sorted.
pub(super) fn print(schema: &Schema, normalize: bool) -> String {
    let mut json = schema.json.clone();
    if normalize {
        json.sort();
    }
    json.to_string()
}
