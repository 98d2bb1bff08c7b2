//! An option and its value, and how Confluent's registry prints them.

use std::fmt::{self, Display, Write};

use indexmap::{IndexMap, map::Entry};
use prost_types::uninterpreted_option::NamePart;

use super::literal::quoted;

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
    Message(Entries),
    List(Vec<Value>),
}

/// By their names. That of an extension is in square brackets.
#[derive(Default)]
pub(super) struct Entries(pub(super) IndexMap<String, Value>);

impl Entries {
    pub(super) fn name_of(member: &str, is_extension: bool) -> String {
        if is_extension {
            format!("[{member}]")
        } else {
            member.to_owned()
        }
    }

    /// The values of a repeated name become one list.
    pub(super) fn add(&mut self, name: String, value: Value) {
        match self.0.entry(name) {
            Entry::Vacant(entry) => _ = entry.insert(value),
            Entry::Occupied(mut entry) => {
                let mut items = entry.insert(Value::List(Vec::new())).into_items();
                items.extend(value.into_items());
                entry.insert(Value::List(items));
            }
        }
    }
}

impl Setting {
    /// For what a text writes as an option, and a descriptor has in a field of its own.
    pub(crate) fn of_literal(name: &str, literal: String) -> Self {
        let part = NamePart {
            name_part: name.to_owned(),
            is_extension: false,
        };
        Self {
            path: vec![part],
            value: Value::Word(literal),
        }
    }

    /// Whether neither Protobuf nor Confluent defines the option.
    pub(crate) fn is_custom(&self) -> bool {
        let first = self.path.first();
        first.is_some_and(|part| part.is_extension && !part.name_part.starts_with("confluent."))
    }

    fn name(&self) -> String {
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
        match &self.value {
            Value::List(items) if let [single] = &items[..] => {
                f.write_char('[')?;
                single.write(f, 0)?;
                f.write_char(']')
            }
            other => other.write(f, 0),
        }
    }
}

impl Value {
    fn into_items(self) -> Vec<Self> {
        match self {
            Self::List(items) => items,
            single => vec![single],
        }
    }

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
                for (index, (name, value)) in entries.0.iter().enumerate() {
                    begin_line(f, index)?;
                    write!(f, "{name}: ")?;
                    value.write(f, depth + 1)?;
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
