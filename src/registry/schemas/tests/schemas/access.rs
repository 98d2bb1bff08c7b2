//! Subjects have the rights of their topics.

use millrace_schemas::{Access, Operation, limits::CONTEXTS_OF_ANYONE_MAX};
use serde_json::{Value, json};

use crate::registry::{Registry, body, numbered, record, referring, with};

/// One operation on one topic, and the right to describe that topic.
struct Only(Operation, &'static str);

impl Access for Only {
    fn allows_on_topic(&self, operation: Operation, topic: &str) -> bool {
        topic == self.1 && [self.0, Operation::Describe].contains(&operation)
    }

    fn allows_on_cluster(&self, _: Operation) -> bool {
        false
    }
}

fn order() -> Value {
    referring(record(json!([{ "name": "total", "type": "Money" }])), "Money", "money")
}

/// The ids 1 to 3 are `money`, `orders-value`, which refers to it, and `secret-value`.
fn filled() -> Registry {
    let mut registry = Registry::default();
    registry.register(
        "money",
        &body("AVRO", json!({ "type": "fixed", "name": "Money", "size": 8 })),
    );
    registry.register("orders-value", &order());
    registry.register("secret-value", &numbered(1));
    registry
}

fn is_denied(access: &Only, request: &str, body: &Value) -> bool {
    let mut registry = filled();
    let refusal = registry.call_as(access, request, body).err();
    let is_denied = refusal.is_some_and(|refusal| refusal["error_code"] == 40301);
    assert!(!is_denied || registry.log.len() == 3, "{request}");
    is_denied
}

#[test]
fn each_route_needs_its_operation_on_the_subjects_topic() {
    use Operation::{AlterConfigs, Delete, Describe, Write};
    let level = json!({ "compatibility": "NONE", "mode": null });
    for (needed, request, body) in [
        (Describe, "GET /subjects/orders-value/versions", &Value::Null),
        (Describe, "GET /subjects/orders-value/versions/1/schema", &Value::Null),
        (Describe, "GET /subjects/orders-value/versions/1/changes", &Value::Null),
        (
            Describe,
            "GET /subjects/orders-value/versions/1/referencedby",
            &Value::Null,
        ),
        (Describe, "GET /subjects/orders-value/metadata", &Value::Null),
        (Describe, "GET /schemas/ids/2", &Value::Null),
        (Describe, "GET /schemas/ids/2/versions", &Value::Null),
        (Describe, "GET /config/orders-value", &Value::Null),
        (Describe, "POST /subjects/orders-value", &order()),
        (Describe, "POST /compatibility/subjects/orders-value/versions", &order()),
        (Write, "POST /subjects/orders-key/versions", &numbered(2)),
        (Delete, "DELETE /subjects/orders-value", &Value::Null),
        (Delete, "DELETE /subjects/orders-value/versions/1", &Value::Null),
        (AlterConfigs, "PUT /config/orders-value", &level),
        (AlterConfigs, "PUT /mode/orders-value", &json!({ "mode": "READONLY" })),
    ] {
        for given in [Describe, Write, Delete, AlterConfigs] {
            let is_enough = given == needed || needed == Describe;
            assert_eq!(
                is_denied(&Only(given, "orders"), request, body),
                !is_enough,
                "{request} with {given:?}"
            );
            assert!(is_denied(&Only(given, "other"), request, body), "{request}");
        }
    }
    assert!(is_denied(&Only(AlterConfigs, "orders"), "PUT /config", &level));
}

#[test]
fn a_reader_gets_the_references_of_its_schemas_and_nothing_else() {
    let reader = Only(Operation::Describe, "orders");
    let mut registry = filled();
    let guid = registry.ask("GET /schemas/ids/3")["guid"].take();
    let mut get = |target: &str| registry.call_as(&reader, &format!("GET {target}"), &Value::Null);
    assert_eq!(get("/subjects/money/versions/1").expect("a reference")["id"], 1);
    assert_eq!(get("/subjects"), Ok(json!(["orders-value"])));
    assert_eq!(get("/schemas").expect("a list").as_array().map(Vec::len), Some(1));
    let by_guid = format!("/schemas/guids/{}", guid.as_str().expect("a GUID"));
    for target in ["/schemas/ids/3", "/schemas/ids/3?subject=orders-value", &by_guid] {
        let refusal = get(target).expect_err(target).to_string();
        assert!(refusal.contains("40301") && !refusal.contains("secret"), "{refusal}");
    }
}

#[test]
fn no_reference_alias_or_import_reaches_beyond_the_rights() {
    let stolen = referring(numbered(2), "x", "secret-value");
    assert!(is_denied(
        &Only(Operation::Write, "mine"),
        "POST /subjects/mine/versions",
        &stolen
    ));
    let alias = json!({ "alias": "secret-value" });
    assert!(is_denied(
        &Only(Operation::AlterConfigs, "mine"),
        "PUT /config/mine",
        &alias
    ));

    let mut registry = filled();
    registry.send("PUT /mode/mine", &json!({ "mode": "IMPORT" }));
    let highest = with(numbered(2), "id", json!(i32::MAX));
    let refused = registry.call_as(
        &Only(Operation::Write, "mine"),
        "POST /subjects/mine/versions",
        &highest,
    );
    assert_eq!(refused.expect_err("it would use all ids up")["error_code"], 40301);
}

#[test]
fn a_writer_neither_uses_the_contexts_up_nor_sees_those_of_others() {
    let mut registry = filled();
    let writer = Only(Operation::Write, "mine");
    let mut is_added = |number| {
        let request = format!("POST /subjects/:.c{number}:mine/versions");
        registry.call_as(&writer, &request, &numbered(1)).is_ok()
    };
    assert!((1..CONTEXTS_OF_ANYONE_MAX).all(&mut is_added) && !is_added(0));
    registry.register(":.c0:other", &numbered(1));
    let seen = registry.call_as(&Only(Operation::Describe, "other"), "GET /contexts", &Value::Null);
    assert_eq!(seen, Ok(json!([".", ".c0"])));
}
