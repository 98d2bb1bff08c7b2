//! The built-in registry: schemas in its three formats, its routes, and the records of its topic.

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_schemas::{Call, Record, Store, Unrestricted};
use serde_json::{Value, json};

/// Ends a part of the input. No text has this byte.
const END: u8 = 0xff;

/// The body of a successful response.
fn call(store: &mut Store, method: &str, target: &str, body: Vec<u8>) -> Option<Value> {
    let decision = Call::parse(method, target, body).ok()?.decide(store, &Unrestricted);
    for record in &decision.records {
        store
            .apply(store.log_end(), record)
            .expect("the registry reads what it writes");
    }
    (decision.response.status == 200).then(|| serde_json::from_str(&decision.response.body).unwrap_or_default())
}

/// The first byte chooses the format, and two versions follow. A stored text must be stored as it is, and be
/// compatible with itself.
pub(crate) fn schemas(data: &[u8]) {
    let Some((format, versions)) = data.split_first() else {
        return;
    };
    let kind = ["AVRO", "JSON", "PROTOBUF", "PROTOBUF"][usize::from(format % 4)];
    let body = |text: &Value| json!({ "schemaType": kind, "schema": text }).to_string().into_bytes();
    let store = &mut Store::default();
    for version in versions.splitn(2, |byte| *byte == END) {
        let text = match format % 4 {
            3 => BASE64_STANDARD.encode(version),
            _ => String::from_utf8_lossy(version).into_owned(),
        };
        let Some(added) = call(store, "POST", "/subjects/s/versions", body(&text.into())) else {
            continue;
        };
        let stored = &added["schema"];
        let again = call(&mut Store::default(), "POST", "/subjects/s/versions", body(stored));
        assert_eq!(again.as_ref().map(|again| &again["schema"]), Some(stored));
        let latest = format!("/compatibility/subjects/s/versions/{}?verbose=true", added["version"]);
        let verdict = call(store, "POST", &latest, body(stored)).expect("a verdict");
        assert_eq!(verdict["messages"], json!([]), "{stored}");
        call(store, "POST", "/subjects/sorted/versions?normalize=true", body(stored));
        call(
            store,
            "GET",
            "/subjects/s/versions/latest?format=serialized",
            Vec::new(),
        );
        call(store, "GET", "/subjects/s/versions/latest/changes", Vec::new());
    }
}

pub(crate) fn schema_seeds() -> Vec<Vec<u8>> {
    let goldens = [
        include_str!("../../../src/registry/schemas/tests/schemas/golden/avro.txt"),
        include_str!("../../../src/registry/schemas/tests/schemas/golden/json.txt"),
        include_str!("../../../src/registry/schemas/tests/schemas/golden/protobuf.txt"),
    ];
    let mut seeds = Vec::new();
    for (format, cases) in (0..).zip(goldens) {
        for (input, stored) in cases.split("\n====\n").filter_map(|case| case.split_once("\n----\n")) {
            seeds.push([&[format][..], stored.as_bytes(), &[END], input.as_bytes()].concat());
            if format == 2 {
                seeds.push([&[3][..], &descriptor_of(input)].concat());
            }
        }
    }
    seeds
}

fn descriptor_of(text: &str) -> Vec<u8> {
    let store = &mut Store::default();
    let body = json!({ "schemaType": "PROTOBUF", "schema": text });
    call(store, "POST", "/subjects/s/versions", body.to_string().into()).expect("a valid schema");
    let shown = call(store, "GET", "/schemas/ids/1?format=serialized", Vec::new()).expect("it is registered");
    BASE64_STANDARD
        .decode(shown["schema"].as_str().expect("a text"))
        .expect("Base64")
}

/// Each line is a record's key and value, or a request's method, target and body, with tabs between them.
pub(crate) fn history(data: &[u8]) {
    let store = &mut Store::default();
    for line in data.split(|byte| *byte == b'\n') {
        let mut fields = line.split(|byte| *byte == b'\t');
        let [first, second, third] = [(); 3].map(|()| fields.next().unwrap_or_default());
        if first.starts_with(b"{") {
            let value = (second != b"-").then(|| second.to_vec());
            _ = store.apply(store.log_end(), &Record::new(first.to_vec(), value, None));
        } else {
            call(
                store,
                &String::from_utf8_lossy(first),
                &String::from_utf8_lossy(second),
                third.to_vec(),
            );
        }
    }
}

pub(crate) fn history_seeds() -> Vec<Vec<u8>> {
    let records = include_str!("../../../src/registry/schemas/tests/schemas/golden/records_21.txt");
    let requests = [
        "GET\t/schemas?deleted=true&offset=1&limit=2",
        "GET\t/subjects/order/versions/1/changes?since=1",
        "GET\t/contexts/.test/schemas/ids/1?subject=click",
        "PUT\t/config/a\t{\"alias\":\"money\",\"defaultMetadata\":{\"tags\":{\"a\":[\"b\"]}}}",
        "PUT\t/mode/b?force=true\t{\"mode\":\"IMPORT\"}",
        "POST\t/subjects/b/versions\t{\"schema\":\"\\\"int\\\"\",\"id\":2147483647,\"version\":2147483647}",
        "POST\t/subjects/a/versions\t{\"metadata\":{}}",
        "DELETE\t/subjects/b/versions/latest",
        "DELETE\t/subjects/b?permanent=true",
    ];
    vec![[records, &requests.join("\n")].concat().into()]
}
