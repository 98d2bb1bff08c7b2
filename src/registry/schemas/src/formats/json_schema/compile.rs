//! Reads the keywords of a schema, and of all that it reaches, into a [`Graph`].

use std::collections::{BTreeMap, HashMap};

use millrace_values::ordered_json::{Json, Members};
use regex_lite::RegexBuilder;

use super::{
    addresses::{Addresses, Located},
    node::{ANYTHING, Graph, NOTHING, NodeId, NumberBound, PatternProperty, SchemaNode, Types},
};
use crate::{
    formats::{
        error::{FormatError, refuse},
        work::{Budget, Strictness},
    },
    limits::SUBSCHEMAS_MAX,
};

/// Bytes of a compiled pattern, which is about 1,000 states.
const REGEX_BYTES_MAX: usize = 32 << 10;
/// The steps of compiling a pattern. The budget thus keeps all patterns within 64 MiB.
const REGEX_STEPS: usize = 2_000;

pub(super) fn compile<'a>(
    root: &'a Json,
    addresses: &Addresses<'a>,
    strictness: Strictness,
    budget: &mut Budget,
) -> Result<Graph, FormatError> {
    let nothing = SchemaNode {
        types: Some(Types::NONE),
        ..SchemaNode::default()
    };
    let mut compiler = Compiler {
        addresses,
        budget,
        nodes: vec![SchemaNode::default(), nothing],
        ids: HashMap::new(),
        waiting: Vec::new(),
    };
    let root_id = compiler.id_of(Located::document(root))?;
    while let Some(waiting) = compiler.waiting.pop() {
        let is_strict = strictness == Strictness::New && std::ptr::eq(waiting.located.document, root);
        compiler.nodes[waiting.id] = compiler.compile_node(waiting.located, waiting.keywords, is_strict)?;
    }
    if strictness == Strictness::New && has_endless_cycle(&compiler.nodes) {
        refuse!("a `$ref` leads back to itself without passing through a property or an item; remove that `$ref`");
    }
    Ok(Graph {
        nodes: compiler.nodes,
        root: root_id,
    })
}

/// Whether some schemas apply each other to the same value, on which a validator would never end.
fn has_endless_cycle(nodes: &[SchemaNode]) -> bool {
    let applied = |id: NodeId| nodes[id].all_of.iter().chain(&nodes[id].any_of).chain(&nodes[id].not);
    let mut user_counts = vec![0_usize; nodes.len()];
    (0..nodes.len()).flat_map(applied).for_each(|id| user_counts[*id] += 1);
    let mut unused: Vec<NodeId> = (0..nodes.len()).filter(|id| user_counts[*id] == 0).collect();
    while let Some(user) = unused.pop() {
        for id in applied(user) {
            user_counts[*id] -= 1;
            if user_counts[*id] == 0 {
                unused.push(*id);
            }
        }
    }
    user_counts.iter().any(|count| *count > 0)
}

/// A schema that has an id, and no node yet.
struct UncompiledSchema<'a> {
    id: NodeId,
    located: Located<'a>,
    keywords: &'a Members,
}

struct Compiler<'a, 'b> {
    addresses: &'b Addresses<'a>,
    budget: &'b mut Budget,
    nodes: Vec<SchemaNode>,
    ids: HashMap<*const Json, NodeId>,
    /// A list, because a chain of `$ref`s can be longer than the stack allows.
    waiting: Vec<UncompiledSchema<'a>>,
}

impl<'a> Compiler<'a, '_> {
    fn id_of(&mut self, located: Located<'a>) -> Result<NodeId, FormatError> {
        let keywords = match located.json {
            Json::Bool(true) => return Ok(ANYTHING),
            Json::Bool(false) => return Ok(NOTHING),
            Json::Object(keywords) if keywords.is_empty() => return Ok(ANYTHING),
            Json::Object(keywords) => keywords,
            other => refuse!("{other} is not a schema; write an object, `true` or `false`"),
        };
        if let Some(id) = self.ids.get(&std::ptr::from_ref(located.json)) {
            return Ok(*id);
        }
        let id = self.add(SchemaNode::default())?;
        self.ids.insert(located.json, id);
        self.waiting.push(UncompiledSchema { id, located, keywords });
        Ok(id)
    }

    fn add(&mut self, node: SchemaNode) -> Result<NodeId, FormatError> {
        if self.nodes.len() >= SUBSCHEMAS_MAX {
            return Err(FormatError::TooMany {
                count_max: SUBSCHEMAS_MAX,
                elements: "subschemas",
            });
        }
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    /// Unless `is_strict`, an invalid keyword constrains nothing.
    fn compile_node(
        &mut self,
        at: Located<'a>,
        keywords: &'a Members,
        is_strict: bool,
    ) -> Result<SchemaNode, FormatError> {
        let mut node = SchemaNode {
            has_default: keywords.contains_key("default"),
            ..SchemaNode::default()
        };
        let is_only_reference = keywords.contains_key("$ref") && !applies_siblings_of_references(at.document);
        for (keyword, value) in keywords {
            if is_only_reference && !["$ref", "definitions", "$defs"].contains(&keyword.as_str()) {
                continue;
            }
            match self.read_keyword(&mut node, keyword, at.inner(value), keywords) {
                Err(FormatError::Invalid { reason }) if is_strict => refuse!("in `{keyword}`, {reason}"),
                Err(FormatError::Invalid { .. }) => {}
                other => other?,
            }
        }
        Ok(node)
    }

    fn read_keyword(
        &mut self,
        node: &mut SchemaNode,
        keyword: &str,
        at: Located<'a>,
        siblings: &Members,
    ) -> Result<(), FormatError> {
        let value = at.json;
        let is_true = |keyword: &str| siblings.get(keyword) == Some(&Json::Bool(true));
        let has_tuple = matches!(siblings.get("items"), Some(Json::Array(_)));
        match keyword {
            "$ref" | "$dynamicRef" | "$recursiveRef" => node.all_of.push(self.follow(string(value)?, at)?),
            "definitions" | "$defs" => _ = self.named_schemas(at)?,
            "type" => node.types = Some(types(value)?),
            "const" => node.values = Some(values(std::slice::from_ref(value))),
            "enum" if !siblings.contains_key("const") => node.values = Some(values(list(value)?)),

            "minimum" => node.minimums.push(bound(value, is_true("exclusiveMinimum"))?),
            "maximum" => node.maximums.push(bound(value, is_true("exclusiveMaximum"))?),
            // In draft 4 they qualify `minimum` and `maximum`.
            "exclusiveMinimum" | "exclusiveMaximum" if matches!(value, Json::Bool(_)) => {}
            "exclusiveMinimum" => node.minimums.push(bound(value, true)?),
            "exclusiveMaximum" => node.maximums.push(bound(value, true)?),
            "multipleOf" => node.multiple_of = Some(positive(value)?),

            "minLength" => node.length.min = count(value)?,
            "maxLength" => node.length.max = Some(count(value)?),
            "pattern" => node.pattern = Some(string(value)?.to_owned()),

            "minItems" => node.item_count.min = count(value)?,
            "maxItems" => node.item_count.max = Some(count(value)?),
            "uniqueItems" => node.has_unique_items = is_true(keyword),
            "prefixItems" => node.first_items = self.listed_schemas(at)?,
            "items" if has_tuple => node.first_items = self.listed_schemas(at)?,
            "items" => node.other_items = self.id_of(at)?,
            "additionalItems" if has_tuple => node.other_items = self.id_of(at)?,

            "minProperties" => node.property_count.min = count(value)?,
            "maxProperties" => node.property_count.max = Some(count(value)?),
            "properties" => node.properties = self.named_schemas(at)?.into_iter().collect(),
            "patternProperties" => node.pattern_properties = self.pattern_properties(at)?,
            "additionalProperties" => node.other_properties = self.id_of(at)?,
            "required" => node.required = strings(value)?,
            "dependencies" | "dependentRequired" | "dependentSchemas" => self.read_dependencies(node, at)?,

            "allOf" => node.all_of.extend(self.listed_schemas(at)?),
            "anyOf" | "oneOf" if node.any_of.is_empty() => {
                node.any_of = self.listed_schemas(at)?;
                node.is_one_of = keyword == "oneOf";
            }
            "anyOf" | "oneOf" => {
                let second_choice = SchemaNode {
                    any_of: self.listed_schemas(at)?,
                    is_one_of: keyword == "oneOf",
                    ..SchemaNode::default()
                };
                node.all_of.push(self.add(second_choice)?);
            }
            "not" => node.not = Some(self.id_of(at)?),
            _ => {}
        }
        Ok(())
    }

    fn follow(&mut self, reference: &str, from: Located<'a>) -> Result<NodeId, FormatError> {
        self.budget.spend(self.addresses.search_steps(reference))?;
        let host = reference.split_once("://").map(|(_, rest)| rest);
        match self.addresses.find(reference, from) {
            Some(target) => self.id_of(target),
            // Validators have the meta-schemas built in.
            None if host.is_some_and(|host| host.starts_with("json-schema.org/")) => Ok(ANYTHING),
            None if reference.starts_with('#') => refuse!("`{reference}` names no part of the schema"),
            None => refuse!(
                "`{reference}` is not in the schema or its references, and the registry fetches no address; register \
                 that schema, and add a reference with its address as the name"
            ),
        }
    }

    fn listed_schemas(&mut self, at: Located<'a>) -> Result<Vec<NodeId>, FormatError> {
        list(at.json)?.iter().map(|item| self.id_of(at.inner(item))).collect()
    }

    fn named_schemas(&mut self, at: Located<'a>) -> Result<BTreeMap<String, NodeId>, FormatError> {
        let mut schemas = BTreeMap::new();
        for (name, schema) in object(at.json)? {
            schemas.insert(name.clone(), self.id_of(at.inner(schema))?);
        }
        Ok(schemas)
    }

    fn pattern_properties(&mut self, at: Located<'a>) -> Result<BTreeMap<String, PatternProperty>, FormatError> {
        let mut entries = BTreeMap::new();
        for (pattern, schema) in self.named_schemas(at)? {
            self.budget.spend(REGEX_STEPS)?;
            let regex = RegexBuilder::new(&pattern).size_limit(REGEX_BYTES_MAX).build().ok();
            entries.insert(pattern, PatternProperty { regex, schema });
        }
        Ok(entries)
    }

    fn read_dependencies(&mut self, node: &mut SchemaNode, at: Located<'a>) -> Result<(), FormatError> {
        for (name, value) in object(at.json)? {
            if let Json::Array(_) = value {
                node.dependent_required.insert(name.clone(), strings(value)?);
            } else {
                node.dependent_schemas
                    .insert(name.clone(), self.id_of(at.inner(value))?);
            }
        }
        Ok(())
    }
}

/// Up to draft 7, which is the default, a `$ref` replaces the other keywords of its object.
fn applies_siblings_of_references(document: &Json) -> bool {
    let draft = document.as_object().and_then(|keywords| keywords.get("$schema"));
    draft
        .and_then(Json::as_str)
        .is_some_and(|draft| draft.contains("/draft/20"))
}

fn expect<T>(found: Option<T>, value: &Json, expected: &str) -> Result<T, FormatError> {
    found.ok_or_else(|| FormatError::invalid(format_args!("{expected} is expected, and not {value}")))
}

fn string(value: &Json) -> Result<&str, FormatError> {
    expect(value.as_str(), value, "a string")
}

fn list(value: &Json) -> Result<&[Json], FormatError> {
    expect(value.as_array(), value, "a list")
}

fn object(value: &Json) -> Result<&Members, FormatError> {
    expect(value.as_object(), value, "an object")
}

fn strings<T: FromIterator<String>>(value: &Json) -> Result<T, FormatError> {
    let strings = expect(value.as_strings(), value, "a list of strings")?;
    Ok(strings.into_iter().map(str::to_owned).collect())
}

fn positive(value: &Json) -> Result<f64, FormatError> {
    let number = value.as_number().filter(|number| *number > 0.0);
    expect(number, value, "a positive number")
}

fn count(value: &Json) -> Result<u64, FormatError> {
    let is_count = |number: &f64| *number >= 0.0 && number.fract() == 0.0;
    let number = value.as_number().filter(is_count);
    expect(number.map(|number| number as u64), value, "a count")
}

fn bound(value: &Json, is_exclusive: bool) -> Result<NumberBound, FormatError> {
    Ok(NumberBound {
        value: expect(value.as_number(), value, "a number")?,
        integer: value.as_number(),
        is_exclusive,
    })
}

fn types(value: &Json) -> Result<Types, FormatError> {
    let mut types = Types::NONE;
    for name in value.as_array().unwrap_or(std::slice::from_ref(value)) {
        let named = name.as_str().and_then(Types::named);
        types = types.with(expect(
            named,
            name,
            "null, boolean, integer, number, string, array or object",
        )?);
    }
    Ok(types)
}

fn values(listed: &[Json]) -> BTreeMap<String, Types> {
    let mut values = BTreeMap::new();
    for value in listed {
        let mut value = value.clone();
        value.sort();
        value.respell_numbers(one_spelling);
        let value_type = match &value {
            Json::Null => Types::NULL,
            Json::Bool(_) => Types::BOOLEAN,
            Json::Number(digits) if digits.contains('.') => Types::FRACTION,
            Json::Number(_) => Types::INTEGER,
            Json::String(_) => Types::STRING,
            Json::Array(_) => Types::ARRAY,
            Json::Object(_) => Types::OBJECT,
        };
        values.insert(value.to_string(), value_type);
    }
    values
}

/// `1.0` and `1e0` are the integer 1.
fn one_spelling(digits: &str) -> String {
    match digits.parse::<f64>() {
        Ok(number) if digits.contains(['.', 'e', 'E']) && (1e-20..1e20).contains(&number.abs()) => number.to_string(),
        Ok(0.0) => "0".to_owned(),
        _ => digits.to_owned(),
    }
}
