//! What is known of a writer's values at one place: they satisfy several schemas at once.

use std::collections::BTreeSet;

use super::node::{ANYTHING, Graph, NodeId, SchemaNode, Types};
use crate::formats::{error::FormatError, work::Budget};

#[derive(Clone)]
pub(super) struct Case<'a> {
    graph: &'a Graph,
    /// The schemas that hold, with all of their `allOf`s.
    ids: BTreeSet<NodeId>,
    /// The schemas whose `anyOf` may still tell more.
    pub(super) undecided: Vec<NodeId>,
    pub(super) types: Types,
}

impl<'a> Case<'a> {
    pub(super) fn of(graph: &'a Graph, ids: &[NodeId], budget: &mut Budget) -> Result<Self, FormatError> {
        let unknown = Self {
            graph,
            ids: BTreeSet::new(),
            undecided: Vec::new(),
            types: Types::ALL,
        };
        unknown.and(ids, budget)
    }

    /// The values that also satisfy `ids`. Only the choices of those schemas are undecided, because
    /// combining all choices would take exponential time.
    pub(super) fn and(&self, ids: &[NodeId], budget: &mut Budget) -> Result<Self, FormatError> {
        budget.spend(self.size())?;
        let mut narrowed = self.clone();
        narrowed.undecided.clear();
        let mut waiting = ids.to_vec();
        while let Some(id) = waiting.pop() {
            budget.spend(1)?;
            if id == ANYTHING || !narrowed.ids.insert(id) {
                continue;
            }
            let node = &self.graph.nodes[id];
            budget.spend(node.values.as_ref().map_or(0, |values| values.len() / 16))?;
            narrowed.types = narrowed.types.within(types_of_values(node));
            waiting.extend(&node.all_of);
            if !node.any_of.is_empty() {
                narrowed.undecided.push(id);
            }
        }
        Ok(narrowed)
    }

    pub(super) fn only(&self, types: Types) -> Self {
        Self {
            types: self.types.within(types),
            ..self.clone()
        }
    }

    /// The steps of looking at each schema.
    pub(super) fn size(&self) -> usize {
        1 + self.ids.len() + self.undecided.len()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &'a SchemaNode> {
        self.ids.iter().map(|id| &self.graph.nodes[*id])
    }

    pub(super) fn branches(&self, id: NodeId) -> &'a [NodeId] {
        &self.graph.nodes[id].any_of
    }
}

/// If `enum` contradicts `type`, the schema is still compared by both, and is not taken as `false`.
fn types_of_values(node: &SchemaNode) -> Types {
    let listed = node.values.iter().flat_map(|values| values.values());
    let listed = listed.fold(Types::NONE, |types, value_type| types.with(*value_type));
    if listed.overlaps(node.types()) {
        listed.within(node.types())
    } else {
        node.types()
    }
}
