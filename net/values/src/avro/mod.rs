//! Avro. `apache-avro` parses and checks the [`outline`] of a schema, which then becomes a table of
//! [`Node`]s. [`value`] reads a value by that table straight into JSON: the library's own reader
//! builds a tree first, whose size only a setting for the whole process limits.

mod names;
mod outline;
mod value;

use std::{collections::HashMap, fmt::Display};

use apache_avro::schema::{self as parsed, InnerDecimalSchema, Name, UuidSchema};

pub(crate) use self::value::long;
use crate::{
    error::{SchemaError, SchemaMemory, ValueError},
    json::Json,
};

/// A schema whose names are resolved.
pub(crate) struct Schema {
    nodes: Vec<Node>,
    root: usize,
    name: String,
}

/// A type. It refers to other types by their index.
enum Node {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    /// `size` is `None` if the length precedes the bytes.
    Bytes {
        size: Option<usize>,
    },
    Decimal {
        size: Option<usize>,
        scale: usize,
    },
    /// 16 bytes.
    Uuid,
    /// Each symbol as JSON.
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    /// No variant is a union.
    Union(Vec<usize>),
    /// Each field with the JSON that precedes its value.
    Record(Vec<(String, usize)>),
}

impl Schema {
    /// Each of `references` uses only the names of those before it.
    pub(crate) fn parse<'a>(
        references: impl Iterator<Item = &'a str>,
        root: &'a str,
        memory: &mut SchemaMemory,
    ) -> Result<Self, SchemaError> {
        let outline = outline::of(references.chain([root]), memory)?;
        let parsed::Schema::Record(all) = parsed::Schema::parse(outline).map_err(invalid)? else {
            unreachable!("the outline is a record");
        };
        let mut table = Table::default();
        let (mut root, mut name) = (0, String::new());
        for field in &all.fields {
            root = table.add(&field.schema)?;
            name = field.schema.name().map(|name| name.fullname(None)).unwrap_or_default();
        }
        Ok(Self {
            nodes: table.nodes,
            root,
            name: names::unescape(&name),
        })
    }

    /// Returns the name of the type.
    pub(crate) fn write(&self, mut bytes: &[u8], json: &mut Json<'_>) -> Result<&str, ValueError> {
        match self.nodes[self.root] {
            // Confluent's serializers write a schema of plain bytes without the length.
            Node::Bytes { size: None } => json.bytes(std::mem::take(&mut bytes))?,
            _ => value::write(&self.nodes, self.root, &mut bytes, json)?,
        }
        match bytes.is_empty() {
            true => Ok(&self.name),
            false => Err(ValueError::mismatch("bytes are left after the value")),
        }
    }
}

/// An escaped name as a JSON string.
fn quoted(name: &str) -> String {
    serde_json::Value::from(names::unescape(name)).to_string()
}

/// The error for a reason that has escaped names.
fn invalid(reason: impl Display) -> SchemaError {
    SchemaError::invalid(names::unescape(&reason.to_string()))
}

#[derive(Default)]
struct Table<'a> {
    nodes: Vec<Node>,
    names: HashMap<&'a Name, usize>,
}

impl<'a> Table<'a> {
    fn add(&mut self, schema: &'a parsed::Schema) -> Result<usize, SchemaError> {
        use parsed::Schema as S;
        if let S::Ref { name } = schema {
            let unknown = || invalid(format_args!("the type {name} is not defined"));
            return self.names.get(name).copied().ok_or_else(unknown);
        }
        // The place is taken first, because a record's fields may refer to the record.
        let index = self.nodes.len();
        self.nodes.push(Node::Null);
        self.names.extend(schema.name().map(|name| (name, index)));
        self.nodes[index] = match schema {
            S::Null => Node::Null,
            S::Boolean => Node::Boolean,
            S::Int => Node::Int,
            S::Long => Node::Long,
            S::Float => Node::Float,
            S::Double => Node::Double,
            S::String => Node::String,
            S::Bytes => Node::Bytes { size: None },
            S::Fixed(fixed) => Node::Bytes { size: Some(fixed.size) },
            S::Uuid(UuidSchema::Fixed(_)) => Node::Uuid,
            S::Decimal(decimal) => Node::Decimal {
                size: match &decimal.inner {
                    InnerDecimalSchema::Bytes => None,
                    InnerDecimalSchema::Fixed(fixed) => Some(fixed.size),
                },
                scale: decimal.scale,
            },
            S::Enum(choice) => Node::Enum(choice.symbols.iter().map(|symbol| quoted(symbol)).collect()),
            S::Array(array) => Node::Array(self.add(&array.items)?),
            S::Map(map) => Node::Map(self.add(&map.types)?),
            S::Union(union) => {
                let variants = union.variants().iter().map(|variant| self.add(variant));
                Node::Union(variants.collect::<Result<_, _>>()?)
            }
            S::Record(record) => {
                let fields = record.fields.iter().enumerate().map(|(position, field)| {
                    let comma = if position > 0 { "," } else { "" };
                    Ok((format!("{comma}{}:", quoted(&field.name)), self.add(&field.schema)?))
                });
                Node::Record(fields.collect::<Result<_, SchemaError>>()?)
            }
            other => return Err(invalid(format_args!("the type {other} is not supported"))),
        };
        Ok(index)
    }
}
