//! Fields in Protobuf's encoding, and the scalars in them.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

use super::literal::plain_number;
use crate::formats::{
    error::{FormatError, refuse},
    protobuf::descriptor::Type,
};

#[derive(Clone, Copy)]
pub(super) enum Payload<'a> {
    /// A varint, or the bits of a value of fixed size.
    Bits(u64),
    Bytes(&'a [u8]),
}

pub(super) struct WireField<'a> {
    pub(super) number: u32,
    pub(super) payload: Payload<'a>,
}

pub(super) fn take_field<'a>(input: &mut &'a [u8]) -> Result<WireField<'a>, FormatError> {
    let (number, wire_type) = decode_key(input).map_err(malformed)?;
    let payload = take_payload(input, wire_type)?;
    Ok(WireField { number, payload })
}

pub(super) fn take_payload<'a>(input: &mut &'a [u8], wire_type: WireType) -> Result<Payload<'a>, FormatError> {
    let len = match wire_type {
        WireType::Varint => return decode_varint(input).map(Payload::Bits).map_err(malformed),
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::LengthDelimited => decode_varint(input).map_err(malformed)?,
        WireType::StartGroup | WireType::EndGroup => refuse!("a group in an option is not supported"),
    };
    let len = usize::try_from(len).unwrap_or(usize::MAX);
    let bytes = input.split_off(..len).ok_or_else(|| malformed("a field is cut off"))?;
    Ok(match wire_type {
        WireType::LengthDelimited => Payload::Bytes(bytes),
        _ => Payload::Bits(bytes.iter().rev().fold(0, |bits, byte| bits << 8 | u64::from(*byte))),
    })
}

pub(super) fn malformed(cause: impl std::fmt::Display) -> FormatError {
    FormatError::invalid(format_args!("the descriptor has a malformed option: {cause}"))
}

pub(super) fn put_bytes(number: u32, bytes: &[u8], output: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, output);
    encode_varint(bytes.len() as u64, output);
    output.extend_from_slice(bytes);
}

pub(super) fn put_bits(number: u32, scalar: Type, bits: u64, output: &mut Vec<u8>) {
    let wire_type = wire_type(scalar);
    encode_key(number, wire_type, output);
    match wire_type {
        WireType::ThirtyTwoBit => output.extend_from_slice(&bits.to_le_bytes()[..4]),
        WireType::SixtyFourBit => output.extend_from_slice(&bits.to_le_bytes()),
        _ => encode_varint(bits, output),
    }
}

/// Of a number, a bool or an enum.
pub(super) fn wire_type(scalar: Type) -> WireType {
    match scalar {
        Type::Float | Type::Fixed32 | Type::Sfixed32 => WireType::ThirtyTwoBit,
        Type::Double | Type::Fixed64 | Type::Sfixed64 => WireType::SixtyFourBit,
        _ => WireType::Varint,
    }
}

pub(super) fn word_of(scalar: Type, bits: u64) -> String {
    match scalar {
        Type::Bool => (bits != 0).to_string(),
        Type::Float => format!("{:?}", f32::from_bits(bits as u32)).to_lowercase(),
        Type::Double => format!("{:?}", f64::from_bits(bits)).to_lowercase(),
        Type::Sint32 | Type::Sint64 => ((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()).to_string(),
        Type::Int32 | Type::Sfixed32 | Type::Enum => (bits as i32).to_string(),
        Type::Int64 | Type::Sfixed64 => bits.cast_signed().to_string(),
        _ => bits.to_string(),
    }
}

/// `None` if the word is no value of the type.
pub(super) fn bits_of(scalar: Type, word: &str) -> Option<u64> {
    let plain = plain_number(word);
    let word = plain.as_deref().unwrap_or(word);
    let zigzag = |value: i64| (value << 1 ^ value >> 63).cast_unsigned();
    Some(match scalar {
        Type::Bool if ["true", "True", "t", "1"].contains(&word) => 1,
        Type::Bool if ["false", "False", "f", "0"].contains(&word) => 0,
        Type::Float => word.parse::<f32>().ok()?.to_bits().into(),
        Type::Double => word.parse::<f64>().ok()?.to_bits(),
        Type::Sint32 => zigzag(word.parse::<i32>().ok()?.into()),
        Type::Sint64 => zigzag(word.parse().ok()?),
        Type::Int32 | Type::Sfixed32 | Type::Enum => i64::from(word.parse::<i32>().ok()?).cast_unsigned(),
        Type::Int64 | Type::Sfixed64 => word.parse::<i64>().ok()?.cast_unsigned(),
        Type::Uint32 | Type::Fixed32 => word.parse::<u32>().ok()?.into(),
        Type::Uint64 | Type::Fixed64 => word.parse().ok()?,
        Type::Bool | Type::String | Type::Bytes | Type::Message | Type::Group => return None,
    })
}
