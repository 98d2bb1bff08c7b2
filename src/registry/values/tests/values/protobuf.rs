use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_values::{Decoder, SchemaError, ValueError};
use prost_reflect::{prost::Message, prost_types::FileDescriptorProto};

use crate::{decode, decoder, varint};

fn protobuf(declarations: &str) -> Decoder {
    decoder("PROTOBUF", &format!("syntax = \"proto3\"; {declarations}"), &[]).expect("a valid schema")
}

fn number(field: u64, value: u64) -> Vec<u8> {
    [varint(field << 3), varint(value)].concat()
}

fn delimited(field: u64, bytes: &[u8]) -> Vec<u8> {
    [&varint(field << 3 | 2), &varint(bytes.len() as u64), bytes].concat()
}

/// A value of the first message.
fn first(decoder: &Decoder, fields: &[Vec<u8>]) -> Result<String, ValueError> {
    decode(decoder, &[vec![0], fields.concat()].concat())
}

#[test]
fn fields_keep_their_names_and_all_digits() {
    let decoder = protobuf(
        r#"package shop; // message Hidden {}
        import "confluent/meta.proto"; option java_package = "a;b}";
        service Orders { rpc Get(Order) returns (Order) { option deprecated = true; } }
        message Order {
          option (confluent.message_meta) = { doc: "\"}" params: [{ key: "a" }] }; reserved 20 to 30, 40;
          enum State { option allow_alias = true; NEW = 0; extend = 1; PAID = 2; SETTLED = 2; } /* } */
          uint64 order_id = 1 [json_name = "x", (confluent.field_meta).tags = "]"];
          sint64 cents = 2; repeated State states = 3; map<int32, bytes> parts = 4; optional bool gift = 5;
          oneof to { string home = 6; string shop = 7; } int32 count = 8;
        }"#,
    );
    let part = |key| delimited(4, &[number(1, key), delimited(2, b"abc")].concat());
    let fields = [
        number(1, u64::MAX),
        number(2, u64::MAX),
        delimited(3, &[0, 1, 9]),
        part(10),
        part(9),
        delimited(6, b"a"),
        delimited(7, b"b"),
        number(15, 1),
    ];
    let expected = concat!(
        r#"shop.Order {"order_id":18446744073709551615,"cents":-9223372036854775808,"states":["NEW","extend",9],"#,
        r#""parts":{"9":"YWJj","10":"YWJj"},"shop":"b","count":0,"[unknown]":"eAE="}"#
    );
    assert_eq!(first(&decoder, &fields).as_deref(), Ok(expected));
}

#[test]
fn names_that_only_a_compiler_would_confuse_are_decoded() {
    let decoder = protobuf(
        "message Item { optional string id = 1; string _id = 2; string userId = 3; string userid = 4;
           Size size = 5; Color color = 6; Sign sign = 7; Level level = 8; }
         enum Size { UNKNOWN = 0; } enum Color { UNKNOWN = 0; }
         enum Sign { MINUS = -1; NONE = 0; } enum Level { HIGH = 1; }",
    );
    let fields = [1, 2, 3, 4].map(|field| delimited(field, &[b'0' + field as u8]));
    let expected = concat!(
        r#"Item {"id":"1","_id":"2","userId":"3","userid":"4","#,
        r#""size":"UNKNOWN","color":"UNKNOWN","sign":"NONE","level":0}"#
    );
    assert_eq!(first(&decoder, &fields).as_deref(), Ok(expected));
}

#[test]
fn a_group_in_an_extension_is_a_type_without_an_index() {
    let schema = "extend M { optional group Top = 100 { optional int32 n = 1; } }
        message M { extend M { optional group In = 101 {} } message N {}
          optional Top top = 1; extensions 100 to 101; }";
    let decoder = decoder("PROTOBUF", schema, &[]).expect("a valid schema");
    let top = delimited(1, &number(1, 7));
    assert_eq!(first(&decoder, &[top]).as_deref(), Ok(r#"M {"top":{"n":7}}"#));
    assert_eq!(decode(&decoder, &[4, 0, 0]).as_deref(), Ok("M.N {}"));
}

#[test]
fn message_indexes_choose_the_message() {
    let decoder = protobuf("message A {} message B { map<string, bool> m = 1; message C { message D {} } }");
    for (indexes, expected) in [
        (&[0][..], "A {}"),
        (&[2, 2], r#"B {"m":{}}"#),
        (&[6, 2, 0, 0], "B.C.D {}"),
    ] {
        assert_eq!(decode(&decoder, indexes).as_deref(), Ok(expected));
    }
    for wrong in [&[][..], &[1], &[2, 4], &[2, 1], &[4, 0, 0], &[0xfe, 0xff, 0x7f, 0]] {
        assert!(
            matches!(decode(&decoder, wrong), Err(ValueError::Mismatch { .. })),
            "{wrong:?}"
        );
    }
}

#[test]
fn message_indexes_count_what_the_registered_schema_declares() {
    let nested = |schema: &str| {
        let decoder = decoder("PROTOBUF", schema, &[]).expect("a valid schema");
        [0, 1, 2].map(|index| decode(&decoder, &[4, 0, 2 * index]).unwrap_or_default())
    };
    let order = |first| format!("message O {{ {first} message Paid {{}} map<bool, O> m = 2; message Refunded {{}} }}");
    let text = order("map<string, string> tags = 1;");
    assert_eq!(nested(&text), ["O.Paid {}", "O.Refunded {}", ""]);
    // Java's client would mean Refunded by the position that Python's gives to Paid.
    assert_eq!(nested(&order("optional group G = 1 {}")), ["", "", ""]);
    let entry = "message E { option map_entry = true; optional bool key = 1; optional bool value = 2; }";
    assert_eq!(nested(&order(entry)), ["", "O.Paid {}", "O.Refunded {}"]);
    // Python registers a descriptor, and counts its entries.
    let descriptor = protox_parse::parse("o.proto", &text).expect("valid").encode_to_vec();
    assert_eq!(nested(&BASE64_STANDARD.encode(descriptor)), ["", "O.Paid {}", ""]);

    let wrapper = decoder("PROTOBUF", "import public 'o.proto';", &[("o.proto", &text)]).expect("a valid schema");
    assert_eq!(decode(&wrapper, &[4, 0, 2]).as_deref(), Ok("O.Refunded {}"));
}

#[test]
fn built_in_types_need_no_reference() {
    let common = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng money month \
                  phone_number postal_address quaternion timeofday";
    let common = common.split(' ').map(|name| format!("google/type/{name}"));
    let known = ["timestamp", "duration", "struct", "wrappers", "any", "descriptor"];
    let paths = common.chain(known.map(|name| format!("google/protobuf/{name}")));
    let imports: String = paths.map(|path| format!("import '{path}.proto';")).collect();
    let decoder = protobuf(&format!(
        "{imports} import 'confluent/type/decimal.proto'; import 'confluent/type/variant.proto';
        import 'confluent/meta.proto'; package google.protobuf.test;
        message M {{ repeated Timestamp at = 1; Duration took = 2; Struct tree = 3; Int64Value count = 4; Any any = 5;
          .confluent.type.Decimal price = 6; google.type.Date day = 7; .confluent.type.Variant more = 8;
          .confluent.Rule rule = 9; }}"
    ));
    let entry = |key, value: Vec<u8>| delimited(1, &[delimited(1, key), delimited(2, &value)].concat());
    let fields = [
        delimited(1, &[number(1, 86_400), number(2, 5_000_000)].concat()),
        delimited(1, &number(1, i64::MAX as u64)),
        delimited(2, &number(1, 90)),
        delimited(3, &[entry(b"a", number(1, 0)), entry(b"b", delimited(6, &[]))].concat()),
        delimited(4, &[]),
        delimited(5, &[delimited(1, b"example.invalid/M"), delimited(2, b"abc")].concat()),
        delimited(6, &[delimited(1, &[0x30, 0x39]), number(3, 2)].concat()),
        delimited(7, &number(1, 2020)),
        delimited(8, &delimited(2, b"abc")),
    ];
    let expected = concat!(
        r#"google.protobuf.test.M {"at":["1970-01-02T00:00:00.005Z",{"seconds":9223372036854775807,"nanos":0}],"#,
        r#""took":"90s","tree":{"a":null,"b":[]},"count":0,"any":{"type_url":"example.invalid/M","value":"YWJj"},"#,
        r#""price":"123.45","day":{"year":2020,"month":0,"day":0},"more":{"metadata":"","value":"YWJj"}}"#
    );
    assert_eq!(first(&decoder, &fields).as_deref(), Ok(expected));
}

#[test]
fn imports_come_only_from_references() {
    let root = "import 'a.proto'; message M { optional C c = 1; optional group G = 2 { optional int32 n = 3; } }";
    let chain = [
        ("a.proto", "import public 'b.proto';"),
        ("b.proto", "import public 'c.proto';"),
        ("c.proto", "message C { required string s = 1; }"),
    ];
    let found = decoder("PROTOBUF", root, &chain).expect("a valid schema");
    let fields = [delimited(1, &delimited(1, b"x")), vec![0x13, 0x18, 7, 0x14]];
    assert_eq!(
        first(&found, &fields).as_deref(),
        Ok(r#"M {"c":{"s":"x"},"g":{"n":7}}"#)
    );
    let missing = decoder("PROTOBUF", root, &chain[..2]).expect_err("C is unknown");
    assert!(missing.to_string().contains("'C' is not defined"), "{missing}");
    let cycle = [("a.proto", "import 'b.proto';"), ("b.proto", "import 'a.proto';")];
    assert_eq!(decoder("PROTOBUF", root, &cycle).err(), Some(SchemaError::Cycle));
}

#[test]
fn many_public_imports_take_little_time() {
    let imports = |count| {
        (0..count)
            .map(|n| format!("import public 'f{n}.proto';"))
            .collect::<String>()
    };
    let files: Vec<_> = (0..60).map(|n| (format!("f{n}.proto"), imports(n))).collect();
    let files: Vec<_> = files
        .iter()
        .map(|(path, text)| (path.as_str(), text.as_str()))
        .collect();
    let found = decoder("PROTOBUF", &(imports(60) + "message M {}"), &files).expect("a valid schema");
    assert_eq!(first(&found, &[]).as_deref(), Ok("M {}"));
}

#[test]
fn a_map_may_be_written_out_as_its_entry() {
    let schema = |entry| {
        format!("syntax = 'proto3'; message M {{ repeated E m = 1; message E {{ option map_entry = true; {entry} }} }}")
    };
    let valid = decoder("PROTOBUF", &schema("string key = 1; int32 value = 2;"), &[]).expect("a valid schema");
    assert_eq!(
        first(&valid, &[delimited(1, &number(2, 3))]).as_deref(),
        Ok(r#"M {"m":{"":3}}"#)
    );
    assert!(matches!(
        first(&valid, &[number(1, 0)]),
        Err(ValueError::Mismatch { .. })
    ));
    for entry in [
        "",
        "double key = 1; int32 value = 2;",
        "M key = 1; M value = 2;",
        "repeated bool k = 1; M v = 2;",
    ] {
        let refused = decoder("PROTOBUF", &schema(entry), &[]).expect_err("no map entry");
        assert!(refused.to_string().contains("not a valid map entry"), "{refused}");
    }
}

#[test]
fn a_schema_may_be_a_descriptor_in_base64() {
    let load = |file: &FileDescriptorProto| decoder("PROTOBUF", &BASE64_STANDARD.encode(file.encode_to_vec()), &[]);
    let mut file = protox_parse::parse("m.proto", "syntax = 'proto3'; message M { int32 n = 1; }").expect("valid");
    assert_eq!(
        first(&load(&file).expect("valid"), &[number(1, 2)]).as_deref(),
        Ok(r#"M {"n":2}"#)
    );
    file.syntax = Some("editions".to_owned());
    assert!(matches!(load(&file), Err(SchemaError::Invalid { .. })));
    file.syntax = None;
    file.message_type = vec![Default::default(); 300_000];
    assert!(matches!(load(&file), Err(SchemaError::Invalid { reason }) if reason.contains("expands")));
}

#[test]
fn values_that_nest_or_expand_too_far_are_refused() {
    let decoder = protobuf("message M { M next = 1; repeated M all = 2; repeated bool bits = 3; }");
    let nested = |levels| (1..levels).fold(Vec::new(), |inner, _| delimited(1, &inner));
    assert!(first(&decoder, &[nested(63)]).is_ok());
    assert_eq!(first(&decoder, &[nested(1_000)]), Err(ValueError::TooDeep));
    // Groups of an unknown field.
    assert_eq!(first(&decoder, &[vec![0x4b; 100_000]]), Err(ValueError::TooDeep));
    for wide in [delimited(2, &[]).repeat(10_000), delimited(3, &vec![1; 100_000])] {
        assert!(matches!(first(&decoder, &[wide]), Err(ValueError::TooLarge { .. })));
    }
    let wrapper = protobuf("package google.protobuf; message OwnValue { OwnValue value = 1; }");
    assert_eq!(first(&wrapper, &[]).as_deref(), Ok("google.protobuf.OwnValue {}"));
}

#[test]
fn schemas_beyond_the_limits_are_refused() {
    let refusal = |schema: &str| decoder("PROTOBUF", schema, &[]).err();
    let nested = |levels| "message M {".repeat(levels) + &"}".repeat(levels);
    assert_eq!(refusal(&nested(31)), None);
    assert!(matches!(refusal(&nested(10_000)), Some(SchemaError::Invalid { .. })));
    let wide = |count| {
        let fields: String = (1..count).map(|n| format!("optional bool f{n} = {n};")).collect();
        format!("message M {{ {fields} }}")
    };
    assert_eq!(refusal(&wide(5_000)), None);
    let many: String = (0..60_000).map(|n| format!("message M{n:x}{{}}")).collect();
    assert_eq!(refusal(&many), Some(SchemaError::TooComplex));
    assert_eq!(
        refusal(&format!("package a{};", ".a".repeat(10_000))),
        Some(SchemaError::LongName)
    );
    // Neither the option nor the extension reaches the libraries.
    let option = format!("option (o) = {}{};", "{a".repeat(100_000), "}".repeat(100_000));
    let extension = format!(
        "extend a{} {{ {} }}",
        ".a".repeat(100_000),
        "optional bool b = 1;".repeat(20_000)
    );
    assert_eq!(refusal(&(option + &extension)), None);
    let groups = "extend M { optional group G = 1 {".repeat(10_000);
    assert_eq!(refusal(&groups), Some(SchemaError::TooDeep));
    assert!(refusal("edition = \"2023\";").is_some_and(|error| error.to_string().contains("editions")));
}
