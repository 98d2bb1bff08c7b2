//! A schema registry's responses, the schemas in them, and values of those schemas.

use std::iter;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_values::{Decoder, Framed, KeyOrValue, SchemaId, load};
use serde_json::json;

const JSON_BYTES_MAX: usize = 64 << 10;
/// Ends a schema. No text has this byte.
const END: u8 = 0xff;

/// The first byte chooses the format. A schema, the one that it refers to and a value follow.
pub(crate) fn values(data: &[u8]) {
    let Some((format, data)) = data.split_first() else {
        return;
    };
    let mut parts = data.splitn(3, |byte| *byte == END);
    let [schema, reference, value] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (kind, schema) = match format % 4 {
        0 => ("AVRO", text(schema)),
        1 => ("PROTOBUF", text(schema)),
        2 => ("PROTOBUF", BASE64_STANDARD.encode(schema)),
        _ => ("JSON", text(schema)),
    };
    let references = [json!({ "name": "r.proto", "subject": "r", "version": 1 })];
    let references = &references[..usize::from(!reference.is_empty())];
    let root = json!({ "schemaType": kind, "schema": schema, "references": references });
    let mut responses = [root, json!({ "schema": text(reference) })].into_iter();
    let respond = |_: &str| Ok(Some(responses.next().expect("one request for each").to_string().into()));
    if let Ok(decoder) = load(None, SchemaId::Number(1), respond) {
        decode(&decoder, value);
    }
}

/// The responses to all requests, in their order.
pub(crate) fn responses(data: &[u8]) {
    let mut bodies = data.split(|byte| *byte == END);
    let respond = |path: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/%-_.?=".contains(&byte);
        assert!(path.bytes().all(is_plain) && !path.contains("/../"), "{path}");
        bodies.next().map(Vec::from).ok_or_else(String::new).map(Some)
    };
    if let Ok(decoder) = load(None, SchemaId::Number(1), respond) {
        decode(&decoder, &[0]);
    }
}

fn decode(decoder: &Decoder, payload: &[u8]) {
    let (value, mut json) = ([&[0, 0, 0, 0, 1], payload].concat(), Vec::new());
    let framed = Framed::of(KeyOrValue::Value, &value, iter::empty()).expect("it has an id");
    if decoder.write_json(&framed, &mut json, JSON_BYTES_MAX).is_err() {
        return assert!(json.is_empty());
    }
    let json = String::from_utf8(json).expect("JSON is UTF-8");
    assert!(json.len() <= JSON_BYTES_MAX && !json.contains('\n'), "{json}");
    serde_json::from_str::<&serde_json::value::RawValue>(&json).expect("valid JSON");
}

pub(crate) fn value_seeds() -> Vec<Vec<u8>> {
    let avro = r#"{"type":"record","name":"a.R","fields":[{"name":"n","type":["null","R"],"default":null},
        {"name":"m","type":{"type":"map","values":{"type":"array","items":"E"}}},{"name":"s","type":"string"},
        {"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}},
        {"name":"f","type":{"type":"fixed","name":"F","size":1,"logicalType":"uuid"}},{"name":"x","type":"float"}]}"#;
    let symbols = r#"{"type":"enum","name":"E","namespace":"a","symbols":["X","Y"]}"#;
    let proto3 = r#"syntax="proto3";package p;import public "r.proto";import "google/protobuf/struct.proto";
        option a={b:[1]};message M{map<string,M> m=1[a="]"];oneof o{E e=2;google.protobuf.Value v=3;}
        repeated sint64 n=4;optional bytes b=5;reserved 9;message N{option map_entry=true;bool k=1;M v=2;}}"#;
    let proto2 = "package google.protobuf;message M{repeated group G=1{required M m=2;}optional Timestamp t=3;}
        message Timestamp{optional int64 s=1;optional int32 n=2;}extend M{optional bool b=9;}service S{}//";
    // message M { repeated E m = 1; message E { option map_entry = true; int32 k = 1; string v = 2; } }
    let descriptor = b"\x22\x35\x0a\x01M\x12\x0c\x0a\x01m\x18\x01\x20\x03\x28\x0b\x32\x01E\x1a\x22\x0a\x01E\
        \x12\x0b\x0a\x01k\x18\x01\x20\x01\x28\x05\x48\x00\x12\x0c\x0a\x01v\x18\x02\x20\x01\x28\x09\x52\x01v\x3a\x02\x38\x01";
    let seed = |format: u8, schema: &[u8], reference: &str, value: &[u8]| {
        [&[format], schema, &[END], reference.as_bytes(), &[END], value].concat()
    };
    vec![
        seed(
            0,
            avro.as_bytes(),
            symbols,
            b"\0\x02\x02k\x02\x02\0\0\x02s\x02\x7fF\0\0\0\0",
        ),
        seed(
            1,
            proto3.as_bytes(),
            "syntax='proto3';enum E{X=0;Y=1;}",
            b"\0\x0a\x07\x0a\x01k\x12\x02\x10\x01\x1a\x04\x32\x02\x0a\0\x22\x02\x01\x02\x78\x01",
        ),
        seed(
            1,
            proto2.as_bytes(),
            "",
            b"\x02\0\x0b\x12\0\x0c\x1a\x04\x08\x01\x10\x01",
        ),
        seed(2, descriptor, "", b"\0\x0a\x05\x08\x01\x12\x01v"),
        seed(3, br#"{"title":"T"}"#, "", br#"{ "a\"": [1.0, null, {}] }"#),
    ]
}

pub(crate) fn response_seeds() -> Vec<Vec<u8>> {
    let root = br#"{"schema":"[\"null\",\"F\"]","references":[{"name":"F","subject":"a/.b","version":1}]}"#;
    let reference = br#"{"schemaType":"AVRO","schema":"{\"type\":\"fixed\",\"name\":\"F\",\"size\":0}"}"#;
    vec![[&root[..], &[END], reference].concat()]
}
