//! Checks that the default of each field is a value of the field's type.

use millrace_values::{
    avro::types::{Body, Name, Schema, Type},
    ordered_json::{Json, line_of},
};

use crate::formats::{
    error::{FormatError, refuse},
    work::Budget,
};

/// JSON has no numbers for these, so Avro takes them as strings.
const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

pub(super) fn check(schema: &Schema, text: &str, budget: &mut Budget) -> Result<(), FormatError> {
    for (record, definition) in schema.definitions.iter().skip(schema.referenced_count) {
        let Body::Record { fields, .. } = &definition.body else {
            continue;
        };
        for (index, (name, field)) in fields.iter().enumerate() {
            if let Some(default) = &field.default
                && !is_value(schema, &field.field_type, default, budget)?
            {
                let expected = schema.describe(&field.field_type);
                let mut path = path_of_record(&Json::parse(text)?, "", record).unwrap_or_default();
                path.extend(["fields".to_owned(), index.to_string(), "default".to_owned()]);
                refuse!(
                    "at line {}, the field `{name}` of `{record}` has the type {expected}, but the default {default}; \
                     give a value of that type",
                    line_of(text, &path)
                );
            }
        }
    }
    Ok(())
}

/// The names and indexes that lead from `json` to the first definition of `sought`.
fn path_of_record(json: &Json, enclosing: &str, sought: &Name) -> Option<Vec<String>> {
    let below = |step: String, part: &Json, namespace: &str| {
        path_of_record(part, namespace, sought).map(|rest| [vec![step], rest].concat())
    };
    if let Some(parts) = json.as_array() {
        return (parts.iter().enumerate()).find_map(|(index, part)| below(index.to_string(), part, enclosing));
    }
    let attributes = json.as_object()?;
    let text = |attribute: &str| attributes.get(attribute)?.as_str();
    let name = text("name").filter(|_| attributes.contains_key("fields"));
    let defined = name.map(|name| Name::new(name, text("namespace").unwrap_or(enclosing)));
    if defined.as_ref() == Some(sought) {
        return Some(Vec::new());
    }
    let namespace = defined.as_ref().map_or(enclosing, |name| &name.namespace);
    let parts = ["fields", "type", "items", "values"];
    (parts.iter()).find_map(|part| below((*part).to_owned(), attributes.get(*part)?, namespace))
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
