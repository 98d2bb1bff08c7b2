use millrace_values::{Decoder, SchemaError, ValueError};
use serde_json::json;

use crate::{BYTES_MAX, decode, decoder, varint};

fn avro(schema: &str) -> Decoder {
    decoder("AVRO", schema, &[]).expect("a valid schema")
}

fn long(number: i64) -> Vec<u8> {
    varint(((number << 1) ^ (number >> 63)).cast_unsigned())
}

#[test]
fn each_type_has_its_json() {
    let decimal = r#"{"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": "3"}"#;
    let uuid = r#"{"type": "fixed", "name": "U", "size": 16, "logicalType": "uuid"}"#;
    let cases: &[(&str, &[u8], &str)] = &[
        (r#""null""#, &[], "null"),
        (r#""boolean""#, &[1], "true"),
        (r#""long""#, &long(i64::MIN), "-9223372036854775808"),
        (
            r#"{"type": "long", "logicalType": "timestamp-millis"}"#,
            &long(i64::MAX),
            "9223372036854775807",
        ),
        (r#""float""#, &0.1_f32.to_le_bytes(), "0.1"),
        (r#""double""#, &f64::NEG_INFINITY.to_le_bytes(), r#""-Infinity""#),
        (r#""string""#, b"\x06\"\n[", r#""\"\n[""#),
        (r#""bytes""#, b"abc", r#""YWJj""#),
        (r#"["null", "bytes"]"#, b"\x02\x06abc", r#""YWJj""#),
        (decimal, &[2, 0xfb], r#""-0.005""#),
        (decimal, &[4, 0x30, 0x39], r#""12.345""#),
        (
            r#"{"type": "bytes", "logicalType": "decimal", "precision": 2, "scale": 3}"#,
            b"abc",
            r#""YWJj""#,
        ),
        (
            r#"{"type": "fixed", "name": "D", "size": "1", "logicalType": "decimal", "precision": 2}"#,
            &[7],
            r#"D "7""#,
        ),
        (uuid, &[0x11; 16], r#"U "11111111-1111-1111-1111-111111111111""#),
        (
            r#"{"type": "enum", "name": "a.E", "symbols": ["X", "Y"]}"#,
            &[2],
            r#"a.E "Y""#,
        ),
        // The second block has a negative count, and then its size.
        (
            r#"{"type": "array", "items": "int"}"#,
            &[2, 2, 3, 4, 4, 6, 0],
            "[1,2,3]",
        ),
        (
            r#"{"type": "map", "values": ["null", "int"]}"#,
            b"\x04\x02a\x00\x02b\x02\x01\x00",
            r#"{"a":null,"b":-1}"#,
        ),
    ];
    for (schema, value, expected) in cases {
        assert_eq!(decode(&avro(schema), value).as_deref(), Ok(*expected), "{schema}");
    }
}

#[test]
fn bytes_of_another_type_are_refused() {
    let cases: &[(&str, &[u8])] = &[
        (r#""boolean""#, &[2]),
        (r#""boolean""#, &[]),
        (r#""int""#, &long(1 << 31)),
        (r#""int""#, &[2, 2]),
        (r#""long""#, &[0xff; 11]),
        (r#""string""#, &long(i64::MAX)),
        (r#""string""#, &long(-1)),
        (r#""string""#, &[2, 0xff]),
        (r#"["null", "int"]"#, &[4]),
        (r#"{"type": "fixed", "name": "F", "size": 4000000000}"#, &[0]),
    ];
    for (schema, value) in cases {
        let refused = decode(&avro(schema), value);
        assert!(
            matches!(refused, Err(ValueError::Mismatch { .. })),
            "{schema}: {refused:?}"
        );
    }
}

#[test]
fn references_define_names_for_the_schema() {
    let money =
        r#"{"type": "record", "name": "Money", "namespace": "pay", "fields": [{"name": "cents", "type": "long"}]}"#;
    let line = r#"{"type": "record", "name": "pay.Line", "fields": [{"name": "price", "type": "Money"}]}"#;
    let references = [("pay.Money", money), ("pay.Line", line)];
    let union = decoder("AVRO", r#"["pay.Money", "pay.Line"]"#, &references).expect("a valid schema");
    assert_eq!(decode(&union, &[2, 10]).as_deref(), Ok(r#"{"price":{"cents":5}}"#));
    let missing = decoder("AVRO", line, &[]).expect_err("Money is unknown");
    assert!(missing.to_string().contains("pay.Money"), "{missing}");
}

#[test]
fn names_need_not_follow_avros_rule() {
    let names = ["größe", "a-b", "a_0x2d_b", "-0x", "_0x", "1st", "a.b", "$ \"\\\n", ""];
    for space in ["db-server.public", "10.0.0.1.é", "a..b", "_0x2e_"] {
        for name in names {
            let choice = json!({ "type": "enum", "name": "E-1", "symbols": names });
            let fields = json!([{ "name": name, "type": choice }, { "name": "~", "type": format!("{space}.E-1") }]);
            let schema = json!({ "type": "record", "name": "Value$", "namespace": space, "fields": fields });
            let index = names.iter().position(|other| *other == name).expect("one of them");
            let expected = format!(r#"{space}.Value$ {{{0}:{0},"~":"größe"}}"#, json!(name));
            assert_eq!(decode(&avro(&schema.to_string()), &[2 * index as u8, 0]), Ok(expected));
        }
    }
    let global = r#"{"type": "fixed", "name": ".a-b", "namespace": "n", "size": 0}"#;
    assert_eq!(decode(&avro(global), &[]).as_deref(), Ok(r#"a-b """#));
    let missing = decoder("AVRO", r#""db-1.Money""#, &[]).expect_err("it is unknown");
    assert!(missing.to_string().contains("db-1.Money"), "{missing}");
}

#[test]
fn attributes_that_decoding_does_not_use_may_have_any_form() {
    let field = json!({ "name": "n", "type": "long", "order": "asc", "aliases": "old" });
    let schema = json!({ "type": "record", "name": "R", "aliases": null, "fields": [field] });
    assert_eq!(decode(&avro(&schema.to_string()), &[10]).as_deref(), Ok(r#"R {"n":5}"#));
}

#[test]
fn values_that_expand_without_bound_are_refused() {
    let too_large = Err(ValueError::TooLarge { bytes_max: BYTES_MAX });
    for items in [r#""null""#, r#"{"type": "record", "name": "Empty", "fields": []}"#] {
        let schema = format!(r#"{{"type": "array", "items": {items}}}"#);
        assert_eq!(decode(&avro(&schema), &long(i64::MAX)), too_large);
    }
    // Each record has two of the one before it, so the last has 2^40 nulls in no bytes.
    let mut fields = vec![json!({ "name": "f0", "type": { "type": "record", "name": "R0", "fields": [] } })];
    for level in 1..40 {
        let half = |name| json!({ "name": name, "type": format!("R{}", level - 1) });
        let record = json!({ "type": "record", "name": format!("R{level}"), "fields": [half("a"), half("b")] });
        fields.push(json!({ "name": format!("f{level}"), "type": record }));
    }
    let doubling = json!({ "type": "record", "name": "All", "fields": fields });
    assert_eq!(decode(&avro(&doubling.to_string()), &[]), too_large);
    let scale = r#"{"type": "bytes", "logicalType": "decimal", "precision": 4000000000, "scale": 4000000000}"#;
    assert_eq!(decode(&avro(scale), &[2, 1]), too_large);
}

#[test]
fn a_recursive_schema_decodes_values_up_to_the_depth() {
    let list = avro(r#"{"type": "record", "name": "L", "fields": [{"name": "next", "type": ["null", "L"]}]}"#);
    assert_eq!(decode(&list, &[2, 0]).as_deref(), Ok(r#"L {"next":{"next":null}}"#));
    assert_eq!(decode(&list, &vec![2; 1_000_000]), Err(ValueError::TooDeep));
    // No value has this type, and checking the default would not end.
    let endless = r#"{"type": "record", "name": "O", "fields": [
        {"name": "a", "type": {"type": "record", "name": "L", "fields": [
            {"name": "next", "type": "L", "default": {}}]}},
        {"name": "b", "type": "L", "default": {}}]}"#;
    assert_eq!(decode(&avro(endless), &[]), Err(ValueError::TooDeep));
}

#[test]
fn schemas_beyond_the_limits_are_refused() {
    let refusal = |schema: &str| decoder("AVRO", schema, &[]).err();
    let nested = |levels, innermost: &str| {
        (0..levels).fold(innermost.to_owned(), |inner, level| {
            format!(r#"{{"type": "record", "name": "R{level}", "fields": [{{"name": "f", "type": {inner}}}]}}"#)
        })
    };
    // A record takes three of the 128 levels of JSON.
    assert_eq!(refusal(&nested(42, r#""int""#)), None);
    assert!(matches!(
        refusal(&nested(43, r#""int""#)),
        Some(SchemaError::Invalid { .. })
    ));
    assert!(matches!(
        refusal(&"[".repeat(50_000)),
        Some(SchemaError::Invalid { .. })
    ));
    assert_eq!(refusal(&"[".repeat(500_000)), Some(SchemaError::TooComplex));
    let wide = |count| {
        let fields = Vec::from_iter((0..count).map(|n| json!({ "name": format!("f{n}"), "type": "int" })));
        json!({ "type": "record", "name": "Wide", "fields": fields }).to_string()
    };
    assert_eq!(refusal(&nested(20, &wide(10_000))), None);
    assert_eq!(refusal(&wide(30_000)), None);
    assert_eq!(
        refusal(&format!("\"{}\"", "n".repeat(256))),
        Some(SchemaError::LongName)
    );
    assert_eq!(refusal(&" ".repeat((1 << 20) + 1)), Some(SchemaError::TooLong));
}
