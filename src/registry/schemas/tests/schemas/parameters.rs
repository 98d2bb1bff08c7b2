//! The parameters of requests, and the members of their bodies.

use millrace_schemas::{Call, Unrestricted};
use serde_json::{Value, json};

use crate::registry::{Registry, body, numbered, record, referring, with};

const NONE: &Value = &Value::Null;

fn subjects_in(list: &Value) -> Vec<&str> {
    let versions = list.as_array().expect("a list");
    versions
        .iter()
        .filter_map(|version| version["subject"].as_str())
        .collect()
}

#[test]
fn lists_follow_their_parameters() {
    let mut registry = Registry::default();
    let rules = json!({ "encodingRules": [{ "name": "r", "type": "ENCRYPT" }] });
    registry.register("secret", &with(numbered(1), "ruleSet", rules));
    for subject in ["a", ":.test:a", ":.team:a", ":.prod:a"] {
        registry.register(subject, &numbered(1));
    }
    registry.register("a", &numbered(2));
    registry.ask("DELETE /subjects/a/versions/1");
    assert_eq!(
        registry.ask("GET /subjects/a/versions?deletedAsNegative=true"),
        json!([-1, 2])
    );
    assert_eq!(registry.ask("GET /subjects/a/versions?deletedOnly=true"), json!([1]));
    assert_eq!(
        registry.ask("GET /contexts?contextPrefix=.te"),
        json!([".team", ".test"])
    );
    assert_eq!(subjects_in(&registry.ask("GET /schemas?ruleType=ENCRYPT")), ["secret"]);
    assert_eq!(registry.ask("GET /schemas?ruleType=CEL"), json!([]));
    assert_eq!(registry.ask("GET /schemas?resourceType=topic"), json!([]));
    assert_eq!(
        registry.ask("GET /schemas?lifecycle=WEAK&lifecycle=NONE"),
        registry.ask("GET /schemas")
    );

    registry.send("PUT /config/old", &json!({ "alias": "secret" }));
    assert_eq!(registry.ask("GET /schemas?subjectPrefix=old"), json!([]));
    let aliased = registry.ask("GET /schemas?subjectPrefix=old&aliases=true");
    assert_eq!(subjects_in(&aliased), ["secret"]);
    assert_eq!(aliased[0]["aliases"], json!(["old"]));
}

#[test]
fn one_schema_is_shown_as_the_parameters_ask() {
    let mut registry = Registry::default();
    let money = json!({ "type": "fixed", "name": "Money", "size": 8 });
    registry.register(":.test:money", &body("AVRO", &money));
    let order = referring(record(json!([{ "name": "total", "type": "Money" }])), "Money", "money");
    let added = registry.send("POST /subjects/:.test:order/versions?format=resolved", &order);
    let resolved: Value = serde_json::from_str(added["schema"].as_str().expect("a text")).expect("JSON");
    assert_eq!(resolved["fields"][0]["type"], money);
    assert_eq!(
        registry.ask("GET /contexts/.test/schemas/ids/2/schema?format=resolved"),
        resolved
    );

    assert_eq!(registry.ask("GET /contexts/.test/schemas/ids/1")["maxId"], Value::Null);
    assert_eq!(
        registry.ask("GET /contexts/.test/schemas/ids/1?fetchMaxId=true")["maxId"],
        2
    );
    for (query, subject) in [("", "money"), ("?referenceFormat=qualified", ":.test:money")] {
        let shown = registry.ask(&format!("GET /subjects/:.test:order/versions/1{query}"));
        assert_eq!(shown["references"][0]["subject"], subject);
    }
}

#[test]
fn a_recursive_deletion_removes_the_modes_of_one_context() {
    let mut registry = Registry::default();
    for subject in [":.test:", ":.test:a", ":.test:b", "a"] {
        registry.send(&format!("PUT /mode/{subject}"), &json!({ "mode": "READONLY" }));
    }
    registry.ask("DELETE /mode/:.test:");
    assert_eq!(registry.ask("GET /mode/:.test:a")["mode"], "READONLY");
    registry.ask("DELETE /mode/:.test:?recursive=true");
    assert_eq!(registry.refusal("GET /mode/:.test:a", NONE), 40409);
    assert_eq!(registry.refusal("GET /mode/:.test:b", NONE), 40409);
    assert_eq!(registry.ask("GET /mode/a")["mode"], "READONLY");
}

#[test]
fn what_is_not_supported_is_refused() {
    let mut registry = Registry::default();
    registry.register("a", &numbered(1));
    assert_eq!(registry.refusal("GET /schemas/ids/1?findTags=PII", NONE), 422);
    assert_eq!(
        registry.refusal("GET /schemas/ids/1?format=ignore_extensions", NONE),
        422
    );
    let tagged = with(numbered(2), "schemaTagsToAdd", json!([{ "tags": ["PII"] }]));
    assert!(registry.reject("a", &tagged, 422).contains("schemaTagsToAdd"));
    registry.register("a", &with(numbered(2), "schemaTagsToAdd", json!([])));
}

#[test]
fn numbers_and_strings_stand_for_each_other() {
    let mut registry = Registry::default();
    // As text, because a `Value` does not keep the digits of a number.
    let mut send = |method: &str, target: &str, text: &str| {
        let call = Call::parse(method, target, text.into()).expect("a route");
        let decision = call.decide(&registry.store, &Unrestricted);
        for record in decision.records {
            registry.append(record).expect("its own record");
        }
        serde_json::from_str::<Value>(&decision.response.body).expect("JSON")
    };
    send(
        "PUT",
        "/config",
        r#"{"defaultMetadata": {"properties": {"app": 1.10}}}"#,
    );
    let described = r#"{"schema": "\"int\"", "metadata": {"properties": {"major": 2, "rate": 2.50, "on": true}}}"#;
    let added = send("POST", "/subjects/a/versions", described);
    let properties = json!({ "app": "1.10", "major": "2", "rate": "2.50", "on": "true" });
    assert_eq!(added["metadata"]["properties"], properties);

    let quoted =
        r#"{"schema": "\"int\"", "version": "1", "references": [{"name": "a", "subject": "a", "version": "1"}]}"#;
    assert_eq!(
        send("POST", "/subjects/b/versions", quoted)["references"][0]["version"],
        1
    );
    for wrong in [quoted.replace("\"1\"}", "\"one\"}"), described.replace("true", "[]")] {
        assert_eq!(send("POST", "/subjects/c/versions", &wrong)["error_code"], 400);
    }
}
