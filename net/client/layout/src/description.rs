//! A description with its text and id, made from a type or read from its topic.

use rkyv::primitive::{ArchivedU16, ArchivedU32, FixedUsize};

use crate::{
    alignment,
    describe::{Layout, Types},
    difference,
    id::LayoutId,
    json::{self, JsonError},
    shape::{Field, Format, Schema, ShapeKind, TypeIndex},
};

/// The compacted topic of descriptions, which has one partition. A record's key is the displayed
/// [`LayoutId`], and its value the description's text.
pub const TOPIC: &str = "_rkyv_layouts";
/// The longest text that is read as a description: that of about 10,000 fields.
pub const DESCRIPTION_BYTES_MAX: usize = 512 << 10;
/// The longest name of a type, field or variant, bytes.
const NAME_BYTES_MAX: usize = 256;

/// The name, version and whole archived layout of a type.
#[derive(Clone, Debug)]
pub struct Description {
    id: LayoutId,
    text: Vec<u8>,
    /// Invariant: every index in it is that of one of its types.
    schema: Schema,
    /// One for each type of the schema.
    alignments: Vec<Option<usize>>,
}

/// Why a text is not the description that was asked for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages explain them")]
pub enum DescriptionError {
    #[error("the description has {bytes} bytes, and the limit is {DESCRIPTION_BYTES_MAX}")]
    TooLarge { bytes: usize },
    #[error("the description under the key {expected} is that of the layout {found}")]
    OtherId { expected: LayoutId, found: LayoutId },
    #[error("the description is malformed at byte {column}, or is from a later version of Millrace")]
    Malformed { column: usize },
    #[error("the description is invalid: {reason}")]
    Invalid { reason: &'static str },
}

impl Description {
    /// The description of the archived type `A` in this program's format of rkyv.
    #[must_use]
    pub fn of<A: Layout>(name: &str, version: u32) -> Self {
        let (types, root) = Types::of::<A>();
        let one = ArchivedU16::from_native(1);
        // SAFETY: an archived `u16` is two initialized bytes in every format.
        let [first, _]: [u8; 2] = unsafe { std::mem::transmute(one) };
        let schema = Schema {
            name: name.to_owned(),
            version,
            format: Format {
                pointer_bytes: size_of::<FixedUsize>(),
                big_endian: first == 0,
                aligned: align_of::<ArchivedU32>() > 1,
            },
            root,
            types,
        };
        let text = serde_json::to_vec(&schema).expect("a schema has no maps");
        Self::new(LayoutId::of_text(&text), text, schema)
    }

    fn new(id: LayoutId, text: Vec<u8>, schema: Schema) -> Self {
        let alignments = alignment::of_all(&schema);
        Self {
            id,
            text,
            schema,
            alignments,
        }
    }

    /// Reads the description with this id from an untrusted text.
    ///
    /// # Errors
    /// The text is too large, has another id, or is not a description.
    pub fn parse(id: LayoutId, text: &[u8]) -> Result<Self, DescriptionError> {
        if text.len() > DESCRIPTION_BYTES_MAX {
            return Err(DescriptionError::TooLarge { bytes: text.len() });
        }
        let found = LayoutId::of_text(text);
        if found != id {
            return Err(DescriptionError::OtherId { expected: id, found });
        }
        let malformed = |error: serde_json::Error| DescriptionError::Malformed { column: error.column() };
        let schema = serde_json::from_slice(text).map_err(malformed)?;
        check(&schema).map_err(|reason| DescriptionError::Invalid { reason })?;
        Ok(Self::new(id, text.to_vec(), schema))
    }

    /// The hash of its text.
    #[inline]
    #[must_use]
    pub fn id(&self) -> &LayoutId {
        &self.id
    }

    /// Its text, which is JSON.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// The type's name. If it was parsed, it has no control characters.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.schema.name
    }

    /// The type's version.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.schema.version
    }

    /// The first way in which the layout `written` differs from this one, such as "field `cents` is
    /// f64, not u64". `None` if at most the name and the version differ.
    #[must_use]
    pub fn difference(&self, written: &Self) -> Option<String> {
        difference::first(&self.schema, &written.schema)
    }

    /// Appends an untrusted archive of this type to `out` as at most `bytes_max` bytes of JSON, in
    /// the form that serde gives the type. The time is proportional to `bytes_max` at most.
    ///
    /// Integers keep all digits, and floats that are not finite are strings. A map whose keys cannot
    /// be strings is a list of pairs. An opaque field is a string with its name in angle brackets, and
    /// so is a map or set whose entries have such a field.
    ///
    /// # Errors
    /// The archive does not fit the description, or exceeds a limit. Nothing is appended then.
    pub fn write_json(&self, archive: &[u8], out: &mut Vec<u8>, bytes_max: usize) -> Result<(), JsonError> {
        let start = out.len();
        json::write(&self.schema, &self.alignments, archive, out, bytes_max).inspect_err(|_| out.truncate(start))
    }
}

/// Sizes and offsets are not checked here, but against each archive.
fn check(schema: &Schema) -> Result<(), &'static str> {
    let index = |index: &TypeIndex| match *index < schema.types.len() {
        true => Ok(()),
        false => Err("it refers to a type that it does not have"),
    };
    let name = |name: &str| match name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control) {
        true => Ok(()),
        false => Err("a name is longer than 256 bytes, or has control characters"),
    };
    let fields = |fields: &[Field]| fields.iter().try_for_each(|it| name(&it.name).and(index(&it.of)));
    if ![2, 4, 8].contains(&schema.format.pointer_bytes) {
        return Err("its pointers do not have 2, 4 or 8 bytes");
    }
    name(&schema.name).and(index(&schema.root))?;
    schema.types.iter().try_for_each(|of| match &of.kind {
        ShapeKind::Unsigned | ShapeKind::Signed if ![1, 2, 4, 8, 16].contains(&of.size) => {
            Err("an integer has an odd size")
        }
        ShapeKind::Float if ![4, 8].contains(&of.size) => Err("a float has an odd size"),
        ShapeKind::Unit
        | ShapeKind::Bool
        | ShapeKind::Char
        | ShapeKind::Unsigned
        | ShapeKind::Signed
        | ShapeKind::Float => Ok(()),
        ShapeKind::Uuid | ShapeKind::String | ShapeKind::BoxedStr => Ok(()),
        ShapeKind::Pointer(item) | ShapeKind::List(item) | ShapeKind::Array { item, .. } => index(item),
        ShapeKind::Option(some) => fields(std::slice::from_ref(some)),
        ShapeKind::Struct(all) => fields(all),
        ShapeKind::Enum(variants) if variants.len() > 256 => Err("an enum has more than 256 variants"),
        ShapeKind::Enum(variants) => variants
            .iter()
            .try_for_each(|it| name(&it.name).and(fields(&it.fields))),
        ShapeKind::Opaque { name: opaque, parts } => name(opaque).and(parts.iter().try_for_each(index)),
    })
}
