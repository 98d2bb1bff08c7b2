//! Which spellings of an Avro schema are one schema, and that each accepted one can be decoded.

use millrace_values::limits::SCHEMA_BYTES_MAX;
use serde_json::{Value, json};

use crate::registry::{Registry, body, decoded, record, referring, with};

fn named(name: &str, fields: Value) -> Value {
    json!({ "type": "record", "name": name, "fields": fields })
}

fn field(name: &str, of: impl Into<Value>) -> Value {
    json!({ "name": name, "type": of.into() })
}

/// The text of a record with one field, which has these members beside its name.
fn with_field(members: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{{"name":"f",{members}}}]}}"#)
}

/// Whether `sent` finds the text that another registry has stored.
fn finds(query: &str, sent: &str, stored: &str) -> bool {
    let mut registry = Registry::default();
    let record = json!({ "subject": "s", "id": 7, "schema": stored });
    registry.inherit(&record).expect("readable");
    match registry.call(&format!("POST /subjects/s{query}"), &body("AVRO", sent)) {
        Ok(found) => found["id"] == 7,
        Err(refusal) if refusal["error_code"] == 40403 => false,
        Err(refusal) => panic!("{refusal}"),
    }
}

#[test]
fn a_schema_with_its_types_written_out_finds_the_version_that_has_references() {
    let city = named("geo.City", json!([field("name", "string")]));
    let customer = |home: Value| named("shop.Customer", json!([field("home", home)]));
    let order = |buyer: Value| {
        let fields = json!([field("buyer", buyer), field("to", "geo.City")]);
        body("AVRO", named("shop.Order", fields))
    };
    let mut registry = Registry::default();
    registry.register("city", &body("AVRO", &city));
    registry.register(
        "customer",
        &referring(body("AVRO", customer(json!("geo.City"))), "geo.City", "city"),
    );
    let referring_order = referring(order(json!("Customer")), "shop.Customer", "customer");
    let id = registry.register("orders", &referring_order);

    let inlined = order(customer(city.clone()));
    assert_eq!(registry.send("POST /subjects/orders", &inlined)["id"], id);
    assert_eq!(registry.register("orders", &inlined), id);
    let documented = order(customer(with(city, "doc", json!("a town"))));
    assert_eq!(registry.refusal("POST /subjects/orders", &documented), 40403);

    // The other way round, the client asks for its references.
    let plain = registry.send("POST /subjects/plain/versions", &inlined);
    assert_eq!(registry.refusal("POST /subjects/plain", &referring_order), 40403);
    let resolved = registry.ask("GET /subjects/orders/versions/1?format=resolved");
    assert_eq!(resolved["schema"], plain["schema"]);
    assert_eq!(
        resolved["guid"],
        registry.ask("GET /subjects/orders/versions/1")["guid"]
    );
}

#[test]
fn only_the_order_of_properties_and_aliases_does_not_count() {
    let stored = with_field(r#""type":"double","default":0,"aliases":["x","y"],"a":{"m":1,"n":2},"b":2"#);
    let reordered = with_field(r#""b":2,"a":{"n":2,"m":1},"aliases":["y","x"],"default":0,"type":"double""#);
    assert!(finds("", &reordered, &stored));
    for (part, other) in [
        (r#""b":2"#, r#""b":3"#),
        (r#""b":2"#, r#""b":2,"doc":"d""#),
        (r#""y""#, r#""z""#),
        (r#""default":0"#, r#""default":0.0"#),
        (r#""name":"R""#, r#""name":"n.R""#),
    ] {
        assert!(!finds("", &stored.replace(part, other), &stored), "{other}");
    }
}

#[test]
fn a_normalized_schema_is_stored_and_found_as_in_confluents_registry() {
    for (sent, stored) in [
        (r#""type":"double","default":0"#, r#""type":"double","default":0.0"#),
        (
            r#""type":["float","null"],"default":0.123456789"#,
            r#""type":["float","null"],"default":0.12345679"#,
        ),
        (
            r#""type":{"type":"map","values":{"type":"array","items":"double"}},"default":{"b":[1],"a":[]}"#,
            r#""type":{"type":"map","values":{"type":"array","items":"double"}},"default":{"a":[],"b":[1.0]}"#,
        ),
        (
            r#""type":{"type":"enum","name":"m.E","doc":"","symbols":["A"],"aliases":["z.B","Z","a.Y"]}"#,
            r#""type":{"type":"enum","name":"E","namespace":"m","symbols":["A"],"aliases":["a.Y","Z","z.B"]}"#,
        ),
        (
            r#""type":{"type":"bytes","scale":2,"connect":1,"precision":9,"logicalType":"decimal"}"#,
            r#""type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2,"connect":1}"#,
        ),
        (
            r#""type":{"type":"int","logicalType":"unknown","connect":1}"#,
            r#""type":{"type":"int","connect":1,"logicalType":"unknown"}"#,
        ),
    ] {
        let sent = with_field(sent);
        let stored = with_field(stored);
        let added = Registry::default().send("POST /subjects/s/versions?normalize=true", &body("AVRO", &sent));
        assert_eq!(added["schema"], stored);
        assert!(finds("?normalize=true", &sent, &stored), "{sent}");
        assert!(finds("?normalize=true", &stored, &sent), "{sent}");
    }
}

#[test]
fn a_default_that_confluent_drops_finds_a_version_without_it_and_is_never_dropped_here() {
    const NORMALIZE: &str = "?normalize=true";
    let text = |of: &str, default: &str| with_field(&format!(r#""type":{of},"default":{default}"#));
    let bare = |of: &str| with_field(&format!(r#""type":{of}"#));
    let optional = r#"["null","string"]"#;
    for (of, default) in [(r#""int""#, r#""x""#), (r#""int""#, "1.5"), (optional, r#""x""#)] {
        assert!(finds(NORMALIZE, &text(of, default), &bare(of)), "{default}");
        assert!(!finds("", &text(of, default), &bare(of)));
        assert!(!finds(NORMALIZE, &bare(of), &text(of, default)));
        assert!(!finds(NORMALIZE, &text(of, r#""other""#), &text(of, default)));
    }
    assert!(!finds(NORMALIZE, &text(r#""int""#, "1"), &bare(r#""int""#)));

    let mut registry = Registry::default();
    let request = format!("POST /subjects/s/versions{NORMALIZE}");
    assert_eq!(
        registry.refusal(&request, &body("AVRO", text(r#""int""#, r#""x""#))),
        42201
    );
    let valid = text(optional, r#""x""#);
    assert_eq!(registry.send(&request, &body("AVRO", &valid))["schema"], valid);
}

#[test]
fn normalizing_sorts_the_references() {
    let mut registry = Registry::default();
    let reference = |name: &str| json!({ "name": name, "subject": name, "version": 1 });
    for name in ["A", "B"] {
        registry.register(name, &body("AVRO", named(name, json!([]))));
    }
    let both = record(json!([field("a", "A"), field("b", "B")]));
    let unsorted = with(both, "references", json!([reference("B"), reference("A")]));
    let id = registry.register("as-sent", &unsorted);
    assert_eq!(
        registry.send("POST /subjects/as-sent?normalize=true", &unsorted)["id"],
        id
    );
    let added = registry.send("POST /subjects/sorted/versions?normalize=true", &unsorted);
    assert_eq!(added["references"], json!([reference("A"), reference("B")]));
}

#[test]
fn a_type_may_be_used_before_its_definition() {
    let unit = json!({ "type": "enum", "name": "Unit", "doc": "of weight", "symbols": ["KG", "LB"] });
    let parcel = |net: Value, gross: Value| named("post.Parcel", json!([field("net", net), field("gross", gross)]));
    let used_first = body("AVRO", parcel(json!("Unit"), unit.clone()));
    let mut registry = Registry::default();
    let id = registry.register("used-first", &used_first);
    assert_eq!(
        registry.register("defined-first", &body("AVRO", parcel(unit, json!("Unit")))),
        id
    );
    assert_eq!(decoded(&mut registry, &id, &[0, 2]), r#"{"net":"KG","gross":"LB"}"#);

    let inherited = with(with(used_first, "subject", json!("inherited")), "id", json!(9));
    registry.inherit(&inherited).expect("readable");
    assert_eq!(
        decoded(&mut registry, &json!(9), &[2, 0]),
        r#"{"net":"LB","gross":"KG"}"#
    );

    let elsewhere = json!({ "type": "fixed", "name": "other.Unit", "size": 1 });
    let message = registry.reject("s", &body("AVRO", parcel(json!("Unit"), elsewhere)), 42201);
    assert!(message.contains("`post.Unit` is not defined"), "{message}");
}

#[test]
fn a_type_without_a_namespace_is_not_taken_for_its_namesake() {
    let fixed = |name: &str, size: usize| json!({ "type": "fixed", "name": name, "size": size });
    let fields = json!([
        field("a", "X"),
        field("b", fixed(".X", 1)),
        field("c", "X"),
        field("d", fixed("X", 0))
    ]);
    let mut registry = Registry::default();
    let id = registry.register("s", &body("AVRO", named("n.R", fields)));
    let value: Value = serde_json::from_str(&decoded(&mut registry, &id, b"zz")).expect("JSON");
    assert_eq!([&value["a"], &value["b"]], [&value["d"], &value["c"]]);

    let with_second = |second: &str| {
        let fields = [
            field("a", fixed(".X", 1)),
            field("b", second),
            field("c", fixed("X", 0)),
        ];
        named("n.R", json!(fields)).to_string()
    };
    assert!(!finds("", &with_second("X"), &with_second("n.X")));
}

#[test]
fn names_before_their_definitions_have_limits() {
    let mut registry = Registry::default();
    let link = |number: usize| {
        let next = if number < 5_000 {
            format!("R{}", number + 1)
        } else {
            "int".to_owned()
        };
        field(
            &format!("f{number}"),
            named(&format!("R{number}"), json!([field("next", next)])),
        )
    };
    let message = registry.reject("s", &record((0..=5_000).map(link).collect()), 42201);
    assert!(message.contains("define the inner types before"), "{message}");
    let unknown: Value = (0..2_000).map(|number| format!("T{number}")).collect();
    let message = registry.reject("s", &body("AVRO", unknown), 42201);
    assert!(message.contains("`T0` and 1000 more"), "{message}");
}

#[test]
fn the_largest_schemas_that_are_accepted_can_be_decoded() {
    let mut registry = Registry::default();
    let wide = |name: &str, count: usize| {
        let fields = (0..count).map(|number| field(&format!("f{number:x}"), "int"));
        named(name, fields.collect())
    };
    let widest = wide("Wide", SCHEMA_BYTES_MAX / 30);
    let id = registry.register("wide", &body("AVRO", widest));
    let json = decoded(&mut registry, &id, &vec![2; SCHEMA_BYTES_MAX / 30]);
    assert_eq!(json.matches(":1").count(), SCHEMA_BYTES_MAX / 30);

    let subject = "s".repeat(1_000);
    registry.register(&subject, &body("AVRO", wide("Half", 17_000)));
    let whole = record(json!([field("a", "Half"), field("b", wide("Rest", 17_000))]));
    let id = registry.register("whole", &referring(whole.clone(), "Half", &subject));
    assert_eq!(
        decoded(&mut registry, &id, &vec![2; 34_000]).matches(":1").count(),
        34_000
    );

    let long_name = referring(whole, &"n".repeat(3_000), &subject);
    assert!(registry.reject("s", &long_name, 42201).contains("name of a reference"));
    let crowded = body("AVRO", json!({ "type": "int", "zeros": vec![0; 400_000] }));
    assert!(registry.reject("s", &crowded, 42201).contains("too many definitions"));
}

#[test]
fn avro_that_is_sent_as_json_schema_is_named() {
    let unit = json!({ "type": "enum", "name": "Unit", "symbols": ["KG"] });
    let list = json!({ "type": "array", "items": "long" });
    let in_capitals = json!({ "type": "Record", "name": "R", "fields": [] });
    for schema in [
        json!(["null", unit]),
        unit,
        list,
        in_capitals,
        json!({ "type": "long" }),
    ] {
        let message = Registry::default().reject("s", &body("JSON", schema), 42201);
        assert!(message.contains("choose the format AVRO"), "{message}");
    }
    let misspelt = json!({ "type": "array", "items": { "type": "strng" } });
    assert!(
        Registry::default()
            .reject("s", &body("JSON", misspelt), 42201)
            .contains("strng")
    );
}

#[test]
fn a_reference_to_a_subject_that_is_a_relative_path_is_decoded() {
    let mut registry = Registry::default();
    let city = |of: &str| body("AVRO", named("City", json!([field("name", of)])));
    // The list of subjects with this prefix also has another subject, and another version.
    registry.register("..%2Fcity", &city("int"));
    registry.register("..%2Fcity", &city("long"));
    registry.register("..%2Fcity.old", &city("boolean"));
    let mut order = referring(
        body("AVRO", named("Order", json!([field("to", "City")]))),
        "City",
        "../city",
    );
    order["references"][0]["version"] = json!(2);
    let id = registry.register("orders", &order);
    let above_an_int = [0x80, 0x80, 0x80, 0x80, 0x20];
    assert_eq!(
        decoded(&mut registry, &id, &above_an_int),
        r#"{"to":{"name":4294967296}}"#
    );
}

#[test]
fn references_lead_to_their_own_context_however_the_schema_is_asked_for() {
    let mut registry = Registry::default();
    let money = |currency: &str| body("AVRO", named("Money", json!([field(currency, "int")])));
    registry.register("money", &money("usd"));
    registry.register(":.eu:money", &money("eur"));
    for subject in ["shared", ":.eu:shared", ":.eu:only"] {
        registry.register(subject, &money("any"));
    }
    let mut add = |subject: &str, name: &str, referred: &str| {
        let schema = body("AVRO", named(name, json!([field("sum", "Money")])));
        registry.send(
            &format!("POST /subjects/{subject}/versions"),
            &referring(schema, "Money", referred),
        )
    };
    let abroad = add(":.eu:abroad", "Abroad", ":.:money");
    let home = add("home", "Home", "money");
    let local = add(":.eu:local", "Local", "money");
    add(":.eu:of-shared", "OfShared", "shared");
    add(":.eu:of-only", "OfOnly", "only");
    let by_guid = |added: &Value| format!("/schemas/guids/{}", added["guid"].as_str().expect("a GUID"));
    for (target, referred) in [
        (by_guid(&abroad), ":.:money"),
        (format!("/contexts/.eu{}", by_guid(&abroad)), ":.:money"),
        (format!("/contexts/.eu{}", by_guid(&home)), ":.:money"),
        ("/contexts/.eu/subjects/:.:home/versions/1".to_owned(), ":.:money"),
        (
            "/subjects/:.eu:abroad/versions/1?referenceFormat=qualified".to_owned(),
            ":.:money",
        ),
        (format!("/schemas/ids/{}?subject=local", local["id"]), ":.eu:money"),
        ("/subjects/local/versions/latest".to_owned(), ":.eu:money"),
        ("/subjects/:.eu:local/versions/1".to_owned(), ":.eu:money"),
        // A copy through the API needs the references as they are stored, for the GUID.
        ("/contexts/.eu/subjects/local/versions/1".to_owned(), "money"),
        ("/subjects/:.eu:of-shared/versions/1".to_owned(), "shared"),
        ("/subjects/:.eu:of-only/versions/1".to_owned(), "only"),
    ] {
        let found = registry.ask(&format!("GET {target}"));
        assert_eq!(found["references"][0]["subject"], referred, "{target}");
    }
    let sent_back = registry.ask(&format!("GET {}", by_guid(&local)));
    assert_eq!(
        registry.send("POST /subjects/:.eu:local", &sent_back)["id"],
        local["id"]
    );
}

#[test]
fn neither_an_alias_nor_normalization_gives_a_reference_another_type() {
    let mut registry = Registry::default();
    let money = |first: &str, second: &str| {
        body(
            "AVRO",
            named("Money", json!([field(first, "int"), field(second, "int")])),
        )
    };
    registry.register("money", &money("net", "tax"));
    registry.register("price", &money("tax", "net"));
    let with_money = |name: &str| body("AVRO", named(name, json!([field("sum", "Money")])));
    let line = registry.register("line", &referring(with_money("Line"), "Money", "money"));

    let references = json!([
        { "name": "Money", "subject": "price", "version": 1 },
        { "name": "Line", "subject": "line", "version": 1 },
    ]);
    let bill = with(with_money("Bill"), "references", references);
    let message = registry.reject("bill", &bill, 42201);
    assert!(
        message.contains("both version 1 of `price` and version 1 of `money`"),
        "{message}"
    );
    // Another registry has accepted it.
    registry.send("PUT /mode/bill", &json!({ "mode": "IMPORT" }));
    let bill = registry.send(
        "POST /subjects/bill/versions?normalize=true",
        &with(bill, "id", json!(70)),
    );
    assert_eq!(
        decoded(&mut registry, &bill["id"], &[2, 4]),
        r#"{"sum":{"tax":1,"net":2}}"#
    );

    registry.send("PUT /config/money", &json!({ "alias": "price" }));
    assert_eq!(decoded(&mut registry, &line, &[2, 4]), r#"{"sum":{"net":1,"tax":2}}"#);
    assert_eq!(registry.ask("GET /subjects/money/versions/latest")["subject"], "price");
}

#[test]
fn references_may_share_a_type_but_not_have_two_versions_of_it() {
    let mut registry = Registry::default();
    let money = |of: &str| body("AVRO", named("Money", json!([field("sum", of)])));
    registry.register("money", &money("int"));
    registry.register("money", &money("long"));
    let reference =
        |name: &str, subject: &str, version: i32| json!({ "name": name, "subject": subject, "version": version });
    let of_part = |name: &str, part: &str, references: Value| {
        with(
            body("AVRO", named(name, json!([field("part", part)]))),
            "references",
            references,
        )
    };
    // The two versions of `line` have one text.
    for version in [1, 2] {
        registry.register(
            "line",
            &of_part("Line", "Money", json!([reference("Money", "money", version)])),
        );
    }
    registry.register("cart", &of_part("Cart", "Line", json!([reference("Line", "line", 1)])));
    let order = |version| {
        of_part(
            "Order",
            "Cart",
            json!([reference("Cart", "cart", 1), reference("Line", "line", version)]),
        )
    };
    let message = registry.reject("order", &order(2), 42201);
    assert!(message.contains("version 2 of `money`"), "{message}");
    registry.register("order", &order(1));
}

#[test]
fn a_reference_is_refused_if_an_alias_gives_its_client_another_type() {
    let mut registry = Registry::default();
    let money = |currency: &str| body("AVRO", named("Money", json!([field(currency, "int")])));
    for (subject, currency) in [("money", "usd"), (":.eu:money", "eur"), ("old", "dem"), ("twin", "usd")] {
        registry.register(subject, &money(currency));
    }
    for (subject, alias) in [("old", "money"), ("twin", "money"), ("moved", ":.eu:moved")] {
        registry.send(&format!("PUT /config/{subject}"), &json!({ "alias": alias }));
    }
    let bill = |referred| {
        referring(
            body("AVRO", named("Bill", json!([field("sum", "Money")]))),
            "Money",
            referred,
        )
    };
    for (subject, referred, meant) in [("bill", "old", "old"), ("moved", "money", ":.eu:money")] {
        let message = registry.reject(subject, &bill(referred), 42201);
        let cause = format!("version 1 of `{meant}`, but because of an alias its client gets version 1 of `money`");
        assert!(message.contains(&cause), "{message}");
    }
    registry.register("bill", &bill("twin"));
    registry.register("moved", &bill(":.eu:money"));
}

#[test]
fn a_refusal_names_the_line_of_a_types_name() {
    let mut registry = Registry::default();
    for (name, namespace, line) in [("a-b", "shop", 2), ("Order", "a-b", 3), ("a-b.Order", "shop", 2)] {
        let text = format!(
            r#"{{"type": "record",
                "name": "{name}",
                "namespace": "{namespace}", "fields": []}}"#
        );
        let message = registry.reject("s", &body("AVRO", text), 42201);
        assert!(message.contains(&format!("at line {line}, `a-b` is not")), "{message}");
    }
}

#[test]
fn a_refusal_names_the_line() {
    let mut registry = Registry::default();
    for (last, cause) in [
        (
            r#"{"name": "b", "type": ["null", "strng"]}"#,
            "the type `shop.strng` is not defined",
        ),
        (
            r#"{"name": "a", "type": "int"}"#,
            "the record `shop.Line` has the field `a` twice",
        ),
        (
            r#"{"name": "b", "type": "int", "default": "x"}"#,
            "the field `b` of `shop.Line` has the type",
        ),
        (r#"{"name": "b-c", "type": "int"}"#, "`b-c` is not a valid name"),
    ] {
        let text = format!(
            r#"// An order.
            {{"type": "record", "name": "shop.Order", "fields": [
              {{"name": "lines", "type": {{"type": "array", "items": {{"type": "record", "name": "Line", "fields": [
                {{"name": "a", "type": "int"}},
                {last}
              ]}}}}}}
            ]}}"#
        );
        for text in [text.clone(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
            let message = registry.reject("s", &body("AVRO", text), 42201);
            assert!(message.contains(&format!("at line 5, {cause}")), "{message}");
        }
    }
}
