//! Writes a schema as `Schema.toString` of Avro's Java library does. Confluent's registry stores that
//! text, and derives the GUID from it.

use std::collections::HashSet;

use indexmap::IndexMap;
use millrace_values::{
    avro::types::{Body, Field, Name, PRIMITIVES, Schema, Type},
    ordered_json::{Json, Members},
};

/// With `normalize`, properties, aliases and the members of defaults are sorted.
pub(crate) fn print(schema: &Schema, normalize: bool) -> String {
    let mut printer = Printer {
        schema,
        normalize,
        defined: (0..schema.referenced_count).collect(),
    };
    printer.print_type(&schema.root, "").to_string()
}

struct Printer<'a> {
    schema: &'a Schema,
    normalize: bool,
    /// The definitions that are written as their names from here on.
    defined: HashSet<usize>,
}

impl Printer<'_> {
    fn print_type(&mut self, printed: &Type, namespace: &str) -> Json {
        let mut object = Members::new();
        let properties = match printed {
            Type::Primitive { name, properties } if properties.is_empty() => return (*name).into(),
            Type::Primitive { name, properties } => {
                set(&mut object, "type", *name);
                properties
            }
            Type::Array { items, properties } => {
                set(&mut object, "type", "array");
                set(&mut object, "items", self.print_type(items, namespace));
                properties
            }
            Type::Map { values, properties } => {
                set(&mut object, "type", "map");
                set(&mut object, "values", self.print_type(values, namespace));
                properties
            }
            Type::Union(branches) => {
                let branches = branches.iter().map(|branch| self.print_type(branch, namespace));
                return Json::Array(branches.collect());
            }
            Type::Named(index) if self.defined.insert(*index) => return self.print_definition(*index, namespace),
            Type::Named(index) => return Json::String(name_within(self.schema.name(*index), namespace)),
        };
        self.add_properties(&mut object, properties);
        object.into()
    }

    fn print_definition(&mut self, index: usize, enclosing_namespace: &str) -> Json {
        let name = self.schema.name(index);
        let definition = &self.schema.definitions[index];
        let mut object = Members::new();
        set(&mut object, "type", definition.body.keyword());
        set(&mut object, "name", name.simple.as_str());
        if name.namespace != enclosing_namespace {
            set(&mut object, "namespace", name.namespace.as_str());
        }
        set_if_some(&mut object, "doc", definition.doc.as_deref());
        match &definition.body {
            Body::Record { fields, .. } => set(&mut object, "fields", self.print_fields(fields, &name.namespace)),
            Body::Enum { symbols, default } => {
                let symbols = symbols.iter().cloned().map(Json::String);
                set(&mut object, "symbols", Json::Array(symbols.collect()));
                set_if_some(&mut object, "default", default.as_deref());
            }
            Body::Fixed { size } => set(&mut object, "size", Json::Number(size.to_string())),
        }
        self.add_properties(&mut object, &definition.properties);
        let aliases = definition.aliases.iter().map(|alias| {
            // Without the dot, the alias would be read as one in the type's namespace.
            let is_bare = alias.namespace.is_empty() && !name.namespace.is_empty();
            let dot = if is_bare { "." } else { "" };
            format!("{dot}{}", name_within(alias, &name.namespace))
        });
        self.add_aliases(&mut object, aliases.collect());
        object.into()
    }

    fn print_fields(&mut self, fields: &IndexMap<String, Field>, namespace: &str) -> Json {
        let mut printed = Vec::new();
        for (name, field) in fields {
            let mut object = Members::new();
            set(&mut object, "name", name.as_str());
            set(&mut object, "type", self.print_type(&field.field_type, namespace));
            set_if_some(&mut object, "doc", field.doc.as_deref());
            if let Some(default) = &field.default {
                set(&mut object, "default", self.copy(default));
            }
            set_if_some(&mut object, "order", field.order);
            self.add_aliases(&mut object, field.aliases.iter().cloned().collect());
            self.add_properties(&mut object, &field.properties);
            printed.push(object.into());
        }
        Json::Array(printed)
    }

    fn add_properties(&self, object: &mut Members, properties: &Members) {
        let mut names: Vec<&String> = properties.keys().collect();
        if self.normalize {
            names.sort();
        }
        for name in names {
            set(object, name, self.copy(&properties[name]));
        }
    }

    fn add_aliases(&self, object: &mut Members, mut aliases: Vec<String>) {
        if self.normalize {
            aliases.sort();
        }
        if !aliases.is_empty() {
            set(
                object,
                "aliases",
                Json::Array(aliases.into_iter().map(Json::String).collect()),
            );
        }
    }

    fn copy(&self, value: &Json) -> Json {
        let mut value = value.clone();
        if self.normalize {
            value.sort();
        }
        value
    }
}

/// The shortest text that names `name` within `namespace`.
fn name_within(name: &Name, namespace: &str) -> String {
    let is_keyword = PRIMITIVES.contains(&name.simple.as_str())
        || ["record", "enum", "array", "map", "union", "fixed"].contains(&name.simple.as_str());
    if name.namespace == namespace && !is_keyword {
        name.simple.clone()
    } else {
        name.to_string()
    }
}

fn set(object: &mut Members, name: &str, value: impl Into<Json>) {
    object.insert(name.to_owned(), value.into());
}

fn set_if_some(object: &mut Members, name: &str, text: Option<&str>) {
    if let Some(text) = text {
        set(object, name, text);
    }
}
