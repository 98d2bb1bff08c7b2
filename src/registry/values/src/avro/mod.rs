//! Avro. [`parse()`] reads a schema into [`types`]. For decoding, those become a table of [`TypeNode`]s,
//! by which [`value`] reads a value straight into JSON. [`encode`] goes the other way.
//!
//! The crate `apache-avro` cannot do this: it drops the order of properties, which is part of a
//! schema's identity, and builds a tree of each value, whose size only a setting for the whole process
//! limits.

pub(crate) mod encode;
mod parse;
pub mod types;
mod value;

pub use self::parse::{Strictness, is_evident, java_double, parse};
use self::types::{Body, Definition, Schema, Type};
pub(crate) use self::value::long;
use crate::{
    error::{SchemaError, SchemaMemory, ValueError},
    json::Json,
    misfit::DecimalType,
    ordered_json::{self, Members},
};

/// Estimated bytes that the parser and the table take for an object of JSON.
const OBJECT_BYTES: usize = 512;
/// The same for an element of an array or a further member of an object.
const ELEMENT_BYTES: usize = 256;
/// Copies of a schema's text: without comments, as JSON, as types and in the table.
const TEXT_COPIES: usize = 4;

/// What decoding needs of a schema.
pub(crate) struct Table {
    /// The first ones are the schema's definitions, in their order.
    nodes: Vec<TypeNode>,
    root: usize,
    name: String,
}

/// A type. It refers to other types by their index.
enum TypeNode {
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

/// Measures and parses a schema of a registry. Each of `references` uses only the names of those before it.
pub(crate) fn stored(
    references: &[(String, String)],
    text: &str,
    memory: &mut SchemaMemory,
) -> Result<Schema, SchemaError> {
    let references = references.iter().map(|(_, text)| text.as_str());
    memory.add(references.clone().chain([text]).map(estimated_bytes).sum())?;
    Ok(parse(text, references, Strictness::Stored)?)
}

/// Checks the texts of a schema and its references against the memory that a decoder may take.
///
/// # Errors
/// [`SchemaError::TooComplex`].
pub fn check_size<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<(), SchemaError> {
    SchemaMemory::default().add(texts.into_iter().map(estimated_bytes).sum())
}

impl Table {
    pub(crate) fn of(schema: &Schema) -> Self {
        // The places are taken first, because a record's fields may refer to the record.
        let mut nodes = Vec::from_iter(schema.definitions.values().map(|_| TypeNode::Null));
        for (index, definition) in schema.definitions.values().enumerate() {
            nodes[index] = defined(definition, &mut nodes);
        }
        let root = add(&schema.root, &mut nodes);
        let name = match schema.root {
            Type::Named(index) => schema.name(index).to_string(),
            _ => String::new(),
        };
        Self { nodes, root, name }
    }

    /// That of the root type. It is empty if that has none.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the name of the type.
    pub(crate) fn write(&self, mut bytes: &[u8], json: &mut Json<'_>) -> Result<&str, ValueError> {
        match self.nodes[self.root] {
            // Confluent's serializers write a schema of plain bytes without the length.
            TypeNode::Bytes { size: None } => json.bytes(std::mem::take(&mut bytes))?,
            _ => value::write(&self.nodes, self.root, &mut bytes, json)?,
        }
        match bytes.is_empty() {
            true => Ok(&self.name),
            false => Err(ValueError::mismatch("bytes are left after the value")),
        }
    }
}

/// Signs within strings count too, since only the parser can tell strings from comments.
fn estimated_bytes(text: &str) -> usize {
    let of_sign = |byte| match byte {
        b'{' => OBJECT_BYTES,
        b'[' | b',' => ELEMENT_BYTES,
        _ => 0,
    };
    TEXT_COPIES * text.len() + text.bytes().map(of_sign).sum::<usize>()
}

fn defined(definition: &Definition, nodes: &mut Vec<TypeNode>) -> TypeNode {
    let properties = &definition.properties;
    match &definition.body {
        Body::Record { fields, .. } => {
            let fields = fields.iter().enumerate().map(|(position, (name, field))| {
                let comma = if position > 0 { "," } else { "" };
                (format!("{comma}{}:", quoted(name)), add(&field.field_type, nodes))
            });
            TypeNode::Record(fields.collect())
        }
        Body::Enum { symbols, .. } => TypeNode::Enum(symbols.iter().map(|symbol| quoted(symbol)).collect()),
        Body::Fixed { size: 16 } if logical_type(properties) == Some("uuid") => TypeNode::Uuid,
        Body::Fixed { size } => bytes(Some(*size as usize), properties),
    }
}

/// Returns the index of the type's node. The levels of JSON bound the recursion.
fn add(added: &Type, nodes: &mut Vec<TypeNode>) -> usize {
    let node = match added {
        Type::Named(index) => return *index,
        Type::Primitive { name, properties } => match *name {
            "null" => TypeNode::Null,
            "boolean" => TypeNode::Boolean,
            "int" => TypeNode::Int,
            "long" => TypeNode::Long,
            "float" => TypeNode::Float,
            "double" => TypeNode::Double,
            "string" => TypeNode::String,
            "bytes" => bytes(None, properties),
            other => unreachable!("{other} is not among the primitive types"),
        },
        Type::Array { items, .. } => TypeNode::Array(add(items, nodes)),
        Type::Map { values, .. } => TypeNode::Map(add(values, nodes)),
        Type::Union(branches) => TypeNode::Union(branches.iter().map(|branch| add(branch, nodes)).collect()),
    };
    nodes.push(node);
    nodes.len() - 1
}

fn bytes(size: Option<usize>, properties: &Members) -> TypeNode {
    match decimal_type(properties) {
        Some(DecimalType { scale, .. }) => TypeNode::Decimal { size, scale },
        None => TypeNode::Bytes { size },
    }
}

/// A decimal with an invalid precision or scale is plain bytes, as Avro's specification says.
fn decimal_type(properties: &Members) -> Option<DecimalType> {
    let number = |name: &str| match properties.get(name)? {
        // Some tools put their numbers in quotes.
        ordered_json::Json::Number(digits) | ordered_json::Json::String(digits) => digits.parse::<u32>().ok(),
        _ => None,
    };
    let scale = number("scale").unwrap_or(0) as usize;
    let precision = number("precision")? as usize;
    let is_valid = precision > 0 && precision >= scale;
    (is_valid && logical_type(properties) == Some("decimal")).then_some(DecimalType { precision, scale })
}

fn logical_type(properties: &Members) -> Option<&str> {
    properties.get("logicalType")?.as_str()
}

/// A name as a JSON string.
fn quoted(name: &str) -> String {
    serde_json::Value::from(name).to_string()
}
