//! Walks an archive by its description, in safe code, and writes JSON. Neither input is trusted.
//!
//! Pointers may form cycles and share targets. The depth is limited, and all steps but at most that
//! many in a row write a byte, so the limit of the output also limits the time. The empty
//! buckets of hash tables write nothing, and are counted against the same limit.

mod maps;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use serde::Serialize;

use crate::{
    alignment,
    opaque::{Address, Known},
    shape::{Field, Schema, ShapeKind, TypeIndex},
};

/// Levels of types in one another, which bounds the stack.
const DEPTH_MAX: usize = 100;

/// Why an archive is not shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages explain them")]
pub enum JsonError {
    #[error("the value does not fit its description: a part of it lies outside its bytes")]
    OutOfBounds,
    #[error("the value does not fit its description: byte {position} is not a valid {expected}")]
    Invalid { position: usize, expected: &'static str },
    #[error("the value nests more than {DEPTH_MAX} levels deep")]
    TooDeep,
    #[error("the value has more than {bytes_max} bytes as JSON")]
    TooLarge { bytes_max: usize },
}

type Result<T = ()> = std::result::Result<T, JsonError>;

struct Walk<'a> {
    schema: &'a Schema,
    alignments: &'a [Option<usize>],
    archive: &'a [u8],
    out: &'a mut Vec<u8>,
    /// The length of `out` before the walk.
    start: usize,
    bytes_max: usize,
    empty_buckets: usize,
}

pub(crate) fn write(
    schema: &Schema,
    alignments: &[Option<usize>],
    archive: &[u8],
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result {
    // The root is the last part of an archive.
    let root = archive.len().checked_sub(schema.types[schema.root].size);
    let mut walk = Walk {
        schema,
        alignments,
        archive,
        start: out.len(),
        out,
        bytes_max,
        empty_buckets: 0,
    };
    walk.value(schema.root, root.ok_or(JsonError::OutOfBounds)?, 0)
}

impl<'a> Walk<'a> {
    fn value(&mut self, of: TypeIndex, at: usize, depth: usize) -> Result {
        if depth == DEPTH_MAX {
            return Err(JsonError::TooDeep);
        }
        let (of, depth) = (&self.schema.types[of], depth + 1);
        let invalid = |expected| JsonError::Invalid { position: at, expected };
        let bytes = self.bytes(at, of.size)?;
        match &of.kind {
            ShapeKind::Unit => self.put("null"),
            ShapeKind::Bool => match bytes {
                [byte @ (0 | 1)] => self.scalar(*byte == 1),
                _ => Err(invalid("bool")),
            },
            ShapeKind::Char => self.scalar(char::from_u32(self.unsigned(at, 4)? as u32).ok_or(invalid("char"))?),
            ShapeKind::Unsigned => self.scalar(self.unsigned(at, of.size)?),
            ShapeKind::Signed => self.scalar(self.signed(at, of.size)?),
            ShapeKind::Float if of.size == 4 => self.float(f32::from_bits(self.unsigned(at, 4)? as u32)),
            ShapeKind::Float => self.float(f64::from_bits(self.unsigned(at, 8)? as u64)),
            ShapeKind::Uuid => self.scalar(uuid::Uuid::from_slice(bytes).or(Err(invalid("UUID")))?.to_string()),
            ShapeKind::String => self.text(self.string(at)?),
            ShapeKind::BoxedStr => self.text(self.slice(at)?),
            ShapeKind::Pointer(to) => self.value(*to, self.target(at, at)?, depth),
            ShapeKind::List(item) => self.items(*item, self.slice(at)?, depth),
            ShapeKind::Array { item, len } => self.items(*item, (at, *len), depth),
            ShapeKind::Option(some) => match bytes.first() {
                Some(0) => self.put("null"),
                Some(1) => self.field(some, at, depth),
                _ => Err(invalid("tag")),
            },
            ShapeKind::Struct(fields) => self.fields(fields, at, depth),
            ShapeKind::Enum(variants) => {
                let variant = variants.iter().find(|variant| Some(&variant.tag) == bytes.first());
                let variant = variant.ok_or(invalid("tag"))?;
                if variant.fields.is_empty() {
                    return self.scalar(&variant.name);
                }
                self.put("{").and(self.key(&variant.name))?;
                self.fields(&variant.fields, at, depth)?;
                self.put("}")
            }
            ShapeKind::Opaque { name, .. } => match Known::of(of, self.schema.format) {
                Some(Known::Table(entries)) if let Some(map) = self.map(entries) => self.table(map, at, depth),
                Some(Known::Tree(entries)) if let Some(map) = self.map(entries) => self.tree(map, at, depth),
                Some(Known::Address(address)) => self.scalar(self.address(address, at)?),
                _ => self.scalar(format!("<{name}>")),
            },
        }
    }

    fn address(&self, address: Address, at: usize) -> Result<String> {
        let v4 = |at| self.octets::<4>(at).map(Ipv4Addr::from);
        let v6 = |at| self.octets::<16>(at).map(Ipv6Addr::from);
        let aligned = |offset: usize, size| offset.next_multiple_of(alignment::of_number(self.schema.format, size));
        let port = |at| self.unsigned(at, 2).map(|port| port as u16);
        Ok(match (address, self.octets(at)?) {
            (Address::V4, _) => v4(at)?.to_string(),
            (Address::V6, _) => v6(at)?.to_string(),
            (Address::Ip, [0]) => v4(at + 1)?.to_string(),
            (Address::Ip, [1]) => v6(at + 1)?.to_string(),
            (Address::Socket, [0]) => {
                let at = at + aligned(1, 2);
                SocketAddr::new(IpAddr::V4(v4(at)?), port(at + 4)?).to_string()
            }
            (Address::Socket, [1]) => {
                let at = at + aligned(1, 4);
                // The flow label between the port and the scope is not part of the text.
                let scope = self.unsigned(at + aligned(18, 4) + 4, 4)? as u32;
                SocketAddrV6::new(v6(at)?, port(at + 16)?, 0, scope).to_string()
            }
            _ => {
                return Err(JsonError::Invalid {
                    position: at,
                    expected: "tag",
                });
            }
        })
    }

    fn field(&mut self, field: &Field, start: usize, depth: usize) -> Result {
        self.value(field.of, start.saturating_add(field.offset), depth)
    }

    fn fields(&mut self, fields: &[Field], start: usize, depth: usize) -> Result {
        let is_tuple = fields.first().is_some_and(|first| first.name == "0");
        if let ([only], true) = (fields, is_tuple) {
            return self.field(only, start, depth);
        }
        self.put(if is_tuple { "[" } else { "{" })?;
        for (index, field) in fields.iter().enumerate() {
            self.put(if index > 0 { "," } else { "" })?;
            if !is_tuple {
                self.key(&field.name)?;
            }
            self.field(field, start, depth)?;
        }
        self.put(if is_tuple { "]" } else { "}" })
    }

    fn items(&mut self, item: TypeIndex, (start, len): (usize, usize), depth: usize) -> Result {
        let size = self.schema.types[item].size;
        self.bytes(start, len.saturating_mul(size))?;
        self.put("[")?;
        for index in 0..len {
            self.put(if index > 0 { "," } else { "" })?;
            self.value(item, start + index * size, depth)?;
        }
        self.put("]")
    }

    fn text(&mut self, (position, len): (usize, usize)) -> Result {
        let (bytes, expected) = (self.bytes(position, len)?, "text");
        self.check_room(len)?;
        self.scalar(str::from_utf8(bytes).or(Err(JsonError::Invalid { position, expected }))?)
    }

    fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result {
        match number.into() {
            wide if wide.is_finite() => self.scalar(number),
            wide => self.scalar(wide.to_string()),
        }
    }

    fn key(&mut self, name: &str) -> Result {
        self.scalar(name).and(self.put(":"))
    }

    fn scalar(&mut self, value: impl Serialize) -> Result {
        serde_json::to_writer(&mut *self.out, &value).expect("a vector takes every scalar");
        self.check_room(0)
    }

    fn put(&mut self, text: &str) -> Result {
        self.out.extend_from_slice(text.as_bytes());
        self.check_room(0)
    }

    fn check_room(&self, more: usize) -> Result {
        let bytes_max = self.bytes_max;
        match self.out.len() - self.start + more <= bytes_max {
            true => Ok(()),
            false => Err(JsonError::TooLarge { bytes_max }),
        }
    }

    /// The start and the length of an `ArchivedString`.
    fn string(&self, at: usize) -> Result<(usize, usize)> {
        let width = self.schema.format.pointer_bytes;
        let bytes = self.bytes(at, 2 * width)?;
        // No UTF-8 begins with the bits 10, which mark a length, or has the byte 0xff, which pads a short text.
        if bytes[0] & 0xc0 != 0x80 {
            return Ok((at, bytes.iter().position(|byte| *byte == 0xff).unwrap_or(bytes.len())));
        }
        let marked = self.unsigned(at, width)?;
        let len = match self.schema.format.big_endian {
            true => marked & ((1 << (8 * width - 2)) - 1),
            false => (marked & 0x3f) | (marked >> 8 << 6),
        };
        Ok((self.target(at + width, at)?, len.try_into().unwrap_or(usize::MAX)))
    }

    /// The target and the length of a pointer that a length follows.
    fn slice(&self, at: usize) -> Result<(usize, usize)> {
        let width = self.schema.format.pointer_bytes;
        let len = self.unsigned(at + width, width)?;
        Ok((self.target(at, at)?, len.try_into().unwrap_or(usize::MAX)))
    }

    /// The target of the pointer at `at`, which counts from `base`.
    fn target(&self, at: usize, base: usize) -> Result<usize> {
        let target = base as i128 + self.signed(at, self.schema.format.pointer_bytes)?;
        target.try_into().or(Err(JsonError::OutOfBounds))
    }

    fn signed(&self, at: usize, size: usize) -> Result<i128> {
        let unused_bits = 128 - 8 * size;
        Ok((self.unsigned(at, size)? << unused_bits).cast_signed() >> unused_bits)
    }

    fn unsigned(&self, at: usize, size: usize) -> Result<u128> {
        let (bytes, append) = (self.bytes(at, size)?.iter(), |sum, byte: &u8| {
            sum << 8 | u128::from(*byte)
        });
        Ok(match self.schema.format.big_endian {
            true => bytes.fold(0, append),
            false => bytes.rev().fold(0, append),
        })
    }

    fn octets<const N: usize>(&self, at: usize) -> Result<[u8; N]> {
        self.bytes(at, N)?.try_into().or(Err(JsonError::OutOfBounds))
    }

    fn bytes(&self, at: usize, len: usize) -> Result<&'a [u8]> {
        let found = self.archive.get(at..).and_then(|rest| rest.get(..len));
        found.ok_or(JsonError::OutOfBounds)
    }
}
