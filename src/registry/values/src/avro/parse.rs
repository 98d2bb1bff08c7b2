//! Reads the JSON of an Avro schema, by the rules of Avro's Java library.

use std::collections::{BTreeMap, HashSet};

use indexmap::{IndexMap, IndexSet};

use super::types::{Body, Definition, Field, Name, PRIMITIVES, Schema, Type};
use crate::{
    error::ParseError,
    limits::{NAME_BYTES_MAX, PENDING_TYPES_MAX},
    ordered_json::{Json, Members, line_of},
};

/// Returns [`ParseError::Invalid`], with the arguments of `format!` as the reason.
macro_rules! refuse {
    ($($reason:tt)+) => {
        return Err(ParseError::invalid(format_args!($($reason)+)))
    };
}

/// Attributes of a type that are not its properties. An enum also has `default`.
const TYPE_ATTRIBUTES: [&str; 10] = [
    "doc",
    "fields",
    "items",
    "name",
    "namespace",
    "size",
    "symbols",
    "values",
    "type",
    "aliases",
];
const FIELD_ATTRIBUTES: [&str; 6] = ["default", "doc", "name", "order", "type", "aliases"];

/// How strictly a schema is checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Strictness {
    /// For a schema that a client registers.
    New,
    /// For a schema that some registry has accepted, perhaps under other rules.
    Stored,
}

/// Each of `references` uses only its own names and those of the ones before it. Defaults are not checked.
///
/// # Errors
/// [`ParseError`] if a text is no schema. For `text` it names the line.
pub fn parse<'a>(
    text: &str,
    references: impl IntoIterator<Item = &'a str>,
    strictness: Strictness,
) -> Result<Schema, ParseError> {
    let mut parser = Parser {
        definitions: IndexMap::new(),
        pending: BTreeMap::new(),
        path: Vec::new(),
        strictness: Strictness::Stored,
    };
    for reference in references {
        parser.parse_root(Json::parse(reference)?)?;
    }
    let referenced_count = parser.definitions.len();
    parser.strictness = strictness;
    let root = parser.parse_root(Json::parse(text)?).map_err(|error| match error {
        ParseError::Invalid { reason } => {
            let path = Vec::from_iter(parser.path.iter().map(|step| step.text()));
            ParseError::invalid(format_args!("at line {}, {reason}", line_of(text, &path)))
        }
        limit => limit,
    })?;
    Ok(Schema {
        definitions: parser.definitions,
        referenced_count,
        root,
    })
}

/// Whether a text is JSON that makes sense as Avro, and not as JSON Schema. It need not be valid.
#[must_use]
pub fn is_evident(text: &str) -> bool {
    Json::parse(text).is_ok_and(|json| is_evident_type(&json))
}

fn is_evident_type(json: &Json) -> bool {
    let attributes = match json {
        Json::String(_) => return true,
        // JSON Schema has lists of schemas too, for the items of a tuple.
        Json::Array(branches) => return branches.iter().any(is_evident_type),
        Json::Object(attributes) if !attributes.contains_key("$schema") => attributes,
        _ => return false,
    };
    match attributes.get("type").and_then(Json::as_str) {
        Some("record" | "error" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes") => true,
        Some("string") => attributes.contains_key("logicalType"),
        Some("object" | "number" | "integer" | "boolean" | "null") | None => false,
        // An array, or a misspelt type.
        Some(_) => {
            let is_named = ["fields", "symbols"].iter().any(|name| attributes.contains_key(*name));
            is_named || attributes.get("items").is_some_and(is_evident_type)
        }
    }
}

/// Holds the place of a type until its definition is read.
fn placeholder() -> Definition {
    Definition {
        doc: None,
        aliases: IndexSet::new(),
        properties: Members::new(),
        body: Body::Fixed { size: u32::MAX },
    }
}

/// From an object or a list of JSON to one of its parts.
#[derive(Clone, Copy)]
enum Step {
    Attribute(&'static str),
    Index(usize),
}

impl Step {
    fn text(self) -> String {
        match self {
            Self::Attribute(name) => name.to_owned(),
            Self::Index(index) => index.to_string(),
        }
    }
}

struct Parser {
    /// In the order in which they are first named.
    definitions: IndexMap<Name, Definition>,
    /// Those that are in use, and not yet defined, with the path of their first use. Java's library allows that since 1.12.
    pending: BTreeMap<usize, Vec<Step>>,
    /// Leads to the part that is being read, and after an error to its cause.
    path: Vec<Step>,
    strictness: Strictness,
}

impl Parser {
    fn parse_root(&mut self, mut json: Json) -> Result<Type, ParseError> {
        json.respell_numbers(as_in_java);
        let root = self.parse_type(&json, "")?;
        if let Some(first_use) = self.pending.values().next() {
            self.path.clone_from(first_use);
        }
        match self.first_pending() {
            None => Ok(root),
            Some(name) if name.simple == "object" => {
                refuse!("Avro has no type `object`; for a JSON Schema, choose the format JSON")
            }
            Some(name) => refuse!("the type `{name}` is not defined; define it, or add a reference"),
        }
    }

    fn first_pending(&self) -> Option<&Name> {
        let (name, _) = self.definitions.get_index(*self.pending.keys().next()?)?;
        Some(name)
    }

    fn within<T>(
        &mut self,
        step: Step,
        read: impl FnOnce(&mut Self) -> Result<T, ParseError>,
    ) -> Result<T, ParseError> {
        self.path.push(step);
        let part = read(self)?;
        self.path.pop();
        Ok(part)
    }

    fn parse_attribute(
        &mut self,
        attributes: &Members,
        name: &'static str,
        namespace: &str,
    ) -> Result<Type, ParseError> {
        let json = required(attributes, name)?;
        self.within(Step::Attribute(name), |parser| parser.parse_type(json, namespace))
    }

    fn parse_type(&mut self, json: &Json, namespace: &str) -> Result<Type, ParseError> {
        match json {
            Json::String(name) => self.find(name, namespace, Members::new()),
            Json::Array(branches) => self.parse_union(branches, namespace),
            Json::Object(attributes) => self.parse_object(attributes, namespace),
            _ => refuse!("{json} is not a type; write a name, a union or an object"),
        }
    }

    /// Only a primitive type keeps `properties`.
    fn find(&mut self, name: &str, namespace: &str, properties: Members) -> Result<Type, ParseError> {
        if let Some(name) = PRIMITIVES.into_iter().find(|primitive| *primitive == name) {
            return Ok(Type::Primitive { name, properties });
        }
        let defined_in = |namespace| {
            let index = self.definitions.get_index_of(&Name::new(name, namespace));
            index.filter(|index| !self.pending.contains_key(index))
        };
        if let Some(index) = defined_in(namespace).or_else(|| defined_in("")) {
            return Ok(Type::Named(index));
        }
        let name = Name::new(name, namespace);
        if name.simple.len().max(name.namespace.len()) > NAME_BYTES_MAX {
            return Err(ParseError::LongName);
        }
        let (index, _) = self.definitions.insert_full(name, placeholder());
        self.pending.entry(index).or_insert_with(|| self.path.clone());
        if let Some(first) = self.first_pending().filter(|_| self.pending.len() > PENDING_TYPES_MAX) {
            refuse!("`{first}` and {PENDING_TYPES_MAX} more types are not defined yet; define them before their use");
        }
        Ok(Type::Named(index))
    }

    fn parse_union(&mut self, branches: &[Json], namespace: &str) -> Result<Type, ParseError> {
        let mut parsed = Vec::new();
        let mut unnamed = HashSet::new();
        let mut named = HashSet::new();
        for (index, json) in branches.iter().enumerate() {
            let branch = self.within(Step::Index(index), |parser| parser.parse_type(json, namespace))?;
            let is_first = match &branch {
                Type::Primitive { name, .. } => unnamed.insert(*name),
                Type::Array { .. } => unnamed.insert("array"),
                Type::Map { .. } => unnamed.insert("map"),
                Type::Named(index) => named.insert(*index),
                Type::Union(_) => refuse!("a union contains the union {json}; list all branches in one union"),
            };
            if !is_first {
                refuse!("a union has two branches of the type {json}; remove one");
            }
            parsed.push(branch);
        }
        Ok(Type::Union(parsed))
    }

    fn parse_object(&mut self, attributes: &Members, namespace: &str) -> Result<Type, ParseError> {
        let keyword = match required(attributes, "type")? {
            Json::String(keyword) => keyword.as_str(),
            // Avro's Python library accepts this, and so do the registries that use it.
            _ if self.strictness == Strictness::Stored => return self.parse_attribute(attributes, "type", namespace),
            inner => refuse!("the attribute `type` of a type must be a name, and not {inner}"),
        };
        let properties = properties(attributes, &TYPE_ATTRIBUTES);
        match keyword {
            "record" | "error" | "enum" | "fixed" => self.define(keyword, attributes, properties, namespace),
            "array" => {
                let items = Box::new(self.parse_attribute(attributes, "items", namespace)?);
                Ok(Type::Array { items, properties })
            }
            "map" => {
                let values = Box::new(self.parse_attribute(attributes, "values", namespace)?);
                Ok(Type::Map { values, properties })
            }
            name => self.find(name, namespace, properties),
        }
    }

    fn define(
        &mut self,
        keyword: &str,
        attributes: &Members,
        mut properties: Members,
        enclosing_namespace: &str,
    ) -> Result<Type, ParseError> {
        let name = self.parse_name(attributes, enclosing_namespace)?;
        if keyword == "enum" {
            properties.shift_remove("default");
        }
        let aliases = self.aliases(attributes)?;
        let aliases = aliases.iter().map(|alias| Name::new(alias, &name.namespace));
        let known = self.definitions.get_index_of(&name);
        let is_repeated = known.is_some_and(|index| !self.pending.contains_key(&index));
        let index = known.unwrap_or(self.definitions.len());
        // The name is defined before the body is read, because a record's fields may use the record.
        if !is_repeated {
            let head = Definition {
                doc: text(attributes, "doc"),
                aliases: aliases.collect(),
                properties,
                ..placeholder()
            };
            self.definitions.insert(name.clone(), head);
            self.pending.remove(&index);
        }
        let body = match keyword {
            "enum" => self.parse_enum(attributes, &name)?,
            "fixed" => parse_fixed(attributes, &name, self.strictness)?,
            _ => Body::Record {
                is_error: keyword == "error",
                fields: self.parse_fields(attributes, &name)?,
            },
        };
        if !is_repeated {
            self.definitions[index].body = body;
        } else if !self.definitions[index].body.is_same_in_order(&body) {
            refuse!("the type `{name}` has two different definitions; rename one, or use the name alone");
        }
        Ok(Type::Named(index))
    }

    fn parse_name(&mut self, attributes: &Members, enclosing_namespace: &str) -> Result<Name, ParseError> {
        let namespace = attributes.get("namespace").and_then(Json::as_str);
        let spelled = required_name(attributes)?;
        let name = Name::new(spelled, namespace.unwrap_or(enclosing_namespace));
        if name.namespace.len() > NAME_BYTES_MAX {
            return Err(ParseError::LongName);
        }
        if name.namespace.is_empty() && PRIMITIVES.contains(&name.simple.as_str()) {
            refuse!("`{name}` is a primitive type, and cannot be defined");
        }
        if !name.namespace.is_empty() {
            let is_apart = namespace.is_some() && !spelled.contains('.');
            self.within(Step::Attribute(if is_apart { "namespace" } else { "name" }), |parser| {
                name.namespace.split('.').try_for_each(|part| parser.check_name(part))
            })?;
        }
        self.within(Step::Attribute("name"), |parser| parser.check_name(&name.simple))?;
        Ok(name)
    }

    fn check_name(&self, name: &str) -> Result<(), ParseError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(ParseError::LongName);
        }
        let is_valid = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_alphanumeric() || c == '_');
        if !is_valid && self.strictness == Strictness::New {
            refuse!("`{name}` is not a valid name; use letters, digits and `_`, and begin with no digit");
        }
        Ok(())
    }

    fn parse_enum(&self, attributes: &Members, name: &Name) -> Result<Body, ParseError> {
        required(attributes, "symbols")?;
        let mut symbols = IndexSet::new();
        for symbol in strings(attributes, "symbols")? {
            self.check_name(symbol)?;
            if !symbols.insert(symbol.to_owned()) {
                refuse!("the enum `{name}` has the symbol `{symbol}` twice; remove one");
            }
        }
        let default = text(attributes, "default");
        if let Some(default) = &default
            && !symbols.contains(default)
            && self.strictness == Strictness::New
        {
            refuse!("the default `{default}` of the enum `{name}` is not among its symbols; add it");
        }
        Ok(Body::Enum { symbols, default })
    }

    fn parse_fields(&mut self, attributes: &Members, record: &Name) -> Result<IndexMap<String, Field>, ParseError> {
        let Some(listed) = attributes.get("fields").and_then(Json::as_array) else {
            refuse!("the record `{record}` needs a list of `fields`");
        };
        let mut fields = IndexMap::new();
        for (index, json) in listed.iter().enumerate() {
            let add = |parser: &mut Self| {
                let Some(attributes) = json.as_object() else {
                    refuse!("a field of `{record}` must be an object, and not {json}");
                };
                let name = required_name(attributes)?;
                parser.check_name(name)?;
                let field = parser.parse_field(attributes, &record.namespace)?;
                if fields.insert(name.to_owned(), field).is_some() {
                    refuse!("the record `{record}` has the field `{name}` twice; rename one");
                }
                Ok(())
            };
            self.within(Step::Attribute("fields"), |parser| {
                parser.within(Step::Index(index), add)
            })?;
        }
        Ok(fields)
    }

    /// Decoding needs no aliases, so a stored schema is not refused for their form.
    fn aliases<'j>(&self, attributes: &'j Members) -> Result<Vec<&'j str>, ParseError> {
        let is_list = attributes
            .get("aliases")
            .is_some_and(|value| value.as_strings().is_some());
        if !is_list && self.strictness == Strictness::Stored {
            return Ok(Vec::new());
        }
        strings(attributes, "aliases")
    }

    fn parse_field(&mut self, attributes: &Members, namespace: &str) -> Result<Field, ParseError> {
        let field_type = self.parse_attribute(attributes, "type", namespace)?;
        let order = match text(attributes, "order").map(|order| order.to_lowercase()).as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) if self.strictness == Strictness::Stored => None,
            Some(other) => refuse!("`{other}` is not an order; use `ascending`, `descending` or `ignore`"),
        };
        let mut default = attributes.get("default").cloned();
        if let Type::Primitive {
            name: "float" | "double",
            ..
        } = field_type
            && let Some(Json::String(quoted)) = &default
            && let Some(number) = quoted.parse::<f64>().ok().filter(|number| number.is_finite())
        {
            default = Some(Json::Number(java_double(number)));
        }
        Ok(Field {
            field_type,
            doc: text(attributes, "doc"),
            default,
            order,
            aliases: self.aliases(attributes)?.into_iter().map(str::to_owned).collect(),
            properties: properties(attributes, &FIELD_ATTRIBUTES),
        })
    }
}

fn parse_fixed(attributes: &Members, name: &Name, strictness: Strictness) -> Result<Body, ParseError> {
    let size = attributes.get("size").and_then(|size| match (size, strictness) {
        // Java's library takes only an `int`.
        (_, Strictness::New) => u32::try_from(size.as_number::<i32>()?).ok(),
        // Some tools put their numbers in quotes.
        (Json::String(digits), Strictness::Stored) => digits.parse().ok(),
        (_, Strictness::Stored) => size.as_number(),
    });
    match size {
        Some(size) => Ok(Body::Fixed { size }),
        None => refuse!("the fixed type `{name}` needs a `size`, as a whole number of bytes"),
    }
}

fn required<'a>(attributes: &'a Members, attribute: &str) -> Result<&'a Json, ParseError> {
    match attributes.get(attribute) {
        Some(value) => Ok(value),
        None => refuse!(
            "the attribute `{attribute}` is missing in {}",
            Json::from(attributes.clone())
        ),
    }
}

fn required_name(attributes: &Members) -> Result<&str, ParseError> {
    match required(attributes, "name")? {
        Json::String(name) => Ok(name),
        other => refuse!("a name must be a string, and not {other}"),
    }
}

fn text(attributes: &Members, attribute: &str) -> Option<String> {
    attributes.get(attribute)?.as_str().map(str::to_owned)
}

/// An absent list is empty.
fn strings<'a>(attributes: &'a Members, attribute: &str) -> Result<Vec<&'a str>, ParseError> {
    let Some(value) = attributes.get(attribute) else {
        return Ok(Vec::new());
    };
    match value.as_strings() {
        // The list has aliases or symbols, which a comparison looks up many times.
        Some(strings) if strings.iter().any(|name| name.len() > 2 * NAME_BYTES_MAX + 1) => Err(ParseError::LongName),
        Some(strings) => Ok(strings),
        None => refuse!("`{attribute}` must be a list of strings, and not {value}"),
    }
}

fn properties(attributes: &Members, reserved: &[&str]) -> Members {
    let own = attributes.iter().filter(|(name, _)| !reserved.contains(&name.as_str()));
    own.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Java keeps the digits of a whole number, and reads any other number as a double.
fn as_in_java(digits: &str) -> String {
    match digits.parse() {
        Ok(number) if digits.contains(['.', 'e', 'E']) => java_double(number),
        _ => digits.to_owned(),
    }
}

/// As Java's `Double.toString`.
#[must_use]
pub fn java_double(number: f64) -> String {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let scientific = format!("{number:E}");
    if scientific.contains('.') {
        scientific
    } else {
        scientific.replace('E', ".0E")
    }
}
