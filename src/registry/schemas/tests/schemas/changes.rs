//! The forms of schemas for people.

use serde_json::{Value, json};

use crate::registry::{Registry, body, record, with};

fn lines(changes: &Value) -> Vec<String> {
    let line = |line: &Value| {
        format!(
            "{}{}",
            line["sign"].as_str().expect("a sign"),
            line["text"].as_str().expect("a text")
        )
    };
    changes["lines"].as_array().expect("lines").iter().map(line).collect()
}

#[test]
fn a_comparison_shows_the_fields_that_differ_and_who_cannot_read_whom() {
    let mut registry = Registry::default();
    let id = json!({ "name": "id", "type": "long" });
    registry.register("s", &record(json!([{ "name": "gone", "type": "int" }, id])));
    let second = record(json!([id, { "name": "note", "type": "string", "default": "" }]));
    registry.register(
        "s",
        &with(second, "metadata", json!({ "properties": { "owner": "shop" } })),
    );
    let changes = registry.ask("GET /subjects/s/versions/latest/changes");
    let expected = [
        " {",
        r#"   "type": "record","#,
        r#"   "name": "Order","#,
        r#"   "fields": ["#,
        r#"-    {"name": "gone", "type": "int"},"#,
        r#"     {"name": "id", "type": "long"},"#,
        r#"+    {"name": "note", "type": "string", "default": ""}"#,
        "   ]",
    ];
    let shown = lines(&changes);
    assert_eq!(shown[..expected.len()], expected);
    assert!(
        shown
            .iter()
            .any(|line| line.starts_with('+') && line.contains(r#""owner": "shop""#))
    );
    assert_eq!(changes["since"], 1);
    assert_eq!(changes["backward"], json!([]));
    assert!(changes["forward"][0].as_str().expect("a reason").contains("gone"));

    let first = registry.ask("GET /subjects/s/versions/1/changes");
    assert!(first["since"].is_null() && lines(&first).iter().all(|line| line.starts_with(' ')));
    assert_eq!(
        registry.refusal("GET /subjects/s/versions/2/changes?since=3", &Value::Null),
        40402
    );
}

#[test]
fn an_indented_schema_registers_as_the_same_one() {
    let mut registry = Registry::default();
    let long = "long \"words\" ".repeat(20);
    let schema = json!({ "properties": { "a": { "enum": [1, 2.5, long] }, "b": {} }, "required": [], "title": long });
    registry.register("s", &body("JSON", schema));
    let indented = registry.ask("GET /schemas/ids/1?format=indented")["schema"].take();
    let indented = indented.as_str().expect("a text");
    assert!(indented.lines().count() > 10, "{indented}");
    assert_eq!(registry.register("other", &body("JSON", indented)), 1);
}

#[test]
fn long_schemas_that_differ_everywhere_are_shown_whole() {
    let mut registry = Registry::default();
    for prefix in ["a", "b"] {
        let field = |number| json!({ "name": format!("{prefix}{number}"), "type": "int", "default": 0 });
        registry.register("s", &record((0..2_000).map(field).collect()));
    }
    let shown = lines(&registry.ask("GET /subjects/s/versions/2/changes"));
    let count = |sign| shown.iter().filter(|line| line.starts_with(sign)).count();
    assert_eq!([count('-'), count('+')], [2_000, 2_000]);
}
