//! Compares the keywords that contain no schema.

use std::fmt::Display;

use millrace_values::json_schema::{
    Number,
    node::{Assertions, Count, Label, NumberBound, SchemaNode, Types},
};

use super::{
    case::Case,
    compare::{Proof, Unproved},
};

/// Bytes of keywords that one step compares.
const BYTES_PER_STEP: usize = 16;

pub(super) fn compare(reader: &Assertions, writer: &Case<'_>) -> Proof {
    compare_types(reader, writer)?;
    if writer.types.overlaps(Types::NUMBER) {
        compare_numbers(reader, writer)?;
    }
    if writer.types.overlaps(Types::STRING) {
        compare_strings(reader, writer)?;
    }
    if writer.types.overlaps(Types::ARRAY) {
        compare_arrays(reader, writer)?;
    }
    if writer.types.overlaps(Types::OBJECT) {
        compare_objects(reader, writer)?;
    }
    compare_labels(reader, writer)?;
    compare_values(reader, writer)
}

/// The steps that [`compare`] may take.
pub(super) fn steps(reader: &SchemaNode, writer: &Case<'_>) -> usize {
    let written_bytes: usize = writer.nodes().map(|(_, node)| node.asserted_bytes).sum();
    let of_each = 2 + reader.asserts.required.len() + reader.asserted_bytes / BYTES_PER_STEP;
    writer.size() * of_each + written_bytes / BYTES_PER_STEP
}

fn compare_types(reader: &Assertions, writer: &Case<'_>) -> Proof {
    let refused = writer.types.without(reader.types);
    if refused == Types::NONE {
        return Ok(());
    }
    let allowed = reader.types.describe();
    Err(match (reader.types, writer.types) {
        (Types::NONE, _) => Unproved::because(
            "the writer allows it, but the reader does not",
            "keep it in the reader, or leave the reader open",
        ),
        (_, Types::ALL) => Unproved::because(
            format_args!("the writer allows any value, but the reader only {allowed}"),
            "an object can gain a property only if the writer has `\"additionalProperties\": false`",
        ),
        _ => Unproved::because(
            format_args!(
                "the writer allows {}, but the reader only {allowed}",
                refused.describe()
            ),
            "allow both types",
        ),
    })
}

fn compare_values(reader: &Assertions, writer: &Case<'_>) -> Proof {
    let Some(allowed) = &reader.values else { return Ok(()) };
    let mut cause = "the reader lists the allowed values, but the writer does not".to_owned();
    for written in writer.assertions().filter_map(|asserts| asserts.values.as_ref()) {
        let Some(missing) = written.iter().find(|value| !allowed.contains(*value)) else {
            return Ok(());
        };
        cause = format!("the writer allows the value {missing}, but the reader does not");
    }
    Err(Unproved::because(cause, "widen or remove `enum` or `const`"))
}

/// A label that validators need not check does not stand in for one that they do.
fn compare_labels(reader: &Assertions, writer: &Case<'_>) -> Proof {
    for read in reader.labels.iter().filter(|label| label.types.overlaps(writer.types)) {
        let Label { keyword, name, .. } = read;
        let written = writer.assertions().flat_map(|asserts| &asserts.labels);
        let alike = written.filter(|written| written.keyword == *keyword && written.name == *name);
        match alike.map(|written| written.is_asserted).max() {
            Some(is_asserted) if is_asserted || !read.is_asserted => {}
            Some(_) => {
                let cause = format_args!("only the reader's draft checks the `{keyword}` {name}");
                return Err(Unproved::because(cause, "keep the writer's `$schema`"));
            }
            None => {
                let cause = format_args!("only the reader has the `{keyword}` {name}");
                return Err(Unproved::because(cause, "keep the writer's, or none"));
            }
        }
    }
    Ok(())
}

fn compare_numbers(reader: &Assertions, writer: &Case<'_>) -> Proof {
    for read in &reader.bounds {
        let implies = |written: &NumberBound| {
            let is_same_edge = written.value == read.value && written.is_exclusive;
            written.inward == read.inward && (read.allows(&written.value) || is_same_edge)
        };
        if !writer.assertions().flat_map(|asserts| &asserts.bounds).any(implies) {
            return Err(stricter(read.keyword(), &read.value));
        }
    }
    let Some(divisor) = &reader.multiple_of else {
        return Ok(());
    };
    let of_integers = (!writer.types.overlaps(Types::FRACTION)).then(|| Number::parse("1"));
    let written = writer.assertions().filter_map(|asserts| asserts.multiple_of.as_ref());
    if written
        .chain(&of_integers)
        .any(|written| written.is_multiple_of(divisor) == Some(true))
    {
        return Ok(());
    }
    Err(stricter("multipleOf", divisor))
}

/// Whether a minimum and a maximum leave nothing between them.
pub(super) fn has_no_number(case: &Case<'_>) -> bool {
    let bounds = || case.assertions().flat_map(|asserts| &asserts.bounds);
    bounds().any(|one| bounds().any(|other| one.inward != other.inward && !one.allows(&other.value)))
}

fn compare_strings(reader: &Assertions, writer: &Case<'_>) -> Proof {
    compare_counts(reader, writer, "Length", |asserts| asserts.length)?;
    match &reader.pattern {
        Some(pattern) if !writer.assertions().any(|asserts| asserts.pattern == reader.pattern) => {
            Err(Unproved::because(
                format_args!("only the reader has the pattern `{}`", pattern.text()),
                "keep the writer's, or none",
            ))
        }
        _ => Ok(()),
    }
}

fn compare_arrays(reader: &Assertions, writer: &Case<'_>) -> Proof {
    if reader.has_unique_items && !writer.assertions().any(|asserts| asserts.has_unique_items) {
        return Err(Unproved::because("only the reader has `uniqueItems`", "remove it"));
    }
    compare_counts(reader, writer, "Items", |asserts| asserts.item_count)
}

fn compare_objects(reader: &Assertions, writer: &Case<'_>) -> Proof {
    let is_always_written = |name: &String| writer.assertions().any(|asserts| asserts.required.contains(name));
    if let Some(name) = reader.required.iter().find(|name| !is_always_written(name)) {
        return Err(Unproved::because(
            format_args!("the reader requires the property `{name}`, but the writer does not"),
            "take it out of `required`, also if it has a default",
        ));
    }
    compare_counts(reader, writer, "Properties", |asserts| asserts.property_count)
}

/// `counted` is what follows `min` and `max` in the keywords.
fn compare_counts(reader: &Assertions, writer: &Case<'_>, counted: &str, count_of: fn(&Assertions) -> Count) -> Proof {
    let read = count_of(reader);
    let written = writer.count(count_of);
    if read.min > written.min {
        return Err(stricter(&format!("min{counted}"), read.min));
    }
    if read.max < written.max {
        return Err(stricter(&format!("max{counted}"), read.max));
    }
    Ok(())
}

fn stricter(keyword: &str, value: impl Display) -> Unproved {
    Unproved::because(
        format_args!("the reader's `{keyword}` of {value} is stricter than the writer's"),
        "loosen or remove it",
    )
}
