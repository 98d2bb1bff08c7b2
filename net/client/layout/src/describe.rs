//! Builds the table of an archived type and of all types in it.

use std::{any::TypeId, collections::HashMap};

use crate::shape::{Field, Shape, ShapeKind, Type, TypeIndex, Variant};

/// An archived type that can describe itself. `#[derive(Value)]` implements it for the archived form
/// of a type, and this crate for rkyv's own types.
#[diagnostic::on_unimplemented(
    message = "the layout of `{Self}` is not known",
    note = "add `#[derive(Value)]` to the type, or `#[value(opaque = \"a name and version\")]` to the field"
)]
pub trait Layout: Sized + 'static {
    /// Its shape. The types in it are added to `types`.
    fn shape(types: &mut Types) -> Shape;
}

/// A field that has no offset yet.
#[derive(Debug)]
pub struct UnplacedField {
    name: &'static str,
    of: TypeIndex,
    size: usize,
    alignment: usize,
}

/// The types of a description while it is built. A type follows those in it, unless it is recursive,
/// and equal types share an entry.
#[derive(Debug, Default)]
pub struct Types {
    /// `None` holds the place of a recursive type that is being described.
    table: Vec<Option<Type>>,
    /// `None` for a type that is being described, and that nothing in it has referred to.
    seen: HashMap<TypeId, Option<TypeIndex>>,
}

impl Types {
    /// The table for `A`, and the index of `A` in it.
    pub(crate) fn of<A: Layout>() -> (Vec<Type>, TypeIndex) {
        let mut types = Self::default();
        let root = types.add::<A>();
        let table = types
            .table
            .into_iter()
            .map(|entry| entry.expect("all types are finished"));
        (table.collect(), root)
    }

    pub(crate) fn add<A: Layout>(&mut self) -> TypeIndex {
        let id = TypeId::of::<A>();
        if let Some(index) = self.seen.get_mut(&id) {
            return *index.get_or_insert_with(|| {
                self.table.push(None);
                self.table.len() - 1
            });
        }
        self.seen.insert(id, None);
        let (size, Shape(kind)) = (size_of::<A>(), A::shape(self));
        if let Some(index) = self.seen[&id] {
            self.table[index] = Some(Type { size, kind });
            return index;
        }
        let index = self.intern(Type { size, kind });
        self.seen.insert(id, Some(index));
        index
    }

    fn intern(&mut self, new: Type) -> TypeIndex {
        let found = self.table.iter().position(|known| known.as_ref() == Some(&new));
        found.unwrap_or_else(|| {
            self.table.push(Some(new));
            self.table.len() - 1
        })
    }

    pub(crate) fn part<F: Layout>(&mut self, name: &'static str) -> UnplacedField {
        UnplacedField::new::<F>(name, self.add::<F>())
    }

    /// A field. The function is never called: it lets the compiler find the field's archived type.
    pub fn field<S, F: Layout>(&mut self, name: &'static str, _: fn(&S) -> Option<&F>) -> UnplacedField {
        self.part::<F>(name)
    }

    /// As [`Self::field`], for a type that is known only by its size and by `type_name`.
    pub fn opaque_field<S, F>(
        &mut self,
        name: &'static str,
        _: fn(&S) -> Option<&F>,
        type_name: &str,
    ) -> UnplacedField {
        let (size, Shape(kind)) = (size_of::<F>(), Shape::opaque(type_name, []));
        UnplacedField::new::<F>(name, self.intern(Type { size, kind }))
    }
}

impl UnplacedField {
    fn new<F>(name: &'static str, of: TypeIndex) -> Self {
        let (size, alignment) = (size_of::<F>(), align_of::<F>());
        Self {
            name,
            of,
            size,
            alignment,
        }
    }

    /// Places the field as `repr(C)` does, and moves `end` past it.
    fn place(self, end: &mut usize) -> Field {
        let (name, offset, of) = (self.name.to_owned(), end.next_multiple_of(self.alignment), self.of);
        *end = offset + self.size;
        Field { name, offset, of }
    }
}

/// In a `repr(u8)` enum, each variant is a `repr(C)` struct of the tag and the fields.
const TAG_BYTES: usize = 1;

fn place_all(parts: impl IntoIterator<Item = UnplacedField>, mut end: usize) -> Vec<Field> {
    parts.into_iter().map(|part| part.place(&mut end)).collect()
}

impl Shape {
    /// A `repr(C)` struct, as rkyv derives it.
    pub fn of_struct(parts: impl IntoIterator<Item = UnplacedField>) -> Self {
        Self(ShapeKind::Struct(place_all(parts, 0)))
    }

    /// A `repr(u8)` enum, as rkyv derives it, from the name, tag and fields of each variant.
    pub fn of_enum(variants: impl IntoIterator<Item = (&'static str, u8, Vec<UnplacedField>)>) -> Self {
        let variants = variants.into_iter().map(|(name, tag, parts)| Variant {
            name: name.to_owned(),
            tag,
            fields: place_all(parts, TAG_BYTES),
        });
        Self(ShapeKind::Enum(variants.collect()))
    }

    pub(crate) fn option(some: UnplacedField) -> Self {
        Self(ShapeKind::Option(some.place(&mut { TAG_BYTES })))
    }

    pub(crate) fn opaque(name: &str, parts: impl Into<Vec<TypeIndex>>) -> Self {
        let (name, parts) = (name.to_owned(), parts.into());
        Self(ShapeKind::Opaque { name, parts })
    }
}
