//! Checks that the default of each field is a value of the field's type.

use millrace_values::{
    avro::types::{Body, Schema, Type},
    ordered_json::Json,
};

use crate::formats::{
    error::{FormatError, refuse},
    work::Budget,
};

/// JSON has no numbers for these, so Avro takes them as strings.
const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

pub(super) fn check(schema: &Schema, budget: &mut Budget) -> Result<(), FormatError> {
    for (record, definition) in schema.definitions.iter().skip(schema.referenced_count) {
        let Body::Record { fields, .. } = &definition.body else {
            continue;
        };
        for (name, field) in fields {
            if let Some(default) = &field.default
                && !is_value(schema, &field.field_type, default, budget)?
            {
                let expected = schema.describe(&field.field_type);
                refuse!("the field `{name}` of `{record}` has the type {expected}, but the default {default}");
            }
        }
    }
    Ok(())
}

fn is_value(schema: &Schema, expected: &Type, value: &Json, budget: &mut Budget) -> Result<bool, FormatError> {
    budget.spend(1)?;
    match (expected, value) {
        (Type::Primitive { name, .. }, _) => Ok(is_primitive(name, value)),
        (Type::Array { items, .. }, Json::Array(values)) => are_values(schema, items, values.iter(), budget),
        (Type::Map { values, .. }, Json::Object(members)) => are_values(schema, values, members.values(), budget),
        // Since Avro 1.12, the default may belong to any branch.
        (Type::Union(branches), _) => {
            for branch in branches {
                if is_value(schema, branch, value, budget)? {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        (Type::Named(index), _) => is_named_value(schema, &schema.definitions[*index].body, value, budget),
        _ => Ok(false),
    }
}

fn are_values<'a>(
    schema: &Schema,
    expected: &Type,
    values: impl Iterator<Item = &'a Json>,
    budget: &mut Budget,
) -> Result<bool, FormatError> {
    for value in values {
        if !is_value(schema, expected, value, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_named_value(schema: &Schema, body: &Body, value: &Json, budget: &mut Budget) -> Result<bool, FormatError> {
    match (body, value) {
        (Body::Enum { .. } | Body::Fixed { .. }, Json::String(_)) => Ok(true),
        (Body::Record { fields, .. }, Json::Object(members)) => {
            for (name, field) in fields {
                budget.spend(1)?;
                let is_valid = match members.get(name) {
                    Some(member) => is_value(schema, &field.field_type, member, budget)?,
                    None => field.default.is_some(),
                };
                if !is_valid {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        _ => Ok(false),
    }
}

fn is_primitive(name: &str, value: &Json) -> bool {
    match (name, value) {
        ("int", _) => value.as_number::<i32>().is_some(),
        ("long", _) => value.as_number::<i64>().is_some(),
        ("float" | "double", Json::String(word)) => NOT_FINITE.contains(&word.as_str()),
        ("null", Json::Null)
        | ("boolean", Json::Bool(_))
        | ("float" | "double", Json::Number(_))
        | ("bytes" | "string", Json::String(_)) => true,
        _ => false,
    }
}
