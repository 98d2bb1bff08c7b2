//! Schemas and values through the crate's interface. tests/clients/registry/test_schemas.py has
//! values that other implementations have written.

mod avro;
mod cache;
mod encoding;
mod protobuf;
mod registry;

use std::{collections::HashMap, iter, thread};

use millrace_values::{Decoder, Framed, KeyOrValue, SchemaError, SchemaId, ValueError, load};
use serde_json::{Value, json};

const BYTES_MAX: usize = 1 << 20;

/// By their paths, for schema 1, which refers to all of `references` by their names.
fn responses(kind: &str, schema: &str, references: &[(&str, &str)]) -> HashMap<String, Value> {
    let (mut responses, mut named) = (HashMap::new(), Vec::new());
    for (index, (name, text)) in references.iter().enumerate() {
        named.push(json!({ "name": name, "subject": "s", "version": index }));
        responses.insert(
            format!("/subjects/s/versions/{index}?deleted=true"),
            json!({ "schema": text }),
        );
    }
    let root = json!({ "schemaType": kind, "schema": schema, "references": named });
    responses.insert("/schemas/ids/1".to_owned(), root);
    responses
}

/// Loads that schema.
fn decoder(kind: &str, schema: &str, references: &[(&str, &str)]) -> Result<Decoder, SchemaError> {
    let responses = responses(kind, schema, references);
    on_small_stack(|| {
        load(None, SchemaId::Number(1), |path| {
            Ok(Some(responses[path].to_string().into()))
        })
    })
}

/// The type's name and the JSON of a value with the id 1.
fn decode(decoder: &Decoder, payload: &[u8]) -> Result<String, ValueError> {
    let (bytes, mut out) = ([&[0, 0, 0, 0, 1], payload].concat(), b"before ".to_vec());
    let framed = Framed::of(KeyOrValue::Value, &bytes, iter::empty()).expect("it has an id");
    let written = on_small_stack(|| decoder.write_json(&framed, &mut out, BYTES_MAX));
    let text = String::from_utf8(out).expect("JSON is UTF-8");
    let json = text.strip_prefix("before ").expect("it appends");
    assert_eq!(written.is_err(), json.is_empty());
    written.map(|of| format!("{} {json}", of.name).trim_start().to_owned())
}

/// With half the stack of the broker's threads.
fn on_small_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(1 << 20).spawn_scoped(scope, work);
        thread.expect("a thread").join().expect("no panic")
    })
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

#[test]
fn json_keeps_its_numbers_and_strings_on_one_line() {
    let decoder = decoder("JSON", r#"{"title": "Order", "$ref": "other.json"}"#, &[]).expect("a schema");
    let value = b"{ \"a b\\\\\" : [12345678901234567890123, 1.50],\n \"\\\" {\": null }";
    let expected = r#"Order {"a b\\":[12345678901234567890123,1.50],"\" {":null}"#;
    assert_eq!(decode(&decoder, value).as_deref(), Ok(expected));
    for wrong in [&b"{"[..], b"1 2", b"\"\xff\"", b""] {
        assert!(matches!(decode(&decoder, wrong), Err(ValueError::Mismatch { .. })));
    }
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    assert_eq!(decode(&decoder, deep.as_bytes()), Err(ValueError::TooDeep));
}

#[test]
fn an_id_is_in_a_header_or_before_the_value() {
    let id = |part, bytes: &[u8], headers: &[(&str, &[u8])]| {
        let headers = headers.iter().map(|(name, value)| (name.as_bytes(), Some(*value)));
        Framed::of(part, bytes, headers).map(|framed| framed.id().to_string())
    };
    assert_eq!(
        id(KeyOrValue::Key, &[0, 0, 0, 1, 2], &[]).as_deref(),
        Some("schema 258")
    );
    for plain in [
        &b"text"[..],
        &[0, 0, 0, 1],
        &7_u64.to_be_bytes(),
        &[0, 255, 0, 0, 1],
        &[1; 20],
    ] {
        assert_eq!(id(KeyOrValue::Value, plain, &[]), None);
    }
    let guid = [("__value_schema_id", &[1; 17][..])];
    let expected = "schema 01010101-0101-0101-0101-010101010101";
    assert_eq!(
        id(KeyOrValue::Value, &[0, 0, 0, 0, 9], &guid).as_deref(),
        Some(expected)
    );
    assert_eq!(id(KeyOrValue::Key, b"text", &guid), None);
    let layout = [("rkyv.layout", &[0xab; 8][..]), ("rkyv", &[0; 9])];
    assert_eq!(
        id(KeyOrValue::Value, &[0, 0, 0, 0, 9], &layout).as_deref(),
        Some("layout abababababababab")
    );
    assert_eq!(id(KeyOrValue::Key, b"text", &layout), None);
}
