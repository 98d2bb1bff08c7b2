//! Recognises schemas that have not changed, with all that they refer to. Twins accept and evaluate
//! the same values, whatever keywords they have.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use indexmap::IndexSet;
use millrace_values::json_schema::node::{Choice, Contains, Count, Graph, NodeId, SchemaNode};

use super::case::{Graphs, Side, Subschema};
use crate::formats::{error::FormatError, work::Budget};

/// Levels of subschemas that a fingerprint covers.
const FINGERPRINT_LEVELS: usize = 6;
/// Fingerprints, or bytes of keywords, that one step compares.
const COMPARISONS_PER_STEP: usize = 16;

/// What a subschema is to the schema that has it.
#[derive(PartialEq, Hash)]
enum Role<'a> {
    Keyword(&'static str),
    Property(&'a str),
    Pattern(&'a str),
    Contains { count: Count, evaluates: bool },
}

fn subschemas(node: &SchemaNode) -> Vec<(Role<'_>, NodeId)> {
    let choice = match node.choice {
        Some(Choice::AnyOf(_)) => "anyOf",
        Some(Choice::OneOf(_)) => "oneOf",
        _ => "if",
    };
    let by_keyword = [
        ("prefixItems", node.first_items.as_slice()),
        ("items", node.other_items.as_slice()),
        ("unevaluatedItems", node.unevaluated_items.as_slice()),
        ("additionalProperties", node.other_properties.as_slice()),
        ("unevaluatedProperties", node.unevaluated_properties.as_slice()),
        ("propertyNames", node.property_names.as_slice()),
        ("allOf", &node.all_of),
        ("not", node.not.as_slice()),
        (choice, &node.branches()),
    ];
    let mut all = Vec::new();
    for (keyword, ids) in by_keyword {
        all.extend(ids.iter().map(|id| (Role::Keyword(keyword), *id)));
    }
    all.extend(node.properties.iter().map(|(name, id)| (Role::Property(name), *id)));
    all.extend((node.pattern_properties.iter()).map(|(pattern, id)| (Role::Pattern(pattern.text()), *id)));
    if let Some(Contains {
        schema,
        count,
        evaluates,
    }) = node.contains
    {
        all.push((Role::Contains { count, evaluates }, schema));
    }
    all
}

/// For each node a number that its twins share.
fn fingerprints(graph: &Graph, budget: &mut Budget) -> Result<Vec<u64>, FormatError> {
    budget.spend(graph.nodes.len())?;
    let mut prints = Vec::new();
    let mut children = Vec::new();
    for node in &graph.nodes {
        let (roles, ids): (Vec<_>, Vec<_>) = subschemas(node).into_iter().unzip();
        let mut hasher = DefaultHasher::new();
        (&node.asserts, roles).hash(&mut hasher);
        prints.push(hasher.finish());
        children.push(ids);
    }
    // An odd number with mixed bits: 2^64 divided by the golden ratio.
    let mix = |print: u64, more: u64| (print.rotate_left(23) ^ more).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for _ in 0..FINGERPRINT_LEVELS {
        let deeper = |(own, ids): (&u64, &Vec<NodeId>)| ids.iter().map(|id| prints[*id]).fold(*own, mix);
        prints = prints.iter().zip(&children).map(deeper).collect();
    }
    Ok(prints)
}

type Pair = [Subschema; 2];

pub(super) struct Twins<'a> {
    graphs: Graphs<'a>,
    reader_prints: Vec<u64>,
    writer_prints: Vec<u64>,
    /// Whether two schemas with one fingerprint are twins.
    known: HashMap<Pair, bool>,
}

impl<'a> Twins<'a> {
    pub(super) fn new(graphs: Graphs<'a>, budget: &mut Budget) -> Result<Self, FormatError> {
        Ok(Self {
            graphs,
            reader_prints: fingerprints(graphs.reader, budget)?,
            writer_prints: fingerprints(graphs.writer, budget)?,
            known: HashMap::new(),
        })
    }

    fn fingerprint(&self, schema: Subschema) -> u64 {
        match schema.side {
            Side::Reader => self.reader_prints[schema.id],
            Side::Writer => self.writer_prints[schema.id],
        }
    }

    /// Whether one of `candidates` is a twin of `schema`.
    pub(super) fn is_among(
        &mut self,
        schema: Subschema,
        candidates: impl IntoIterator<Item = Subschema>,
        budget: &mut Budget,
    ) -> Result<bool, FormatError> {
        let print = self.fingerprint(schema);
        for (index, candidate) in candidates.into_iter().enumerate() {
            budget.spend(usize::from(index.is_multiple_of(COMPARISONS_PER_STEP)))?;
            if self.fingerprint(candidate) == print && self.are_twins([schema, candidate], budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Decides all pairs that this one leads to, so that none is looked at twice. A pair differs if it
    /// leads to one whose own keywords do.
    fn are_twins(&mut self, first: Pair, budget: &mut Budget) -> Result<bool, FormatError> {
        budget.spend(1)?;
        if let Some(known) = self.known.get(&first) {
            return Ok(*known);
        }
        let mut pairs = IndexSet::from([first]);
        // For each pair, the indexes of those that lead to it.
        let mut parents = vec![Vec::new()];
        let mut different = Vec::new();
        let mut index = 0;
        while let Some(pair) = pairs.get_index(index).copied() {
            let children = match self.known.get(&pair) {
                Some(are_twins) => are_twins.then(Vec::new),
                None => self.children_if_alike(pair, budget)?,
            };
            different.extend(children.is_none().then_some(index));
            for child in children.into_iter().flatten() {
                let (child_index, _) = pairs.insert_full(child);
                parents.resize(pairs.len(), Vec::new());
                parents[child_index].push(index);
            }
            index += 1;
        }
        self.known.extend(pairs.iter().map(|pair| (*pair, true)));
        while let Some(index) = different.pop() {
            self.known.insert(pairs[index], false);
            different.append(&mut parents[index]);
        }
        Ok(self.known[&first])
    }

    /// The pairs of subschemas, or `None` if the two schemas differ by themselves.
    fn children_if_alike(&self, [one, other]: Pair, budget: &mut Budget) -> Result<Option<Vec<Pair>>, FormatError> {
        if self.fingerprint(one) != self.fingerprint(other) {
            return Ok(None);
        }
        let node = self.graphs.node(one);
        let other_node = self.graphs.node(other);
        let (roles, ids): (Vec<_>, Vec<_>) = subschemas(node).into_iter().unzip();
        let (other_roles, other_ids): (Vec<_>, Vec<_>) = subschemas(other_node).into_iter().unzip();
        budget.spend(2 + 2 * ids.len() + node.asserted_bytes / COMPARISONS_PER_STEP)?;
        // A choice without branches allows nothing.
        let is_alike = node.asserts == other_node.asserts
            && roles == other_roles
            && node.choice.is_some() == other_node.choice.is_some();
        let pairs = (ids.into_iter().zip(other_ids)).map(|(id, other_id)| [one.beside(id), other.beside(other_id)]);
        Ok(is_alike.then(|| pairs.collect()))
    }
}
