//! An option and its value, and how Confluent's registry prints them.

use std::fmt::{self, Display, Write};

use prost_types::uninterpreted_option::NamePart;

/// Levels of messages and lists in an option's value.
pub(super) const DEPTH_MAX: usize = 32;
/// The number of `uninterpreted_option` in all messages of options.
pub(super) const UNINTERPRETED: u32 = 999;

pub(crate) struct Setting {
    pub(super) path: Vec<NamePart>,
    pub(super) value: Value,
}

pub(super) enum Value {
    /// A number or an identifier.
    Word(String),
    String(Vec<u8>),
    Message(Vec<NamedValue>),
    List(Vec<Value>),
}

pub(super) struct NamedValue {
    /// An extension's name is in square brackets.
    pub(super) name: String,
    pub(super) value: Value,
}

impl Setting {
    pub(crate) fn name(&self) -> String {
        let parts = self.path.iter().map(|part| {
            if part.is_extension {
                format!("({})", part.name_part)
            } else {
                part.name_part.clone()
            }
        });
        parts.collect::<Vec<_>>().join(".")
    }
}

impl Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = ", self.name())?;
        self.value.write(f, 0)
    }
}

impl Value {
    /// Each entry and item has a line of its own.
    fn write(&self, f: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        let begin_line = |f: &mut fmt::Formatter<'_>, index: usize| {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}\n{}", "  ".repeat(depth + 1))
        };
        match self {
            Self::Word(word) => f.write_str(word),
            Self::String(bytes) => f.write_str(&quoted(bytes)),
            Self::Message(entries) => {
                f.write_char('{')?;
                for (index, entry) in entries.iter().enumerate() {
                    begin_line(f, index)?;
                    write!(f, "{}: ", entry.name)?;
                    entry.value.write(f, depth + 1)?;
                }
                write!(f, "\n{}}}", "  ".repeat(depth))
            }
            Self::List(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    begin_line(f, index)?;
                    item.write(f, depth + 1)?;
                }
                write!(f, "\n{}]", "  ".repeat(depth))
            }
        }
    }
}

/// A string literal.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let mut literal = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => literal.extend(c.escape_default()),
                _ if c.is_ascii_control() => literal += &format!("\\{:03o}", u32::from(c)),
                _ => literal.push(c),
            }
        }
        literal.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    literal + "\""
}
