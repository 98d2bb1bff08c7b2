//! Schemas that are invalid, huge, deep or slow get a refusal, and change nothing.

use millrace_schemas::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use serde_json::{Value, json};

use crate::registry::{Registry, body, numbered, proto, record, referring, with};

/// That of the registry's threads.
const STACK_BYTES: usize = 16 << 20;

fn on_large_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(test);
    thread.expect("a thread").join().expect("the test passes");
}

#[test]
fn an_invalid_schema_is_refused_with_its_cause() {
    let mut registry = Registry::default();
    let twice = json!({ "name": "twice", "type": "int" });
    for (schema, cause) in [
        (body("AVRO", "{\n\"type\": }"), "line 2"),
        (record(json!([{ "name": "a", "type": "Missing" }])), "Missing"),
        (record(json!([{ "name": "a-b", "type": "int" }])), "a-b"),
        (record(json!([twice, twice])), "twice"),
        (
            record(json!([{ "name": "count", "type": "int", "default": "x" }])),
            "count",
        ),
        (body("AVRO", "syntax = \"proto3\";"), "PROTOBUF"),
        (body("AVRO", json!({ "type": "object" })), "JSON Schema"),
        (
            record(json!([{ "name": "a", "type": "int", "aliases": ["a".repeat(600)] }])),
            "shorten",
        ),
        (
            body("JSON", json!({ "anyOf": [{ "type": "null" }, { "$ref": "#" }] })),
            "back to itself",
        ),
        (proto("message M { Missing a = 1; }"), "Missing"),
        (proto("message M { int32 a = 7; int32 b = 7; }"), "7"),
        (proto("import \"/etc/passwd\";"), "relative path"),
        (
            proto("import \"other.proto\"; message M { Other a = 1; }"),
            "other.proto",
        ),
        (body("PROTOBUF", "edition = \"2023\"; message M {}"), "edition"),
        (body("JSON", json!({ "type": "thing" })), "thing"),
        (
            body("JSON", json!({ "pattern": "(a" })),
            "`(a` is not a regular expression",
        ),
        (
            body("JSON", json!({ "if": true, "then": { "$ref": "#" } })),
            "back to itself",
        ),
        (
            body("JSON", "{ // a \"note\"\n\"allOf\": [{},\n{\"minLength\": -1}]\n}"),
            "at line 3, in `minLength`",
        ),
        (
            body("JSON", json!({ "$ref": "http://127.0.0.1:9/schema.json" })),
            "127.0.0.1:9",
        ),
        (body("JSON", json!({ "$ref": "#/definitions/missing" })), "missing"),
    ] {
        let message = registry.reject("s", &schema, 42201);
        assert!(message.contains(cause), "{message}");
    }
    assert!(registry.log.is_empty());
}

#[test]
fn the_estimate_of_memory_counts_a_tree_for_each_list_of_tags() {
    const FIELDS: usize = 1_000;
    // A node of a set has room for 11 strings, and its entry in the map has a key and the set's root.
    const FIELD_BYTES_MIN: usize = (11 + 2) * size_of::<String>();
    let tags = serde_json::Map::from_iter((0..FIELDS).map(|field| (field.to_string(), json!(["PII"]))));
    let metadata = json!({ "tags": tags });
    let mut registry = Registry::default();
    registry.register("s", &with(numbered(1), "metadata", metadata.clone()));
    let of_schema = registry.store.stored_bytes();
    assert!(of_schema > FIELDS * FIELD_BYTES_MIN, "{of_schema}");
    registry.send("PUT /config/t", &json!({ "defaultMetadata": metadata }));
    let of_config = registry.store.stored_bytes() - of_schema;
    assert!(of_config > FIELDS * FIELD_BYTES_MIN, "{of_config}");
}

#[test]
fn deep_and_huge_schemas_are_refused() {
    on_large_stack(|| {
        let mut registry = Registry::default();
        let nested =
            |open: &str, middle: &str, close: &str| [&open.repeat(20_000), middle, &close.repeat(20_000)].concat();
        for schema in [
            body("AVRO", nested(r#"{"type":"array","items":"#, r#""int""#, "}")),
            body("JSON", nested(r#"{"not":"#, "{}", "}")),
            proto(&nested("message M {", "", "}")),
            proto(&format!("option (o) = {};", nested("{a:", "1", "}"))),
        ] {
            registry.reject("s", &schema, 42201);
        }
        let long = "x".repeat(SCHEMA_BYTES_MAX);
        registry.reject("s", &body("JSON", json!({ "title": long })), 42209);
        registry.reject(
            "s",
            &with(
                numbered(1),
                "metadata",
                json!({ "properties": { "a": long, "b": long } }),
            ),
            42209,
        );
        assert!(registry.log.is_empty());
    });
}

#[test]
fn long_chains_of_types_end_no_comparison_with_a_crash() {
    on_large_stack(|| {
        let avro = |last: &str| {
            let field = |number: usize| {
                let inner = number
                    .checked_sub(1)
                    .map_or(last.to_owned(), |before| format!("R{before}"));
                let kind = json!({ "type": "record", "name": format!("R{number}"), "fields": [{ "name": "f", "type": inner }] });
                json!({ "name": format!("f{number}"), "type": kind })
            };
            record((0..5_000).map(field).collect())
        };
        let mut registry = Registry::default();
        registry.register("avro", &avro("int"));
        registry.register("avro", &avro("long"));

        let chain = |last: &str| {
            let link = |number: usize| {
                (
                    number.to_string(),
                    json!({ "items": { "$ref": format!("#/$defs/{}", number + 1) } }),
                )
            };
            let mut definitions: Value = (0..5_000).map(link).collect();
            definitions["5000"] = json!({ "type": last });
            body("JSON", json!({ "$ref": "#/$defs/0", "$defs": definitions }))
        };
        registry.register("json", &chain("integer"));
        registry.reject("json", &chain("number"), 42201);
    });
}

#[test]
fn a_comparison_that_would_take_long_is_refused() {
    let choice = |number| json!({ "type": "object", "properties": { "kind": { "const": number } } });
    let mut choices = Vec::from_iter((0..4_000).map(choice));
    let mut registry = Registry::default();
    registry.register("s", &body("JSON", json!({ "anyOf": choices })));
    choices.reverse();
    assert!(
        registry
            .reject("s", &body("JSON", json!({ "anyOf": choices })), 42201)
            .contains("steps")
    );
}

#[test]
fn a_chain_of_references_has_a_limit() {
    let mut registry = Registry::default();
    let link = |number: usize| {
        let before = format!("s{}", number - 1);
        referring(numbered(number), &before, &before)
    };
    registry.register("s0", &numbered(0));
    for number in 1..=REFERENCES_MAX {
        registry.register(&format!("s{number}"), &link(number));
    }
    assert!(
        registry
            .reject("last", &link(REFERENCES_MAX + 1), 42201)
            .contains("more than")
    );
}

#[test]
fn stray_brackets_do_not_hide_the_copies_of_options() {
    let ranges = Vec::from_iter((1..2_000).map(|number| number.to_string())).join(",");
    let long = "x".repeat(10_000);
    for text in [
        format!("option (b) = {{ [ }}; message M {{ extensions {ranges} [(a) = \"{long}\"]; }}"),
        format!("message M {{ extensions {ranges} [(b) = {{ ] ; }}, (a) = \"{long}\"]; }}"),
    ] {
        let message = Registry::default().reject("s", &body("PROTOBUF", text), 42201);
        assert!(message.contains("one statement for each range"), "{message}");
    }
}

#[test]
fn the_search_for_addresses_counts_their_bytes() {
    let ids = (0..100).map(|number| json!({ "$id": format!("{}{number}", ".".repeat(5_000)) }));
    let references = (0..1_000).map(|_| json!({ "$ref": "99" }));
    let schema = json!({ "allOf": Vec::from_iter(ids.chain(references)) });
    assert!(
        Registry::default()
            .reject("s", &body("JSON", schema), 42201)
            .contains("steps")
    );
}

#[test]
fn many_versions_with_a_large_reference_are_read_in_several_attempts() {
    let mut registry = Registry::default();
    registry.send("PUT /mode", &json!({ "mode": "IMPORT" }));
    let large = body("JSON", json!({ "title": "x".repeat(900_000) }));
    registry.register("large", &with(large, "id", json!(1)));
    let version = |number| referring(body("JSON", json!({ "title": number })), "large", "large");
    // An import compares no texts, so nothing is prepared.
    for number in 2..42 {
        registry.register("s", &with(version(number), "id", json!(number)));
    }
    assert_eq!(registry.refusal("POST /subjects/s", &version(0)), 503);
    assert_eq!(registry.refusal("POST /subjects/s", &version(0)), 40403);
}
