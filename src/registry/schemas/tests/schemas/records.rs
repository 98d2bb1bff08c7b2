//! The records of `_schemas`: those that this registry writes, and those of others.

use millrace_schemas::Record;
use serde_json::{Value, json};

use crate::registry::{Registry, body, numbered, proto, referring, with};

/// A line has a key, a value and the highest id, with tabs between them. A dash stands for none.
const LEVEL_21: &str = include_str!("golden/records_21.txt");
const LEVEL_25: &str = include_str!("golden/records_25.txt");

fn line_of(record: &Record) -> String {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("JSON");
    let value = record.value.as_deref().map_or("-".into(), text);
    let highest_id = record.highest_id.map_or("-".into(), |id| id.to_string());
    format!("{}\t{value}\t{highest_id}\n", text(&record.key))
}

/// Returns the number of skipped records too.
fn load(lines: &str) -> (Registry, usize) {
    let mut registry = Registry::default();
    let mut skipped = 0;
    for (offset, line) in (0..).zip(lines.lines()) {
        let fields: Vec<&str> = line.split('\t').collect();
        let value = (fields[1] != "-").then(|| fields[1].into());
        let record = Record::new(fields[0].into(), value, fields.get(2).and_then(|id| id.parse().ok()));
        skipped += usize::from(registry.store.apply(offset, &record).is_err());
    }
    (registry, skipped)
}

#[test]
fn the_records_of_level_21_are_written_and_read_as_they_were() {
    let mut registry = Registry::default();
    registry.send("PUT /config", &json!({ "compatibility": "FULL" }));
    registry.register("money", &proto("message Money {}"));
    let order = referring(
        proto("import \"m.proto\"; message Order { Money m = 1; }"),
        "m.proto",
        "money",
    );
    registry.register(
        "order",
        &with(order, "metadata", json!({ "properties": { "owner": "shop" } })),
    );
    registry.register(":.test:click", &body("JSON", "{}"));
    registry.send("PUT /mode/order", &json!({ "mode": "READONLY" }));
    registry.register("gone", &numbered(1));
    registry.send("PUT /config/gone", &json!({ "normalize": true }));
    registry.ask("DELETE /subjects/:.test:click/versions/1");
    registry.ask("DELETE /subjects/gone");
    registry.ask("DELETE /config/gone");
    registry.ask("DELETE /subjects/gone?permanent=true");
    assert_eq!(registry.log.iter().map(line_of).collect::<String>(), LEVEL_21);

    let (mut loaded, skipped) = load(LEVEL_21);
    assert_eq!(skipped, 0);
    for request in [
        "GET /schemas?deleted=true",
        "GET /config",
        "GET /mode/order",
        "GET /contexts",
    ] {
        assert_eq!(loaded.ask(request), registry.ask(request));
    }
    assert_eq!(loaded.register("new", &numbered(2)), 4);
}

#[test]
fn the_records_of_level_25_keep_empty_metadata_and_state_a_guid_for_both_registries() {
    let mut registry = Registry::default();
    let described = |properties: Value| with(numbered(1), "metadata", json!({ "properties": properties }));
    registry.register("empty", &described(json!({})));
    registry.register("twin", &described(json!({ "": "" })));
    let rules = json!({ "domainRules": [{ "name": "r", "type": "CEL" }] });
    registry.register("ruled", &with(numbered(1), "ruleSet", rules));
    assert_eq!(registry.log.iter().map(line_of).collect::<String>(), LEVEL_25);

    let (mut loaded, skipped) = load(LEVEL_25);
    assert_eq!(skipped, 0);
    assert_eq!(loaded.ask("GET /schemas"), registry.ask("GET /schemas"));
}

#[test]
fn a_record_of_redpanda_counts_only_at_its_offset_and_each_spelling_gets_a_tombstone() {
    let key = |seq| format!(r#"{{"keytype":"SCHEMA","subject":"s","version":1,"magic":1,"seq":{seq},"node":0}}"#);
    let value = |id, schema| json!({ "subject": "s", "version": 1, "id": id, "schema": schema, "deleted": false });
    let (mut registry, _) = load(&format!(
        "{}\t{}\n{}\t{}",
        key(0),
        value(1, "\"int\""),
        key(0),
        value(1, "\"long\"")
    ));
    assert_eq!(registry.ask("GET /schemas/ids/1/schema"), "int");
    registry.ask("DELETE /subjects/s");
    registry.ask("DELETE /subjects/s?permanent=true");
    assert!(registry.log.contains(&Record::new(key(0).into(), None, Some(1))));
}

#[test]
fn what_only_another_registry_reads_keeps_its_id_and_version() {
    let lines = [
        (r#"{"keytype":"NOOP","magic":0}"#, "-"),
        (r#"{"keytype":"EXPORTER","name":"e"}"#, "{}"),
        ("not JSON", "{}"),
        (
            r#"{"keytype":"SCHEMA","subject":"s","version":4,"magic":1}"#,
            r#"{"id":9,"schemaType":"XML","schema":"<a/>"}"#,
        ),
    ];
    let (mut registry, skipped) = load(&lines.map(|(key, value)| format!("{key}\t{value}")).join("\n"));
    assert_eq!(skipped, 3);
    let added = registry.send("POST /subjects/s/versions", &numbered(1));
    assert_eq!([&added["id"], &added["version"]], [10, 5]);
}

#[test]
fn a_text_of_another_registry_is_served_as_it_is_and_found_by_its_meaning() {
    let text = r#"{"name": "Bad-Name", "type": "record", "fields": [{"name": "n", "type": "int", "default": null}]}"#;
    let value = json!({ "subject": "s", "version": 1, "id": 7, "schema": text });
    let (mut registry, _) = load(&format!(
        r#"{{"subject":"s","magic":1,"version":1,"keytype":"SCHEMA"}}{}{value}"#,
        '\t'
    ));
    assert_eq!(registry.ask("GET /schemas/ids/7")["schema"], text);
    assert_eq!(registry.register("s", &body("AVRO", text.replace(' ', ""))), 7);
    assert_eq!(
        registry.refusal("POST /subjects/other/versions", &body("AVRO", text)),
        Value::from(42201)
    );
    assert!(registry.log.is_empty());
}
