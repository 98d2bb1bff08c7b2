//! A record as a line of JSON: what `consume --output json` writes and `produce --input json`
//! reads.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_client::{consumer::Record, requests::terminal::escaped};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{error::Category, value::RawValue};
use thiserror::Error;

/// Bytes that an error keeps from each end of the parser's message, which can quote a value.
const QUOTED_BYTES: usize = 150;
/// The timestamp of a record that has none.
const NO_TIMESTAMP: i64 = -1;

/// Bytes that are not UTF-8 are null, and in Base64 in the field that follows.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JsonRecord<'a> {
    topic: Option<Cow<'a, str>>,
    partition: Option<i32>,
    offset: Option<i64>,
    timestamp: Option<i64>,
    key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<Cow<'a, str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    headers: Option<Vec<JsonHeader<'a>>>,
    /// The printer appends these two keys, and `produce --encode` reads them.
    #[serde(skip_serializing)]
    key_decoded: Option<Box<RawValue>>,
    #[serde(skip_serializing)]
    value_decoded: Option<Box<RawValue>>,
}

/// A name that is not UTF-8 has replacement characters in `key`, which is never null.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a header such as {\"key\": \"name\", \"value\": \"text\"}"
)]
struct JsonHeader<'a> {
    key: Option<Cow<'a, str>>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<Cow<'a, str>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

/// Distinguishes a null field from a missing one.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(field: D) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

impl<'a> JsonRecord<'a> {
    pub(crate) fn of_stored(topic: &'a str, partition: i32, offset: i64, record: &'a millrace_records::Record) -> Self {
        let (key, key_base64) = encode(record.key.as_deref());
        let (value, value_base64) = encode(record.value.as_deref());
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| JsonHeader::of((name, value.as_deref())));
        Self {
            topic: Some(topic.into()),
            partition: Some(partition),
            offset: Some(offset),
            timestamp: Some(record.timestamp),
            key,
            key_base64,
            value: Some(value),
            value_base64,
            headers: Some(headers.collect()),
            key_decoded: None,
            value_decoded: None,
        }
    }

    pub(crate) fn of(record: &Record<'a>) -> Self {
        let (key, key_base64) = encode(record.key());
        let (value, value_base64) = encode(record.value());
        Self {
            topic: Some(record.topic().into()),
            partition: Some(record.partition()),
            offset: Some(record.offset()),
            timestamp: Some(record.timestamp()),
            key,
            key_base64,
            value: Some(value),
            value_base64,
            headers: Some(record.headers().map(JsonHeader::of).collect()),
            key_decoded: None,
            value_decoded: None,
        }
    }
}

impl<'a> JsonHeader<'a> {
    fn of((name, value): (&'a [u8], Option<&'a [u8]>)) -> Self {
        let (value, value_base64) = encode(value);
        Self {
            key: Some(String::from_utf8_lossy(name)),
            value: Some(value),
            value_base64,
            key_base64: encode(Some(name)).1,
        }
    }

    fn decode(self) -> Result<(Vec<u8>, Option<Vec<u8>>), JsonError> {
        let name = match (self.key, decode("a header's key", None, self.key_base64)?) {
            (Some(text), Some(name)) if text != String::from_utf8_lossy(&name) => {
                Err(JsonError::Both("a header's key"))
            }
            (_, Some(name)) => Ok(name),
            (Some(text), None) => Ok(text.into_owned().into_bytes()),
            (None, None) => Err(JsonError::NoHeaderName),
        };
        Ok((
            name?,
            decode_required("a header's value", self.value, self.value_base64)?,
        ))
    }
}

/// Bytes as text, or else in Base64.
fn encode(bytes: Option<&[u8]>) -> (Option<Cow<'_, str>>, Option<String>) {
    match bytes.map(|b| str::from_utf8(b).map_err(|_| BASE64_STANDARD.encode(b))) {
        None => (None, None),
        Some(Ok(text)) => (Some(text.into()), None),
        Some(Err(base64)) => (None, Some(base64)),
    }
}

fn decode(
    field: &'static str,
    text: Option<Cow<'_, str>>,
    base64: Option<String>,
) -> Result<Option<Vec<u8>>, JsonError> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(JsonError::Both(field)),
        (None, Some(base64)) => (BASE64_STANDARD.decode(base64).map(Some)).map_err(|_| JsonError::Base64(field)),
        (text, None) => Ok(text.map(|text| text.into_owned().into_bytes())),
    }
}

/// A null value deletes its key from a compacted topic, so it has to be written out.
fn decode_required(
    field: &'static str,
    text: Option<Option<Cow<'_, str>>>,
    base64: Option<String>,
) -> Result<Option<Vec<u8>>, JsonError> {
    match (text, base64) {
        (None, None) => Err(JsonError::Missing(field)),
        (text, base64) => decode(field, text.flatten(), base64),
    }
}

/// What a line says of a record.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Parsed {
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<i32>,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The JSON of these fields.
    pub(crate) key_decoded: Option<String>,
    pub(crate) value_decoded: Option<String>,
}

/// Why a line is not a valid record.
#[derive(PartialEq, Eq, Debug, Error)]
pub(crate) enum JsonError {
    #[error("it has zero bytes, as UTF-16 does: convert the input with `iconv -f UTF-16LE -t UTF-8`")]
    ZeroBytes,
    #[error("byte {position} is not UTF-8: convert the input with `iconv`, or put binary data into value_base64")]
    NotUtf8 { position: usize },
    #[error("each line must be one JSON object, such as {{\"key\": \"k\", \"value\": \"v\"}}")]
    NoObject,
    #[error("it ends in the middle of the object: the input is cut off, or it needs `jq -c` to have one object a line")]
    Incomplete,
    #[error("{reason} at column {column}")]
    Invalid { reason: String, column: usize },
    #[error("{0} is given both as text and in Base64: remove one of them")]
    Both(&'static str),
    #[error("{0} is not valid Base64 (the standard alphabet, with padding)")]
    Base64(&'static str),
    #[error("{0} is missing: write \"value\": null if it has none")]
    Missing(&'static str),
    #[error("the value is only given in value_decoded: add --encode")]
    OnlyDecoded,
    #[error("value is null, but value_decoded is not: remove value_decoded for a tombstone, or else value")]
    NullAndDecoded,
    #[error("a header has no key")]
    NoHeaderName,
}

/// Reads a line. `None` if it is blank. If the record `is_encoded` later, its decoded value is enough.
pub(crate) fn parse(line: &[u8], is_encoded: bool) -> Result<Option<Parsed>, JsonError> {
    if line.contains(&0) {
        return Err(JsonError::ZeroBytes);
    }
    let line = str::from_utf8(line).map_err(|error| JsonError::NotUtf8 {
        position: error.valid_up_to() + 1,
    })?;
    match line.trim_start().chars().next() {
        None => return Ok(None),
        Some('{') => {}
        // Serde would take the elements of a list for the fields in their order.
        Some(_) => return Err(JsonError::NoObject),
    }
    let json: JsonRecord<'_> = serde_json::from_str(line).map_err(|error| invalid(&error))?;
    let headers = json.headers.into_iter().flatten().map(JsonHeader::decode);
    let value = match decode_required("the value", json.value, json.value_base64) {
        Err(JsonError::Missing(_)) if json.value_decoded.is_some() && is_encoded => None,
        Err(JsonError::Missing(_)) if json.value_decoded.is_some() => return Err(JsonError::OnlyDecoded),
        Ok(None) if json.value_decoded.is_some() && is_encoded => return Err(JsonError::NullAndDecoded),
        value => value?,
    };
    Ok(Some(Parsed {
        topic: json.topic.map(Cow::into_owned),
        partition: json.partition,
        timestamp_ms: json.timestamp.filter(|timestamp| *timestamp != NO_TIMESTAMP),
        key: decode("the key", json.key, json.key_base64)?,
        value,
        headers: headers.collect::<Result<_, _>>()?,
        key_decoded: json.key_decoded.map(|raw| raw.get().to_owned()),
        value_decoded: json.value_decoded.map(|raw| raw.get().to_owned()),
    }))
}

fn invalid(error: &serde_json::Error) -> JsonError {
    if error.classify() == Category::Eof {
        return JsonError::Incomplete;
    }
    JsonError::Invalid {
        reason: escaped(&reason_of(error)).into_owned(),
        column: error.column(),
    }
}

/// The parser's message, short and without its place.
pub(crate) fn reason_of(error: &serde_json::Error) -> String {
    // The parser sees one line at a time, so its line number is always 1.
    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(&*message, |(reason, _)| reason);
    let message =
        (message.replace("expected i32", "expected a whole number")).replace("expected i64", "expected a whole number");
    let head = message.floor_char_boundary(QUOTED_BYTES);
    let tail = message.ceil_char_boundary(message.len().saturating_sub(QUOTED_BYTES));
    match head < tail {
        true => format!("{}…{}", &message[..head], &message[tail..]),
        false => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_empty_and_binary_fields_stay_apart() {
        let line = br#"{"key": "", "value": null, "timestamp": -1, "headers": [{"key": "a", "value": ""},
            {"key": "a", "value": null}, {"key": "\ufffd", "key_base64": "/w==", "value_base64": "/g=="}]}"#;
        let expected = Parsed {
            key: Some(vec![]),
            headers: vec![
                (b"a".into(), Some(vec![])),
                (b"a".into(), None),
                (vec![255], Some(vec![254])),
            ],
            ..Parsed::default()
        };
        assert_eq!(parse(line, false), Ok(Some(expected)));
        assert_eq!(parse(b" \t", false), Ok(None));
    }

    #[test]
    fn an_error_quotes_little_and_no_control_characters() {
        let line = format!(r#"{{"\u001b{}": 1}}"#, "é".repeat(10_000));
        let message = parse(line.as_bytes(), false).expect_err("an unknown field").to_string();
        assert!(message.starts_with(r"unknown field `\u001bé"), "{message}");
        assert!(message.len() < 400 && message.contains("`value_base64`"), "{message}");
    }
}
