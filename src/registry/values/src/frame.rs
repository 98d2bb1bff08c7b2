//! How a record names the type of its key or value.

use std::fmt;

use millrace_layout::LayoutId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The key or the value of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyOrValue {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl KeyOrValue {
    /// The header that can have its schema's id.
    #[must_use]
    pub fn id_header(self) -> &'static [u8] {
        match self {
            Self::Key => b"__key_schema_id",
            Self::Value => b"__value_schema_id",
        }
    }
}

/// How a registry finds a schema.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[serde(untagged)]
pub enum SchemaId {
    /// The number that most serializers write.
    Number(u32),
    /// The GUID that newer serializers can write.
    Guid(Uuid),
}

impl SchemaId {
    /// The id after the magic byte at the start of a key, a value or the value of a header.
    #[inline]
    #[must_use]
    pub fn at_start_of(bytes: &[u8]) -> Option<Self> {
        split_id(bytes).map(|(id, _)| id)
    }

    /// The magic byte and the id.
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Number(number) => [&[0][..], &number.to_be_bytes()].concat(),
            Self::Guid(guid) => [&[1][..], guid.as_bytes()].concat(),
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// The type that a record names.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TypeId {
    /// A schema in the registry.
    Schema(SchemaId),
    /// The layout of a derived rkyv value.
    Layout(LayoutId),
}

impl fmt::Display for TypeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Schema(id) => write!(f, "schema {id}"),
            Self::Layout(id) => write!(f, "layout {id}"),
        }
    }
}

/// A key or value that names its type. Other binary data can look the same, so decoding may fail.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    id: TypeId,
    /// What follows the id in a header: Protobuf's message indexes. `None` if the id is not in a
    /// header, where the indexes begin the payload.
    pub(crate) indexes: Option<&'a [u8]>,
    pub(crate) payload: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Looks for an rkyv layout in the headers, then for a schema id in the headers, and then for one
    /// at the start of `bytes`.
    pub fn of<H>(part: KeyOrValue, bytes: &'a [u8], headers: H) -> Option<Self>
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    {
        let framed = |id, indexes, payload| Self { id, indexes, payload };
        if part == KeyOrValue::Value
            && let Some(id) = LayoutId::of_record(headers.clone())
        {
            return Some(framed(TypeId::Layout(id), None, bytes));
        }
        let header = headers.filter(|(name, _)| *name == part.id_header()).last();
        match header.and_then(|(_, value)| split_id(value?)) {
            Some((id, indexes)) => Some(framed(TypeId::Schema(id), Some(indexes), bytes)),
            // Serializers write a GUID only into a header.
            None if bytes.first() == Some(&0) => {
                split_id(bytes).map(|(id, rest)| framed(TypeId::Schema(id), None, rest))
            }
            None => None,
        }
    }

    /// The type that it names.
    #[must_use]
    pub fn id(&self) -> TypeId {
        self.id
    }
}

#[inline]
fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (0, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            // Ids are positive. This rules out small big-endian numbers, which are common as keys.
            let id = i32::from_be_bytes(*id);
            (id > 0).then_some((SchemaId::Number(id.cast_unsigned()), rest))
        }
        (1, rest) => (rest.split_first_chunk()).map(|(guid, rest)| (SchemaId::Guid(Uuid::from_bytes(*guid)), rest)),
        _ => None,
    }
}
