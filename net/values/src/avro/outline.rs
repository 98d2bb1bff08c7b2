//! The part of a schema that says how values are written, measured before the library sees it.
//!
//! Defaults are left out, because the library checks them by a recursion without a limit. So are
//! aliases, because it copies a type for each one.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{
        MapAccess, SeqAccess, Visitor,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
};
use serde_json::{Value, json, value::RawValue};

use super::names::{escape, escape_dotted};
use crate::{
    error::{SchemaError, SchemaMemory},
    limits::{NAME_BYTES_MAX, SCHEMA_DEPTH_MAX},
};

/// Estimated bytes of a type, field or symbol in the library.
const ELEMENT_BYTES: usize = 200;
/// Estimated bytes of an object in a JSON tree.
const OBJECT_BYTES: usize = 800;
/// What a byte of a name counts. The library matches each name with a regular expression, and this
/// keeps their sum below 1 MiB.
const NAME_FACTOR: usize = 16;
const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

#[derive(Serialize)]
#[serde(untagged)]
enum Type {
    Name(String),
    Union(Vec<Type>),
    Complex(Box<Complex>),
}

#[derive(Serialize, Deserialize)]
struct Complex {
    r#type: Type,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<Vec<Field>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    symbols: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<Type>,
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Type>,
    #[serde(default, deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    size: Option<u32>,
    #[serde(rename = "logicalType", skip_serializing_if = "Option::is_none")]
    logical_type: Option<String>,
    #[serde(default, deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    precision: Option<u32>,
    #[serde(default, deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    scale: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct Field {
    name: String,
    r#type: Type,
}

/// These attributes may hold anything on a type for which they have no meaning. Some tools put their
/// numbers in quotes.
fn number<'de, D: Deserializer<'de>>(attribute: D) -> Result<Option<u32>, D::Error> {
    Ok(<&RawValue>::deserialize(attribute)?
        .get()
        .trim_matches('"')
        .parse()
        .ok())
}

/// By hand, because an untagged enum would first buffer all attributes, also the unknown ones.
impl<'de> Deserialize<'de> for Type {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct AnyForm;
        impl<'de> Visitor<'de> for AnyForm {
            type Value = Type;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an Avro type")
            }

            fn visit_str<E>(self, name: &str) -> Result<Type, E> {
                Ok(Type::Name(name.to_owned()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, variants: A) -> Result<Type, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(variants)).map(Type::Union)
            }

            fn visit_map<A: MapAccess<'de>>(self, attributes: A) -> Result<Type, A::Error> {
                Box::deserialize(MapAccessDeserializer::new(attributes)).map(Type::Complex)
            }
        }
        deserializer.deserialize_any(AnyForm)
    }
}

/// One record with a field for each schema, so that later schemas can use the names of earlier ones.
pub(super) fn of<'a>(schemas: impl Iterator<Item = &'a str>, memory: &mut SchemaMemory) -> Result<Value, SchemaError> {
    let mut fields = Vec::new();
    for (index, text) in schemas.enumerate() {
        // serde_json stops at 128 levels.
        let mut r#type: Type = serde_json::from_str(text).map_err(SchemaError::invalid)?;
        r#type.prepare(Scope::default(), memory)?;
        let name = format!("_{index}");
        fields.push(Field { name, r#type });
    }
    Ok(json!({ "type": "record", "name": "_millrace_schemas", "fields": fields }))
}

/// What encloses a type.
#[derive(Clone, Copy, Default)]
struct Scope {
    depth: usize,
    /// The library keeps a copy of each named type, with all that is defined within it.
    copies: usize,
    /// At least the length of the namespace.
    namespace_bytes: usize,
}

impl Scope {
    fn count(self, name: &str, memory: &mut SchemaMemory) -> Result<(), SchemaError> {
        memory.add((ELEMENT_BYTES + 2 * name.len()) * (self.copies + 1) + NAME_FACTOR * name.len())
    }

    /// Escapes a name for the library, and counts the result.
    fn name(self, name: &mut String, escape: fn(&str) -> String, memory: &mut SchemaMemory) -> Result<(), SchemaError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(SchemaError::LongName);
        }
        *name = escape(name);
        self.count(name, memory)
    }
}

impl Type {
    /// Measures the type, escapes its names, and drops the logical types that do not change its JSON.
    fn prepare(&mut self, mut scope: Scope, memory: &mut SchemaMemory) -> Result<(), SchemaError> {
        if scope.depth > SCHEMA_DEPTH_MAX {
            return Err(SchemaError::TooDeep);
        }
        scope.depth += 1;
        match self {
            Self::Name(name) if PRIMITIVES.contains(&name.as_str()) => scope.count("", memory),
            Self::Name(name) => {
                memory.add(NAME_FACTOR * scope.namespace_bytes)?;
                scope.name(name, escape_dotted, memory)
            }
            Self::Union(variants) => {
                scope.count("", memory)?;
                variants
                    .iter_mut()
                    .try_for_each(|variant| variant.prepare(scope, memory))
            }
            Self::Complex(complex) => complex.prepare(scope, memory),
        }
    }
}

impl Complex {
    fn prepare(&mut self, mut scope: Scope, memory: &mut SchemaMemory) -> Result<(), SchemaError> {
        let base = match &self.r#type {
            Type::Name(name) => name.as_str(),
            _ => "",
        };
        (self.logical_type).take_if(|logical| {
            !matches!(
                (logical.as_str(), base),
                ("decimal", "bytes" | "fixed") | ("uuid", "fixed")
            )
        });
        memory.add(OBJECT_BYTES)?;
        scope.copies += usize::from(self.name.is_some());
        for name in [&mut self.name, &mut self.namespace].into_iter().flatten() {
            scope.name(name, escape_dotted, memory)?;
            scope.namespace_bytes = scope.namespace_bytes.max(name.len());
        }
        for symbol in self.symbols.iter_mut().flatten() {
            scope.name(symbol, escape, memory)?;
        }
        for field in self.fields.iter_mut().flatten() {
            memory.add(OBJECT_BYTES)?;
            scope.name(&mut field.name, escape, memory)?;
            field.r#type.prepare(scope, memory)?;
        }
        let mut inner = [Some(&mut self.r#type), self.items.as_mut(), self.values.as_mut()]
            .into_iter()
            .flatten();
        inner.try_for_each(|inner| inner.prepare(scope, memory))
    }
}
