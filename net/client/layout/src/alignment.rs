//! The alignments of archived types, which place the keys and values in a map. A description does not
//! state them, so they are derived as `repr(C)` does, and checked against its offsets and sizes.

use crate::{
    opaque::{Address, Known},
    shape::{Field, Format, Schema, ShapeKind, TypeIndex},
};

/// Levels of types in one another, which bounds the stack and ends a type that contains itself.
const DEPTH_MAX: usize = 100;

/// The alignment of each type of a schema. It is `None` if an opaque field or `repr(align)` hides it.
pub(crate) fn of_all(schema: &Schema) -> Vec<Option<usize>> {
    let found = vec![None; schema.types.len()];
    let mut search = Search { schema, found };
    (0..schema.types.len()).map(|index| search.of(index, 0)).collect()
}

/// That of a number with this size.
pub(crate) fn of_number(format: Format, size: usize) -> usize {
    if format.aligned { size } else { 1 }
}

struct Search<'a> {
    schema: &'a Schema,
    /// The result for each type that was visited.
    found: Vec<Option<Option<usize>>>,
}

impl Search<'_> {
    fn of(&mut self, index: TypeIndex, depth: usize) -> Option<usize> {
        if let Some(found) = self.found[index] {
            return found;
        }
        let found = (depth < DEPTH_MAX).then(|| self.derive(index, depth + 1)).flatten();
        *self.found[index].insert(found)
    }

    fn derive(&mut self, index: TypeIndex, depth: usize) -> Option<usize> {
        let (of, format) = (&self.schema.types[index], self.schema.format);
        let word = of_number(format, format.pointer_bytes);
        let (alignment, end) = match &of.kind {
            ShapeKind::Unit | ShapeKind::Bool | ShapeKind::Uuid => return Some(1),
            ShapeKind::Char => return Some(of_number(format, 4)),
            ShapeKind::Unsigned | ShapeKind::Signed | ShapeKind::Float => return Some(of_number(format, of.size)),
            ShapeKind::String | ShapeKind::BoxedStr | ShapeKind::Pointer(_) | ShapeKind::List(_) => return Some(word),
            ShapeKind::Array { item, .. } => return self.of(*item, depth),
            ShapeKind::Opaque { .. } => {
                return Known::of(of, format).map(|known| match known {
                    Known::Table(_) | Known::Tree(_) => word,
                    Known::Address(Address::Socket) => of_number(format, 4),
                    Known::Address(_) => 1,
                });
            }
            ShapeKind::Struct(fields) => self.fields(fields, 0, depth)?,
            // The tag is one byte.
            ShapeKind::Option(some) => self.fields(std::slice::from_ref(some), 1, depth)?,
            ShapeKind::Enum(variants) => variants.iter().try_fold((1, 1), |(alignment, end), variant| {
                let own = self.fields(&variant.fields, 1, depth)?;
                Some((own.0.max(alignment), own.1.max(end)))
            })?,
        };
        (end.checked_next_multiple_of(alignment)? == of.size).then_some(alignment)
    }

    /// The alignment and the end of fields that follow `start`.
    fn fields(&mut self, fields: &[Field], start: usize, depth: usize) -> Option<(usize, usize)> {
        fields.iter().try_fold((1, start), |(alignment, end), field| {
            let own = self.of(field.of, depth)?;
            let offset = end
                .checked_next_multiple_of(own)
                .filter(|offset| *offset == field.offset)?;
            Some((
                own.max(alignment),
                offset.checked_add(self.schema.types[field.of].size)?,
            ))
        })
    }
}
