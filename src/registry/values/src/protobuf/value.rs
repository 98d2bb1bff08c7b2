//! Writes a decoded message as JSON.
//!
//! It differs from Protobuf's JSON mapping where that is harder to read or to bound: fields have the
//! names of the schema, 64-bit numbers are numbers, and an `Any` stays a URL with bytes.

use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
    prost_types::{Duration, Timestamp},
};

use super::outline::name_of_value;
use crate::{error::ValueError, json::Json};

/// The key of the fields that the schema lacks, which stay encoded. No field can have this name.
pub(super) const UNKNOWN: &str = "[unknown]";
/// The years 1 to 9999, which a `Timestamp` may have, as seconds since 1970.
pub(super) const TIMES: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The 10,000 years that a `Duration` may have.
pub(super) const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const NANOS_PER_SECOND: i32 = 1_000_000_000;

pub(super) fn write(message: &DynamicMessage, json: &mut Json<'_>) -> Result<(), ValueError> {
    if let Some(written) = well_known(message, json) {
        return written;
    }
    json.open(b'{')?;
    for field in message.descriptor().fields() {
        // A field that cannot tell zero from absent is shown with its zero.
        if !field.supports_presence() || message.has_field(&field) {
            json.key(field.json_name())?;
            write_field(message, &field, json)?;
        }
    }
    let mut unknown = Vec::new();
    message.unknown_fields().for_each(|field| field.encode(&mut unknown));
    if !unknown.is_empty() {
        json.key(UNKNOWN)?;
        json.bytes(&unknown)?;
    }
    json.close(b'}')
}

/// The types that have a form of their own in JSON.
pub(super) enum WellKnown {
    Timestamp,
    Duration,
    Decimal,
    Value,
    /// It is written as its only field.
    Wrapper(FieldDescriptor),
}

impl WellKnown {
    pub(super) fn of(descriptor: &MessageDescriptor) -> Option<Self> {
        if !matches!(descriptor.package_name(), "google.protobuf" | "confluent.type") {
            return None;
        }
        match (descriptor.name(), descriptor.fields().len()) {
            ("Timestamp", 2) => Some(Self::Timestamp),
            ("Duration", 2) => Some(Self::Duration),
            ("Decimal", 3) => Some(Self::Decimal),
            ("Value", 6) => Some(Self::Value),
            (name, 1) if name == "Struct" || name.ends_with("Value") => {
                // An absent message of the wrapper's own type would be unwrapped forever.
                let field = descriptor.get_field(1).filter(|field| !field.supports_presence());
                field.map(Self::Wrapper)
            }
            _ => None,
        }
    }
}

/// Writes a [`WellKnown`] type. A schema may define other messages under these names, so `None` is
/// also returned for unexpected contents.
fn well_known(message: &DynamicMessage, json: &mut Json<'_>) -> Option<Result<(), ValueError>> {
    let known = WellKnown::of(&message.descriptor())?;
    if message.unknown_fields().next().is_some() {
        return None;
    }
    let field = |number| message.get_field_by_number(number);
    let time = || Some((field(1)?.as_i64()?, field(2)?.as_i32()?));
    match known {
        WellKnown::Timestamp => {
            let (seconds, nanos) = time()?;
            let is_valid = TIMES.contains(&seconds) && (0..NANOS_PER_SECOND).contains(&nanos);
            is_valid.then(|| json.text(&Timestamp { seconds, nanos }.to_string()))
        }
        WellKnown::Duration => {
            let (seconds, nanos) = time()?;
            let is_valid = seconds.unsigned_abs() <= DURATION_SECONDS_MAX
                && nanos.unsigned_abs() < NANOS_PER_SECOND.cast_unsigned();
            is_valid.then(|| json.text(&Duration { seconds, nanos }.to_string()))
        }
        WellKnown::Decimal => {
            let scale = usize::try_from(field(3)?.as_i32()?).ok()?;
            Some(json.decimal(field(1)?.as_bytes()?, scale))
        }
        WellKnown::Value => {
            let mut fields = message.fields();
            match (fields.next()?, fields.next()) {
                ((field, _), None) if field.json_name() == "null_value" => Some(json.raw(b"null")),
                ((field, _), None) => Some(write_field(message, &field, json)),
                _ => None,
            }
        }
        WellKnown::Wrapper(field) => Some(write_field(message, &field, json)),
    }
}

fn write_field(message: &DynamicMessage, field: &FieldDescriptor, json: &mut Json<'_>) -> Result<(), ValueError> {
    write_value(&message.get_field(field), &field.kind(), json)
}

fn write_value(value: &Value, kind: &Kind, json: &mut Json<'_>) -> Result<(), ValueError> {
    match value {
        Value::Bool(truth) => json.scalar(truth),
        Value::I32(number) => json.scalar(number),
        Value::I64(number) => json.scalar(number),
        Value::U32(number) => json.scalar(number),
        Value::U64(number) => json.scalar(number),
        Value::F32(number) => json.float(*number),
        Value::F64(number) => json.float(*number),
        Value::String(text) => json.text(text),
        Value::Bytes(bytes) => json.bytes(bytes),
        Value::EnumNumber(number) => {
            let value = kind.as_enum().and_then(|choice| choice.get_value(*number));
            match value.as_ref().and_then(name_of_value) {
                Some(name) => json.text(name),
                None => json.scalar(number),
            }
        }
        Value::Message(message) => write(message, json),
        Value::List(items) => {
            json.open(b'[')?;
            for item in items {
                json.element()?;
                write_value(item, kind, json)?;
            }
            json.close(b']')
        }
        Value::Map(entries) => {
            let entry = kind.as_message().expect("the type of a map is its entry");
            let kind = entry.map_entry_value_field().kind();
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_unstable_by_key(|(key, _)| *key);
            json.open(b'{')?;
            for (key, value) in entries {
                match key {
                    MapKey::String(text) => json.key(text),
                    MapKey::Bool(truth) => json.key(&truth.to_string()),
                    MapKey::I32(number) => json.key(&number.to_string()),
                    MapKey::I64(number) => json.key(&number.to_string()),
                    MapKey::U32(number) => json.key(&number.to_string()),
                    MapKey::U64(number) => json.key(&number.to_string()),
                }?;
                write_value(value, &kind, json)?;
            }
            json.close(b'}')
        }
    }
}
