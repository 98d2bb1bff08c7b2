//! JSON Schema: the verdict on each keyword, and that the values of each accepted schema can be encoded and decoded.

use millrace_values::{Encoder, Framed, KeyOrValue, SchemaId, Subject, load, load_encoder};
use serde_json::{Value, json};

use crate::registry::{Registry, body, referring, with};

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";
const DRAFT_2019: &str = "https://json-schema.org/draft/2019-09/schema";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

/// The error has the reasons for which `new` cannot read the values of `topic`.
#[track_caller]
pub(crate) fn verdict(registry: &mut Registry, topic: &str, new: &Value) -> Result<(), String> {
    let request = format!("POST /compatibility/subjects/{topic}-value/versions/latest?verbose=true");
    let response = registry
        .call(&request, new)
        .unwrap_or_else(|error| panic!("{new}: {error}"));
    match response["is_compatible"].as_bool().expect("a verdict") {
        true => Ok(()),
        false => Err(response["messages"].to_string()),
    }
}

fn get(registry: &mut Registry, path: &str) -> Result<Option<Vec<u8>>, String> {
    Ok(Some(registry.ask(&format!("GET {path}")).to_string().into()))
}

#[track_caller]
pub(crate) fn encoder(registry: &mut Registry, topic: &str) -> Encoder {
    load_encoder(&Subject::of(topic, KeyOrValue::Value), None, |path| get(registry, path)).expect("an encoder")
}

#[track_caller]
fn compare(old: &Value, new: &Value) -> Result<(), String> {
    let mut registry = Registry::default();
    registry.register("t-value", &body("JSON", old));
    verdict(&mut registry, "t", &body("JSON", new))
}

/// Checks that `loose` may follow `strict`, and that the reverse is refused with `reason`.
#[track_caller]
fn check(strict: Value, loose: Value, reason: &str) {
    assert_eq!(compare(&strict, &loose), Ok(()));
    let reasons = compare(&loose, &strict).expect_err("it is stricter");
    assert!(reasons.contains(reason), "{reasons}");
}

fn modern(schema: Value) -> Value {
    with(schema, "$schema", DRAFT_2020.into())
}

fn closed(properties: Value) -> Value {
    json!({ "type": "object", "properties": properties, "additionalProperties": false })
}

/// An open object whose property `kind` tells it from others.
fn tagged(kind: &str) -> Value {
    json!({ "type": "object", "properties": { "kind": { "const": kind }, kind: { "type": "string" } }, "required": ["kind"] })
}

#[test]
fn a_new_keyword_is_refused_with_its_name_and_place() {
    let has = |name: &str| json!({ "required": [name] });
    for (keyword, added) in [
        ("then", json!({ "if": has("card"), "then": has("expiry") })),
        ("else", json!({ "if": has("card"), "else": has("iban") })),
        ("not", json!({ "not": has("card") })),
        ("dependencies", json!({ "dependencies": { "card": ["expiry"] } })),
        (
            "dependentRequired",
            json!({ "dependentRequired": { "card": ["expiry"] } }),
        ),
        (
            "dependentSchemas",
            json!({ "dependentSchemas": { "card": has("expiry") } }),
        ),
        ("propertyNames", json!({ "propertyNames": { "maxLength": 8 } })),
        ("unevaluatedProperties", json!({ "unevaluatedProperties": false })),
        ("unevaluatedItems", json!({ "unevaluatedItems": false })),
        ("contains", json!({ "contains": { "type": "string" } })),
        (
            "maxContains",
            json!({ "contains": true, "minContains": 0, "maxContains": 2 }),
        ),
        ("format", json!({ "format": "email" })),
        ("contentEncoding", json!({ "contentEncoding": "base64" })),
        ("contentMediaType", json!({ "contentMediaType": "image/png" })),
        ("contentSchema", json!({ "contentSchema": has("card") })),
        ("$ref", json!({ "$ref": DRAFT_7 })),
    ] {
        let order = |payment: &Value| modern(closed(json!({ "payment": payment })));
        check(order(&added), order(&json!({})), &format!("`{keyword}`"));
        check(order(&added), order(&json!({})), "at `$.payment");
        // The keyword stays, and something beside it changes.
        let stricter = with(added.clone(), "minProperties", json!(2));
        check(order(&stricter), order(&added), "`minProperties`");
    }
}

#[test]
fn a_keyword_may_be_loosened() {
    let conditional = |then: Value| json!({ "if": { "required": ["card"] }, "then": { "required": then } });
    check(
        conditional(json!(["expiry", "name"])),
        conditional(json!(["expiry"])),
        "`name`",
    );
    let names = |length: u32| json!({ "propertyNames": { "maxLength": length } });
    check(names(4), names(8), "`maxLength`");
    let contains = |kind: &str, min: u32| modern(json!({ "contains": { "type": kind }, "minContains": min }));
    check(contains("integer", 2), contains("number", 1), "`contains`");
    let not = |kind: &str| json!({ "not": { "type": kind } });
    check(not("number"), not("integer"), "`not`");
    check(
        json!({ "enum": ["ab", "ac"] }),
        json!({ "type": "string", "pattern": "^a(?!d)" }),
        "lists",
    );
    check(
        json!({ "enum": [1, 2], "const": 1 }),
        json!({ "enum": [1.0, 3] }),
        "the value 3",
    );
    check(
        json!({ "multipleOf": 0.3 }),
        json!({ "multipleOf": 0.1 }),
        "`multipleOf`",
    );
    check(
        json!({ "maximum": 9_007_199_254_740_992.0 }),
        json!({ "maximum": 9_007_199_254_740_993_u64 }),
        "`maximum`",
    );
    assert!(compare(&json!({ "multipleOf": 1.000_000_000_01 }), &json!({ "multipleOf": 1 })).is_err());
    assert!(compare(&json!({ "const": 1e-30 }), &json!({ "type": "integer" })).is_err());
    let of = |format: &str| json!({ "type": "integer", "format": format });
    assert_eq!(compare(&of("int32"), &of("int64")), Ok(()));
}

#[test]
fn a_default_does_not_stand_in_for_a_required_property() {
    let optional = closed(json!({ "unit": { "type": "string", "default": "kg" } }));
    check(
        with(optional.clone(), "required", json!(["unit"])),
        optional,
        "also if it has a default",
    );
}

#[test]
fn a_new_branch_of_a_one_of_must_exclude_the_others() {
    let one_of = |branches: &[&Value]| json!({ "oneOf": branches });
    let card = tagged("card");
    let cash = tagged("cash");
    check(
        one_of(&[&card, &cash]),
        one_of(&[&tagged("gift"), &cash, &card]),
        "for the writer's branch 1, no branch",
    );
    let overlapping = one_of(&[&card, &cash, &json!({ "required": ["tip"] })]);
    let reasons = compare(&one_of(&[&card, &cash]), &overlapping).expect_err("it overlaps");
    assert!(
        reasons.contains("both branch 1 and branch 3 of the reader's `oneOf`"),
        "{reasons}"
    );

    // Both branches allow `{}`, before and after the change.
    let post = closed(json!({ "street": true }));
    let mail = |more: &str| closed(json!({ "address": true, more: true }));
    check(
        one_of(&[&post, &mail("address")]),
        one_of(&[&post, &mail("name")]),
        "name",
    );
    assert!(compare(&one_of(&[&post, &mail("address")]), &one_of(&[&post, &mail("street")])).is_err());
}

#[test]
fn a_union_of_hundreds_of_events_can_grow() {
    let events =
        |count: usize| json!({ "oneOf": Vec::from_iter((0..count).map(|number| tagged(&format!("e{number}")))) });
    check(events(500), events(501), "branch 501");
}

#[test]
fn unevaluated_properties_close_an_object_with_its_parts() {
    let sealed = |keyword: &str, parts: Value| modern(json!({ keyword: parts, "unevaluatedProperties": false }));
    let part = |name: &str| json!({ "properties": { name: { "type": "string" } } });
    check(
        sealed("allOf", json!([part("id")])),
        sealed("allOf", json!([part("id"), part("note")])),
        "`$.note`",
    );
    let payments = |kinds: &[&str]| sealed("oneOf", kinds.iter().map(|kind| tagged(kind)).collect());
    check(
        payments(&["card", "cash"]),
        payments(&["card", "cash", "gift"]),
        "`$.gift`",
    );
    let noted = with(
        payments(&["card", "cash"]),
        "properties",
        json!({ "note": { "type": "string" } }),
    );
    check(payments(&["card", "cash"]), noted, "`$.note`");
}

#[test]
fn a_closed_object_may_gain_a_property_with_a_condition_on_it() {
    let old = closed(json!({ "total": { "type": "number" } }));
    let mut new = closed(json!({ "total": { "type": "number" }, "card": true, "expiry": true }));
    new["if"] = json!({ "required": ["card"] });
    new["then"] = json!({ "required": ["expiry"] });
    new["dependencies"] = json!({ "expiry": ["card"] });
    new["propertyNames"] = json!({ "pattern": "^[a-z]+$" });
    check(old, new, "card");
}

#[test]
fn patterns_of_properties_may_overlap() {
    let patterned = |patterns: Value| json!({ "patternProperties": patterns, "additionalProperties": false });
    let old = patterned(json!({ "^s_": { "type": "string" } }));
    let adding = |pattern: &str| patterned(json!({ "^s_": { "type": "string" }, pattern: { "type": "integer" } }));
    check(old.clone(), adding("^n_"), "additionalProperties");
    assert!(compare(&old, &adding("_count$")).is_err_and(|reasons| reasons.contains("_count$")));
    let lookahead = json!({ "patternProperties": { "^(?!x-)": { "type": "integer" } } });
    assert!(compare(&closed(json!({ "name": { "type": "string" } })), &lookahead).is_err());
    assert_eq!(
        compare(&closed(json!({ "x-name": { "type": "string" } })), &lookahead),
        Ok(())
    );
}

#[test]
fn a_keyword_counts_in_the_drafts_that_have_it() {
    let of = |draft: &str, schema: &Value| with(schema.clone(), "$schema", draft.into());
    let one = json!({ "const": 1 });
    check(of(DRAFT_7, &one), of(DRAFT_4, &one), "integer");
    let beside = json!({ "$ref": "#/$defs/any", "maxLength": 3, "$defs": { "any": {} } });
    check(of(DRAFT_2019, &beside), of(DRAFT_7, &beside), "`maxLength`");
    let date = json!({ "format": "date" });
    check(
        of(DRAFT_7, &date),
        of(DRAFT_2020, &date),
        "only the reader's draft checks",
    );
    let pair = |kind: &str| json!({ "prefixItems": [{ "type": kind }] });
    check(pair("integer"), pair("number"), "missing `$schema`");
    let dated_pair = with(pair("integer"), "format", json!("date"));
    check(dated_pair, date, "missing `$schema`");
}

/// A tree whose nodes, by a dynamic reference, all have the constraints of its root.
fn register_tree(registry: &mut Registry, draft: &str, root: Value) -> Value {
    let (anchor, reference) = match draft {
        DRAFT_2019 => (json!({ "$recursiveAnchor": true }), json!({ "$recursiveRef": "#" })),
        _ => (json!({ "$dynamicAnchor": "node" }), json!({ "$dynamicRef": "#node" })),
    };
    let anchored = with(anchor, "$schema", draft.into());
    let tree = with(
        anchored.clone(),
        "properties",
        json!({ "children": { "items": reference } }),
    );
    registry.register("tree", &body("JSON", tree));
    let extended = with(with(anchored, "$ref", "tree.json".into()), "allOf", json!([root]));
    referring(body("JSON", extended), "tree.json", "tree")
}

#[test]
fn a_dynamic_reference_means_the_outermost_anchor() {
    for draft in [DRAFT_2019, DRAFT_2020] {
        let mut registry = Registry::default();
        let named = json!({ "required": ["name"] });
        let everywhere = register_tree(&mut registry, draft, named.clone());
        let at_root = json!({ "$schema": draft, "$ref": "tree.json", "allOf": [named] });
        let at_root = referring(body("JSON", at_root), "tree.json", "tree");
        registry.register("root-value", &at_root);
        registry.register("all-value", &everywhere);
        assert!(verdict(&mut registry, "root", &everywhere).is_err_and(|reasons| reasons.contains("$.children[*]")));
        assert_eq!(verdict(&mut registry, "all", &at_root), Ok(()));
        let nameless_child = br#"{"name": "a", "children": [{}]}"#;
        assert!(encoder(&mut registry, "root").encode(nameless_child, None).is_ok());
        assert!(encoder(&mut registry, "all").encode(nameless_child, None).is_err());
    }
}

#[test]
fn a_relative_reference_is_resolved_against_its_own_id() {
    let shop = |kind: &str| {
        let first = json!({ "$id": "https://shop.test/a/id.json", "type": "string" });
        let second = json!({ "$id": "https://shop.test/b/id.json", "type": kind });
        json!({ "$id": "https://shop.test/b/order.json", "definitions": { "a": first, "b": second }, "items": { "$ref": "id.json" } })
    };
    check(shop("integer"), shop("number"), "`$[*]`");
}

#[test]
fn values_of_each_accepted_schema_are_encoded_and_decoded() {
    let text = json!({ "type": "string" });
    let twice = json!({ "$id": "same.json", "type": "string" });
    for (schema, valid, invalid) in [
        (json!({ "pattern": "^(?!\\s*$)(?<!x).+" }), r#""a""#, r#""  ""#),
        (
            json!({ "pattern": "^(.)\\1[\\w-.]{1,5000}$" }),
            r#""aa-b""#,
            r#""ab-b""#,
        ),
        (
            json!({ "patternProperties": { "^(?!x-)": text } }),
            r#"{"x-a":1}"#,
            r#"{"a":1}"#,
        ),
        (
            json!({ "$schema": "https://shop.test/meta", "type": "string" }),
            r#""a""#,
            "1",
        ),
        (
            json!({ "title": 7, "examples": "a", "required": ["a", "a"] }),
            r#"{"a":1}"#,
            "{}",
        ),
        (json!({ "minimum": 1, "exclusiveMinimum": true }), "2", "1"),
        (
            json!({ "$schema": DRAFT_4, "exclusiveMinimum": 1, "required": [] }),
            "2",
            "1",
        ),
        (modern(json!({ "items": [text] })), r#"["a",1]"#, "[1]"),
        (modern(json!({ "$id": "#order", "type": "string" })), r#""a""#, "1"),
        (
            json!({ "properties": { "a": twice, "b": twice } }),
            r#"{"b":"x"}"#,
            r#"{"b":1}"#,
        ),
        (
            json!({ "items": { "$id": "a b", "items": { "$ref": "#/definitions/t" } }, "definitions": { "t": text } }),
            r#"[["a"]]"#,
            "[[1]]",
        ),
        (
            json!({ "pattern": "^\\<\\Q$.\\E\\d\\p{Alpha}{x}$" }),
            r#""<$.1a{x}""#,
            r#""<$a1a{x}""#,
        ),
        (json!({ "multipleOf": 0.01 }), "19.99", "19.999"),
        (
            json!({ "maximum": 9_007_199_254_740_992_u64 }),
            "9007199254740992",
            "9007199254740993",
        ),
        (json!({ "format": "date" }), r#""2027-01-08""#, r#""2027-02-30""#),
        (json!({ "$ref": DRAFT_7 }), r#"{"type":"string"}"#, r#"{"type":7}"#),
        (
            json!({ "items": { "$ref": "http://json-schema.org/geo" } }),
            "[]",
            "[1]",
        ),
    ] {
        let mut registry = Registry::default();
        registry.register("t-value", &body("JSON", &schema));
        let encoder = encoder(&mut registry, "t");
        assert!(encoder.encode(invalid.as_bytes(), None).is_err(), "{schema}");
        let encoded = (encoder.encode(valid.as_bytes(), None)).unwrap_or_else(|error| panic!("{schema}: {error}"));
        let framed = Framed::of(KeyOrValue::Value, &encoded.bytes, std::iter::empty()).expect("it has an id");
        let decoder = load(None, SchemaId::Number(1), |path| get(&mut registry, path)).expect("a decoder");
        let mut decoded = Vec::new();
        decoder.write_json(&framed, &mut decoded, 1_000).expect("it is decoded");
        assert_eq!(decoded, valid.as_bytes());
    }
}

#[test]
fn validation_is_bounded() {
    let chain = |count: usize, link: fn(Value) -> Value| {
        let entry = |number: usize| {
            (
                number.to_string(),
                link(json!({ "$ref": format!("#/definitions/{}", number + 1) })),
            )
        };
        let mut definitions: Value = (0..count).map(entry).collect();
        definitions[count.to_string()] = json!({ "type": "string" });
        json!({ "$ref": "#/definitions/0", "definitions": definitions })
    };
    for (schema, cause) in [
        (chain(5_000, |next| next), "more than 1024 schemas"),
        (chain(60, |next| json!({ "allOf": [next, next] })), "too many steps"),
    ] {
        let mut registry = Registry::default();
        registry.register("t-value", &body("JSON", schema));
        let refusal = encoder(&mut registry, "t")
            .encode(br#""a""#, None)
            .expect_err("it is refused");
        assert!(refusal.to_string().contains(cause), "{refusal}");
    }
}
