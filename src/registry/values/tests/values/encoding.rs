//! JSON that is encoded. tests/clients/registry/test_encoding.py has other implementations read the result.

use std::iter;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_values::{Encoder, Framed, KeyOrValue, SchemaError, SchemaId, Subject, load_encoder};
use proptest::{collection::vec, option, prelude::*};
use serde_json::{Value, json};

use super::{decode, decoder, on_small_stack, responses};

fn encoder(kind: &str, schema: &str, references: &[(&str, &str)]) -> Result<Encoder, SchemaError> {
    let responses = responses(kind, schema, references);
    let subject = Subject::of("orders", KeyOrValue::Value);
    load_encoder(&subject, Some(SchemaId::Number(1)), |path| {
        Ok(responses.get(path).map(|body| body.to_string().into()))
    })
}

/// The bytes after the id, or the message.
fn encode(kind: &str, schema: &str, json: &str) -> Result<Vec<u8>, String> {
    on_small_stack(|| {
        let encoded = encoder(kind, schema, &[])
            .expect("a schema")
            .encode(json.as_bytes(), None);
        let bytes = encoded.map_err(|error| error.to_string())?.bytes;
        Ok(bytes.strip_prefix(&[0, 0, 0, 0, 1]).expect("it has the id").to_vec())
    })
}

/// What decoding makes of the encoded JSON, without the type's name.
fn round_trip(kind: &str, schema: &str, json: &str) -> String {
    let payload = encode(kind, schema, json).unwrap_or_else(|error| panic!("{json} {error}"));
    let decoded = decode(&decoder(kind, schema, &[]).expect("a schema"), &payload).expect("it was just encoded");
    let is_named = decoded.starts_with(char::is_uppercase);
    decoded
        .split_once(' ')
        .filter(|_| is_named)
        .map_or(&*decoded, |(_, json)| json)
        .to_owned()
}

#[track_caller]
fn assert_refused(kind: &str, schema: &str, json: &str, expected: &str) {
    let message = encode(kind, schema, json).expect_err(json);
    assert!(message.contains(expected), "{json}: {message}");
}

fn record(name: &str, fields: Value) -> Value {
    json!({ "type": "record", "name": name, "fields": fields })
}

fn base64(lengths: std::ops::Range<usize>) -> impl Strategy<Value = Value> {
    vec(any::<u8>(), lengths).prop_map(|bytes| BASE64_STANDARD.encode(bytes).into())
}

/// Without negative zero, which Protobuf does not tell from an absent field.
fn double() -> impl Strategy<Value = Value> {
    prop_oneof![
        9 => any::<f64>().prop_map(|number| json!(number + 0.0)),
        1 => prop::sample::select(&["NaN", "Infinity", "-Infinity"][..]).prop_map(Value::from),
    ]
}

fn of<T: Arbitrary + Into<Value> + 'static>() -> BoxedStrategy<Value> {
    any::<T>().prop_map(Into::into).boxed()
}

fn map_of(values: impl Strategy<Value = Value>) -> impl Strategy<Value = Value> {
    vec((any::<String>(), values), 0..3).prop_map(Value::from_iter)
}

/// An Avro type, and its values as decoding writes them. Each `N0` in it becomes a name of its own.
fn avro_type() -> impl Strategy<Value = (Value, BoxedStrategy<Value>)> {
    let decimal = || "(0|-?[1-9][0-9]{0,14})\\.[0-9]{3}".prop_map(Value::from).boxed();
    let uuid = any::<u128>().prop_map(|number| uuid::Uuid::from_u128(number).to_string().into());
    let scalars = vec![
        (json!("boolean"), of::<bool>()),
        (json!("int"), of::<i32>()),
        (json!("long"), of::<i64>()),
        (json!("double"), double().boxed()),
        (
            json!("float"),
            any::<i16>().prop_map(|n| json!(f64::from(n) / 4.0)).boxed(),
        ),
        (json!("string"), of::<String>()),
        (json!("bytes"), base64(0..9).boxed()),
        (
            json!({ "type": "fixed", "name": "N0", "size": 3 }),
            base64(3..4).boxed(),
        ),
        (
            json!({ "type": "fixed", "name": "N0", "size": 16, "logicalType": "uuid" }),
            uuid.boxed(),
        ),
        (
            json!({ "type": "bytes", "logicalType": "decimal", "precision": 18, "scale": 3 }),
            decimal(),
        ),
        (
            json!({ "type": "fixed", "name": "N0", "size": 9, "logicalType": "decimal", "precision": 18, "scale": 3 }),
            decimal(),
        ),
        (
            json!({ "type": "enum", "name": "N0", "symbols": ["a", "b", "c"] }),
            "[abc]".prop_map(Value::from).boxed(),
        ),
        (
            json!(["double", "null", "long", "boolean"]),
            prop_oneof![of::<i64>(), double(), of::<bool>(), Just(Value::Null)].boxed(),
        ),
    ];
    prop::sample::select(scalars).prop_recursive(4, 24, 4, |inner| {
        let array = inner.clone().prop_map(|(items, values)| {
            (
                json!({ "type": "array", "items": items }),
                vec(values, 0..3).prop_map(Value::from).boxed(),
            )
        });
        let map =
            (inner.clone()).prop_map(|(of, values)| (json!({ "type": "map", "values": of }), map_of(values).boxed()));
        let nullable = inner.clone().prop_map(|(of, values)| match of {
            Value::Array(_) => (of, values),
            _ => (json!(["null", of]), option::of(values).prop_map(Value::from).boxed()),
        });
        let records = vec(inner, 0..4).prop_map(|fields| {
            let (types, values): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
            let names = || (0..4).map(|index| format!("f{index}"));
            let fields = names().zip(types).map(|(name, of)| json!({ "name": name, "type": of }));
            let values = values.prop_map(move |values| Value::from_iter(names().zip(values)));
            (record("N0", fields.collect()), values.boxed())
        });
        prop_oneof![array, map, nullable, records]
    })
}

const ORDER: &str = r#"
    syntax = "proto3";
    import "google/protobuf/duration.proto";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    import "confluent/type/decimal.proto";
    message Order {
        enum State { NEW = 0; PAID = 1; }
        message Item { string sku = 1; }
        sint64 id = 1; fixed64 big = 2; int32 small = 3; bytes blob = 4; double weight = 5; State state = 6;
        repeated uint32 counts = 7; map<int32, bool> flags = 8; map<string, Item> items = 9; optional string note = 10;
        oneof payment { string card = 11; int32 cash = 12; }
        google.protobuf.Timestamp at = 13; google.protobuf.Duration delay = 14; google.protobuf.Int64Value rank = 15;
        google.protobuf.Struct extra = 16; confluent.type.Decimal total = 17; Order next = 18;
    }
    message Refund { string reason = 1; }"#;

/// An `Order` as decoding writes it.
fn order() -> impl Strategy<Value = Value> {
    let text = |pattern: &'static str| pattern.prop_map(Value::from).boxed();
    let item = of::<String>().prop_map(|sku| json!({ "sku": sku }));
    let flags = vec((any::<i32>().prop_map(|key| key.to_string()), any::<bool>()), 0..3);
    let loose = prop_oneof![
        Just(Value::Null),
        of::<bool>(),
        of::<String>(),
        Just(json!([1.5, { "a": [] }]))
    ];
    let always = [
        ("id", of::<i64>()),
        ("big", of::<u64>()),
        ("small", of::<i32>()),
        ("blob", base64(0..9).boxed()),
        ("weight", double().boxed()),
        ("state", prop_oneof![text("NEW|PAID"), Just(json!(7))].boxed()),
        ("counts", of::<Vec<u32>>()),
        ("flags", flags.prop_map(Value::from_iter).boxed()),
        ("items", map_of(item).boxed()),
    ];
    let sometimes = [
        ("note", of::<String>()),
        ("cash", of::<i32>()),
        (
            "at",
            text("[1-9][0-9]{3}-0[1-9]-1[0-9]T1[0-9]:[0-5][0-9]:00(\\.[0-9]{2}[1-9])?Z"),
        ),
        ("delay", text("-?[1-9][0-9]{0,8}(\\.[0-9]{2}[1-9])?s")),
        ("rank", of::<i64>()),
        ("extra", map_of(loose).boxed()),
        ("total", text("-?[1-9][0-9]{0,30}(\\.[0-9]{1,4})?")),
        ("[unknown]", Just(json!("mAYB")).boxed()),
    ];
    let always = always.map(|(name, values)| values.prop_map(move |value| (name, value)));
    let sometimes = sometimes.map(|(name, values)| option::of(values.prop_map(move |value| (name, value))));
    (always, sometimes)
        .prop_map(|(always, sometimes)| always.into_iter().chain(sometimes.into_iter().flatten()).collect())
}

proptest! {
    #[test]
    fn avro_decodes_to_the_json_that_was_encoded(
        (schema, value) in avro_type().prop_flat_map(|(schema, values)| (Just(schema), values)),
    ) {
        let parts = schema.to_string();
        let named = parts.split("N0").enumerate().map(|(at, part)| match at {
            0 => part.to_owned(),
            _ => format!("N{at}{part}"),
        });
        let json = value.to_string();
        prop_assert_eq!(round_trip("AVRO", &String::from_iter(named), &json), json);
    }

    #[test]
    fn protobuf_decodes_to_the_json_that_was_encoded(mut value in order(), next in option::of(order())) {
        next.into_iter().for_each(|next| value["next"] = next);
        let parsed = |json: &str| serde_json::from_str::<Value>(json).expect("JSON");
        let json = value.to_string();
        prop_assert_eq!(parsed(&round_trip("PROTOBUF", ORDER, &json)), parsed(&json));
    }
}

#[test]
fn avro_fields_that_are_left_out_get_their_defaults() {
    let fields = json!([
        { "name": "note", "type": ["null", "string"], "default": null },
        { "name": "mark", "type": ["bytes", "string"], "default": "\u{ff}" },
        { "name": "total", "default": "\u{1}\u{0}",
          "type": { "type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2 } },
    ]);
    let schema = record("Order", fields).to_string();
    assert_eq!(
        round_trip("AVRO", &schema, "{}"),
        r#"{"note":null,"mark":"/w==","total":"2.56"}"#
    );
    for (given, written) in [
        ("12.5", "12.50"),
        ("\"-0.010\"", "-0.01"),
        ("0.000", "0.00"),
        ("99", "99.00"),
    ] {
        let decoded = round_trip("AVRO", &schema, &format!(r#"{{"total": {given}}}"#));
        assert!(decoded.ends_with(&format!("\"{written}\"}}")), "{given}: {decoded}");
    }
}

#[test]
fn the_branch_of_a_union_is_never_guessed() {
    let id = json!({ "name": "id", "type": "int" });
    let why = json!({ "name": "why", "type": "string", "default": "" });
    let union = json!([
        record("Refunded", json!([id, why])),
        record("Made", json!([id])),
        record("Gone", json!([id])),
        "float",
        "double",
        "long",
        "bytes",
        "string",
    ]);
    let union = union.to_string();
    let branch = |json| encode("AVRO", &union, json).map(|bytes| bytes[0] / 2);
    assert_eq!(branch(r#"{"id":1,"why":""}"#), Ok(0));
    assert_eq!(branch(r#"{"Gone":{"id":1}}"#), Ok(2));
    assert_eq!(
        ["0.1", "1", "\"a b\"", r#"{"string":"abcd"}"#].map(branch),
        [4, 5, 7, 7].map(Ok)
    );
    assert_refused(
        "AVRO",
        &union,
        r#"{"id":1}"#,
        r#"it fits both Made and Gone: name its type, as in {"Made": …}"#,
    );
    assert_refused("AVRO", &union, "\"abcd\"", "it fits both bytes and string");
    assert_refused("AVRO", &union, r#"{"id":1,"why":2}"#, ".why must be a string, not 2");
    assert_refused(
        "AVRO",
        &union,
        "null",
        "must be of one of the types Refunded, Made, Gone, float, ",
    );
}

#[test]
fn a_misfit_names_its_field_and_what_that_takes() {
    let item = record(
        "Item",
        json!([
            { "name": "count", "type": "int" },
            { "name": "day", "type": { "type": "int", "logicalType": "date" }, "default": 0 },
            { "name": "size", "type": { "type": "enum", "name": "Size", "symbols": ["S", "L"] }, "default": "S" },
            { "name": "weight", "type": "float", "default": 0 },
            { "name": "price", "type": { "type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2 }, "default": "" },
        ]),
    );
    let avro = json!({ "type": "map", "values": { "type": "array", "items": item } }).to_string();
    for (json, expected) in [
        ("{}", r#"."a b"[0].count is missing, and has no default: add it"#),
        (
            r#"{"cuont":1}"#,
            "[0].cuont is no field of Item: remove it, or use one of count, day, size, ",
        ),
        (
            r#"{"count":2147483648}"#,
            ".count must be a whole number from -2147483648 to 2147483647, not 2147483648",
        ),
        (r#"{"count":1.5}"#, "not 1.5"),
        (
            r#"{"count":1,"day":"2026-01-31"}"#,
            r#".day must be a whole number (date), not "2026-01-31""#,
        ),
        (r#"{"count":1,"size":"M"}"#, r#".size must be one of S, L, not "M""#),
        (
            r#"{"count":1,"weight":1e39}"#,
            ".weight must be a floating-point number of 32 bits",
        ),
        (
            r#"{"count":1,"price":"1.005"}"#,
            "at most 2 digits before its point and 2 after it",
        ),
        (r#"{"count":1,"price":100}"#, "at most 2 digits before its point"),
        (
            r#"{"count":1,"count":2}"#,
            r#"the name "count" is there twice at column 26"#,
        ),
        (r#"{"count":1} // one"#, "is not valid JSON"),
    ] {
        assert_refused("AVRO", &avro, &format!(r#"{{"a b":[{json}]}}"#), expected);
    }
    assert_refused("AVRO", &avro, "{", "as `jq -c` does");
    for (json, expected) in [
        (
            r#"{"items":{"a":{"sku":1}}}"#,
            "does not fit Order (schema 1): .items.a.sku must be a string, not 1",
        ),
        (
            r#"{"card":"c","cash":1}"#,
            ".cash is in a oneof with card: remove one of them",
        ),
        (
            r#"{"counts":[1,-1]}"#,
            ".counts[1] must be a whole number from 0 to 4294967295",
        ),
        (r#"{"flags":{"01":true}}"#, "must be under a key of the type int32"),
        (r#"{"state":"LOST"}"#, ".state must be one of NEW, PAID"),
        (r#"{"at":"2026-01-31T12:00:00"}"#, ".at must be a time such as"),
        (
            r#"{"[unknown]":"CAI="}"#,
            "must be encoded fields that the schema lacks",
        ),
        (r#"{"reason":""}"#, ".reason is no field of Order"),
    ] {
        assert_refused("PROTOBUF", ORDER, json, expected);
    }
    assert_refused("PROTOBUF", "message M { required int32 n = 1; }", "{}", ".n is missing");
}

#[test]
fn a_message_is_chosen_by_its_name() {
    let encoder = encoder(
        "PROTOBUF",
        &ORDER.replace("message Order", "package shop; message Order"),
        &[],
    )
    .expect("a schema");
    let indexes = |name| encoder.encode(b"{}", name).map(|encoded| encoded.bytes[5..].to_vec());
    assert_eq!(indexes(None), Ok(vec![0]));
    assert_eq!(indexes(Some("shop.Refund")), Ok(vec![2, 2]));
    assert_eq!(indexes(Some("Order.Item")), Ok(vec![4, 0, 0]));
    let message = indexes(Some("Item")).expect_err("it is nested").to_string();
    assert!(
        message.ends_with("schema 1 has shop.Order, shop.Order.Item, shop.Refund"),
        "{message}"
    );
}

#[test]
fn json_is_validated_with_its_references_and_no_file() {
    let schema = r#"{"properties": {"items": {"items": {"$ref": "item.json"}}}}"#;
    let item = r#"{"required": ["sku"], "properties": {"count": {"anyOf": [{"type": "null"}, {"minimum": 1}]}}}"#;
    let validating = encoder("JSON", schema, &[("item.json", item)]).expect("a schema");
    let encode = |json: &str| {
        validating
            .encode(json.as_bytes(), None)
            .map_err(|error| error.to_string())
    };
    let encoded = encode(r#"{ "items": [{"sku": 1.50, "count": 12345678901234567890123}] }"#).expect("valid");
    assert_eq!(
        &encoded.bytes[5..],
        br#"{"items":[{"sku":1.50,"count":12345678901234567890123}]}"#
    );
    let message = encode(r#"{"items": [{}]}"#).expect_err("it lacks a property");
    assert!(
        message.ends_with(".items[0] must be corrected: missing properties 'sku'"),
        "{message}"
    );
    let message = encode(r#"{"items": [{"sku": 1, "count": 0}]}"#).expect_err("it is too small");
    assert!(message.contains(".items[0].count must be corrected"), "{message}");
    let file = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let refused = encoder("JSON", &json!({ "$ref": file }).to_string(), &[])
        .err()
        .expect("it is not read");
    assert!(refused.to_string().contains("not among the references"), "{refused}");
}

#[test]
fn endless_defaults_and_unions_are_refused() {
    let field = |name: &str, of: Value| json!({ "name": name, "type": of, "default": {} });
    let endless = record("A", json!([field("a", json!("A"))]));
    assert_refused("AVRO", &endless.to_string(), "{}", "nests deeper than 64 levels");
    // Each level is tried as both records, and only the innermost value is wrong.
    let twins = record(
        "A",
        json!([field(
            "x",
            json!(["A", record("B", json!([field("x", json!(["A", "B"]))]))])
        )]),
    );
    let deep = format!("{}1{}", r#"{"x":"#.repeat(60), "}".repeat(60));
    assert_refused("AVRO", &twins.to_string(), &deep, "takes too much work");
    let deep = format!("{}{{}}{}", r#"{"next":"#.repeat(100), "}".repeat(100));
    assert_refused("PROTOBUF", ORDER, &deep, "nests deeper than 64 levels");
}

#[test]
fn bytes_that_decode_to_the_same_json_are_unchanged() {
    let encoder = encoder("AVRO", r#"["int", "long"]"#, &[]).expect("a schema");
    let as_long = Framed::of(KeyOrValue::Key, &[0, 0, 0, 0, 1, 2, 14], iter::empty()).expect("it has an id");
    assert_eq!(encoder.is_unchanged(&as_long, b" 7 ", None), Ok(true));
    assert_eq!(encoder.is_unchanged(&as_long, b"8", None), Ok(false));
}

#[test]
fn a_schema_with_rules_for_writers_is_refused() {
    let load = |rule: Value| {
        let version = json!({ "id": 3, "schema": "\"string\"", "ruleSet": { "domainRules": [rule] } });
        load_encoder(&Subject::of("t", KeyOrValue::Key), None, |path| {
            assert_eq!(path, "/subjects/t-key/versions/latest");
            Ok(Some(version.to_string().into()))
        })
    };
    assert_eq!(
        load(json!({ "type": "ENCRYPT", "mode": "WRITEREAD" })).err(),
        Some(SchemaError::HasRules)
    );
    assert!(load(json!({ "type": "ENCRYPT", "mode": "WRITEREAD", "disabled": true })).is_ok());
}
