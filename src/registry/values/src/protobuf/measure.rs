//! Walks an encoded message, to bound the depth, memory and time that decoding it will take. Two
//! bytes of input can become a message of 700 bytes in `prost-reflect`.

use prost_reflect::{
    FieldDescriptor, Kind, MessageDescriptor,
    prost::encoding::{WireType, decode_key, decode_varint},
};

use crate::{error::ValueError, limits::VALUE_DEPTH_MAX};

/// Estimated bytes of a decoded value, with the spare capacity of its list.
const VALUE_BYTES: usize = 96;
/// The same for a message that has fields: a node of a B-tree.
const MESSAGE_BYTES: usize = 768;

/// Fails if the message would take more than `bytes_max` of memory, or as much time as writing them.
pub(super) fn check(descriptor: &MessageDescriptor, mut input: &[u8], bytes_max: usize) -> Result<(), ValueError> {
    Measure { bytes: 0, bytes_max }.message(Some(descriptor), &mut input, None, 1)
}

struct Measure {
    bytes: usize,
    bytes_max: usize,
}

impl Measure {
    fn add(&mut self, bytes: usize) -> Result<(), ValueError> {
        self.bytes = self.bytes.saturating_add(bytes);
        match self.bytes > self.bytes_max {
            true => Err(ValueError::TooLarge {
                bytes_max: self.bytes_max,
            }),
            false => Ok(()),
        }
    }

    /// Takes fields until `input` ends, or until the end of the group with the number `group`. An
    /// unknown group has no descriptor.
    fn message(
        &mut self,
        descriptor: Option<&MessageDescriptor>,
        input: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), ValueError> {
        if depth > VALUE_DEPTH_MAX {
            return Err(ValueError::TooDeep);
        }
        // Writing a message looks at each of its fields, also at the absent ones.
        self.add(MESSAGE_BYTES + 16 * descriptor.map_or(0, |descriptor| descriptor.fields().len()))?;
        while group.is_some() || !input.is_empty() {
            let (number, wire_type) = decode_key(input).map_err(ValueError::mismatch)?;
            if wire_type == WireType::EndGroup && group == Some(number) {
                break;
            }
            let field = descriptor.and_then(|descriptor| descriptor.get_field(number));
            // Setting a member of a oneof clears each of the others.
            let oneof = field.as_ref().and_then(FieldDescriptor::containing_oneof);
            self.add(VALUE_BYTES + 16 * oneof.map_or(0, |oneof| oneof.fields().len()))?;
            let is_group = field.as_ref().is_some_and(|field| field.is_group() && !field.is_map());
            let is_list = field.as_ref().is_some_and(FieldDescriptor::is_list);
            match (field.map(|field| field.kind()), wire_type) {
                (None, WireType::StartGroup) => self.message(None, input, Some(number), depth + 1)?,
                (Some(Kind::Message(inner)), WireType::StartGroup) if is_group => {
                    self.message(Some(&inner), input, Some(number), depth + 1)?;
                }
                (Some(Kind::Message(inner)), WireType::LengthDelimited) if !is_group => {
                    self.message(Some(&inner), &mut delimited(input)?, None, depth + 1)?;
                }
                // The library reads a map's entry whatever its wire type is.
                (Some(Kind::Message(_)), _) | (_, WireType::StartGroup | WireType::EndGroup) => {
                    return Err(ValueError::mismatch(format_args!(
                        "field {number} has the wrong wire type"
                    )));
                }
                (kind, WireType::LengthDelimited) => {
                    let bytes = delimited(input)?;
                    let packed = match kind.filter(|_| is_list).map(|kind| kind.wire_type()) {
                        Some(WireType::Varint) => bytes.iter().filter(|byte| **byte < 0x80).count(),
                        Some(WireType::ThirtyTwoBit) => bytes.len() / 4,
                        Some(WireType::SixtyFourBit) => bytes.len() / 8,
                        _ => 0,
                    };
                    self.add(bytes.len() + packed * VALUE_BYTES)?;
                }
                (_, WireType::Varint) => _ = decode_varint(input).map_err(ValueError::mismatch)?,
                (_, WireType::ThirtyTwoBit) => _ = take(input, 4)?,
                (_, WireType::SixtyFourBit) => _ = take(input, 8)?,
            }
        }
        Ok(())
    }
}

fn delimited<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], ValueError> {
    let len = decode_varint(input).map_err(ValueError::mismatch)?;
    take(input, usize::try_from(len).unwrap_or(usize::MAX))
}

fn take<'a>(input: &mut &'a [u8], len: usize) -> Result<&'a [u8], ValueError> {
    (input.split_off(..len)).ok_or_else(|| ValueError::mismatch("they end in the middle of a field"))
}
