//! Protobuf. A schema arrives as text, or as a `FileDescriptorProto` in Base64. [`source`] reads
//! either into a [`descriptor`], beside which a text keeps its [`spelling`]. [`symbols`] finds its
//! names among its imports. [`print`](mod@print) writes the text, [`link`] makes the descriptor that
//! clients can load, and [`compare`] judges a change.
//!
//! `prost-reflect` does not resolve the names, because it refuses options and imports that other
//! registries have stored.

mod adapt;
mod built_in;
mod check;
mod compare;
mod descriptor;
mod link;
mod normalize;
mod options;
mod print;
mod source;
mod spelling;
mod symbols;

use std::collections::HashSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;

pub(super) use self::source::is_descriptor;
use self::{
    descriptor::ProtoFile,
    normalize::EnumDefault,
    options::Uncompiled,
    print::Style,
    source::ParsedText,
    spelling::{Origin, Spelling},
    symbols::Symbols,
};
use super::{
    error::FormatError,
    work::{Breaks, Budget, Referenced, Strictness},
};

/// The name that Confluent's registry gives to the descriptor of a schema.
const DESCRIPTOR_NAME: &str = "default";

pub(crate) struct Schema {
    /// The schema's own file, and then all that it imports, directly or not.
    sources: Vec<ProtoFile>,
    /// Of its own file.
    spelling: Spelling,
}

impl Schema {
    /// The text is what is stored of a descriptor, so the text is what is checked and compared.
    fn of_descriptor(mut sources: Vec<ProtoFile>, style: Style<'_>, budget: &mut Budget) -> Result<Self, FormatError> {
        let symbols = Symbols::of(&sources, budget)?;
        let printed = print::print(symbols.own_file, &symbols, style, budget)?;
        let ParsedText { file, spelling } = source::parse_text(&printed, Origin::Descriptor, budget)?;
        sources[0].file = file;
        Ok(Self { sources, spelling })
    }
}

pub(super) fn parse(
    text: &str,
    references: &[Referenced<'_>],
    strictness: Strictness,
    budget: &mut Budget,
) -> Result<Schema, FormatError> {
    let schema = if is_descriptor(text) {
        let sources = source::load(source::parse_descriptor(text)?, references, budget)?;
        if strictness == Strictness::New {
            let file = &sources[0].file;
            check::check_positions(&file.messages, file.extensions.iter())?;
        }
        Schema::of_descriptor(sources, Style::Descriptor, budget)?
    } else {
        let ParsedText { file, spelling } = source::parse_text(text, Origin::File, budget)?;
        let sources = source::load(file, references, budget)?;
        Schema { sources, spelling }
    };
    if strictness == Strictness::New {
        check::check(&schema.sources, &schema.spelling, references, budget)?;
    }
    Ok(schema)
}

pub(super) fn print(schema: &Schema, normalize: bool, budget: &mut Budget) -> Result<String, FormatError> {
    let symbols = Symbols::of(&schema.sources, budget)?;
    if !normalize {
        return print::print(symbols.own_file, &symbols, Style::Text(&schema.spelling), budget);
    }
    let mut linked = link::link(&symbols, Uncompiled::Kept, budget)?;
    normalize::sort(&mut linked, EnumDefault::StaysFirst);
    print::print(&linked, &symbols, Style::Normalized, budget)
}

/// A text that is the same for a file, and for what this or another registry has stored of it.
pub(super) fn normal_form(schema: &Schema, normalize: bool, budget: &mut Budget) -> Result<String, FormatError> {
    let symbols = Symbols::of(&schema.sources, budget)?;
    if !normalize {
        return print::print(symbols.own_file, &symbols, Style::Compared, budget);
    }
    let mut linked = link::link(&symbols, Uncompiled::Kept, budget)?;
    normalize::sort(&mut linked, EnumDefault::IsSorted);
    print::print(&linked, &symbols, Style::Compared, budget)
}

/// What Confluent's registry stores of a descriptor with custom options, which it cannot read. `None` for any other
/// schema.
pub(super) fn abridged(schema: &Schema, budget: &mut Budget) -> Result<Option<Schema>, FormatError> {
    if matches!(schema.spelling.origin, Origin::File) {
        return Ok(None);
    }
    let abridged = Schema::of_descriptor(schema.sources.clone(), Style::Abridged, budget)?;
    Ok(Some(abridged).filter(|abridged| abridged.sources[0].file != schema.sources[0].file))
}

/// The descriptor in Base64. It leaves out the imports and options that a client could not resolve.
pub(super) fn serialize(schema: &Schema, budget: &mut Budget) -> Result<String, FormatError> {
    let symbols = Symbols::of(&schema.sources, budget)?;
    let mut linked = link::link(&symbols, Uncompiled::Dropped, budget)?;
    linked.name = Some(DESCRIPTOR_NAME.to_owned());
    let found: HashSet<&String> = schema.sources.iter().map(|source| &source.path).collect();
    linked.change_imports(|imports| imports.retain(|path| found.contains(path)));
    Ok(BASE64_STANDARD.encode(linked.encode_to_vec()))
}

pub(super) fn compare(reader: &Schema, writer: &Schema, budget: &mut Budget) -> Result<Breaks, FormatError> {
    let read = Symbols::of(&reader.sources, budget)?;
    let written = Symbols::of(&writer.sources, budget)?;
    compare::compare(&read, &written, budget)
}
