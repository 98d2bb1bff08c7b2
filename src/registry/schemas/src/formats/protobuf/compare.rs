//! Whether a reader's messages can read a writer's, by the rules of Confluent's registry. Messages
//! match by their names, and fields by their numbers. Unlike there, a field must also have room for each
//! written value, and keep its default.

use std::collections::{BTreeMap, HashMap, HashSet};

use indexmap::IndexSet;

use super::{
    descriptor::{EnumValue, Field, Label, Message, Type, scalar_name},
    options::is_map_entry,
    symbols::{Item, Symbol, Symbols},
};
use crate::formats::{
    error::FormatError,
    work::{Breaks, Budget},
};

pub(super) fn compare(reader: &Symbols<'_>, writer: &Symbols<'_>, budget: &mut Budget) -> Result<Breaks, FormatError> {
    let mut breaks = Breaks::default();
    let read_package = &reader.file_of_records.package;
    let written_package = &writer.file_of_records.package;
    if read_package != written_package {
        breaks.add(
            format_args!("the writer's package is `{written_package}`, but the reader's is `{read_package}`"),
            "keep the package",
        );
        return Ok(breaks);
    }
    let own = writer
        .all()
        .filter(|symbol| std::ptr::eq(symbol.file, writer.file_of_records));
    let own = own.filter(|symbol| matches!(symbol.item, Item::Message(message) if !is_map_entry(message)));
    let mut comparison = Comparison {
        reader,
        writer,
        budget,
        breaks,
        messages: own.map(|symbol| symbol.name).collect(),
    };
    let mut compared_count = 0;
    while let Some(&name) = comparison.messages.get_index(compared_count) {
        comparison.compare_message(name)?;
        compared_count += 1;
    }
    Ok(comparison.breaks)
}

/// A field's type, as far as it decides what the bytes mean.
#[derive(PartialEq, Eq)]
enum Encoding<'a> {
    /// All enums are one type.
    Scalar(Type),
    Message(&'a str),
    Group(&'a str),
    /// Of the key and the value.
    Map(Vec<Encoding<'a>>),
    /// A stored schema may name a type that nothing defines.
    Undefined(&'a str),
}

impl Encoding<'_> {
    /// Whether each value of `written` is read as itself. A narrower number would be cut, and other bytes are no text.
    fn reads(&self, written: &Self) -> bool {
        match (self, written) {
            (Self::Map(parts), Self::Map(written)) => {
                parts.len() == written.len() && parts.iter().zip(written).all(|(part, written)| part.reads(written))
            }
            (Self::Scalar(read), Self::Scalar(written)) => {
                let wider: &[Type] = match written {
                    Type::Bool => &[Type::Int32, Type::Uint32, Type::Int64, Type::Uint64, Type::Enum],
                    Type::Int32 | Type::Enum => &[Type::Int32, Type::Enum, Type::Int64],
                    Type::Uint32 => &[Type::Int64, Type::Uint64],
                    Type::Sint32 => &[Type::Sint64],
                    Type::String => &[Type::Bytes],
                    _ => &[],
                };
                read == written || wider.contains(read)
            }
            _ => self == written,
        }
    }
}

/// A message on one side of the comparison.
#[derive(Clone, Copy)]
struct Side<'a> {
    symbol: Symbol<'a>,
    message: &'a Message,
}

impl<'a> Side<'a> {
    fn of(symbol: Symbol<'a>) -> Option<Self> {
        match symbol.item {
            Item::Message(message) => Some(Self { symbol, message }),
            _ => None,
        }
    }

    fn fields(self) -> BTreeMap<i32, &'a Field> {
        self.message
            .fields
            .iter()
            .map(|field| (field.number(), field))
            .collect()
    }

    fn oneof_of(self, field: &Field) -> Option<&'a str> {
        Some(&self.message.oneofs.get(field.declared_oneof()?)?.name)
    }

    /// The label that the text gives to the field.
    fn written_label(self, field: &Field) -> Option<Label> {
        let is_implicit = field.declared_oneof().is_some() || self.symbol.file.is_proto3() && !field.proto3_optional();
        Some(field.label()).filter(|label| *label != Label::Optional || !is_implicit)
    }
}

struct Comparison<'a> {
    reader: &'a Symbols<'a>,
    writer: &'a Symbols<'a>,
    budget: &'a mut Budget,
    breaks: Breaks,
    /// The writer's own messages, and the imported ones that their fields have led to so far.
    messages: IndexSet<&'a str>,
}

impl<'a> Comparison<'a> {
    fn compare_message(&mut self, name: &'a str) -> Result<(), FormatError> {
        let writer = self.writer.get(name).and_then(Side::of);
        let writer = writer.expect("only the writer's messages are listed");
        let Some(reader) = self.reader.get(name).and_then(Side::of) else {
            (self.breaks).add(
                format_args!("the reader lacks the message `{name}`"),
                "keep it, even if it is unused",
            );
            return Ok(());
        };
        let read_fields = reader.fields();
        let written_fields = writer.fields();
        self.budget.spend(4 + 2 * (read_fields.len() + written_fields.len()))?;
        let is_required = |field: Option<&&Field>| field.is_some_and(|field| field.label() == Label::Required);
        for (number, written) in &written_fields {
            if written.label() == Label::Required && !is_required(read_fields.get(number)) {
                self.add_break(writer, written, "is required only by the writer", "keep it required");
            }
        }
        for (number, read) in &read_fields {
            if read.label() == Label::Required && !is_required(written_fields.get(number)) {
                self.add_break(reader, read, "is required only by the reader", "make it optional");
            }
            if let Some(written) = written_fields.get(number) {
                self.compare_fields(reader, read, writer, written)?;
            }
        }
        self.compare_oneofs(reader, writer);
        Ok(())
    }

    fn compare_fields(
        &mut self,
        reader: Side<'a>,
        read: &'a Field,
        writer: Side<'a>,
        written: &'a Field,
    ) -> Result<(), FormatError> {
        let read_encoding = encoding(self.reader, reader, read, self.budget)?;
        let written_encoding = encoding(self.writer, writer, written, self.budget)?;
        if !read_encoding.reads(&written_encoding) {
            let written_type = describe(&written_encoding, written);
            let read_type = describe(&read_encoding, read);
            let change = format!("is written as {written_type}, but read as {read_type}");
            self.add_break(reader, read, &change, "give the new type a new number");
            return Ok(());
        }
        let is_number = matches!(read_encoding, Encoding::Scalar(kind) if !matches!(kind, Type::String | Type::Bytes));
        let advice = "give the new field a new number";
        if written.label() == Label::Repeated && read.label() != Label::Repeated {
            self.add_break(
                reader,
                read,
                "is repeated only for the writer, so values would be lost",
                advice,
            );
        } else if read.label() == Label::Repeated
            && writer
                .written_label(written)
                .is_some_and(|label| label != Label::Repeated)
            && is_number
        {
            self.add_break(reader, read, "is repeated on one side only", advice);
        }
        if written.label() == Label::Optional && read.label() == Label::Optional {
            self.compare_defaults(reader, read, writer, written)?;
        }
        let parts = match written_encoding {
            Encoding::Map(parts) => parts,
            single => vec![single],
        };
        for part in parts {
            if let Encoding::Message(name) | Encoding::Group(name) = part {
                self.messages.insert(name);
            }
        }
        Ok(())
    }

    /// A writer leaves out a field that is unset, and in proto3 one that is zero. The reader takes its own default.
    fn compare_defaults(
        &mut self,
        reader: Side<'a>,
        read: &Field,
        writer: Side<'a>,
        written: &Field,
    ) -> Result<(), FormatError> {
        let has_same_syntax = reader.symbol.file.is_proto3() == writer.symbol.file.is_proto3();
        if has_same_syntax && read.default_value.is_none() && written.default_value.is_none() {
            return Ok(());
        }
        let read_default = default_of(self.reader, reader, read, self.budget)?;
        let written_default = default_of(self.writer, writer, written, self.budget)?;
        if read_default != written_default {
            let change =
                format!("has the default `{written_default}` for the writer, but `{read_default}` for the reader");
            self.add_break(
                reader,
                read,
                &change,
                "keep the default, or give the field a new number",
            );
        }
        Ok(())
    }

    /// A reader keeps one field of a oneof, so no two of them may have been written together.
    fn compare_oneofs(&mut self, reader: Side<'a>, writer: Side<'a>) {
        let read_fields = reader.fields();
        let oneofs_of = |side: Side<'a>| side.message.fields.iter().filter_map(move |field| side.oneof_of(field));
        let read_oneofs: HashSet<&str> = oneofs_of(reader).collect();
        let written_oneofs: HashSet<&str> = oneofs_of(writer).collect();
        // For each new oneof, where the first of its written fields comes from.
        let mut origins: HashMap<&str, Option<&str>> = HashMap::new();
        for written in &writer.message.fields {
            let from = writer.oneof_of(written);
            let to = read_fields
                .get(&written.number())
                .and_then(|read| reader.oneof_of(read));
            if from == to {
                continue;
            }
            if let Some(from) = from.filter(|from| read_oneofs.contains(from)) {
                self.add_break(
                    writer,
                    written,
                    &format!("is missing from the reader's oneof `{from}`"),
                    "keep it there",
                );
            }
            let Some(to) = to else { continue };
            let joins_others = match origins.insert(to, from) {
                Some(earlier) => earlier.is_none() || earlier != from,
                None => false,
            };
            if joins_others || written_oneofs.contains(to) {
                let change = format!("joins other written fields in the oneof `{to}`");
                self.add_break(writer, written, &change, "leave it outside of that oneof");
            }
        }
    }

    fn add_break(&mut self, side: Side<'_>, field: &Field, change: &str, advice: &'static str) {
        let message = side.symbol.name;
        let name = &field.name;
        let number = field.number();
        (self.breaks).add(
            format_args!("the field `{name}` = {number} of `{message}` {change}"),
            advice,
        );
    }
}

fn encoding<'a>(
    symbols: &'a Symbols<'a>,
    side: Side<'a>,
    field: &'a Field,
    budget: &mut Budget,
) -> Result<Encoding<'a>, FormatError> {
    let plain = plain_encoding(symbols, side, field, budget)?;
    let Encoding::Message(name) = plain else {
        return Ok(plain);
    };
    let entry = symbols.get(name).and_then(Side::of).expect("the name is resolved");
    budget.spend(entry.message.options.len() / 8)?;
    if !is_map_entry(entry.message) {
        return Ok(plain);
    }
    let parts = entry.message.fields.iter().take(2);
    let parts = parts.map(|part| plain_encoding(symbols, entry, part, budget));
    Ok(Encoding::Map(parts.collect::<Result<_, _>>()?))
}

/// Takes a map for the messages that are its entries.
fn plain_encoding<'a>(
    symbols: &'a Symbols<'a>,
    side: Side<'a>,
    field: &'a Field,
    budget: &mut Budget,
) -> Result<Encoding<'a>, FormatError> {
    if field.type_name.is_empty() {
        return Ok(Encoding::Scalar(field.field_type()));
    }
    Ok(match symbols.find_type(&field.type_name, side.symbol.name, budget)? {
        Some(symbol) if matches!(symbol.item, Item::Enum(_)) => Encoding::Scalar(Type::Enum),
        Some(symbol) if field.field_type() == Type::Group => Encoding::Group(symbol.name),
        Some(symbol) => Encoding::Message(symbol.name),
        None => Encoding::Undefined(&field.type_name),
    })
}

/// In one spelling for each value. A bool and an enum's value are numbers.
fn default_of(
    symbols: &Symbols<'_>,
    side: Side<'_>,
    field: &Field,
    budget: &mut Budget,
) -> Result<String, FormatError> {
    let stated = field.default_value.as_deref();
    if !field.type_name.is_empty() {
        let Some(Item::Enum(choice)) = symbols
            .find_type(&field.type_name, side.symbol.name, budget)?
            .map(|symbol| symbol.item)
        else {
            return Ok(String::new());
        };
        budget.spend(choice.values.len() / 8)?;
        let value = choice
            .values
            .iter()
            .find(|value| stated.is_none_or(|name| value.name == name));
        return Ok(value.map_or(0, EnumValue::number).to_string());
    }
    Ok(match (field.field_type(), stated.unwrap_or("0")) {
        (Type::String | Type::Bytes, _) => stated.unwrap_or_default().to_owned(),
        (Type::Bool, word) => u8::from(word == "true").to_string(),
        (Type::Float, digits) => digits
            .parse()
            .map_or(digits.to_owned(), |number: f32| number.to_string()),
        (Type::Double, digits) => digits
            .parse()
            .map_or(digits.to_owned(), |number: f64| number.to_string()),
        (_, digits) => digits.to_owned(),
    })
}

fn describe(encoding: &Encoding<'_>, field: &Field) -> String {
    let describe_part = |part: &Encoding<'_>| match part {
        Encoding::Scalar(Type::Enum) => "an enum".to_owned(),
        Encoding::Scalar(scalar) => scalar_name(*scalar),
        named => describe(named, field),
    };
    match encoding {
        Encoding::Scalar(_) => field.type_text(),
        Encoding::Message(name) | Encoding::Undefined(name) => (*name).to_owned(),
        Encoding::Group(name) => format!("the group {name}"),
        Encoding::Map(parts) => format!(
            "map<{}>",
            parts.iter().map(describe_part).collect::<Vec<_>>().join(", ")
        ),
    }
}
