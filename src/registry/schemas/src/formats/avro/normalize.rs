//! What Confluent's normalization does to an Avro schema beside sorting. It passes each default through a Java object
//! of the field's type, and takes a union for its first branch.

use millrace_values::{
    avro::{
        java_double,
        types::{Body, Schema, Type},
    },
    ordered_json::{Json, Members},
};

const LOGICAL_TYPE: &str = "logicalType";

fn first_branch(of: &Type) -> &Type {
    match of {
        Type::Union(branches) => branches.first().unwrap_or(of),
        other => other,
    }
}

/// Writes each number as a value of its type: `0` becomes `0.0` for a double. The levels of JSON bound the recursion.
pub(super) fn respell_default(schema: &Schema, expected: &Type, value: &mut Json) {
    match (first_branch(expected), value) {
        (Type::Primitive { name, .. }, Json::Number(digits)) => {
            let number: Option<f64> = match *name {
                "double" => digits.parse().ok(),
                // The shortest digits of the float, and not those of the double that it equals.
                "float" => digits
                    .parse::<f64>()
                    .ok()
                    .and_then(|wide| (wide as f32).to_string().parse().ok()),
                _ => None,
            };
            if let Some(number) = number.filter(|number| number.is_finite()) {
                *digits = java_double(number);
            }
        }
        (Type::Array { items, .. }, Json::Array(values)) => {
            values
                .iter_mut()
                .for_each(|value| respell_default(schema, items, value));
        }
        (Type::Map { values, .. }, Json::Object(members)) => {
            members
                .values_mut()
                .for_each(|value| respell_default(schema, values, value));
        }
        (Type::Named(index), Json::Object(members)) => {
            let Body::Record { fields, .. } = &schema.definitions[*index].body else {
                return;
            };
            for (name, value) in members.iter_mut() {
                if let Some(field) = fields.get(name) {
                    respell_default(schema, &field.field_type, value);
                }
            }
        }
        _ => {}
    }
}

/// Whether the default is a number or a string that the type does not take. It may be valid for a later branch.
pub(super) fn loses_default(schema: &Schema, expected: &Type, value: &Json) -> bool {
    match (first_branch(expected), value) {
        (Type::Primitive { name, .. }, Json::Number(_)) => match *name {
            "int" | "long" => value.as_number::<i64>().is_none(),
            other => !["float", "double"].contains(&other),
        },
        (_, Json::Number(_)) => true,
        (Type::Primitive { name, .. }, Json::String(_)) => match *name {
            // Outside a union, the parser has made a number of `NaN`.
            "float" | "double" => matches!(expected, Type::Union(_)),
            other => !["string", "bytes"].contains(&other),
        },
        (Type::Named(index), Json::String(_)) => matches!(schema.definitions[*index].body, Body::Record { .. }),
        (_, Json::String(_)) => true,
        _ => false,
    }
}

/// The properties that precede the sorted ones: those of a logical type that Avro's Java library knows for a type with
/// these `attributes`.
pub(super) fn leading_properties(attributes: &Members, properties: &Members) -> &'static [&'static str] {
    let number = |members: &Members, name: &str| members.get(name).and_then(Json::as_number::<u32>);
    let size = number(attributes, "size");
    let base = attributes.get("type").and_then(Json::as_str).unwrap_or_default();
    let logical = properties.get(LOGICAL_TYPE).and_then(Json::as_str).unwrap_or_default();
    let is_known = match logical {
        "decimal" if ["bytes", "fixed"].contains(&base) => {
            let scale = number(properties, "scale").unwrap_or(0);
            return match number(properties, "precision") {
                Some(1..) if scale == 0 => &[LOGICAL_TYPE, "precision"],
                Some(precision) if precision >= scale.max(1) => &[LOGICAL_TYPE, "precision", "scale"],
                _ => &[],
            };
        }
        "big-decimal" => base == "bytes",
        "uuid" => base == "string" || size == Some(16),
        "duration" => size == Some(12),
        "date" | "time-millis" => base == "int",
        "time-micros" => base == "long",
        other => {
            let unit = other.strip_prefix("local-").unwrap_or(other).strip_prefix("timestamp-");
            base == "long" && matches!(unit, Some("millis" | "micros" | "nanos"))
        }
    };
    if is_known { &[LOGICAL_TYPE] } else { &[] }
}
