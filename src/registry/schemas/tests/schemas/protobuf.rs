//! The `.proto` files that the registry takes and refuses, and how it finds one that is stored in
//! another spelling.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost_types::FileDescriptorProto;
use serde_json::{Value, json};

use crate::registry::{Registry, body, proto, referring, with};

const IMPORTED_ID: i32 = 7_000;
const RULE: &str = r#"import "google/protobuf/descriptor.proto";
    message Rule { repeated string among = 1; optional double least = 2; }
    extend google.protobuf.FieldOptions { optional Rule rule = 50001; }"#;

/// A registry whose subject `s` has exactly this text.
fn moved(stored: &str) -> Registry {
    let mut registry = Registry::default();
    registry.send("PUT /mode", &json!({ "mode": "IMPORT" }));
    registry.register("s", &with(body("PROTOBUF", stored), "id", json!(IMPORTED_ID)));
    registry.send("PUT /mode?force=true", &json!({ "mode": "READWRITE" }));
    assert_eq!(registry.ask("GET /subjects/s/versions/1")["schema"], stored);
    registry
}

#[track_caller]
fn assert_is_found(sent: &str, query: &str, stored: &str) {
    let mut registry = moved(stored);
    let before = registry.ask("GET /subjects/s/versions/1");
    for route in ["/subjects/s", "/subjects/s/versions"] {
        let found = registry.call(&format!("POST {route}{query}"), &body("PROTOBUF", sent));
        let found = found.unwrap_or_else(|refusal| panic!("{refusal}: {stored}"));
        assert_eq!(found["id"], IMPORTED_ID, "{stored}");
        assert_eq!(found["guid"], before["guid"]);
    }
}

fn stored_text(schema: &Value) -> String {
    let added = Registry::default().send("POST /subjects/s/versions", schema);
    added["schema"].as_str().expect("a text").to_owned()
}

/// The descriptor in Base64, as a client that has compiled `text` sends it.
fn compiled(text: &str) -> String {
    let mut registry = Registry::default();
    registry.register("s", &body("PROTOBUF", text));
    let served = registry.ask("GET /schemas/ids/1?format=serialized");
    served["schema"].as_str().expect("Base64").to_owned()
}

fn decoded(descriptor: &str) -> FileDescriptorProto {
    FileDescriptorProto::decode(&BASE64_STANDARD.decode(descriptor).expect("Base64")[..]).expect("a descriptor")
}

#[test]
fn valid_files_keep_their_spelling() {
    for declaration in [
        "optional float most = 1 [default = 3.4028235e38];",
        "optional double least = 1 [default = -1.7976931348623157e+308];",
        "optional double huge = 1 [default = 340282346638528860000000000000000000000];",
        "optional uint64 mask = 1 [default = 01777777777777777777777];",
        "optional double none = 1 [(rule).least = -inf];",
        "optional bytes mark = 1 [default = \"a\\000\"];",
        "optional string unit = 1 [(rule).among = [\"kg\"]];",
        "optional string name = 1 [(confluent.field_meta).tags = [\"PII\"]];",
        "extensions 100 [verification = UNVERIFIED];",
        "extensions 100, 102 to 104, 106 [verification = UNVERIFIED];",
    ] {
        let text = format!("syntax = \"proto2\"; {RULE} message Reading {{ {declaration} }}");
        let stored = stored_text(&body("PROTOBUF", &text));
        assert!(stored.contains(declaration), "{stored}");
        assert_is_found(&compiled(&text), "?normalize=true", &stored);
    }
}

/// The registry of the tests decodes each of them.
#[test]
fn unusual_names_and_types_are_accepted() {
    for schema in [
        proto("message Item { optional string id = 1; string _id = 2; string userId = 3; string userid = 4; }"),
        proto("message M { A a = 1; B b = 2; } enum A { UNKNOWN = 0; } enum B { UNKNOWN = 0; }"),
        proto("message M { Sign sign = 1; } enum Sign { MINUS = -1; NONE = 0; }"),
        proto("message M { Kind Kind2 = 1; oneof Kind2_ { bool b = 2; } enum Kind { b = 0; } }"),
        proto("import 'confluent/type/variant.proto'; message M { confluent.type.Variant more = 1; }"),
        proto("import 'confluent/meta.proto'; message M { confluent.Meta meta = 1; }"),
        body(
            "PROTOBUF",
            "extend M { optional group More = 9 { optional bool b = 1; } }
             message M { optional More more = 1; extensions 9; }",
        ),
    ] {
        assert_eq!(Registry::default().register("s", &schema), 1);
    }
}

#[test]
fn the_longest_file_is_accepted() {
    let fields: String = (20_000..41_900)
        .map(|number| format!("bool f{number} = {number};"))
        .collect();
    let schema = proto(&format!("message Wide {{ {fields} }}"));
    assert_eq!(Registry::default().register("s", &schema), 1);
}

#[test]
fn an_import_for_options_needs_no_reference() {
    let text = r#"syntax = "proto3"; import "validate/validate.proto"; import public "google/type/date.proto";
        message M { string id = 1 [(validate.rules).string.min_len = 1, deprecated = true]; }"#;
    let stored = stored_text(&body("PROTOBUF", text));
    assert!(stored.contains("validate/validate.proto") && stored.contains("min_len = 1"));
    // A client can load only what it can resolve.
    let file = decoded(&compiled(text));
    assert_eq!(file.dependency, ["google/type/date.proto"]);
    assert_eq!(file.public_dependency, [0]);
    let options = file.message_type[0].field[0].options.as_ref().expect("options");
    assert!(options.deprecated() && options.uninterpreted_option.is_empty());
}

#[test]
fn a_refusal_names_the_line_of_the_file_that_was_sent() {
    // The printed text would have other lines, and so has the text that the parser gets.
    let head = "// A comment.\n\n\nimport 'gone.proto'; option (o) = [\n1, 0x2,\n3]; message M {\n";
    for (rest, expected) in [
        ("optional int32 a = 1 }", "line 7, column 22: expected ';'"),
        ("extensions 5 [(a) = 1]; 7 }", "line 7, column 25: expected"),
        ("\n  optional Gone a = 1; }", "line 8, column 3: the type `Gone`"),
        ("map<bool, Gone> a = 1; }", "line 7, column 1: the type `Gone`"),
        ("optional Gone a = 1; }", "`gone.proto` is not built in"),
        ("optional bool a = 1;\noptional bool b = 1; }", "line 8, column 1: two"),
        ("}\nenum M { A = 0; }", "line 8, column 1: `M` is declared twice"),
        ("}\nenum E { A = 0;\nA = 1; }", "line 9, column 1: `E.A`"),
        ("}\nextend Gone {\noptional bool b = 1; }", "line 8, column 8: the type"),
        ("}\nservice S {\nrpc R (M) returns (N); }", "line 9, column 1: the type"),
        ("}\nimport public 'a.proto';", "line 8, column 1: the import `a.proto`"),
        ("optional bool a = 19000; }", "line 7, column 1: Protobuf reserves"),
        ("option (p) = {\n  a: 1x }; }", "line 8, column 6: an option's value"),
        ("option (p) = { a: \"\\q\" }; }", "line 7, column 19: a string has"),
        ("option (p) = [1,", "line 7, column 17: an option's value ends"),
        ("reserved “a”; }", "line 7, column 10: '“' can stand only"),
        ("\n# no\n}", "line 8, column 1: a comment"),
        ("optional bool a = 1;\n", "line 7, column 21: expected"),
    ] {
        let message = Registry::default().reject("s", &body("PROTOBUF", format!("{head}{rest}")), 42201);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn the_refusal_of_a_descriptor_quotes_the_declaration() {
    let mut file = decoded(&compiled("syntax = 'proto3'; message M { M next = 1; }"));
    file.message_type[0].field[0].type_name = Some(".Gone".to_owned());
    let refusal = |file: &FileDescriptorProto| {
        let schema = body("PROTOBUF", BASE64_STANDARD.encode(file.encode_to_vec()));
        Registry::default().reject("s", &schema, 42201)
    };
    let message = refusal(&file);
    assert!(
        message.contains("`.Gone next = 1;`") && !message.contains("line"),
        "{message}"
    );
    file.syntax = Some("editions".to_owned());
    assert!(refusal(&file).contains("editions are not supported; begin the file with `syntax"));
}

#[test]
fn a_descriptor_is_refused_if_its_text_would_number_the_messages_otherwise() {
    let mut file = decoded(&compiled("message M { message Inner {} optional group Part = 1 {} }"));
    let schema = |file: &FileDescriptorProto| body("PROTOBUF", BASE64_STANDARD.encode(file.encode_to_vec()));
    Registry::default().register("s", &schema(&file));
    file.message_type[0].nested_type.reverse();
    let message = Registry::default().reject("s", &schema(&file), 42201);
    assert!(
        message.contains("`Inner`") && message.contains("before the group `Part`"),
        "{message}"
    );
}

#[test]
fn normalizing_keeps_the_positions_of_messages() {
    let text = "message M { map<string, int32> m = 1; message Pay {} message Refund {} \
                optional group H = 3 {} optional group G = 2 {} }";
    let mut file = decoded(&compiled(text));
    let names = |file: &FileDescriptorProto| {
        Vec::from_iter((file.message_type[0].nested_type.iter()).map(|nested| nested.name().to_owned()))
    };
    // As protoc declares them.
    file.message_type[0].nested_type[..3].rotate_right(1);
    assert_eq!(names(&file), ["MEntry", "Pay", "Refund", "H", "G"]);
    let mut registry = Registry::default();
    let of_text = registry.send("POST /subjects/s/versions?normalize=true", &body("PROTOBUF", text));
    let descriptor = body("PROTOBUF", BASE64_STANDARD.encode(file.encode_to_vec()));
    let id = registry.send("POST /subjects/s/versions?normalize=true", &descriptor)["id"].take();
    assert_ne!(id, of_text["id"], "the text counts Pay as the first");
    let served = registry.ask(&format!("GET /schemas/ids/{id}?format=serialized"));
    assert_eq!(
        names(&decoded(served["schema"].as_str().expect("Base64"))),
        names(&file)
    );
}

#[test]
fn what_could_not_be_decoded_is_refused() {
    let mut registry = Registry::default();
    registry.register("money", &proto("message Money {}"));
    let twice = proto("import 'money.proto'; message Money {}");
    for (schema, cause) in [
        (referring(twice, "money.proto", "money"), "already defined"),
        (
            proto("message M { message E { option map_entry = true; } }"),
            "map entry",
        ),
        (proto(&format!("message {} {{}}", "M".repeat(300))), "255 bytes"),
    ] {
        let message = registry.reject("s", &schema, 42201);
        assert!(message.contains(cause), "{message}");
    }
}

/// Each file is followed by what registries have stored of it, under a line with the request's query and the registry.
#[test]
fn a_file_is_found_in_the_spelling_of_any_registry() {
    for case in include_str!("golden/protobuf_spellings.txt").split("====\n") {
        let mut parts = case.split("---- ");
        let file = parts.next().expect("a file");
        for part in parts {
            let (heading, stored) = part.split_once('\n').expect("a heading and a text");
            let (query, _registry) = heading.split_once(' ').expect("a query and a registry");
            assert_is_found(file, query, stored);
            assert_is_found(file, "?normalize=true", stored);
        }
    }
}

#[test]
fn the_texts_of_release_0_5_are_found() {
    for case in include_str!("golden/protobuf.txt").split("\n====\n") {
        let (file, stored) = case.split_once("\n----\n").expect("a file and a text");
        assert_is_found(file, "", &format!("{}\n", stored.trim_end()));
    }
}

#[test]
fn another_meaning_is_another_schema() {
    let file = |options: &str| format!("{RULE} message M {{ optional double a = 1 [{options}]; }}");
    for (one, other) in [
        ("default = 0.0001", "default = 0.0002"),
        ("default = 010", "default = 10"),
        ("json_name = 'a'", "json_name = 'A'"),
        ("(rule).least = 1", "(rule).least = -1"),
        ("(rule).among = ['a', 'b']", "(rule).among = ['b', 'a']"),
        ("(rule) = { among: 'a', among: 'b' }", "(rule) = { among: 'b' }"),
        ("(unknown) = 1", "(unknown) = '1'"),
        ("deprecated = true", "deprecated = true, (rule).least = 1"),
    ] {
        for query in ["", "?normalize=true"] {
            let refusal =
                moved(&file(one)).refusal(&format!("POST /subjects/s{query}"), &body("PROTOBUF", file(other)));
            assert_eq!(refusal, 40403, "{other}");
        }
    }
}

#[test]
fn normalizing_keeps_the_default_of_an_enum() {
    let schema = body("PROTOBUF", "enum E { C = 3; B = 2; A = 1; }");
    let added = Registry::default().send("POST /subjects/s/versions?normalize=true", &schema);
    assert_eq!(added["schema"], "\nenum E {\n  C = 3;\n  A = 1;\n  B = 2;\n}\n");
}

#[test]
fn the_options_of_a_descriptor_are_in_confluents_order() {
    let text = "option optimize_for = SPEED; option java_multiple_files = true;
        option (confluent.file_meta).params = { key: 'scale', value: '2' };";
    let stored = stored_text(&body("PROTOBUF", compiled(text)));
    let positions =
        ["java_multiple_files", "optimize_for", "value:", "key:"].map(|part| stored.find(part).expect(part));
    assert!(positions.is_sorted(), "{stored}");
}

#[test]
fn a_descriptor_is_found_without_the_custom_options_that_confluent_drops() {
    let descriptor = |options: &str| compiled(&format!("{RULE} message M {{ optional double a = 1 {options}; }}"));
    let tagged = "(confluent.field_meta).tags = 'PII'";
    let sent = descriptor(&format!("[(rule).least = 1, {tagged}]"));
    let stored = |options: &str| stored_text(&body("PROTOBUF", descriptor(options)));
    assert_is_found(&sent, "", &stored(&format!("[{tagged}]")));
    for other in [String::new(), format!("[(rule).least = 2, {tagged}]")] {
        let refusal = moved(&stored(&other)).refusal("POST /subjects/s", &body("PROTOBUF", &sent));
        assert_eq!(refusal, 40403, "{other}");
    }
}
