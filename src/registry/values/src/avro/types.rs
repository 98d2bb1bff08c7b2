//! An Avro schema with all that its text says, and with its names resolved.

use std::fmt::{self, Display};

use indexmap::{IndexMap, IndexSet};

use crate::ordered_json::{Json, Members};

pub const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

pub struct Schema {
    /// The records, enums and fixed types. Those of the references come first.
    pub definitions: IndexMap<Name, Definition>,
    pub referenced_count: usize,
    pub root: Type,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Name {
    /// Empty if the name has none.
    pub namespace: String,
    pub simple: String,
}

impl Name {
    /// A dotted `name` has its own namespace.
    pub fn new(name: &str, enclosing_namespace: &str) -> Self {
        let (namespace, simple) = name.rsplit_once('.').unwrap_or((enclosing_namespace, name));
        Self {
            namespace: namespace.to_owned(),
            simple: simple.to_owned(),
        }
    }
}

impl Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.namespace.is_empty() {
            write!(f, "{}.", self.namespace)?;
        }
        f.write_str(&self.simple)
    }
}

#[derive(PartialEq, Debug)]
pub enum Type {
    Primitive {
        /// One of [`PRIMITIVES`].
        name: &'static str,
        properties: Members,
    },
    Array {
        items: Box<Type>,
        properties: Members,
    },
    Map {
        values: Box<Type>,
        properties: Members,
    },
    /// No branch is a union, and no two have the same type or name.
    Union(Vec<Type>),
    /// An index of [`Schema::definitions`].
    Named(usize),
}

pub struct Definition {
    pub doc: Option<String>,
    pub aliases: IndexSet<Name>,
    pub properties: Members,
    pub body: Body,
}

#[derive(PartialEq, Debug)]
pub enum Body {
    Record {
        is_error: bool,
        fields: IndexMap<String, Field>,
    },
    Enum {
        symbols: IndexSet<String>,
        default: Option<String>,
    },
    Fixed {
        size: u32,
    },
}

impl Body {
    /// The value of the attribute `type`.
    pub fn keyword(&self) -> &'static str {
        match self {
            Self::Record { is_error: true, .. } => "error",
            Self::Record { .. } => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed { .. } => "fixed",
        }
    }

    /// As `==`, for which the order of fields and symbols does not count.
    pub fn is_same_in_order(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Record { fields, .. }, Self::Record { fields: others, .. }) => fields.iter().eq(others),
            (Self::Enum { symbols, .. }, Self::Enum { symbols: others, .. }) => symbols.iter().eq(others),
            _ => self == other,
        }
    }
}

#[derive(Debug)]
pub struct Field {
    pub field_type: Type,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `None` for the default, ascending.
    pub order: Option<&'static str>,
    pub aliases: IndexSet<String>,
    pub properties: Members,
}

/// As in Avro's Java library, documentation and aliases do not count.
impl PartialEq for Field {
    fn eq(&self, other: &Self) -> bool {
        self.field_type == other.field_type
            && self.default == other.default
            && self.order == other.order
            && self.properties == other.properties
    }
}

impl Schema {
    pub fn name(&self, index: usize) -> &Name {
        let (name, _) = self.definitions.get_index(index).expect("a type names a definition");
        name
    }

    /// A type in a few words, for messages.
    pub fn describe(&self, described: &Type) -> String {
        match described {
            Type::Primitive { name, .. } => (*name).to_owned(),
            Type::Array { .. } => "array".to_owned(),
            Type::Map { .. } => "map".to_owned(),
            Type::Union(branches) if branches.len() > 8 => format!("a union of {} types", branches.len()),
            Type::Union(branches) => {
                let branches: Vec<String> = branches.iter().map(|branch| self.describe(branch)).collect();
                format!("[{}]", branches.join(", "))
            }
            Type::Named(index) => format!("{} {}", self.definitions[*index].body.keyword(), self.name(*index)),
        }
    }
}
