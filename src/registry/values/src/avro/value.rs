//! Reads Avro's binary encoding into JSON.
//!
//! Every value but a union writes at least one byte, so the limit of the JSON also ends an array of
//! values that take no input. Every recursion but that of a union opens a level of the JSON.

use uuid::Uuid;

use super::TypeNode;
use crate::{error::ValueError, json::Json};

/// Takes one value of the type `nodes[index]` from `input`.
pub(super) fn write(
    nodes: &[TypeNode],
    index: usize,
    input: &mut &[u8],
    json: &mut Json<'_>,
) -> Result<(), ValueError> {
    match &nodes[index] {
        TypeNode::Null => json.raw(b"null"),
        TypeNode::Boolean => match array(input)? {
            [0] => json.raw(b"false"),
            [1] => json.raw(b"true"),
            _ => Err(ValueError::mismatch("a boolean is neither 0 nor 1")),
        },
        TypeNode::Int => match i32::try_from(long(input)?) {
            Ok(number) => json.scalar(number),
            Err(_) => Err(ValueError::mismatch("an int has more than 32 bits")),
        },
        TypeNode::Long => json.scalar(long(input)?),
        TypeNode::Float => json.float(f32::from_le_bytes(array(input)?)),
        TypeNode::Double => json.float(f64::from_le_bytes(array(input)?)),
        TypeNode::String => json.text(string(input)?),
        TypeNode::Bytes { size } => json.bytes(bytes(input, *size)?),
        TypeNode::Decimal { size, scale } => json.decimal(bytes(input, *size)?, *scale),
        TypeNode::Uuid => {
            json.text((Uuid::from_bytes(array(input)?).hyphenated()).encode_lower(&mut Uuid::encode_buffer()))
        }
        TypeNode::Enum(symbols) => json.raw(choice(input, symbols)?.as_bytes()),
        TypeNode::Union(variants) => write(nodes, *choice(input, variants)?, input, json),
        TypeNode::Record(fields) => {
            json.open(b'{')?;
            for (key, field) in fields {
                json.raw(key.as_bytes())?;
                write(nodes, *field, input, json)?;
            }
            json.close(b'}')
        }
        TypeNode::Array(item) => {
            json.open(b'[')?;
            blocks(input, |input| {
                json.element()?;
                write(nodes, *item, input, json)
            })?;
            json.close(b']')
        }
        TypeNode::Map(value) => {
            json.open(b'{')?;
            blocks(input, |input| {
                json.key(string(input)?)?;
                write(nodes, *value, input, json)
            })?;
            json.close(b'}')
        }
    }
}

fn blocks(input: &mut &[u8], mut item: impl FnMut(&mut &[u8]) -> Result<(), ValueError>) -> Result<(), ValueError> {
    loop {
        let count = long(input)?;
        match count {
            0 => return Ok(()),
            // The block's size in bytes follows.
            ..0 => _ = long(input)?,
            _ => {}
        }
        for _ in 0..count.unsigned_abs() {
            item(input)?;
        }
    }
}

/// Takes a variable-length zigzag number.
pub(crate) fn long(input: &mut &[u8]) -> Result<i64, ValueError> {
    let mut zigzag = 0_u64;
    for shift in (0..64).step_by(7) {
        let [byte] = array(input)?;
        if shift == 63 && byte > 1 {
            break;
        }
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    Err(ValueError::mismatch("a number has more than 64 bits"))
}

fn choice<'a, T>(input: &mut &[u8], all: &'a [T]) -> Result<&'a T, ValueError> {
    let chosen = usize::try_from(long(input)?).ok().and_then(|index| all.get(index));
    chosen.ok_or_else(|| ValueError::mismatch("the index of a union or enum is out of range"))
}

fn string<'a>(input: &mut &'a [u8]) -> Result<&'a str, ValueError> {
    str::from_utf8(bytes(input, None)?).map_err(|_| ValueError::mismatch("a string is not UTF-8"))
}

fn bytes<'a>(input: &mut &'a [u8], size: Option<usize>) -> Result<&'a [u8], ValueError> {
    let size = match size {
        Some(size) => size,
        None => usize::try_from(long(input)?).map_err(|_| ValueError::mismatch("a length is negative"))?,
    };
    input.split_off(..size).ok_or_else(cut_off)
}

fn array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], ValueError> {
    let (array, rest) = input.split_first_chunk().ok_or_else(cut_off)?;
    *input = rest;
    Ok(*array)
}

fn cut_off() -> ValueError {
    ValueError::mismatch("they end in the middle of the value")
}
