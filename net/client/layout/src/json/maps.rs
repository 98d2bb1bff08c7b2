//! Maps and sets, as rkyv 0.8 archives them: `ArchivedHashTable` and `ArchivedBTreeMap`.

use super::{DEPTH_MAX, JsonError, Result, Walk};
use crate::{
    alignment,
    opaque::{Entries, Known},
    shape::{ShapeKind, TypeIndex},
};

/// Entries of a node of a B-tree. A tree with another number has no `Layout`.
const NODE_ENTRIES: usize = 5;
/// The offset of a relative pointer without a target.
const NULL: i128 = 1;

/// A map or set whose entries can be placed. Sizes have 32 bits, so the sums of a node do not overflow.
#[derive(Clone, Copy)]
pub(super) struct Map {
    entries: Entries,
    key: Extent,
    value: Extent,
    is_object: bool,
}

#[derive(Clone, Copy)]
struct Extent {
    size: u64,
    alignment: u64,
}

impl Map {
    /// The offset of the first value and the size of a `repr(C)` struct that has `count` keys from
    /// `keys` on, and then as many values.
    fn place(self, keys: u64, count: u64) -> (u64, u64) {
        let values = (keys + count * self.key.size).next_multiple_of(self.value.alignment);
        let alignment = self.key.alignment.max(self.value.alignment);
        (values, (values + count * self.value.size).next_multiple_of(alignment))
    }
}

/// The position `offset` bytes after `start`.
fn after(start: usize, offset: u64) -> Result<usize> {
    let sum = usize::try_from(offset)
        .ok()
        .and_then(|offset| start.checked_add(offset));
    sum.ok_or(JsonError::OutOfBounds)
}

impl Walk<'_> {
    /// `None` if the alignment of the keys or values is not known.
    pub(super) fn map(&self, entries: Entries) -> Option<Map> {
        let extent = |of: TypeIndex| {
            let size = u32::try_from(self.schema.types[of].size).ok()?.into();
            let alignment = self.alignments[of]? as u64;
            Some(Extent { size, alignment })
        };
        Some(Map {
            entries,
            key: extent(entries.key)?,
            value: entries.value.map_or(Some(Extent { size: 0, alignment: 1 }), extent)?,
            is_object: entries.value.is_some() && self.is_name(entries.key),
        })
    }

    /// Whether each value of a type is a string, a number or a boolean, and so can be a key in JSON.
    fn is_name(&self, mut index: TypeIndex) -> bool {
        for _ in 0..DEPTH_MAX {
            let of = &self.schema.types[index];
            index = match &of.kind {
                ShapeKind::Bool | ShapeKind::Char | ShapeKind::Unsigned | ShapeKind::Signed | ShapeKind::Float => {
                    return true;
                }
                ShapeKind::Uuid | ShapeKind::String | ShapeKind::BoxedStr => return true,
                ShapeKind::Enum(variants) => return variants.iter().all(|variant| variant.fields.is_empty()),
                ShapeKind::Opaque { .. } => {
                    return matches!(Known::of(of, self.schema.format), Some(Known::Address(_)));
                }
                ShapeKind::Pointer(to) => *to,
                ShapeKind::Struct(fields) if fields.len() == 1 && fields[0].name == "0" => fields[0].of,
                ShapeKind::Struct(_)
                | ShapeKind::Unit
                | ShapeKind::List(_)
                | ShapeKind::Array { .. }
                | ShapeKind::Option(_) => return false,
            };
        }
        false
    }

    /// A pointer, a length and a capacity. The control bytes follow the target, and the buckets precede
    /// it, the first one last.
    pub(super) fn table(&mut self, map: Map, at: usize, depth: usize) -> Result {
        self.entries(map, at, |walk, written| {
            let width = walk.schema.format.pointer_bytes;
            let capacity = walk.unsigned(at + 2 * width, width)?.try_into().unwrap_or(usize::MAX);
            let (controls, (value, size)) = (walk.target(at, at)?, map.place(0, 1));
            let (mut bucket, size) = (controls, after(0, size)?);
            for control in walk.bytes(controls, capacity)? {
                bucket = bucket.checked_sub(size).ok_or(JsonError::OutOfBounds)?;
                if control & 0x80 == 0 {
                    walk.entry(map, (bucket, after(bucket, value)?), written, depth)?;
                } else if walk.empty_buckets < walk.bytes_max {
                    walk.empty_buckets += 1;
                } else {
                    let bytes_max = walk.bytes_max;
                    return Err(JsonError::TooLarge { bytes_max });
                }
            }
            Ok(())
        })
    }

    /// A pointer to the root, and a length.
    pub(super) fn tree(&mut self, map: Map, at: usize, depth: usize) -> Result {
        self.entries(map, at, |walk, written| walk.node(map, at, written, depth))
    }

    /// The node that the pointer at `pointer` leads to: a tag, keys and values. A leaf goes on with its
    /// length, and an inner node with the pointers to its children.
    fn node(&mut self, map: Map, pointer: usize, written: &mut u128, depth: usize) -> Result {
        let (format, width) = (self.schema.format, self.schema.format.pointer_bytes);
        if self.signed(pointer, width)? == NULL {
            return Ok(());
        }
        if depth >= DEPTH_MAX {
            return Err(JsonError::TooDeep);
        }
        let (at, keys) = (self.target(pointer, pointer)?, map.key.alignment);
        let (values, size) = map.place(keys, NODE_ENTRIES as u64);
        let rest = after(at, size.next_multiple_of(alignment::of_number(format, width) as u64))?;
        let (is_inner, len) = match (self.octets(at)?, self.unsigned(rest, width)?) {
            ([0], len) if len <= NODE_ENTRIES as u128 => (false, len as usize),
            ([1], _) => (true, NODE_ENTRIES),
            _ => {
                return Err(JsonError::Invalid {
                    position: at,
                    expected: "node",
                });
            }
        };
        for index in 0..=len {
            if is_inner {
                self.node(map, rest + index * width, written, depth + 1)?;
            }
            if index < len {
                let key = after(at, keys + index as u64 * map.key.size)?;
                let value = after(at, values + index as u64 * map.value.size)?;
                self.entry(map, (key, value), written, depth)?;
            }
        }
        Ok(())
    }

    /// Puts brackets around the entries that `all` writes and counts, and checks the map's length.
    fn entries(&mut self, map: Map, at: usize, all: impl FnOnce(&mut Self, &mut u128) -> Result) -> Result {
        let width = self.schema.format.pointer_bytes;
        let (len, mut written) = (self.unsigned(at + width, width)?, 0);
        self.put(if map.is_object { "{" } else { "[" })?;
        if len > 0 {
            all(self, &mut written)?;
        }
        if written != len {
            return Err(JsonError::Invalid {
                position: at,
                expected: "map",
            });
        }
        self.put(if map.is_object { "}" } else { "]" })
    }

    fn entry(&mut self, map: Map, (key, value): (usize, usize), written: &mut u128, depth: usize) -> Result {
        self.put(if *written > 0 { "," } else { "" })?;
        *written += 1;
        let Some(of_value) = map.entries.value else {
            return self.value(map.entries.key, key, depth);
        };
        self.put(if map.is_object { "" } else { "[" })?;
        let start = self.out.len();
        self.value(map.entries.key, key, depth)?;
        if map.is_object && self.out.get(start) != Some(&b'"') {
            self.out.insert(start, b'"');
            self.put("\"")?;
        }
        self.put(if map.is_object { ":" } else { "," })?;
        self.value(of_value, value, depth)?;
        self.put(if map.is_object { "" } else { "]" })
    }
}
