//! Reads the keywords that contain no schema.

use std::{cmp::Ordering, collections::BTreeSet};

use super::{
    node::{Assertions, Label, NumberBound, Types, spelling},
    number::Number,
};
use crate::ordered_json::{Json, Members};

/// The formats that validators know. Any other is a comment.
const FORMATS: [&str; 20] = [
    "date",
    "date-time",
    "duration",
    "email",
    "hostname",
    "idn-email",
    "idn-hostname",
    "ipv4",
    "ipv6",
    "iri",
    "iri-reference",
    "json-pointer",
    "period",
    "regex",
    "relative-json-pointer",
    "time",
    "uri",
    "uri-reference",
    "uri-template",
    "uuid",
];

/// Why a keyword's value is invalid.
pub(super) struct Unexpected(pub(super) String);

impl Assertions {
    pub(super) fn read(
        &mut self,
        keyword: &str,
        value: &Json,
        siblings: &Members,
        checks_formats: bool,
    ) -> Result<(), Unexpected> {
        let is_true = |keyword: &str| siblings.get(keyword) == Some(&Json::Bool(true));
        match keyword {
            "type" => self.types = self.types.within(types(value)?),
            "const" => self.allow_only(std::slice::from_ref(value)),
            "enum" => self.allow_only(list(value)?),

            "minimum" => self.add_bound(value, Ordering::Greater, is_true("exclusiveMinimum"))?,
            "maximum" => self.add_bound(value, Ordering::Less, is_true("exclusiveMaximum"))?,
            // In draft 4 they qualify `minimum` and `maximum`.
            "exclusiveMinimum" | "exclusiveMaximum" if matches!(value, Json::Bool(_)) => {}
            "exclusiveMinimum" => self.add_bound(value, Ordering::Greater, true)?,
            "exclusiveMaximum" => self.add_bound(value, Ordering::Less, true)?,
            "multipleOf" => {
                let divisor = Number::of(value).filter(Number::is_positive);
                self.multiple_of = Some(expect(divisor, value, "a positive number")?);
            }

            "minLength" => self.length.min = count(value)?,
            "maxLength" => self.length.max = count(value)?,
            "format" => {
                let known = value.as_str().filter(|name| FORMATS.contains(name));
                known
                    .into_iter()
                    .for_each(|name| self.add_label("format", name, checks_formats));
            }
            "contentEncoding" => self.add_label("contentEncoding", &content(value), false),
            "contentMediaType" => self.add_label("contentMediaType", &content(value), false),
            "contentSchema" => self.add_label("contentSchema", &content(value), false),

            "minItems" => self.item_count.min = count(value)?,
            "maxItems" => self.item_count.max = count(value)?,
            "uniqueItems" => self.has_unique_items = is_true(keyword),

            "minProperties" => self.property_count.min = count(value)?,
            "maxProperties" => self.property_count.max = count(value)?,
            "required" => self.required = strings(value)?,
            _ => unreachable!("`{keyword}` is in a draft, and is read nowhere"),
        }
        Ok(())
    }

    fn allow_only(&mut self, listed: &[Json]) {
        let types = listed.iter().map(Types::of).fold(Types::NONE, Types::with);
        self.types = self.types.within(types);
        let mut values: BTreeSet<String> = listed.iter().map(spelling).collect();
        if let Some(earlier) = &self.values {
            values.retain(|value| earlier.contains(value));
        }
        self.values = Some(values);
    }

    fn add_bound(&mut self, value: &Json, inward: Ordering, is_exclusive: bool) -> Result<(), Unexpected> {
        let value = expect(Number::of(value), value, "a number")?;
        self.bounds.push(NumberBound {
            value,
            is_exclusive,
            inward,
        });
        Ok(())
    }

    fn add_label(&mut self, keyword: &'static str, name: &str, is_asserted: bool) {
        self.labels.push(Label {
            keyword,
            name: name.to_owned(),
            types: Types::STRING,
            is_asserted,
        });
    }
}

fn content(value: &Json) -> String {
    value.as_str().map_or_else(|| spelling(value), str::to_owned)
}

fn expect<T>(found: Option<T>, value: &Json, expected: &str) -> Result<T, Unexpected> {
    found.ok_or_else(|| Unexpected(format!("{expected} is expected, and not {value}")))
}

pub(super) fn string(value: &Json) -> Result<&str, Unexpected> {
    expect(value.as_str(), value, "a string")
}

pub(super) fn list(value: &Json) -> Result<&[Json], Unexpected> {
    expect(value.as_array(), value, "a list")
}

pub(super) fn object(value: &Json) -> Result<&Members, Unexpected> {
    expect(value.as_object(), value, "an object")
}

pub(super) fn strings(value: &Json) -> Result<BTreeSet<String>, Unexpected> {
    let strings = expect(value.as_strings(), value, "a list of strings")?;
    Ok(strings.into_iter().map(str::to_owned).collect())
}

pub(super) fn count(value: &Json) -> Result<u64, Unexpected> {
    let is_count = |number: &f64| *number >= 0.0 && number.fract() == 0.0;
    let number = value.as_number().filter(is_count);
    expect(number.map(|number| number as u64), value, "a count")
}

fn types(value: &Json) -> Result<Types, Unexpected> {
    let mut types = Types::NONE;
    for name in value.as_array().unwrap_or(std::slice::from_ref(value)) {
        let named = name.as_str().and_then(Types::named);
        types = types.with(expect(
            named,
            name,
            "null, boolean, integer, number, string, array or object",
        )?);
    }
    Ok(types)
}
