//! Writes a schema as `Schema.toString` of Avro's Java library does. Confluent's registry stores that
//! text, and derives the GUID from it. Lookups compare the normal forms, which are written here too.

use indexmap::{IndexMap, IndexSet};
use millrace_values::{
    avro::types::{Body, Field, Name, PRIMITIVES, Schema, Type},
    ordered_json::{Json, Members},
};

use super::normalize;
use crate::formats::error::{FormatError, refuse};

/// The levels of JSON beyond which no parser here reads a text again.
const LEVELS_MAX: usize = 127;
/// The levels of a record's object, of its list of fields and of one field.
const RECORD_LEVELS: usize = 3;

/// Each type is defined at its first use, unless a reference has it.
pub(crate) fn print(schema: &Schema, normalize: bool) -> Result<String, FormatError> {
    let mut printer = Printer::new(schema, Layout::Nested, normalize);
    printer.named.extend(0..schema.referenced_count);
    Ok(printer.print_type(&schema.root, "")?.to_string())
}

/// With the types of the references too.
pub(crate) fn print_resolved(schema: &Schema) -> Result<String, FormatError> {
    let mut printer = Printer::new(schema, Layout::Nested, false);
    Ok(printer.print_type(&schema.root, "")?.to_string())
}

/// Neither the order of properties and aliases counts, nor whether a reference defines a type.
pub(crate) fn normal_form(schema: &Schema, normalize: bool) -> Result<String, FormatError> {
    let mut printer = Printer::new(schema, Layout::Flat, normalize);
    printer.drops_defaults = normalize;
    printer.print_flat()
}

/// Confluent's normalization drops some defaults. So `stored` may lack those, but it has no others in their place.
pub(crate) fn finds_normalized(sent: &Schema, stored: &Schema) -> Result<bool, FormatError> {
    let with_defaults = |schema| Printer::new(schema, Layout::Flat, true).print_flat();
    let stored = with_defaults(stored)?;
    Ok(stored == with_defaults(sent)? || stored == normal_form(sent, true)?)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// A schema.
    Nested,
    /// The root, and then one definition after the other, however long the chains of their names are.
    Flat,
}

struct Printer<'a> {
    schema: &'a Schema,
    layout: Layout,
    /// Whether it spells as Confluent's normalization does.
    normalize: bool,
    /// Whether it leaves out the defaults that this normalization loses. A stored text keeps them.
    drops_defaults: bool,
    /// The definitions that are written as their names from here on.
    named: IndexSet<usize>,
    /// The objects and lists that are open.
    levels: usize,
}

impl<'a> Printer<'a> {
    fn new(schema: &'a Schema, layout: Layout, normalize: bool) -> Self {
        Self {
            schema,
            layout,
            normalize,
            drops_defaults: false,
            named: IndexSet::new(),
            levels: 0,
        }
    }

    fn print_flat(mut self) -> Result<String, FormatError> {
        let mut text = self.print_type(&self.schema.root, "")?.to_string();
        let mut printed_count = 0;
        while let Some(&index) = self.named.get_index(printed_count) {
            text += &self.print_definition(index, "")?.to_string();
            printed_count += 1;
        }
        Ok(text)
    }

    fn print_type(&mut self, printed: &Type, namespace: &str) -> Result<Json, FormatError> {
        let mut object = Members::new();
        let properties = match printed {
            Type::Primitive { name, properties } if properties.is_empty() => return Ok((*name).into()),
            Type::Primitive { name, properties } => {
                set(&mut object, "type", *name);
                self.lead_with_logical_type(&mut object, properties);
                properties
            }
            Type::Array { items, properties } => {
                set(&mut object, "type", "array");
                set(&mut object, "items", self.print_within(1, items, namespace)?);
                properties
            }
            Type::Map { values, properties } => {
                set(&mut object, "type", "map");
                set(&mut object, "values", self.print_within(1, values, namespace)?);
                properties
            }
            Type::Union(branches) => {
                let branches = branches.iter().map(|branch| self.print_within(1, branch, namespace));
                return branches.collect::<Result<_, _>>().map(Json::Array);
            }
            Type::Named(index) => return self.print_named(*index, namespace),
        };
        self.add_properties(&mut object, properties);
        Ok(object.into())
    }

    /// Names that precede their definitions, and references, can nest types more deeply than any text has them.
    fn print_within(&mut self, levels: usize, printed: &Type, namespace: &str) -> Result<Json, FormatError> {
        self.levels += levels;
        if self.levels > LEVELS_MAX {
            refuse!(
                "with each type written out at its first use, the schema has more than {LEVELS_MAX} levels of JSON; \
                 define the inner types before those that use them"
            );
        }
        let json = self.print_type(printed, namespace)?;
        self.levels -= levels;
        Ok(json)
    }

    fn print_named(&mut self, index: usize, namespace: &str) -> Result<Json, FormatError> {
        let is_first_use = self.named.insert(index);
        if is_first_use && self.layout == Layout::Nested {
            return self.print_definition(index, namespace);
        }
        let name = self.schema.name(index);
        if self.layout == Layout::Flat {
            return Ok(Json::String(name.to_string()));
        }
        // Without the dot, the name would be read as that of its namesake in this namespace.
        let is_hidden = name.namespace.is_empty() && !namespace.is_empty() && {
            let namesake = self
                .schema
                .definitions
                .get_index_of(&Name::new(&name.simple, namespace));
            namesake.is_some_and(|namesake| self.named.contains(&namesake))
        };
        let dot = if is_hidden { "." } else { "" };
        Ok(Json::String(format!("{dot}{}", name_within(name, namespace))))
    }

    fn print_definition(&mut self, index: usize, enclosing_namespace: &str) -> Result<Json, FormatError> {
        let name = self.schema.name(index);
        let definition = &self.schema.definitions[index];
        let mut object = Members::new();
        match definition.body {
            // Avro's Java library does not tell an error from a record when it compares them.
            Body::Record { .. } if self.layout == Layout::Flat => set(&mut object, "type", "record"),
            _ => set(&mut object, "type", definition.body.keyword()),
        }
        set(&mut object, "name", name.simple.as_str());
        if name.namespace != enclosing_namespace {
            set(&mut object, "namespace", name.namespace.as_str());
        }
        let doc = definition.doc.as_deref();
        set_if_some(&mut object, "doc", doc.filter(|doc| !self.normalize || !doc.is_empty()));
        match &definition.body {
            Body::Record { fields, .. } => set(&mut object, "fields", self.print_fields(fields, &name.namespace)?),
            Body::Enum { symbols, default } => {
                let symbols = symbols.iter().cloned().map(Json::String);
                set(&mut object, "symbols", Json::Array(symbols.collect()));
                set_if_some(&mut object, "default", default.as_deref());
            }
            Body::Fixed { size } => set(&mut object, "size", Json::Number(size.to_string())),
        }
        self.lead_with_logical_type(&mut object, &definition.properties);
        self.add_properties(&mut object, &definition.properties);
        let aliases = self.ordered(&definition.aliases).into_iter().map(|alias| {
            // Without the dot, the alias would be read as one in the type's namespace.
            let is_bare = alias.namespace.is_empty() && !name.namespace.is_empty();
            let dot = if is_bare { "." } else { "" };
            format!("{dot}{}", name_within(alias, &name.namespace))
        });
        add_aliases(&mut object, aliases);
        Ok(object.into())
    }

    fn print_fields(&mut self, fields: &IndexMap<String, Field>, namespace: &str) -> Result<Json, FormatError> {
        let mut printed = Vec::new();
        for (name, field) in fields {
            let mut object = Members::new();
            set(&mut object, "name", name.as_str());
            let field_type = self.print_within(RECORD_LEVELS, &field.field_type, namespace)?;
            set(&mut object, "type", field_type);
            set_if_some(&mut object, "doc", field.doc.as_deref());
            if let Some(default) = self.default_of(field) {
                set(&mut object, "default", default);
            }
            set_if_some(&mut object, "order", field.order);
            add_aliases(&mut object, self.ordered(&field.aliases).into_iter().cloned());
            self.add_properties(&mut object, &field.properties);
            printed.push(object.into());
        }
        Ok(Json::Array(printed))
    }

    fn default_of(&self, field: &Field) -> Option<Json> {
        let mut default = self.copy(field.default.as_ref()?);
        if self.normalize {
            normalize::respell_default(self.schema, &field.field_type, &mut default);
        }
        let is_dropped = self.drops_defaults && normalize::loses_default(self.schema, &field.field_type, &default);
        (!is_dropped).then_some(default)
    }

    /// `object` has the type's attributes. A member keeps its place when it is set again.
    fn lead_with_logical_type(&self, object: &mut Members, properties: &Members) {
        if self.normalize {
            for name in normalize::leading_properties(object, properties) {
                set(object, name, Json::Null);
            }
        }
    }

    fn add_properties(&self, object: &mut Members, properties: &Members) {
        for name in self.ordered(properties.keys()) {
            set(object, name, self.copy(&properties[name]));
        }
    }

    fn sorts(&self) -> bool {
        self.normalize || self.layout == Layout::Flat
    }

    fn ordered<T: ToString>(&self, names: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut names = Vec::from_iter(names);
        if self.sorts() {
            names.sort_by_cached_key(T::to_string);
        }
        names
    }

    fn copy(&self, value: &Json) -> Json {
        let mut value = value.clone();
        if self.sorts() {
            value.sort();
        }
        value
    }
}

fn add_aliases(object: &mut Members, aliases: impl Iterator<Item = String>) {
    let aliases = Vec::from_iter(aliases.map(Json::String));
    if !aliases.is_empty() {
        set(object, "aliases", Json::Array(aliases));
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
