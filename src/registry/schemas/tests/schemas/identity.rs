//! GUIDs and ids, also those that another registry or an earlier release has given out.

use std::collections::HashSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};
use millrace_schemas::{Record, SkippedRecord, Standing};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::registry::{Registry, body, numbered, record, referring, with};

const NONE: &Value = &Value::Null;
const INT: &str = "\"int\"";
const STRING: &str = "\"string\"";

fn md5_of(hashed: &str) -> String {
    Uuid::from_bytes(Md5::digest(hashed).into()).to_string()
}

fn by_guid(registry: &mut Registry, guid: &str) -> Value {
    registry.ask(&format!("GET /schemas/guids/{guid}"))
}

fn stored(subject: &str, id: i32, text: &str) -> Value {
    json!({ "subject": subject, "id": id, "schema": text })
}

/// A node that starts after the log was compacted.
fn restarted(registry: &Registry) -> Registry {
    let mut keys = HashSet::new();
    let kept = Vec::from_iter(registry.log.iter().rev().filter(|record| keys.insert(&record.key)));
    let mut started = Registry::default();
    for record in kept.into_iter().rev() {
        // A repeated id is reported at each start.
        _ = started.append(record.clone());
    }
    started
}

/// Metadata or rules of the schema `"int"`, and what follows the text in the MD5.
struct Contract {
    member: &'static str,
    value: Value,
    in_confluent: &'static str,
    at_level_24: &'static str,
}

fn contracts() -> [Contract; 6] {
    let whole_rule = json!({
        "name": "n", "doc": "d", "kind": "CONDITION", "mode": "READ", "type": "CEL", "tags": ["b", "a"],
        "params": { "k": "v" }, "expr": "e", "onSuccess": "s", "onFailure": "f", "disabled": true,
    });
    [
        Contract {
            member: "metadata",
            value: json!({ "tags": { "f": ["y", "x"] }, "properties": { "k": "v" }, "sensitive": ["s"] }),
            in_confluent: "\x01fxykvs",
            at_level_24: "fxykvs",
        },
        Contract {
            member: "metadata",
            value: json!({}),
            in_confluent: "\x01",
            at_level_24: "",
        },
        Contract {
            member: "metadata",
            value: json!({ "properties": { "\u{ff21}": "1", "\u{1f600}": "2" } }),
            in_confluent: "\x01\u{1f600}2\u{ff21}1",
            at_level_24: "\u{ff21}1\u{1f600}2",
        },
        Contract {
            member: "ruleSet",
            value: json!({ "domainRules": [whole_rule], "enableAt": "CLIENT" }),
            in_confluent: "\x01ndCONDITIONREADCELabkvesf\x01CLIENT",
            at_level_24: "ndCONDITIONREADCELabkvesf\x01CLIENT",
        },
        Contract {
            member: "ruleSet",
            value: json!({ "domainRules": [{ "name": "n" }] }),
            in_confluent: "\x01nTRANSFORMWRITEREAD",
            at_level_24: "n\0",
        },
        Contract {
            member: "ruleSet",
            value: json!({}),
            in_confluent: "\x01",
            at_level_24: "",
        },
    ]
}

#[test]
fn a_schema_with_metadata_or_rules_has_confluents_guid() {
    for contract in contracts() {
        let guid = md5_of(&format!("{INT}{}", contract.in_confluent));
        let sent = with(body("AVRO", INT), contract.member, contract.value.clone());
        assert_eq!(
            Registry::default().send("POST /subjects/a/versions", &sent)["guid"],
            guid
        );

        let mut moved = Registry::default();
        let inherited = with(stored("a", 7, INT), contract.member, contract.value);
        moved.inherit(&inherited).expect("readable");
        assert_eq!(by_guid(&mut moved, &guid)["schema"], INT);
        assert_eq!([moved.register("a", &sent), moved.register("b", &sent)], [7, 7]);
    }
    // As Confluent's registry 8.3.1 has answered.
    let owned = with(
        body("AVRO", STRING),
        "metadata",
        json!({ "properties": { "owner": "billing" } }),
    );
    let added = Registry::default().send("POST /subjects/a/versions", &owned);
    assert_eq!(added["guid"], "54f587a4-7273-8528-011a-ae4538880bda");
}

#[test]
fn a_guid_of_level_24_is_given_out_until_the_level_is_raised_and_resolves_for_ever() {
    for contract in contracts() {
        let early = md5_of(&format!("{INT}{}", contract.at_level_24));
        let current = md5_of(&format!("{INT}{}", contract.in_confluent));
        let mut registry = Registry::default();
        let record = with(stored("a", 7, INT), contract.member, contract.value);
        registry.inherit(&record).expect("readable");
        registry.store.set_standing(Standing {
            has_early_guids: true,
            ..Standing::default()
        });
        assert_eq!(registry.ask("GET /subjects/a/versions/1")["guid"], early);
        assert_eq!(by_guid(&mut registry, &current)["schema"], INT);

        registry.ask("DELETE /subjects/a/versions/1");
        let mut raised = restarted(&registry);
        assert_eq!(by_guid(&mut raised, &early)["guid"], current);
        assert_eq!(raised.ask(&format!("GET /schemas/guids/{early}/ids"))[0]["id"], 7);
    }
}

#[test]
fn no_new_schema_takes_over_a_guid_of_level_24() {
    let mut registry = Registry::default();
    let described = |properties: Value| with(body("AVRO", INT), "metadata", json!({ "properties": properties }));
    registry.register("z", &described(json!({ "ab": "c" })));
    // The first twin derives both GUIDs again, and the second only the early one.
    registry.register("a", &described(json!({ "a": "bc" })));
    let rules = json!({ "enableAt": "abc" });
    registry.register(
        "b",
        &with(with(body("AVRO", INT), "ruleSet", rules), "metadata", json!({})),
    );
    for hashed in ["abc", "\x01abc"] {
        let guid = md5_of(&format!("{INT}{hashed}"));
        let ids = restarted(&registry).ask(&format!("GET /schemas/guids/{guid}/ids"));
        assert_eq!(ids, json!([{ "context": ".", "id": 1 }]));
    }
}

#[test]
fn empty_metadata_leaves_the_plain_schema_its_guid() {
    let mut registry = Registry::default();
    let empty = with(body("AVRO", INT), "metadata", json!({}));
    registry.register("a", &empty);
    let plain = registry.send("POST /subjects/b/versions", &body("AVRO", INT));
    assert_eq!(plain["guid"], md5_of(INT));
    assert_eq!(by_guid(&mut registry, &md5_of(INT))["guid"], plain["guid"]);
    assert_eq!(registry.register("b", &empty), plain["id"]);
}

#[test]
fn a_stated_md5_is_the_guid_and_outlasts_a_soft_deletion() {
    let guid = Uuid::from_u128(0x1234);
    let record = with(stored("a", 7, INT), "md5", json!(BASE64_STANDARD.encode(guid)));
    let mut registry = Registry::default();
    registry.inherit(&record).expect("readable");
    assert_eq!(registry.ask("GET /schemas/ids/7")["guid"], guid.to_string());
    registry.ask("DELETE /subjects/a/versions/1");
    for known in [guid.to_string(), md5_of(INT)] {
        assert_eq!(by_guid(&mut restarted(&registry), &known)["guid"], guid.to_string());
    }
}

#[test]
fn a_protobuf_text_of_level_24_keeps_its_guid_and_is_found_by_its_file() {
    let file = "message M { reserved 2, 3; message N { optional int32 a = 1; enum E { X = 0; } } optional N n = 1; }";
    let text = include_str!("golden/protobuf_24.txt");
    let mut registry = Registry::default();
    let record = with(stored("a", 7, text), "schemaType", json!("PROTOBUF"));
    registry.inherit(&record).expect("readable");
    assert_eq!(by_guid(&mut registry, &md5_of(text))["schema"], text);
    for sent in [file, text] {
        let found = registry.send("POST /subjects/a/versions", &body("PROTOBUF", sent));
        assert_eq!([&found["id"], &found["guid"]], [&json!(7), &json!(md5_of(text))]);
    }
}

#[test]
fn the_number_that_confluent_keeps_in_the_metadata_hides_no_version_and_stays_true() {
    let mut registry = Registry::default();
    for number in [1, 2] {
        let metadata = json!({ "properties": { "confluent:version": number.to_string(), "owner": "shop" } });
        let record = with(
            stored("a", number, ""),
            "schema",
            numbered(number as usize)["schema"].take(),
        );
        let record = with(with(record, "version", json!(number)), "metadata", metadata);
        registry.inherit(&record).expect("readable");
    }
    let owned = with(numbered(1), "metadata", json!({ "properties": { "owner": "shop" } }));
    assert_eq!(
        [registry.register("a", &numbered(1)), registry.register("a", &owned)],
        [1, 1]
    );
    let added = registry.send("POST /subjects/a/versions", &numbered(3));
    assert_eq!(added["metadata"]["properties"]["confluent:version"], "3");
}

/// `orders` has had the id 7 first.
fn with_repeated_id() -> Registry {
    let mut registry = Registry::default();
    registry.inherit(&stored("orders", 7, INT)).expect("readable");
    let skipped = registry
        .inherit(&stored("clicks", 7, STRING))
        .expect_err("a repeated id");
    assert!(matches!(skipped, SkippedRecord::RepeatedId { id: 7, .. }));
    assert!(skipped.to_string().contains("of version 1 of `orders`"), "{skipped}");
    registry
}

#[test]
fn the_earlier_of_two_schemas_keeps_their_id_and_the_later_one_stays_readable() {
    let mut registry = with_repeated_id();
    assert_eq!(registry.ask("GET /schemas/ids/7")["schema"], INT);
    assert_eq!(
        registry.ask("GET /schemas/ids/7/subjects?deleted=true"),
        json!(["orders"])
    );
    assert_eq!(registry.ask("GET /subjects"), json!(["orders"]));

    assert_eq!(registry.ask("GET /schemas/ids/7?subject=clicks")["schema"], STRING);
    assert_eq!(by_guid(&mut registry, &md5_of(STRING))["schema"], STRING);
    let again = registry.send("POST /subjects/clicks/versions", &body("AVRO", STRING));
    assert_eq!([&again["id"], &again["version"]], [8, 2]);
}

#[test]
fn an_id_is_repeated_also_by_the_same_text_with_other_references() {
    let mut registry = Registry::default();
    let stored = |subject: &str, unit: &str| {
        let references = [json!({ "name": "Unit", "subject": unit, "version": 1 })];
        json!({ "subject": subject, "version": 1, "id": 7, "schema": "\"Unit\"", "references": references })
    };
    registry.inherit(&stored("z", "kilos")).expect("it is the first");
    registry.inherit(&stored("y", ":.:kilos")).expect("it means the same");
    assert!(registry.inherit(&stored("a", "pounds")).is_err());
    assert_eq!(registry.ask("GET /schemas/ids/7/subjects"), json!(["y", "z"]));
}

#[test]
fn a_repeated_id_names_the_same_schema_after_deletions_and_compaction() {
    let mut registry = with_repeated_id();
    registry.register("more", &body("AVRO", INT));
    for deletion in ["orders/versions/1", "orders?permanent=true", "more/versions/1"] {
        registry.ask(&format!("DELETE /subjects/{deletion}"));
        let mut started = restarted(&registry);
        assert_eq!(started.ask("GET /schemas/ids/7")["schema"], INT, "{deletion}");
        let all = "GET /schemas?deleted=true";
        assert_eq!(started.ask(all), registry.ask(all));
    }
    registry.ask("DELETE /subjects/clicks?permanent=true");
    registry.ask("DELETE /subjects/more?permanent=true");
    assert_eq!(registry.refusal("GET /schemas/ids/7?subject=clicks", NONE), 40403);
    assert_eq!(registry.store.stored_bytes(), 0);
}

#[test]
fn a_version_that_level_24_has_stored_under_a_repeated_id_stays() {
    let mut registry = with_repeated_id();
    let key = r#"{"keytype":"SCHEMA","subject":"own","version":1,"magic":1}"#;
    let value = stored("own", 7, STRING).to_string();
    let record = Record::new(key.into(), Some(value.into()), Some(7));
    registry.append(record).expect("its own record");
    assert_eq!(registry.ask("GET /subjects/own/versions/latest")["id"], 7);
    assert_eq!(registry.ask("GET /schemas/ids/7?subject=own")["schema"], STRING);
    assert_eq!(registry.ask("GET /schemas/ids/7")["schema"], INT);
}

#[test]
fn the_references_of_a_guid_name_their_context() {
    let mut registry = Registry::default();
    let unit = |symbol: &str| json!({ "type": "enum", "name": "Unit", "symbols": [symbol] });
    registry.register("unit", &body("AVRO", unit("KG")));
    registry.register(":.eu:unit", &body("AVRO", unit("LB")));
    let schema = referring(record(json!([{ "name": "unit", "type": "Unit" }])), "Unit", "unit");
    let added = registry.send("POST /subjects/:.eu:weights/versions", &schema);
    let found = by_guid(&mut registry, added["guid"].as_str().expect("a GUID"));
    assert_eq!(found["references"][0]["subject"], ":.eu:unit");

    registry.register(":.uk:unit", &body("AVRO", unit("ST")));
    // Another registry has given one GUID to all three.
    for subject in ["loads", ":.uk:parcels"] {
        let inherited = stored(subject, 9, added["schema"].as_str().expect("a text"));
        let inherited = with(inherited, "references", schema["references"].clone());
        registry.inherit(&inherited).expect("readable");
        let same = registry.ask(&format!("GET /subjects/{subject}/versions/latest"));
        assert_eq!(same["guid"], added["guid"]);
    }
    let route = format!("/schemas/guids/{}", added["guid"].as_str().expect("a GUID"));
    for (target, referred) in [
        (route.clone(), "unit"),
        (format!("{route}?subject=weights"), ":.eu:unit"),
        (format!("{route}?subject=parcels"), ":.uk:unit"),
        (format!("/contexts/.uk{route}?subject=weights"), ":.uk:unit"),
    ] {
        let found = registry.ask(&format!("GET {target}"));
        assert_eq!(found["references"][0]["subject"], referred, "{target}");
    }
}

/// Registers `unit` in a context, and returns a schema that refers to it.
fn weight_in(registry: &mut Registry, context: &str, symbol: &str) -> Value {
    let unit = json!({ "type": "enum", "name": "Unit", "symbols": [symbol] });
    registry.register(&format!(":.{context}:unit"), &body("AVRO", unit));
    referring(record(json!([{ "name": "unit", "type": "Unit" }])), "Unit", "unit")
}

fn guid_of(registry: &mut Registry, subject: &str, schema: &Value) -> String {
    let added = registry.send(&format!("POST /subjects/{subject}/versions"), schema);
    added["guid"].as_str().expect("a GUID").to_owned()
}

/// The symbol that a client finds for a GUID, without naming a context.
fn unit_of(registry: &mut Registry, guid: &str) -> Value {
    let referred = by_guid(registry, guid)["references"][0]["subject"].take();
    let referred = referred.as_str().expect("a subject");
    registry.ask(&format!("GET /subjects/{referred}/versions/1/schema"))["symbols"][0].take()
}

fn purge(registry: &mut Registry, subject: &str) {
    registry.ask(&format!("DELETE /subjects/{subject}"));
    registry.ask(&format!("DELETE /subjects/{subject}?permanent=true"));
}

#[test]
fn contexts_share_a_guid_only_if_its_references_mean_the_same() {
    let mut registry = Registry::default();
    let contexts = [("eu", "KG"), ("us", "LB"), ("uk", "ST"), ("ch", "KG"), ("lr", "LB")];
    let guids = contexts.map(|(context, symbol)| {
        let schema = weight_in(&mut registry, context, symbol);
        guid_of(&mut registry, &format!(":.{context}:weights"), &schema)
    });
    assert_eq!(guids[3..], guids[..2]);
    let mut registry = restarted(&registry);
    for ((context, symbol), guid) in contexts.iter().zip(&guids) {
        assert_eq!(unit_of(&mut registry, guid), *symbol, "{context}");
        let schema = weight_in(&mut registry, context, symbol);
        assert_eq!(guid_of(&mut registry, &format!(":.{context}:loads"), &schema), *guid);
    }
}

#[test]
fn the_guid_of_a_removed_version_names_no_other_contexts_and_comes_back_with_it() {
    let mut registry = Registry::default();
    let schema = weight_in(&mut registry, "eu", "KG");
    weight_in(&mut registry, "us", "LB");
    let subjects = [":.eu:weights", ":.us:weights"];
    let guids = subjects.map(|subject| guid_of(&mut registry, subject, &schema));
    for (subject, guid) in subjects.iter().zip(&guids) {
        purge(&mut registry, subject);
        let code = registry.refusal(&format!("GET /schemas/guids/{guid}"), NONE);
        assert_eq!(code, 40403, "{subject}");
        assert_eq!(guid_of(&mut registry, subject, &schema), *guid);
    }
}

#[test]
fn an_import_takes_no_guid_from_another_context() {
    let mut registry = Registry::default();
    let schema = weight_in(&mut registry, "us", "LB");
    weight_in(&mut registry, "eu", "KG");
    let first = guid_of(&mut registry, ":.us:weights", &schema);
    registry.send("PUT /mode/:.eu:weights", &json!({ "mode": "IMPORT" }));
    let imported = guid_of(&mut registry, ":.eu:weights", &with(schema, "id", json!(9)));
    assert_eq!(unit_of(&mut registry, &first), "LB");
    assert_eq!(unit_of(&mut registry, &imported), "KG");
}

#[test]
fn a_copy_has_the_guids_of_its_source_in_either_order() {
    let mut source = Registry::default();
    let versions = [("eu", "KG"), ("us", "LB")].map(|(context, symbol)| {
        let schema = weight_in(&mut source, context, symbol);
        source.register(&format!(":.{context}:weights"), &schema);
        let version = source.ask(&format!("GET /contexts/.{context}/subjects/weights/versions/1"));
        (context, symbol, version)
    });
    // Imports of what earlier releases have given out depend on this value.
    assert_eq!(versions[1].2["guid"], "b28f6644-9024-ea5b-09ac-ad62daba9b7f");
    for order in [[0, 1], [1, 0]] {
        let mut copy = Registry::default();
        for (context, symbol, version) in order.map(|index| &versions[index]) {
            weight_in(&mut copy, context, symbol);
            let subject = format!(":.{context}:weights");
            copy.send(&format!("PUT /mode/{subject}"), &json!({ "mode": "IMPORT" }));
            assert_eq!(guid_of(&mut copy, &subject, version), version["guid"], "{order:?}");
        }
    }
}
