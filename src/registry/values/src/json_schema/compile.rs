//! Reads the keywords of a schema, and of all that it reaches, into a [`Graph`].

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use thiserror::Error;

use super::{
    addresses::{Addresses, Located, RECURSIVE_ANCHOR},
    assertions::{Unexpected, count, list, object, string, strings},
    draft::Draft,
    node::{ANYTHING, Assertions, Choice, Contains, Count, Graph, Label, NOTHING, NodeId, SchemaNode, Types},
    pattern::{Pattern, PatternLimits},
    scopes::{OUTERMOST, ScopeId, Scopes},
    steps::{OutOfSteps, Steps},
};
use crate::{
    avro::Strictness,
    ordered_json::{Json, Members},
};

/// Schemas within a JSON Schema and its references. Each takes about 500 bytes.
pub const SUBSCHEMAS_MAX: usize = 50_000;
/// Bytes of keywords that one step reads.
const BYTES_PER_STEP: usize = 16;

#[derive(Clone, Copy)]
pub struct Options {
    /// Only [`Strictness::New`] refuses an invalid keyword. Otherwise it constrains nothing.
    pub strictness: Strictness,
    /// That of a document without `$schema`.
    pub default_draft: Draft,
    pub pattern_limits: PatternLimits,
}

#[derive(Debug, Error)]
pub enum CompileError {
    #[error("{reason}")]
    Invalid {
        /// The names and indexes that lead from the top of the schema to the fault.
        path: Vec<String>,
        reason: String,
    },
    #[error("it has more than {SUBSCHEMAS_MAX} subschemas")]
    TooManySubschemas,
    #[error("reading it takes too many steps")]
    TooSlow,
}

impl CompileError {
    fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid {
            path: Vec::new(),
            reason: reason.into(),
        }
    }
}

impl From<Unexpected> for CompileError {
    fn from(Unexpected(reason): Unexpected) -> Self {
        Self::invalid(reason)
    }
}

impl From<OutOfSteps> for CompileError {
    fn from(_: OutOfSteps) -> Self {
        Self::TooSlow
    }
}

/// `references` are the documents that `root` may refer to, with their names.
///
/// # Errors
/// [`CompileError`].
pub fn compile(
    root: &Json,
    references: &[(&str, Json)],
    options: Options,
    steps: &mut Steps,
) -> Result<Graph, CompileError> {
    let mut addresses = Addresses::default();
    let top = addresses.add_document("", root, options.default_draft, steps)?;
    for (name, document) in references {
        addresses.add_document(name, document, options.default_draft, steps)?;
    }
    let mut nothing = SchemaNode::default();
    nothing.asserts.types = Types::NONE;
    let mut compiler = Compiler {
        addresses: &addresses,
        options,
        steps,
        graph: Graph {
            nodes: vec![SchemaNode::default(), nothing],
            root: ANYTHING,
            depends_on_default_draft: false,
            has_unevaluated: false,
        },
        ids: HashMap::new(),
        scopes: Scopes::new(),
        patterns: HashMap::new(),
        waiting: Vec::new(),
    };
    compiler.graph.root = compiler.id_of(top, OUTERMOST)?;
    while let Some(schema) = compiler.waiting.pop() {
        compiler.graph.nodes[schema.id] = compiler.compile_node(&schema)?;
    }
    if options.strictness == Strictness::New && has_endless_cycle(&compiler.graph.nodes) {
        return Err(CompileError::invalid(
            "a `$ref` leads back to itself without passing through a property or an item; remove that `$ref`",
        ));
    }
    Ok(compiler.graph)
}

/// Whether some schemas apply each other to the same value, on which a validator would never end.
fn has_endless_cycle(nodes: &[SchemaNode]) -> bool {
    let applied = |id: NodeId| (nodes[id].all_of.iter().copied().chain(nodes[id].branches())).chain(nodes[id].not);
    let mut user_counts = vec![0_usize; nodes.len()];
    (0..nodes.len()).flat_map(applied).for_each(|id| user_counts[id] += 1);
    let mut unused: Vec<NodeId> = (0..nodes.len()).filter(|id| user_counts[*id] == 0).collect();
    while let Some(user) = unused.pop() {
        for id in applied(user) {
            user_counts[id] -= 1;
            if user_counts[id] == 0 {
                unused.push(id);
            }
        }
    }
    user_counts.iter().any(|count| *count > 0)
}

/// The names and indexes that lead from `outer` to `target`, the last one first.
fn path_back(outer: &Json, target: &Json) -> Option<Vec<String>> {
    let through = |step: &dyn ToString, inner| {
        let mut path = path_back(inner, target)?;
        path.push(step.to_string());
        Some(path)
    };
    match outer {
        _ if std::ptr::eq(outer, target) => Some(Vec::new()),
        Json::Object(members) => members.iter().find_map(|(name, inner)| through(name, inner)),
        Json::Array(items) => (items.iter().enumerate()).find_map(|(index, inner)| through(&index, inner)),
        _ => None,
    }
}

/// A schema that has an id, and no node yet.
struct Uncompiled<'a> {
    id: NodeId,
    located: Located<'a>,
    scope: ScopeId,
    keywords: &'a Members,
    draft: Draft,
    is_draft_named: bool,
    /// Whether an invalid keyword is refused.
    is_strict: bool,
}

struct Compiler<'a, 'b> {
    addresses: &'b Addresses<'a>,
    options: Options,
    steps: &'b mut Steps,
    graph: Graph,
    ids: HashMap<(*const Json, ScopeId), NodeId>,
    scopes: Scopes<'a>,
    patterns: HashMap<&'a str, Arc<Pattern>>,
    /// A list, because a chain of `$ref`s can be longer than the stack allows.
    waiting: Vec<Uncompiled<'a>>,
}

impl<'a> Compiler<'a, '_> {
    fn id_of(&mut self, located: Located<'a>, outer_scope: ScopeId) -> Result<NodeId, CompileError> {
        self.steps.spend(1)?;
        let keywords = match located.json {
            Json::Bool(true) => return Ok(ANYTHING),
            Json::Bool(false) => return Ok(NOTHING),
            Json::Object(keywords) if keywords.is_empty() => return Ok(ANYTHING),
            Json::Object(keywords) => keywords,
            other => {
                let reason = format!("{other} is not a schema; write an object, `true` or `false`");
                return Err(CompileError::invalid(reason));
            }
        };
        let scope = (self.scopes).enter(outer_scope, located.resource, self.addresses, self.steps)?;
        let key = (std::ptr::from_ref(located.json), scope);
        if let Some(id) = self.ids.get(&key) {
            return Ok(*id);
        }
        let id = self.add(SchemaNode::default())?;
        self.ids.insert(key, id);
        let resource = &self.addresses.resources[located.resource];
        self.waiting.push(Uncompiled {
            id,
            located,
            scope,
            keywords,
            draft: resource.draft,
            is_draft_named: resource.is_draft_named,
            is_strict: self.options.strictness == Strictness::New && resource.document == 0,
        });
        Ok(id)
    }

    /// The id of a schema that is written within `outer`.
    fn inner(&mut self, outer: &Uncompiled<'a>, json: &'a Json) -> Result<NodeId, CompileError> {
        self.id_of(self.addresses.inner(outer.located, json), outer.scope)
    }

    fn add(&mut self, node: SchemaNode) -> Result<NodeId, CompileError> {
        if self.graph.nodes.len() >= SUBSCHEMAS_MAX {
            return Err(CompileError::TooManySubschemas);
        }
        self.graph.nodes.push(node);
        Ok(self.graph.nodes.len() - 1)
    }

    fn add_choice(&mut self, choice: Choice) -> Result<NodeId, CompileError> {
        self.add(SchemaNode {
            choice: Some(choice),
            ..SchemaNode::default()
        })
    }

    fn add_assertions(&mut self, asserts: Assertions, asserted_bytes: usize) -> Result<NodeId, CompileError> {
        self.steps.spend(asserted_bytes / BYTES_PER_STEP)?;
        self.add(SchemaNode {
            asserts,
            asserted_bytes,
            ..SchemaNode::default()
        })
    }

    /// Keywords are read in the order of their names, so that their order in the text does not count.
    fn compile_node(&mut self, schema: &Uncompiled<'a>) -> Result<SchemaNode, CompileError> {
        self.steps.spend(schema.keywords.len())?;
        let mut node = SchemaNode::default();
        for (keyword, value) in BTreeMap::from_iter(schema.keywords) {
            if !self.is_read(schema, keyword) {
                continue;
            }
            match self.read_keyword(&mut node, schema, keyword, value) {
                Err(CompileError::Invalid { reason, .. }) if schema.is_strict => {
                    let mut path = path_back(self.addresses.top_of(0).json, value).unwrap_or_default();
                    path.reverse();
                    let reason = format!("in `{keyword}`, {reason}");
                    return Err(CompileError::Invalid { path, reason });
                }
                Err(CompileError::Invalid { .. }) => {}
                other => other?,
            }
        }
        self.graph.has_unevaluated |= node.unevaluated_items.or(node.unevaluated_properties).is_some();
        Ok(node)
    }

    fn is_read(&mut self, schema: &Uncompiled<'a>, keyword: &str) -> bool {
        let Some(first_draft) = Draft::first_with(keyword) else {
            // Definitions that nothing uses are only checked.
            return schema.is_strict && matches!(keyword, "definitions" | "$defs");
        };
        let is_sibling = keyword != "$ref" && schema.keywords.contains_key("$ref");
        let is_ignored = first_draft > schema.draft || is_sibling && schema.draft.ignores_siblings_of_references();
        self.graph.depends_on_default_draft |= is_ignored && !schema.is_draft_named;
        !is_ignored
    }

    fn read_keyword(
        &mut self,
        node: &mut SchemaNode,
        schema: &Uncompiled<'a>,
        keyword: &str,
        value: &'a Json,
    ) -> Result<(), CompileError> {
        let has_tuple = matches!(schema.keywords.get("items"), Some(Json::Array(_)));
        match keyword {
            "$ref" | "$dynamicRef" | "$recursiveRef" => {
                node.all_of.push(self.follow(schema, keyword, string(value)?)?)
            }
            "definitions" | "$defs" => _ = self.named_schemas(schema, value)?,

            "pattern" => {
                let text = string(value)?;
                node.asserts.pattern = Some(self.pattern(schema, text)?);
                node.asserted_bytes += text.len();
            }

            "prefixItems" => node.first_items = self.listed_schemas(schema, value)?,
            "items" if has_tuple => node.first_items = self.listed_schemas(schema, value)?,
            "items" => node.other_items = Some(self.inner(schema, value)?),
            "additionalItems" if has_tuple => node.other_items = Some(self.inner(schema, value)?),
            "unevaluatedItems" => node.unevaluated_items = Some(self.inner(schema, value)?),
            "contains" => node.all_of.push(self.contains(schema, value)?),
            "minContains" | "maxContains" => _ = count(value)?,
            "additionalItems" => {}

            "properties" => node.properties = self.named_schemas(schema, value)?,
            "patternProperties" => {
                for (text, inner) in BTreeMap::from_iter(object(value)?) {
                    (node.pattern_properties).push((self.pattern(schema, text)?, self.inner(schema, inner)?));
                }
            }
            "additionalProperties" => node.other_properties = Some(self.inner(schema, value)?),
            "unevaluatedProperties" => node.unevaluated_properties = Some(self.inner(schema, value)?),
            "propertyNames" => node.property_names = Some(self.inner(schema, value)?),
            "dependencies" => node.all_of.extend(self.dependencies(schema, "dependencies", value)?),
            "dependentRequired" => node
                .all_of
                .extend(self.dependencies(schema, "dependentRequired", value)?),
            "dependentSchemas" => node
                .all_of
                .extend(self.dependencies(schema, "dependentSchemas", value)?),

            "allOf" => node.all_of.extend(self.listed_schemas(schema, value)?),
            "anyOf" | "oneOf" => {
                let choice = if keyword == "anyOf" {
                    Choice::AnyOf
                } else {
                    Choice::OneOf
                };
                let branches = self.listed_schemas(schema, value)?;
                node.all_of.push(self.add_choice(choice(branches))?);
            }
            "if" => node.all_of.push(self.condition(schema, value)?),
            "not" => node.not = Some(self.inner(schema, value)?),
            _ => {
                let bytes = value.to_string().len();
                self.steps.spend(bytes / BYTES_PER_STEP)?;
                node.asserted_bytes += bytes;
                // This is the same for either default draft, so that graphs of both can be compared.
                let checks_formats = schema.draft <= Draft::V7 || !schema.is_draft_named;
                node.asserts.read(keyword, value, schema.keywords, checks_formats)?;
            }
        }
        Ok(())
    }

    fn follow(&mut self, schema: &Uncompiled<'a>, keyword: &str, reference: &str) -> Result<NodeId, CompileError> {
        self.steps.spend(reference.len() / BYTES_PER_STEP)?;
        let Some(target) = self.addresses.find(reference, schema.located.resource, self.steps)? else {
            return self.unknown_reference(schema, reference);
        };
        let anchor = match keyword {
            "$dynamicRef" => reference.split_once('#').map(|(_, fragment)| fragment),
            "$recursiveRef" => Some(RECURSIVE_ANCHOR),
            _ => None,
        };
        // The reference is dynamic only if its plain target has that anchor.
        let of_target = &self.addresses.resources[target.resource].dynamic_anchors;
        let anchor = anchor.filter(|anchor| of_target.contains_key(anchor));
        let outermost = anchor.and_then(|anchor| self.scopes.find(schema.scope, anchor));
        self.id_of(outermost.unwrap_or(target), schema.scope)
    }

    /// A meta-schema, which validators have built in, or an address that only another registry has found.
    fn unknown_reference(&mut self, schema: &Uncompiled<'a>, reference: &str) -> Result<NodeId, CompileError> {
        let host = reference.split_once("://").map(|(_, rest)| rest);
        if schema.is_strict && !host.is_some_and(|host| host.starts_with("json-schema.org/")) {
            return Err(CompileError::invalid(if reference.starts_with('#') {
                format!("`{reference}` names no part of the schema")
            } else {
                format!(
                    "`{reference}` is not in the schema or its references, and the registry fetches no address; \
                     register that schema, and add a reference with its address as the name"
                )
            }));
        }
        let label = Label {
            keyword: "$ref",
            name: reference.to_owned(),
            types: Types::ALL,
            is_asserted: true,
        };
        let asserts = Assertions {
            labels: vec![label],
            ..Assertions::default()
        };
        self.add_assertions(asserts, reference.len())
    }

    fn listed_schemas(&mut self, outer: &Uncompiled<'a>, value: &'a Json) -> Result<Vec<NodeId>, CompileError> {
        list(value)?.iter().map(|item| self.inner(outer, item)).collect()
    }

    fn named_schemas(
        &mut self,
        outer: &Uncompiled<'a>,
        value: &'a Json,
    ) -> Result<BTreeMap<String, NodeId>, CompileError> {
        let mut schemas = BTreeMap::new();
        for (name, inner) in object(value)? {
            self.steps.spend(name.len() / BYTES_PER_STEP)?;
            schemas.insert(name.clone(), self.inner(outer, inner)?);
        }
        Ok(schemas)
    }

    fn pattern(&mut self, schema: &Uncompiled<'a>, text: &'a str) -> Result<Arc<Pattern>, CompileError> {
        self.steps.spend(text.len() / BYTES_PER_STEP)?;
        if let Some(known) = self.patterns.get(text) {
            return Ok(Arc::clone(known));
        }
        let pattern = Arc::new(Pattern::new(text, self.options.pattern_limits));
        if schema.is_strict
            && let Some(fault) = pattern.fault(self.steps)?
        {
            return Err(CompileError::invalid(format!(
                "`{text}` is not a regular expression ({fault}); write it as in JavaScript"
            )));
        }
        self.patterns.insert(text, Arc::clone(&pattern));
        Ok(pattern)
    }

    fn contains(&mut self, schema: &Uncompiled<'a>, value: &'a Json) -> Result<NodeId, CompileError> {
        let bound = |keyword: &str| count(schema.keywords.get(keyword).filter(|_| schema.draft >= Draft::V2019)?).ok();
        let contains = Contains {
            schema: self.inner(schema, value)?,
            count: Count {
                min: bound("minContains").unwrap_or(1),
                max: bound("maxContains").unwrap_or(u64::MAX),
            },
            evaluates: schema.draft >= Draft::V2020,
        };
        self.add(SchemaNode {
            contains: Some(contains),
            ..SchemaNode::default()
        })
    }

    fn condition(&mut self, schema: &Uncompiled<'a>, test: &'a Json) -> Result<NodeId, CompileError> {
        let mut branch =
            |keyword: &str| (schema.keywords.get(keyword)).map_or(Ok(ANYTHING), |json| self.inner(schema, json));
        let condition = Choice::Condition {
            keyword: "then",
            then: branch("then")?,
            otherwise: branch("else")?,
            test: self.inner(schema, test)?,
        };
        self.add_choice(condition)
    }

    /// Each is a condition: if the value is an object with that property, then more must hold.
    fn dependencies(
        &mut self,
        schema: &Uncompiled<'a>,
        keyword: &'static str,
        value: &'a Json,
    ) -> Result<Vec<NodeId>, CompileError> {
        let mut conditions = Vec::new();
        for (name, dependent) in BTreeMap::from_iter(object(value)?) {
            let then = match dependent {
                Json::Array(_) => self.object_with(strings(dependent)?)?,
                _ => self.inner(schema, dependent)?,
            };
            let condition = Choice::Condition {
                keyword,
                test: self.object_with(BTreeSet::from([name.clone()]))?,
                then,
                otherwise: ANYTHING,
            };
            conditions.push(self.add_choice(condition)?);
        }
        Ok(conditions)
    }

    fn object_with(&mut self, required: BTreeSet<String>) -> Result<NodeId, CompileError> {
        let bytes = required.iter().map(|name| name.len() + "\"\",".len()).sum();
        let asserts = Assertions {
            types: Types::OBJECT,
            required,
            ..Assertions::default()
        };
        self.add_assertions(asserts, bytes)
    }
}
