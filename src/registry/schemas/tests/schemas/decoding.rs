//! Every Protobuf schema that the registry accepts can be decoded. [`Registry`] passes each one that
//! any test registers to [`check_registration`].

use std::iter;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_values::{Decoder, Framed, KeyOrValue, SchemaId, load};
use prost::{
    Message,
    encoding::{WireType, encode_key},
};
use prost_types::{FieldDescriptorProto, FileDescriptorProto, field_descriptor_proto::Type};
use serde_json::Value;

use crate::registry::Registry;

/// Does nothing for other requests and for imports, which are not checked.
pub(crate) fn check_registration(registry: &mut Registry, request: &str, response: &Value) {
    let path = request
        .split('?')
        .next()
        .and_then(|request| request.strip_prefix("POST /subjects/"));
    if let Some(subject) = path.and_then(|path| path.strip_suffix("/versions"))
        && response["schemaType"] == "PROTOBUF"
        && registry.ask(&format!("GET /mode/{subject}?defaultToGlobal=true"))["mode"] == "READWRITE"
    {
        assert_is_decoded(registry, response);
    }
}

/// Decodes each of the first fields of each message, as a consumer would.
fn assert_is_decoded(registry: &mut Registry, added: &Value) {
    let guid = added["guid"].as_str().expect("a GUID");
    let serialized = registry.ask(&format!("GET /schemas/guids/{guid}?format=serialized"));
    let encoded = BASE64_STANDARD.decode(serialized["schema"].as_str().expect("a text"));
    let file = FileDescriptorProto::decode(&encoded.expect("Base64")[..]).expect("a descriptor");
    let get = |path: &str| Ok(Some(registry.ask(&format!("GET {path}")).to_string().into()));
    let loaded = load(None, SchemaId::Guid(guid.parse().expect("a GUID")), get);
    let decoder = loaded.unwrap_or_else(|error| panic!("{error}: {added}"));
    // An index below 64 takes one byte.
    for (index, message) in (0..64).zip(&file.message_type) {
        for field in message.field.iter().take(64) {
            let value = decode(&decoder, index, &sample(field));
            let is_shown = value.get(field.name()).is_some() && value.get("[unknown]").is_none();
            assert!(is_shown, "{} is not in {value}: {added}", field.name());
        }
    }
}

fn decode(decoder: &Decoder, message_index: u8, fields: &[u8]) -> Value {
    let bytes = [&[0, 0, 0, 0, 1, 2, 2 * message_index], fields].concat();
    let framed = Framed::of(KeyOrValue::Value, &bytes, iter::empty()).expect("it has an id");
    let mut json = Vec::new();
    decoder
        .write_json(&framed, &mut json, 16 << 20)
        .expect("the value fits");
    serde_json::from_slice(&json).expect("JSON")
}

/// The field with a zero, or with nothing in it.
fn sample(field: &FieldDescriptorProto) -> Vec<u8> {
    let (wire_type, len) = match field.r#type() {
        Type::Double | Type::Fixed64 | Type::Sfixed64 => (WireType::SixtyFourBit, 8),
        Type::Float | Type::Fixed32 | Type::Sfixed32 => (WireType::ThirtyTwoBit, 4),
        Type::String | Type::Bytes | Type::Message => (WireType::LengthDelimited, 1),
        Type::Group => (WireType::StartGroup, 0),
        _ => (WireType::Varint, 1),
    };
    let number = field.number().cast_unsigned();
    let mut bytes = Vec::new();
    encode_key(number, wire_type, &mut bytes);
    bytes.extend(iter::repeat_n(0, len));
    if wire_type == WireType::StartGroup {
        encode_key(number, WireType::EndGroup, &mut bytes);
    }
    bytes
}
