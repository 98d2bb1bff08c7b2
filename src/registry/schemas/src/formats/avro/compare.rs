//! Whether one schema can read the data of another, by "Schema Resolution" of Avro's specification.
//! Namespaces do not count, as in Avro's Java library. Unlike there, [logical types](super::logical) do,
//! and bytes are no text.

use std::collections::{HashSet, VecDeque};

use indexmap::{IndexMap, IndexSet};
use millrace_values::avro::types::{Body, Field, Schema, Type};

use super::logical::Meaning;
use crate::formats::{
    error::FormatError,
    work::{Breaks, Budget},
};

pub(crate) fn compare(reader: &Schema, writer: &Schema, budget: &mut Budget) -> Result<Breaks, FormatError> {
    let mut comparison = Comparison {
        reader,
        writer,
        budget,
        breaks: Breaks::default(),
        seen: HashSet::new(),
        waiting: VecDeque::new(),
    };
    comparison.compare_types(&reader.root, &writer.root, "the value")?;
    while let Some(pair) = comparison.waiting.pop_front() {
        comparison.compare_definitions(pair)?;
    }
    Ok(comparison.breaks)
}

/// The indexes of two definitions.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: usize,
    writer: usize,
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    budget: &'a mut Budget,
    breaks: Breaks,
    seen: HashSet<Pair>,
    /// A queue, because a chain of names can be longer than the stack allows.
    waiting: VecDeque<Pair>,
}

impl<'a> Comparison<'a> {
    fn compare_types(&mut self, read: &'a Type, written: &Type, place: &str) -> Result<(), FormatError> {
        if let Type::Union(branches) = written {
            return (branches.iter()).try_for_each(|branch| self.compare_types(read, branch, place));
        }
        let candidates = match read {
            Type::Union(branches) => branches.as_slice(),
            single => std::slice::from_ref(single),
        };
        self.budget.spend(2 + candidates.len())?;
        let exact = candidates.iter().find(|branch| self.has_same_name(branch, written));
        let chosen = exact.or_else(|| candidates.iter().find(|branch| self.resolves(branch, written)));
        match (chosen, written) {
            (Some(Type::Array { items: read, .. }), Type::Array { items: written, .. }) => {
                self.compare_types(read, written, &format!("an item of {place}"))?;
            }
            (Some(Type::Map { values: read, .. }), Type::Map { values: written, .. }) => {
                self.compare_types(read, written, &format!("a value of {place}"))?;
            }
            (Some(&Type::Named(reader)), &Type::Named(writer)) => {
                let pair = Pair { reader, writer };
                if self.seen.insert(pair) {
                    self.waiting.push_back(pair);
                }
            }
            (
                Some(Type::Primitive { name, properties }),
                Type::Primitive {
                    name: written_name,
                    properties: written_properties,
                },
            ) => {
                let written = Meaning::of_primitive(written_name, written_properties);
                self.compare_meanings(Meaning::of_primitive(name, properties), written, place)?;
            }
            (Some(_), _) => {}
            (None, _) => {
                self.budget.spend(20)?;
                let remedy = match (read, written) {
                    (Type::Named(_), Type::Named(_)) => "keep the kind and name, or add the old name to `aliases`",
                    _ => "keep the type, or make the reader's type a union of both",
                };
                let read = self.reader.describe(read);
                let written = self.writer.describe(written);
                (self.breaks).add(
                    format_args!("{place} is written as {written}, but read as {read}"),
                    remedy,
                );
            }
        }
        Ok(())
    }

    fn compare_meanings(&mut self, read: Meaning<'_>, written: Meaning<'_>, place: &str) -> Result<(), FormatError> {
        if !read.reads(written) {
            self.budget.spend(20)?;
            self.breaks.add(
                format_args!("{place} is written as {written}, but read as {read}"),
                "keep the type, or add a new field",
            );
        }
        Ok(())
    }

    /// A reader prefers such a branch of a union to an earlier one that needs a promotion or an alias.
    fn has_same_name(&self, read: &Type, written: &Type) -> bool {
        match (read, written) {
            (Type::Primitive { name: read, .. }, Type::Primitive { name: written, .. }) => read == written,
            (&Type::Named(reader), &Type::Named(writer)) => {
                self.reader.name(reader) == self.writer.name(writer) && self.resolves(read, written)
            }
            _ => false,
        }
    }

    /// Whether a reader would try to read `written` as `read`. Neither is a union.
    fn resolves(&self, read: &Type, written: &Type) -> bool {
        match (read, written) {
            (Type::Primitive { name: read, .. }, Type::Primitive { name: written, .. }) => {
                read == written || is_promotion(written, read)
            }
            (Type::Array { .. }, Type::Array { .. }) | (Type::Map { .. }, Type::Map { .. }) => true,
            (&Type::Named(reader), &Type::Named(writer)) => {
                let definition = &self.reader.definitions[reader];
                let written_name = self.writer.name(writer);
                let written_body = &self.writer.definitions[writer].body;
                std::mem::discriminant(&definition.body) == std::mem::discriminant(written_body)
                    && (self.reader.name(reader).simple == written_name.simple
                        || definition.aliases.contains(written_name))
            }
            _ => false,
        }
    }

    fn compare_definitions(&mut self, pair: Pair) -> Result<(), FormatError> {
        let name = self.reader.name(pair.reader);
        let read = &self.reader.definitions[pair.reader];
        let written = &self.writer.definitions[pair.writer];
        match (&read.body, &written.body) {
            (Body::Record { fields: read, .. }, Body::Record { fields: written, .. }) => {
                self.compare_fields(read, written, &name.to_string())?;
            }
            (Body::Enum { symbols: read, default }, Body::Enum { symbols: written, .. }) if default.is_none() => {
                self.budget.spend(written.len())?;
                for symbol in written.difference(read) {
                    self.breaks.add(
                        format_args!("the reader's enum `{name}` lacks the symbol `{symbol}`"),
                        "add it, or give the enum a default",
                    );
                }
            }
            (Body::Fixed { size: read }, Body::Fixed { size: written }) if read != written => {
                self.breaks.add(
                    format_args!("the fixed type `{name}` is written with {written} bytes, but read with {read}"),
                    "keep the size",
                );
            }
            (&Body::Fixed { size }, Body::Fixed { .. }) => {
                let place = format!("the fixed type `{name}`");
                let written = Meaning::of_fixed(size, &written.properties);
                self.compare_meanings(Meaning::of_fixed(size, &read.properties), written, &place)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn compare_fields(
        &mut self,
        read: &'a IndexMap<String, Field>,
        written: &IndexMap<String, Field>,
        record: &str,
    ) -> Result<(), FormatError> {
        let mut taken = HashSet::new();
        for (name, field) in read {
            self.budget.spend(1 + field.aliases.len())?;
            let place = format!("the field `{name}` of `{record}`");
            let names = std::iter::once(name).chain(&field.aliases);
            let sources = IndexSet::<_>::from_iter(names.filter(|name| written.contains_key(*name)));
            // Java's library renames a written field to that with the alias, and others prefer the name.
            let shared = sources.iter().find(|source| !taken.insert(**source));
            let remedy = "remove the alias, or one of the fields";
            if let Some(shared) = shared {
                let cause = format_args!("{place} and another one both read the written field `{shared}`");
                self.breaks.add(cause, remedy);
            } else if sources.len() > 1 {
                let cause = format_args!(
                    "{place} matches the written fields `{}` and `{}`",
                    sources[0], sources[1]
                );
                self.breaks.add(cause, remedy);
            }
            match sources.first().map(|source| &written[*source]) {
                Some(source) => self.compare_types(&field.field_type, &source.field_type, &place)?,
                None if field.default.is_some() => {}
                None => self.breaks.add(
                    format_args!("{place} is not written, and the reader has no default for it"),
                    "give the field a default",
                ),
            }
        }
        Ok(())
    }
}

fn is_promotion(from: &str, to: &str) -> bool {
    matches!(
        (from, to),
        ("int", "long" | "float" | "double")
            | ("long", "float" | "double")
            | ("float", "double")
            | ("string", "bytes")
            | ("bytes", "string")
    )
}
