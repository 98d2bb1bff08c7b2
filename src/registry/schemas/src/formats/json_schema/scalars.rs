//! Compares the keywords that contain no schema. Each function returns why the reader may refuse a
//! value of the writer, or `None`.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    case::Case,
    node::{Count, Graph, NumberBound, SchemaNode, Types},
};

/// Doubles do not divide exactly: 0.3 / 0.1 is below 3.
const QUOTIENT_TOLERANCE: f64 = 1e-9;

/// Why the reader may refuse a value, and what its author can do.
pub(super) struct KeywordMismatch {
    pub(super) cause: String,
    pub(super) advice: &'static str,
}

fn mismatch(cause: impl Into<String>, advice: &'static str) -> KeywordMismatch {
    let cause = cause.into();
    KeywordMismatch { cause, advice }
}

pub(super) fn compare(graph: &Graph, reader: &SchemaNode, writer: &Case<'_>) -> Option<KeywordMismatch> {
    let applies = |types| writer.types.overlaps(types);
    compare_types(reader, writer)
        .or_else(|| compare_values(reader, writer))
        .or_else(|| applies(Types::NUMBER).then(|| compare_numbers(reader, writer))?)
        .or_else(|| applies(Types::STRING).then(|| compare_strings(reader, writer))?)
        .or_else(|| applies(Types::ARRAY).then(|| compare_arrays(reader, writer))?)
        .or_else(|| applies(Types::OBJECT).then(|| compare_objects(graph, reader, writer))?)
}

/// The steps that [`compare`] may take.
pub(super) fn steps(reader: &SchemaNode, writer: &Case<'_>) -> usize {
    let dependencies: usize = reader.dependent_required.values().map(|names| 1 + names.len()).sum();
    let values = writer.nodes().filter_map(|node| node.values.as_ref());
    let value_count: usize = values.map(BTreeMap::len).sum();
    writer.size() * (2 + reader.required.len() + dependencies) + value_count
}

fn compare_types(reader: &SchemaNode, writer: &Case<'_>) -> Option<KeywordMismatch> {
    let refused = writer.types.without(reader.types());
    if refused == Types::NONE {
        return None;
    }
    Some(match (reader.types(), writer.types) {
        (Types::NONE, _) => mismatch(
            "the writer allows it, but the reader does not",
            "keep it in the reader, or leave the reader open",
        ),
        (allowed, Types::ALL) => mismatch(
            format!(
                "the writer allows any value, but the reader only {}",
                allowed.describe()
            ),
            "an object can gain a property only if the writer has `\"additionalProperties\": false`",
        ),
        (allowed, _) => mismatch(
            format!(
                "the writer allows {}, but the reader only {}",
                refused.describe(),
                allowed.describe()
            ),
            "allow both types",
        ),
    })
}

fn compare_values(reader: &SchemaNode, writer: &Case<'_>) -> Option<KeywordMismatch> {
    let allowed = reader.values.as_ref()?;
    let mut reason = mismatch(
        "the reader lists the allowed values, but the writer does not",
        "remove `enum` or `const`",
    );
    for written in writer.nodes().filter_map(|node| node.values.as_ref()) {
        let is_possible = |value_type: &Types| writer.types.overlaps(*value_type);
        let contradicts_type = !written.values().any(is_possible);
        let mut possible = (written.iter()).filter(|(_, value_type)| contradicts_type || is_possible(value_type));
        let (missing, _) = possible.find(|(value, _)| !allowed.contains_key(*value))?;
        reason = mismatch(
            format!("the writer allows the value {missing}, but the reader does not"),
            "add it to `enum`",
        );
    }
    Some(reason)
}

fn compare_numbers(reader: &SchemaNode, writer: &Case<'_>) -> Option<KeywordMismatch> {
    for bound in &reader.minimums {
        let mut written = writer.nodes().flat_map(|node| &node.minimums);
        if !written.any(|written| implies(written, bound, Ordering::Greater)) {
            return Some(stricter("minimum", bound.value));
        }
    }
    for bound in &reader.maximums {
        let mut written = writer.nodes().flat_map(|node| &node.maximums);
        if !written.any(|written| implies(written, bound, Ordering::Less)) {
            return Some(stricter("maximum", bound.value));
        }
    }
    let divisor = reader.multiple_of?;
    let is_multiple = |written: f64| {
        let quotient = written / divisor;
        quotient > 0.5 && (quotient - quotient.round()).abs() < QUOTIENT_TOLERANCE
    };
    let of_integers = (!writer.types.overlaps(Types::FRACTION)).then_some(1.0);
    let mut written = writer.nodes().filter_map(|node| node.multiple_of).chain(of_integers);
    (!written.any(is_multiple)).then(|| stricter("multipleOf", divisor))
}

/// `inward` is the order of a stricter bound to a looser one.
fn implies(written: &NumberBound, read: &NumberBound, inward: Ordering) -> bool {
    let order = match (written.integer, read.integer) {
        (Some(written), Some(read)) => written.cmp(&read),
        _ => written.value.partial_cmp(&read.value).unwrap_or(Ordering::Equal),
    };
    order == inward || order == Ordering::Equal && (written.is_exclusive || !read.is_exclusive)
}

fn compare_strings(reader: &SchemaNode, writer: &Case<'_>) -> Option<KeywordMismatch> {
    compare_counts(reader, writer, "Length", |node| node.length).or_else(|| {
        let pattern = reader.pattern.as_ref()?;
        let is_written = writer.nodes().any(|node| node.pattern.as_ref() == Some(pattern));
        (!is_written).then(|| {
            mismatch(
                format!("only the reader has the pattern `{pattern}`"),
                "keep the writer's, or none",
            )
        })
    })
}

fn compare_arrays(reader: &SchemaNode, writer: &Case<'_>) -> Option<KeywordMismatch> {
    if reader.has_unique_items && !writer.nodes().any(|node| node.has_unique_items) {
        return Some(mismatch("only the reader has `uniqueItems`", "remove it"));
    }
    compare_counts(reader, writer, "Items", |node| node.item_count)
}

fn compare_objects(graph: &Graph, reader: &SchemaNode, writer: &Case<'_>) -> Option<KeywordMismatch> {
    let is_always_written = |name: &String| writer.nodes().any(|node| node.required.contains(name));
    let has_default = |name: &String| (reader.properties.get(name)).is_some_and(|id| graph.nodes[*id].has_default);
    if let Some(name) = (reader.required.iter()).find(|name| !is_always_written(name) && !has_default(name)) {
        return Some(mismatch(
            format!("the reader requires the property `{name}`, but the writer does not"),
            "make it optional, or give it a default",
        ));
    }
    for (present, needed) in &reader.dependent_required {
        let is_written_with = |name: &String| {
            let mut lists = writer.nodes().filter_map(|node| node.dependent_required.get(present));
            lists.any(|list: &BTreeSet<String>| list.contains(name))
        };
        if let Some(name) = needed
            .iter()
            .find(|name| !is_always_written(name) && !is_written_with(name))
        {
            return Some(mismatch(
                format!("only the reader requires the property `{name}` beside `{present}`"),
                "remove that dependency",
            ));
        }
    }
    compare_counts(reader, writer, "Properties", |node| node.property_count)
}

/// `counted` is what follows `min` and `max` in the keywords.
fn compare_counts(
    reader: &SchemaNode,
    writer: &Case<'_>,
    counted: &str,
    count_of: fn(&SchemaNode) -> Count,
) -> Option<KeywordMismatch> {
    let Count { min, max } = count_of(reader);
    if min > writer.nodes().map(|node| count_of(node).min).max().unwrap_or(0) {
        return Some(stricter(&format!("min{counted}"), min));
    }
    let max = max?;
    let is_implied = writer
        .nodes()
        .filter_map(|node| count_of(node).max)
        .any(|written| written <= max);
    (!is_implied).then(|| stricter(&format!("max{counted}"), max))
}

fn stricter(keyword: &str, value: impl std::fmt::Display) -> KeywordMismatch {
    mismatch(
        format!("the reader's `{keyword}` of {value} is stricter than the writer's"),
        "loosen or remove it",
    )
}
