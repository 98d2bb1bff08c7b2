//! Protobuf. A schema arrives as text, or as a `FileDescriptorProto` in Base64. [`source`] reads
//! either into a [`descriptor`], and [`symbols`] finds its names among its imports. [`print`](mod@print)
//! writes the text, [`link`] makes the descriptor that clients can load, and [`compare`] judges a
//! change.
//!
//! `prost-reflect` does not resolve the names, because it refuses options and imports that other
//! registries have stored.

mod check;
mod compare;
mod descriptor;
mod link;
mod normalize;
mod options;
mod print;
mod source;
mod symbols;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;

pub(super) use self::source::is_descriptor;
use self::{print::Style, source::ProtoFile, symbols::Symbols};
use super::{
    error::FormatError,
    work::{Breaks, Budget, Referenced, Strictness},
};

/// The name that Confluent's registry gives to the descriptor of a schema.
const DESCRIPTOR_NAME: &str = "default";

pub(crate) struct Schema {
    /// The schema's own file, and then all that it imports, directly or not.
    sources: Vec<ProtoFile>,
}

pub(super) fn parse(
    text: &str,
    references: &[Referenced<'_>],
    strictness: Strictness,
    budget: &mut Budget,
) -> Result<Schema, FormatError> {
    let mut sources = source::load(text, references, budget)?;
    if is_descriptor(text) {
        // The text is what is stored, so the text is what is checked.
        let symbols = Symbols::of(&sources, budget)?;
        let printed = print::print(&sources[0].file, &symbols, Style::Descriptor, budget)?;
        sources[0].file = source::parse_text(&printed, budget)?;
    }
    if strictness == Strictness::New {
        check::check(&sources, &Symbols::of(&sources, budget)?, budget)?;
    }
    Ok(Schema { sources })
}

pub(super) fn print(schema: &Schema, normalize: bool, budget: &mut Budget) -> Result<String, FormatError> {
    let symbols = Symbols::of(&schema.sources, budget)?;
    let file = &schema.sources[0].file;
    if !normalize {
        return print::print(file, &symbols, Style::Text, budget);
    }
    let mut linked = link::link(file, &symbols, budget)?;
    normalize::sort(&mut linked);
    print::print(&linked, &symbols, Style::Normalized, budget)
}

/// The descriptor in Base64.
pub(super) fn serialize(schema: &Schema, budget: &mut Budget) -> Result<String, FormatError> {
    let symbols = Symbols::of(&schema.sources, budget)?;
    let mut linked = link::link(&schema.sources[0].file, &symbols, budget)?;
    linked.name = Some(DESCRIPTOR_NAME.to_owned());
    Ok(BASE64_STANDARD.encode(linked.encode_to_vec()))
}

pub(super) fn compare(reader: &Schema, writer: &Schema, budget: &mut Budget) -> Result<Breaks, FormatError> {
    let read = Symbols::of(&reader.sources, budget)?;
    let written = Symbols::of(&writer.sources, budget)?;
    compare::compare(&read, &written, budget)
}
