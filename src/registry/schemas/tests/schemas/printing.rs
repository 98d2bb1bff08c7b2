//! A schema's GUID follows the stored text, so that text is the one that Confluent's registry stores.

use serde_json::Value;

use crate::registry::{Registry, body};

/// Each input is followed by a line of dashes and the stored text, and then by a line of equals signs.
const CASES: [(&str, &str); 3] = [
    ("AVRO", include_str!("golden/avro.txt")),
    ("JSON", include_str!("golden/json.txt")),
    ("PROTOBUF", include_str!("golden/protobuf_layout.txt")),
];

fn stored(registry: &mut Registry, query: &str, body: &Value) -> String {
    let added = registry.send(&format!("POST /subjects/s/versions{query}"), body);
    added["schema"].as_str().expect("a text").to_owned()
}

#[test]
fn every_spelling_of_a_schema_is_stored_as_one_text() {
    for (format, cases) in CASES {
        for case in cases.split("\n====\n") {
            let (input, expected) = case.split_once("\n----\n").expect("an input and a text");
            let text = stored(&mut Registry::default(), "", &body(format, input));
            assert_eq!(text.trim_end(), expected.trim_end());
            let as_on_windows = format!("\u{feff}{}\r\n", input.replace('\n', "\r\n"));
            for spelling in [&text, &as_on_windows] {
                assert_eq!(stored(&mut Registry::default(), "", &body(format, spelling)), text);
            }
        }
    }
}

#[test]
fn a_protobuf_descriptor_is_the_same_schema_as_its_text() {
    for case in CASES[2].1.split("\n====\n") {
        let (input, _) = case.split_once("\n----\n").expect("an input and a text");
        let mut registry = Registry::default();
        let text = stored(&mut registry, "?normalize=true", &body("PROTOBUF", input));
        let descriptor = registry.ask("GET /schemas/ids/1?format=serialized")["schema"].take();
        let descriptor = body("PROTOBUF", descriptor.as_str().expect("Base64"));
        assert_eq!(stored(&mut Registry::default(), "?normalize=true", &descriptor), text);
    }
}

#[test]
fn normalizing_sorts_what_has_no_order() {
    for (format, one, other) in [
        ("AVRO", r#"{"type":"int","b":1,"a":2}"#, r#"{"type":"int","a":2,"b":1}"#),
        (
            "JSON",
            r#"{"type":"object","title":"t"}"#,
            r#"{"title":"t","type":"object"}"#,
        ),
        (
            "PROTOBUF",
            "message M { optional int32 b = 2; optional int32 a = 1; }",
            "message M { optional int32 a = 1; optional int32 b = 2; }",
        ),
    ] {
        let text = |query, input| stored(&mut Registry::default(), query, &body(format, input));
        assert_ne!(text("", one), text("", other));
        assert_eq!(text("?normalize=true", one), text("?normalize=true", other));
    }
}
