//! Makes a message of JSON: the reverse of [`value`](super::value). As in Protobuf's own JSON mapping,
//! `null` leaves a field unset, and a whole number may be in quotes.

use std::collections::HashMap;

use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
    prost::Message,
    prost_types::{Duration, Timestamp},
};

use super::{
    measure,
    outline::{name_of_value, value_named},
    value::{DURATION_SECONDS_MAX, TIMES, UNKNOWN, WellKnown},
};
use crate::{
    limits::{SCHEMA_MEMORY_MAX, VALUE_DEPTH_MAX},
    misfit::{self, Decimal, Misfit, Problem, listed},
    ordered_json::{Json, Members},
};

/// Appends a message.
pub(crate) fn write(descriptor: &MessageDescriptor, json: &Json, out: &mut Vec<u8>) -> Result<(), Misfit> {
    out.extend(message(descriptor, json, 1)?.encode_to_vec());
    Ok(())
}

fn message(descriptor: &MessageDescriptor, json: &Json, depth: usize) -> Result<DynamicMessage, Misfit> {
    if depth > VALUE_DEPTH_MAX {
        return Err(Problem::TooDeep.into());
    }
    let number = |digits: &dyn ToString| Json::Number(digits.to_string());
    let time =
        |seconds: i64, nanos: i32| with_fields(descriptor, &[(1, &number(&seconds)), (2, &number(&nanos))], depth);
    match (WellKnown::of(descriptor), json) {
        (Some(WellKnown::Value), _) => {
            let null = Json::Number("0".to_owned());
            let field = match json {
                Json::Null => (1, &null),
                Json::Number(_) => (2, json),
                Json::String(_) => (3, json),
                Json::Bool(_) => (4, json),
                Json::Object(_) => (5, json),
                Json::Array(_) => (6, json),
            };
            with_fields(descriptor, &[field], depth)
        }
        (Some(WellKnown::Wrapper(field)), _) if field.is_map() || json.as_object().is_none() => {
            with_fields(descriptor, &[(field.number(), json)], depth)
        }
        // Also for a well-known type whose contents have no form of their own.
        (_, Json::Object(members)) => plain(descriptor, members, depth),
        (Some(WellKnown::Timestamp), _) => {
            let parsed = json
                .as_str()
                .filter(|text| has_zone(text))
                .and_then(|text| text.parse::<Timestamp>().ok());
            let parsed = parsed.filter(|time| TIMES.contains(&time.seconds));
            let parsed = parsed.ok_or_else(|| Misfit::unexpected("a time such as \"2026-01-31T12:00:00Z\"", json))?;
            time(parsed.seconds, parsed.nanos)
        }
        (Some(WellKnown::Duration), _) => {
            let parsed = json.as_str().and_then(|text| text.parse::<Duration>().ok());
            let parsed = parsed.filter(|time| time.seconds.unsigned_abs() <= DURATION_SECONDS_MAX);
            let parsed = parsed.ok_or_else(|| Misfit::unexpected("a duration such as \"1.5s\"", json))?;
            time(parsed.seconds, parsed.nanos)
        }
        (Some(WellKnown::Decimal), _) => {
            let decimal = Decimal::of(json).ok_or_else(|| Misfit::unexpected("a decimal such as \"12.50\"", json))?;
            let fields = [(2, &number(&decimal.precision())), (3, &number(&decimal.scale))];
            let mut message = with_fields(descriptor, &fields, depth)?;
            let set = message.try_set_field_by_number(1, Value::Bytes(decimal.unscaled().into()));
            set.map_err(|_| Misfit::unexpected("an object", json))?;
            Ok(message)
        }
        _ => Err(Misfit::unexpected("an object", json)),
    }
}

/// The library takes a time without a zone for UTC, which its writer may not mean.
fn has_zone(time: &str) -> bool {
    let clock = time.get("2026-01-31T".len()..).unwrap_or_default();
    clock.contains(['Z', 'z', '+', '-'])
}

/// A well-known type with these fields, by their numbers. A schema may define another message under its name.
fn with_fields(
    descriptor: &MessageDescriptor,
    fields: &[(u32, &Json)],
    depth: usize,
) -> Result<DynamicMessage, Misfit> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (number, json) in fields {
        let field = descriptor.get_field(*number);
        let field = field.ok_or_else(|| Misfit::unexpected("an object", json))?;
        message.set_field(&field, contents(&field, json, depth)?);
    }
    Ok(message)
}

fn plain(descriptor: &MessageDescriptor, members: &Members, depth: usize) -> Result<DynamicMessage, Misfit> {
    let mut message = match members.get(UNKNOWN) {
        Some(encoded) => unknown_fields(descriptor, encoded).map_err(|misfit| misfit.in_member(UNKNOWN))?,
        None => DynamicMessage::new(descriptor.clone()),
    };
    for (name, json) in members.iter().filter(|(name, _)| *name != UNKNOWN) {
        set(&mut message, name, json, depth).map_err(|misfit| misfit.in_member(name))?;
    }
    let missing = (descriptor.fields()).find(|field| field.is_required() && !message.has_field(field));
    match missing {
        Some(field) => Err(Misfit::from(Problem::Missing).in_member(field.json_name())),
        None => Ok(message),
    }
}

fn unknown_fields(descriptor: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, Misfit> {
    let bytes = misfit::bytes(json)?;
    let measured = measure::check(descriptor, &bytes, SCHEMA_MEMORY_MAX).ok();
    let decoded = measured.and_then(|()| DynamicMessage::decode(descriptor.clone(), &bytes[..]).ok());
    let decoded = decoded.filter(|message| message.fields().next().is_none());
    decoded.ok_or_else(|| Misfit::unexpected("encoded fields that the schema lacks", json))
}

fn set(message: &mut DynamicMessage, name: &str, json: &Json, depth: usize) -> Result<(), Misfit> {
    let descriptor = message.descriptor();
    let field = descriptor
        .get_field_by_json_name(name)
        .ok_or_else(|| Problem::Unknown {
            owner: descriptor.full_name().to_owned(),
            fields: listed(descriptor.fields().map(|field| field.json_name().to_owned())),
        })?;
    let kind = field.kind();
    let takes_null = !field.is_list() && matches!(kind.as_message().and_then(WellKnown::of), Some(WellKnown::Value));
    if *json == Json::Null && !takes_null {
        return Ok(());
    }
    if let Some(oneof) = field.containing_oneof()
        && let Some(other) = oneof.fields().find(|other| message.has_field(other))
    {
        let other = other.json_name().to_owned();
        return Err(Problem::SecondOfOneof { other }.into());
    }
    message.set_field(&field, contents(&field, json, depth)?);
    Ok(())
}

/// The value of a field, which may be a list or a map.
fn contents(field: &FieldDescriptor, json: &Json, depth: usize) -> Result<Value, Misfit> {
    let kind = field.kind();
    if field.is_map() {
        let entry = kind.as_message().expect("the type of a map is its entry");
        let key_kind = entry.map_entry_key_field().kind();
        let value_kind = entry.map_entry_value_field().kind();
        let mut entries = HashMap::new();
        for (name, json) in misfit::object(json)? {
            let in_entry = |misfit: Misfit| misfit.in_member(name);
            let key = map_key(&key_kind, name).map_err(in_entry)?;
            entries.insert(key, single(&value_kind, json, depth).map_err(in_entry)?);
        }
        Ok(Value::Map(entries))
    } else if field.is_list() {
        let items = misfit::list(json)?.iter().enumerate();
        let items = items.map(|(index, item)| single(&kind, item, depth).map_err(|misfit| misfit.in_item(index)));
        items.collect::<Result<_, _>>().map(Value::List)
    } else {
        single(&kind, json, depth)
    }
}

/// Each key has one spelling, so that no entry replaces another.
fn map_key(kind: &Kind, name: &str) -> Result<MapKey, Misfit> {
    let json = match kind {
        Kind::String => name.into(),
        Kind::Bool => name.parse().map_or_else(|_| name.into(), Json::Bool),
        _ if name.parse::<i128>().is_ok_and(|number| number.to_string() == name) => Json::Number(name.to_owned()),
        _ => Json::Null,
    };
    let key = single(kind, &json, 0).ok().and_then(Value::into_map_key);
    key.ok_or_else(|| Misfit::unexpected(format_args!("under a key of the type {kind:?}"), &name.into()))
}

fn single(kind: &Kind, json: &Json, depth: usize) -> Result<Value, Misfit> {
    let unquoted = || match json {
        Json::String(digits) if digits.parse::<i128>().is_ok() => Json::Number(digits.clone()),
        other => other.clone(),
    };
    Ok(match kind {
        Kind::Bool => Value::Bool(misfit::boolean(json)?),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(misfit::whole(&unquoted(), i32::MIN, i32::MAX)?),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(misfit::whole(&unquoted(), i64::MIN, i64::MAX)?),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(misfit::whole(&unquoted(), 0, u32::MAX)?),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(misfit::whole(&unquoted(), 0, u64::MAX)?),
        Kind::Float => Value::F32(misfit::float(json)?),
        Kind::Double => Value::F64(misfit::float(json)?),
        Kind::String => Value::String(misfit::text(json)?.to_owned()),
        Kind::Bytes => Value::Bytes(misfit::bytes(json)?.into()),
        Kind::Enum(choice) => {
            let named = json.as_str().and_then(|name| value_named(choice, name));
            let number = named.map(|value| value.number()).or_else(|| json.as_number());
            let name_of = |value| name_of_value(&value).map(str::to_owned);
            let names = || listed(choice.values().filter_map(name_of));
            Value::EnumNumber(number.ok_or_else(|| Misfit::unexpected(format_args!("one of {}", names()), json))?)
        }
        Kind::Message(descriptor) => Value::Message(message(descriptor, json, depth + 1)?),
    })
}
