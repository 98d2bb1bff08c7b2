//! Which schema can read the data of which, and what a refusal says.

use serde_json::{Value, json};

use crate::registry::{Registry, body, decoded, proto, record, referring, with};

/// Checks that `new` may follow `old`, or else that the refusal has `reason`.
#[track_caller]
fn check(old: Value, new: Value, reason: Option<&str>) {
    let mut registry = Registry::default();
    registry.register("s", &old);
    match reason {
        None => assert_eq!(registry.register("s", &new), 2),
        Some(reason) => {
            let message = registry.reject("s", &new, 40901);
            assert!(message.contains(reason) && message.contains("version 1"), "{message}");
        }
    }
}

#[test]
fn avro_follows_schema_resolution() {
    let of = |kind: Value| record(json!([{ "name": "total", "type": kind }]));
    let suit = |symbols: Value| json!({ "type": "enum", "name": "Suit", "symbols": symbols });
    let list = |kind: &str| json!([{ "name": "head", "type": kind }, { "name": "tail", "type": ["null", "Order"] }]);
    check(of(json!("int")), of(json!("double")), None);
    check(of(json!("long")), of(json!("int")), Some("total"));
    check(of(json!("int")), of(json!(["null", "long"])), None);
    check(of(json!(["null", "int"])), of(json!("int")), Some("total"));
    check(of(suit(json!(["A"]))), of(suit(json!(["B", "A"]))), None);
    check(of(suit(json!(["A", "CLUBS"]))), of(suit(json!(["A"]))), Some("CLUBS"));
    check(record(json!([])), of(json!(["null", "int"])), Some("default"));
    check(
        record(json!([])),
        record(json!([{ "name": "n", "type": "int", "default": 0 }])),
        None,
    );
    check(
        of(json!("int")),
        record(json!([{ "name": "sum", "aliases": ["total"], "type": "int" }])),
        None,
    );
    check(of(json!("string")), of(json!("bytes")), None);
    check(of(json!("bytes")), of(json!(["null", "string"])), Some("total"));
    check(record(list("int")), record(list("long")), None);
    check(record(list("long")), record(list("int")), Some("head"));
}

#[test]
fn an_alias_must_leave_each_field_one_partner() {
    let plain = |name: &str| json!({ "name": name, "type": "int" });
    let aliased = |name: &str, alias: &str| with(plain(name), "aliases", json!([alias]));
    let one = || record(json!([plain("a")]));
    check(
        one(),
        record(json!([plain("a"), aliased("b", "a")])),
        Some("both read the written field `a`"),
    );
    let two = record(json!([plain("a"), plain("b")]));
    check(two, record(json!([aliased("a", "b")])), Some("fields `a` and `b`"));
    check(one(), record(json!([aliased("a", "a")])), None);
}

#[test]
fn avro_keeps_the_meaning_of_a_logical_type() {
    let of = |kind: Value| record(json!([{ "name": "total", "type": kind }]));
    let logical = |kind: &str, name: &str| json!({ "type": kind, "logicalType": name });
    let decimal = |precision: u32| with(logical("bytes", "decimal"), "precision", json!(precision));
    let scaled = |scale: u32| with(decimal(12), "scale", json!(scale));
    let fixed = |scale| {
        with(
            with(with(scaled(scale), "type", json!("fixed")), "name", json!("Sum")),
            "size",
            json!(8),
        )
    };
    let millis = || logical("long", "timestamp-millis");
    let micros = logical("long", "timestamp-micros");
    check(of(scaled(2)), of(scaled(4)), Some("scale 4"));
    check(of(decimal(12)), of(decimal(10)), Some("precision 10"));
    check(of(fixed(2)), of(fixed(4)), Some("Sum"));
    check(of(millis()), of(json!(["null", micros])), Some("timestamp-micros"));
    check(of(logical("int", "date")), of(millis()), Some("`date`"));
    check(of(decimal(12)), of(scaled(0)), None);
    check(of(millis()), of(json!(["null", millis()])), None);
    check(of(json!("long")), of(millis()), None);
    check(of(millis()), of(json!("long")), None);
    check(of(decimal(10)), of(decimal(12)), None);
    check(of(scaled(2)), of(json!("bytes")), Some("plain bytes"));
    check(of(json!("string")), of(scaled(2)), Some("plain string"));
    check(of(json!("string")), of(logical("string", "uuid")), Some("`uuid`"));
    check(of(scaled(2)), of(with(scaled(2), "scale", json!("4"))), Some("scale 4"));
    check(
        of(fixed(2)),
        of(with(fixed(2), "precision", json!(19))),
        Some("cannot hold"),
    );
    check(
        of(millis()),
        of(json!(["double", logical("long", "timestamp-nanos")])),
        Some("timestamp-nanos"),
    );
}

#[test]
fn protobuf_matches_fields_by_number() {
    let of = |fields: &str| proto(&format!("message Order {{ {fields} }}"));
    check(of("int32 total = 1;"), of("int64 sum = 1; string note = 2;"), None);
    check(of("int32 total = 1;"), of("string total = 1;"), Some("total"));
    check(
        of("int32 total = 1;"),
        of("oneof o { int32 total = 1; int32 other = 2; }"),
        None,
    );
    check(
        of("int32 a = 1; int32 b = 2;"),
        of("oneof choice { int32 a = 1; int32 b = 2; }"),
        Some("choice"),
    );
    check(proto("message Order {} message Item {}"), of(""), Some("Item"));
    check(
        of(""),
        body("PROTOBUF", "syntax = \"proto3\"; package mall; message Order {}"),
        Some("package"),
    );
}

#[test]
fn a_protobuf_field_may_only_gain_values() {
    let of = |kind: &str| proto(&format!("enum E {{ A = 0; }} message Order {{ {kind} total = 1; }}"));
    for (narrow, wide) in [
        ("int32", "int64"),
        ("uint32", "int64"),
        ("uint32", "uint64"),
        ("bool", "uint32"),
        ("sint32", "sint64"),
        ("E", "int64"),
        ("string", "bytes"),
        ("int32", "repeated int32"),
        ("string", "repeated string"),
        ("Order", "repeated Order"),
        ("map<string, int32>", "map<string, int64>"),
    ] {
        check(of(narrow), of(wide), None);
        check(of(wide), of(narrow), Some("total"));
    }
    for (signed, unsigned) in [("int32", "uint32"), ("int64", "uint64"), ("sfixed32", "fixed32")] {
        check(of(signed), of(unsigned), Some("total"));
        check(of(unsigned), of(signed), Some("total"));
    }
    check(of("E"), of("int32"), None);
    check(of("int32"), of("E"), None);
}

#[test]
fn a_protobuf_field_keeps_its_default() {
    let of_proto2 = |kind: &str, option: &str| {
        let message = format!("message Order {{ optional {kind} total = 1 {option}; }}");
        body(
            "PROTOBUF",
            format!("package shop; enum E {{ B = 1; A = 0; }} {message}"),
        )
    };
    let of_proto3 = |kind: &str| {
        proto(&format!(
            "enum E {{ A = 0; B = 1; }} message Order {{ {kind} total = 1; }}"
        ))
    };
    for (kind, zero, other) in [
        ("int32", "0", "5"),
        ("bool", "false", "true"),
        ("double", "0.0", "0.5"),
        ("string", r#""""#, r#""0""#),
        ("E", "A", "B"),
    ] {
        let with_default = |value: &str| of_proto2(kind, &format!("[default = {value}]"));
        check(of_proto3(kind), with_default(zero), None);
        check(of_proto3(kind), with_default(other), Some("has the default"));
        check(with_default(other), of_proto3(kind), Some("has the default"));
        check(with_default(zero), with_default(other), Some("has the default"));
    }
    check(of_proto3("E"), of_proto2("E", ""), Some("has the default `0`"));
    check(
        of_proto2("bool", "[default = true]"),
        of_proto2("int64", "[default = 1]"),
        None,
    );
}

#[test]
fn a_file_that_is_one_public_import_has_the_messages_of_that() {
    let mut registry = Registry::default();
    registry.register("wide", &proto("message Order { int64 total = 1; }"));
    registry.register("narrow", &proto("message Order { int32 total = 1; }"));
    let importing = |subject| referring(proto(r#"import public "order.proto";"#), "order.proto", subject);
    registry.register("s", &importing("narrow"));
    registry.register("s", &importing("wide"));
    registry.register("t", &importing("wide"));
    assert!(registry.reject("t", &importing("narrow"), 40901).contains("total"));

    registry.register("of-narrow", &importing("narrow"));
    let indirect = |subject| referring(proto(r#"import public "all.proto";"#), "all.proto", subject);
    let id = registry.register("u", &indirect("t"));
    assert!(registry.reject("u", &indirect("of-narrow"), 40901).contains("total"));
    // The first message, whose first field is 7.
    assert_eq!(decoded(&mut registry, &id, &[0, 8, 7]), r#"{"total":7}"#);
}

#[test]
fn debeziums_units_count_as_logical_types() {
    let of = |kind: Value| record(json!([{ "name": "at", "type": kind }]));
    let unit = |name: &str| of(json!({ "type": "long", "connect.name": format!("io.debezium.time.{name}") }));
    check(unit("Timestamp"), unit("MicroTimestamp"), Some("timestamp-micros"));
    check(unit("MicroTime"), unit("NanoTime"), Some("NanoTime"));
    let millis = of(json!({ "type": "long", "logicalType": "timestamp-millis" }));
    check(unit("Timestamp"), millis, None);
    let of_connect = of(json!({ "type": "long", "connect.name": "org.apache.kafka.connect.data.Timestamp" }));
    check(of_connect, unit("MicroTimestamp"), Some("timestamp-micros"));
    let time = |name: &str| of(json!({ "type": "int", "connect.name": name }));
    check(
        time("io.debezium.time.Time"),
        time("org.apache.kafka.connect.data.Time"),
        None,
    );
}

#[test]
fn connects_decimal_counts_as_a_logical_type() {
    let of = |kind: Value| record(json!([{ "name": "sum", "type": kind }]));
    let scaled = |scale: &str| {
        let name = "org.apache.kafka.connect.data.Decimal";
        of(json!({ "type": "bytes", "connect.name": name, "connect.parameters": { "scale": scale } }))
    };
    check(scaled("2"), scaled("4"), Some("scale 4"));
    let logical = json!({ "type": "bytes", "logicalType": "decimal", "precision": 64, "scale": 2 });
    check(scaled("2"), of(logical), None);
}

#[test]
fn a_json_schema_must_accept_all_that_the_old_one_has() {
    let of = |schema: Value| body("JSON", schema);
    let object = |properties: Value, is_open: bool| {
        of(json!({ "type": "object", "properties": properties, "additionalProperties": is_open }))
    };
    let note = || json!({ "note": { "type": "string" } });
    check(of(json!({ "type": "integer" })), of(json!({ "type": "number" })), None);
    check(
        of(json!({ "type": "string" })),
        of(json!({ "type": "string", "maxLength": 3 })),
        Some("maxLength"),
    );
    check(object(json!({}), false), object(note(), false), None);
    check(object(json!({}), true), object(note(), true), Some("note"));
    check(object(note(), false), object(json!({}), false), Some("note"));
    check(
        object(note(), true),
        of(json!({ "type": "object", "properties": note(), "required": ["note"] })),
        Some("note"),
    );
    check(object(note(), true), proto("message Order {}"), Some("Protobuf"));
}

#[test]
fn the_level_chooses_the_direction_and_the_versions() {
    let with_default = || record(json!([{ "name": "n", "type": "int", "default": 0 }]));
    let required = || record(json!([{ "name": "n", "type": "int" }]));
    let empty = || record(json!([]));
    // The third schema of the first history cannot read the first one, and the second history is the reverse.
    let histories = [
        [empty(), with_default(), required()],
        [required(), with_default(), empty()],
    ];
    for (level, expected) in [
        ("NONE", [true, true]),
        ("BACKWARD", [true, true]),
        ("FULL", [true, true]),
        ("BACKWARD_TRANSITIVE", [false, true]),
        ("FORWARD_TRANSITIVE", [true, false]),
        ("FULL_TRANSITIVE", [false, false]),
    ] {
        for ([first, second, third], is_compatible) in histories.iter().zip(expected) {
            let mut registry = Registry::default();
            registry.send("PUT /config", &json!({ "compatibility": level }));
            registry.register("s", first);
            registry.register("s", second);
            let verdict = registry.send("POST /compatibility/subjects/s/versions?verbose=true", third);
            assert_eq!(verdict["is_compatible"], is_compatible, "{level}");
            assert_eq!(verdict["messages"] == json!([]), is_compatible, "{level}");
            assert_eq!(
                registry.call("POST /subjects/s/versions", third).is_ok(),
                is_compatible,
                "{level}"
            );
        }
    }
}

#[test]
fn no_refusal_asks_to_change_an_old_version() {
    let mut registry = Registry::default();
    registry.send("PUT /config", &json!({ "compatibility": "FORWARD" }));
    registry.register("s", &record(json!([{ "name": "total", "type": "int" }])));
    let message = registry.reject("s", &record(json!([])), 40901);
    assert!(
        message.contains("`total`") && message.ends_with("no default for it; keep that as it is there."),
        "{message}"
    );
}
