//! Ids, deletions, settings, modes, contexts and references.

use millrace_schemas::Standing;
use serde_json::{Value, json};

use crate::registry::{Registry, body, numbered, record, referring, with};

const NONE: &Value = &Value::Null;

#[test]
fn a_schema_has_one_id_in_its_context_and_a_version_in_each_subject() {
    let mut registry = Registry::default();
    assert_eq!(registry.register("a", &numbered(1)), 1);
    assert_eq!(registry.register("a", &numbered(2)), 2);
    assert_eq!(registry.register("b", &numbered(2)), 2);
    assert_eq!(registry.register("a", &numbered(1)), 1);
    assert_eq!(registry.log.len(), 3);
    assert_eq!(registry.register(":.test:a", &numbered(2)), 1);

    assert_eq!(registry.ask("GET /subjects"), json!(["a", "b", ":.test:a"]));
    assert_eq!(
        registry.ask("GET /subjects?subjectPrefix=&offset=1&limit=5"),
        json!(["b"])
    );
    assert_eq!(registry.ask("GET /contexts"), json!([".", ".test"]));
    assert_eq!(registry.ask("GET /subjects/a/versions"), json!([1, 2]));
    assert_eq!(registry.ask("GET /subjects/a/versions/-1")["id"], 2);
    assert_eq!(registry.ask("GET /schemas/ids/2/subjects"), json!(["a", "b"]));
    assert_eq!(registry.ask("GET /schemas/ids/1/schema")["number"], 1);
    assert_eq!(registry.ask("GET /contexts/.test/schemas/ids/1/schema")["number"], 2);
    assert_eq!(registry.send("POST /subjects/b", &numbered(2))["version"], 1);

    let guid = registry.ask("GET /schemas/ids/2")["guid"].take();
    let ids = registry.ask(&format!("GET /schemas/guids/{}/ids", guid.as_str().expect("a GUID")));
    assert_eq!(
        ids,
        json!([{ "context": ".", "id": 2 }, { "context": ".test", "id": 1 }])
    );
}

#[test]
fn each_refusal_has_confluents_code() {
    let mut registry = Registry::default();
    registry.register("a", &numbered(1));
    for (request, body, code) in [
        ("GET /nothing", NONE, 404),
        ("PUT /subjects", NONE, 405),
        ("GET /subjects?deleted=maybe", NONE, 400),
        ("POST /subjects/a/versions", &json!([1]), 400),
        ("GET /subjects/b/versions", NONE, 40401),
        ("GET /subjects/a/versions/2", NONE, 40402),
        ("GET /schemas/ids/2", NONE, 40403),
        ("POST /subjects/a", &numbered(2), 40403),
        ("DELETE /subjects/a?permanent=true", NONE, 40405),
        ("DELETE /subjects/a/versions/1?permanent=True", NONE, 40407),
        ("GET /config/a", NONE, 40408),
        ("GET /mode/a", NONE, 40409),
        ("POST /subjects/a/versions", &body("AVRO", "\"int\""), 40901),
        ("POST /subjects/a/versions", &body("AVRO", "{"), 42201),
        ("POST /subjects/a/versions", &body("XML", "<a/>"), 42201),
        ("GET /subjects/a/versions/0", NONE, 42202),
        ("PUT /config", &json!({ "compatibility": "SIDEWAYS" }), 42203),
        ("PUT /mode", &json!({ "mode": "WRITEONLY" }), 42204),
        ("PUT /mode", &json!({ "mode": "IMPORT" }), 42205),
        ("POST /subjects/b/versions", &with(numbered(2), "id", json!(9)), 42205),
        ("POST /subjects/line%0Abreak/versions", &numbered(2), 42208),
    ] {
        assert_eq!(registry.refusal(request, body), code, "{request}");
    }
    assert_eq!(registry.log.len(), 1);
}

#[test]
fn a_softly_deleted_schema_keeps_its_id_and_a_removed_one_leaves_it_unused() {
    let mut registry = Registry::default();
    registry.register("a", &numbered(1));
    registry.register("a", &numbered(2));
    assert_eq!(registry.ask("DELETE /subjects/a"), json!([1, 2]));
    assert_eq!(registry.refusal("DELETE /subjects/a", NONE), 40404);
    assert_eq!(registry.ask("GET /subjects"), json!([]));
    assert_eq!(registry.ask("GET /subjects?deleted=true"), json!(["a"]));
    assert_eq!(registry.ask("GET /schemas/ids/2/schema")["number"], 2);

    let again = registry.send("POST /subjects/a/versions", &numbered(1));
    assert_eq!([&again["id"], &again["version"]], [1, 3]);
    assert_eq!(registry.ask("DELETE /subjects/a/versions/2?permanent=true"), 2);
    assert_eq!(registry.refusal("GET /schemas/ids/2", NONE), 40403);
    assert_eq!(registry.register("a", &numbered(2)), 3);
}

#[test]
fn a_referenced_version_stays_as_long_as_its_referrer_is_served() {
    let mut registry = Registry::default();
    let order = referring(record(json!([{ "name": "total", "type": "Money" }])), "Money", "money");
    assert!(
        registry
            .reject("order", &order, 42201)
            .contains("register that schema first")
    );
    registry.register(
        "money",
        &body("AVRO", json!({ "type": "fixed", "name": "Money", "size": 8 })),
    );
    registry.register("order", &order);
    assert_eq!(registry.ask("GET /subjects/money/versions/1/referencedby"), json!([2]));
    assert_eq!(registry.refusal("DELETE /subjects/money", NONE), 42206);

    registry.ask("DELETE /subjects/order");
    registry.ask("DELETE /subjects/money");
    assert_eq!(registry.refusal("DELETE /subjects/money?permanent=true", NONE), 42206);
    registry.ask("DELETE /subjects/order?permanent=true");
    registry.ask("DELETE /subjects/money?permanent=true");
    assert_eq!(registry.store.stored_bytes(), 0);
}

#[test]
fn an_import_keeps_ids_and_versions_and_later_ids_pass_them() {
    let mut registry = Registry::default();
    let imported =
        |number, id: i32, version: i32| with(with(numbered(number), "id", json!(id)), "version", json!(version));
    registry.send("PUT /mode", &json!({ "mode": "IMPORT" }));
    assert_eq!(registry.register("a", &imported(1, 70, 5)), 70);
    assert_eq!(registry.register("b", &imported(1, 70, 1)), 70);
    assert!(
        registry
            .reject("c", &imported(2, 70, 1), 42205)
            .contains("belongs to another schema")
    );
    assert!(
        registry
            .reject("a", &imported(2, 71, 5), 42205)
            .contains("is another schema")
    );
    registry.reject("c", &numbered(2), 42205);

    registry.send("PUT /mode", &json!({ "mode": "READONLY" }));
    registry.reject("a", &numbered(2), 42205);
    assert_eq!(registry.register("a", &numbered(1)), 70);
    assert_eq!(registry.refusal("DELETE /subjects/a", NONE), 42205);

    registry.send("PUT /mode/a", &json!({ "mode": "READWRITE" }));
    let next = registry.send("POST /subjects/a/versions", &numbered(2));
    assert_eq!([&next["id"], &next["version"]], [71, 6]);
}

#[test]
fn metadata_and_rules_belong_to_the_identity_and_are_inherited() {
    let mut registry = Registry::default();
    let metadata = json!({ "properties": { "owner": "shop" } });
    let rules = json!({ "domainRules": [{ "name": "r", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true" }] });
    assert_eq!(registry.register("a", &numbered(1)), 1);
    let described = with(with(numbered(1), "metadata", metadata.clone()), "ruleSet", rules);
    assert_eq!(registry.register("a", &described), 2);
    assert_eq!(registry.register("a", &numbered(2)), 3);
    let latest = registry.ask("GET /subjects/a/metadata?key=owner&value=shop");
    assert_eq!(latest["version"], 3);
    assert_eq!(latest["metadata"], metadata);
    assert_eq!(latest["ruleSet"]["domainRules"][0]["expr"], "true");
}

#[test]
fn a_subject_inherits_its_settings_and_can_be_an_alias() {
    let mut registry = Registry::default();
    registry.send("PUT /config", &json!({ "compatibility": "full", "normalize": true }));
    registry.send("PUT /config/old", &json!({ "alias": "new" }));
    assert_eq!(
        registry.ask("GET /config/new?defaultToGlobal=true")["compatibilityLevel"],
        "FULL"
    );
    assert_eq!(registry.ask("GET /config/:.test:")["compatibilityLevel"], "BACKWARD");
    assert_eq!(registry.refusal("PUT /config", &json!({ "validateFields": true })), 422);
    registry.register("old", &numbered(1));
    assert_eq!(registry.ask("GET /subjects"), json!(["new"]));
}

#[test]
fn every_context_inherits_from_the_global_one() {
    let mut registry = Registry::default();
    let total = record(json!([{ "name": "total", "type": "int" }]));
    let without = record(json!([]));
    registry.send("PUT /config/:.__GLOBAL:", &json!({ "compatibility": "FULL" }));
    registry.send("PUT /config/:.lax:", &json!({ "compatibility": "BACKWARD" }));
    for subject in ["a", ":.test:a", ":.lax:a"] {
        registry.register(subject, &total);
    }
    registry.reject("a", &without, 40901);
    registry.reject(":.test:a", &without, 40901);
    registry.register(":.lax:a", &without);
    assert!(registry.reject(":.__GLOBAL:a", &total, 42208).contains("only settings"));
    assert_eq!(
        registry.refusal("PUT /mode/:.__GLOBAL:", &json!({ "mode": "IMPORT" })),
        42205
    );

    registry.send("PUT /mode/:.lax:", &json!({ "mode": "READWRITE" }));
    registry.send("PUT /mode/:.__GLOBAL:", &json!({ "mode": "READONLY" }));
    registry.reject("b", &total, 42205);
    registry.reject(":.test:b", &total, 42205);
    registry.register(":.lax:b", &total);
    registry.send("PUT /mode/:.__GLOBAL:", &json!({ "mode": "READONLY_OVERRIDE" }));
    registry.reject(":.lax:c", &total, 42205);
    registry.ask("DELETE /mode/:.__GLOBAL:");
    registry.register("b", &total);
}

#[test]
fn settings_stay_until_the_last_version_is_removed() {
    for deletions in [
        &["", "?permanent=true"][..],
        &["", "/versions/1?permanent=true", "/versions/2?permanent=true"],
        &[
            "/versions/1",
            "/versions/1?permanent=true",
            "/versions/2",
            "?permanent=true",
        ],
    ] {
        let mut registry = Registry::default();
        registry.send("PUT /config/a", &json!({ "compatibility": "FULL_TRANSITIVE" }));
        registry.send("PUT /mode/a", &json!({ "mode": "READWRITE" }));
        registry.register("a", &numbered(1));
        registry.register("a", &numbered(2));
        for deletion in deletions {
            assert_eq!(registry.ask("GET /config/a")["compatibilityLevel"], "FULL_TRANSITIVE");
            assert_eq!(registry.ask("GET /mode/a")["mode"], "READWRITE");
            registry.ask(&format!("DELETE /subjects/a{deletion}"));
        }
        assert_eq!(registry.refusal("GET /config/a", NONE), 40408);
        assert_eq!(registry.refusal("GET /mode/a", NONE), 40409);
        assert_eq!(registry.store.stored_bytes(), 0);
    }
}

#[test]
fn a_version_is_compared_only_with_its_compatibility_group() {
    let mut registry = Registry::default();
    let in_group = |kind: &str, properties: Value| {
        with(
            body("AVRO", json!(kind)),
            "metadata",
            json!({ "properties": properties }),
        )
    };
    registry.send("PUT /config/a", &json!({ "compatibilityGroup": "major" }));
    registry.register("a", &in_group("int", json!({})));
    registry.register("a", &in_group("string", json!({ "major": "2" })));
    registry.reject("a", &in_group("long", json!({ "major": "2" })), 40901);
    assert!(
        registry
            .reject("a", &in_group("bytes", json!({})), 40901)
            .contains("version 1")
    );
    registry.register("a", &in_group("long", json!({})));
}

#[test]
fn after_a_loss_new_ids_begin_at_the_minimum_and_a_copy_calls_no_new_id_unknown() {
    let mut registry = Registry::default();
    registry.register("gone", &numbered(1));
    registry.register("a", &numbered(2));
    registry.ask("DELETE /subjects/gone");
    registry.ask("DELETE /subjects/gone?permanent=true");
    let mut standing = Standing {
        is_copy: true,
        ..Standing::default()
    };
    registry.store.set_standing(standing);
    assert_eq!(registry.refusal("GET /schemas/ids/1", NONE), 40403);
    assert_eq!(registry.refusal("GET /schemas/ids/3", NONE), 503);
    assert_eq!(
        registry.refusal("GET /schemas/guids/00000000-0000-0000-0000-000000000000", NONE),
        503
    );

    standing.is_copy = false;
    standing.id_min = 500;
    registry.store.set_standing(standing);
    assert_eq!(registry.register("b", &numbered(2)), 2);
    assert_eq!(registry.register("a", &numbered(3)), 500);
    assert_eq!(registry.register("a", &numbered(4)), 501);
    assert_eq!(registry.register(":.new:a", &numbered(4)), 500);
}

#[test]
fn schemas_that_derive_one_guid_get_different_ones() {
    let mut registry = Registry::default();
    let twin = with(numbered(1), "metadata", json!({ "properties": { "": "" } }));
    let first = registry.send("POST /subjects/z/versions", &twin);
    let second = registry.send("POST /subjects/a/versions", &numbered(1));
    assert_ne!(first["guid"], second["guid"]);
    assert_eq!(
        registry.send("POST /subjects/b/versions", &numbered(1))["id"],
        second["id"]
    );
    for added in [first, second] {
        let found = registry.ask(&format!(
            "GET /schemas/guids/{}",
            added["guid"].as_str().expect("a GUID")
        ));
        assert_eq!(
            [&found["guid"], &found["metadata"]],
            [&added["guid"], &added["metadata"]]
        );
    }
}
