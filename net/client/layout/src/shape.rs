//! What a description consists of. Its text is the JSON of [`Schema`], so every name and the order of
//! all fields in this file are a stored format.

use serde::{Deserialize, Serialize};

/// A position in [`Schema::types`].
pub(crate) type TypeIndex = usize;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Schema {
    pub(crate) name: String,
    pub(crate) version: u32,
    pub(crate) format: Format,
    pub(crate) root: TypeIndex,
    pub(crate) types: Vec<Type>,
}

/// The features of rkyv in the program that wrote an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Format {
    /// The width of relative pointers and of lengths.
    pub(crate) pointer_bytes: usize,
    pub(crate) big_endian: bool,
    pub(crate) aligned: bool,
}

/// An archived type. Its name in Rust is left out, so that renaming a nested type changes no id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Type {
    pub(crate) size: usize,
    pub(crate) kind: ShapeKind,
}

/// What the bytes of an archived type mean.
#[derive(Debug)]
pub struct Shape(pub(crate) ShapeKind);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ShapeKind {
    Unit,
    Bool,
    Char,
    Unsigned,
    Signed,
    Float,
    Uuid,
    /// Up to two words of text in place, or else a length and a pointer.
    String,
    /// A pointer and the length of a text.
    BoxedStr,
    Pointer(TypeIndex),
    /// A pointer and a number of items.
    List(TypeIndex),
    Array {
        item: TypeIndex,
        len: usize,
    },
    /// A byte that is 0 for `None` and 1 for `Some`, and the value.
    Option(Field),
    Struct(Vec<Field>),
    /// A byte with the variant's tag, and its fields.
    Enum(Vec<Variant>),
    /// A type that is compared by its name and the types in it. Only the contents of rkyv's maps,
    /// sets and addresses are shown.
    Opaque {
        name: String,
        parts: Vec<TypeIndex>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Field {
    /// The fields of a tuple have their numbers as names.
    pub(crate) name: String,
    /// Bytes from the start of the struct or enum.
    pub(crate) offset: usize,
    #[serde(rename = "type")]
    pub(crate) of: TypeIndex,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Variant {
    pub(crate) name: String,
    pub(crate) tag: u8,
    pub(crate) fields: Vec<Field>,
}
