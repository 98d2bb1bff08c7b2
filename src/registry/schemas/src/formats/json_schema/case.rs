//! What is known of some values at one place: the schemas that they satisfy, and those that they do not.

use std::collections::BTreeSet;

use millrace_values::json_schema::node::{
    ANYTHING, Assertions, Choice, Count, Graph, NOTHING, NodeId, SchemaNode, Types,
};

use crate::formats::{error::FormatError, work::Budget};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Side {
    Writer,
    Reader,
}

/// A schema of either graph.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Subschema {
    pub(super) side: Side,
    pub(super) id: NodeId,
}

impl Subschema {
    /// The schema `false`.
    pub(super) const NOTHING: Self = Self {
        side: Side::Reader,
        id: NOTHING,
    };

    /// Another schema of the same graph.
    pub(super) fn beside(self, id: NodeId) -> Self {
        Self { id, ..self }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Graphs<'a> {
    pub(super) reader: &'a Graph,
    pub(super) writer: &'a Graph,
}

impl<'a> Graphs<'a> {
    pub(super) fn of(self, side: Side) -> &'a Graph {
        match side {
            Side::Reader => self.reader,
            Side::Writer => self.writer,
        }
    }

    pub(super) fn node(self, schema: Subschema) -> &'a SchemaNode {
        &self.of(schema.side).nodes[schema.id]
    }
}

/// Schemas that no value of a case satisfies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Exclusion {
    Schema(Subschema),
    /// All branches of a `oneOf` but the one with the index `chosen`.
    OtherBranches {
        choice: Subschema,
        chosen: usize,
    },
}

impl Exclusion {
    pub(super) fn schemas(self, graphs: Graphs<'_>) -> Box<dyn Iterator<Item = Subschema> + '_> {
        match self {
            Self::Schema(schema) => Box::new(std::iter::once(schema)),
            Self::OtherBranches { choice, chosen } => {
                let branches = graphs.node(choice).alternatives().iter().enumerate();
                Box::new(branches.filter_map(move |(index, id)| (index != chosen).then_some(choice.beside(*id))))
            }
        }
    }
}

#[derive(Clone)]
pub(super) struct Case<'a> {
    graphs: Graphs<'a>,
    /// The schemas that hold, with all of their `allOf`s.
    pub(super) schemas: BTreeSet<Subschema>,
    pub(super) exclusions: Vec<Exclusion>,
    /// The schemas whose choice may still tell more.
    pub(super) undecided: Vec<Subschema>,
    pub(super) types: Types,
    /// The index of the branch that was chosen last. The other version's is likely to have the same.
    pub(super) last_branch: usize,
}

impl<'a> Case<'a> {
    pub(super) fn of(graphs: Graphs<'a>, schemas: &[Subschema], budget: &mut Budget) -> Result<Self, FormatError> {
        let unknown = Self {
            graphs,
            schemas: BTreeSet::new(),
            exclusions: Vec::new(),
            undecided: Vec::new(),
            types: Types::ALL,
            last_branch: 0,
        };
        unknown.and(schemas, budget)
    }

    /// The values that also satisfy `schemas`. Only the choices of those are undecided, because
    /// combining all choices would take exponential time.
    pub(super) fn and(&self, schemas: &[Subschema], budget: &mut Budget) -> Result<Self, FormatError> {
        let mut narrowed = self.only(Types::ALL, budget)?;
        let mut waiting = schemas.to_vec();
        while let Some(schema) = waiting.pop() {
            budget.spend(1)?;
            if schema.id == ANYTHING || !narrowed.schemas.insert(schema) {
                continue;
            }
            let node = self.graphs.node(schema);
            narrowed.types = narrowed.types.within(node.asserts.types);
            (narrowed.exclusions).extend(node.not.map(|id| Exclusion::Schema(schema.beside(id))));
            waiting.extend(node.all_of.iter().map(|id| schema.beside(*id)));
            if node.choice.is_some() {
                narrowed.undecided.push(schema);
            }
        }
        Ok(narrowed)
    }

    /// The values that have one of `types`. No choice is undecided.
    pub(super) fn only(&self, types: Types, budget: &mut Budget) -> Result<Self, FormatError> {
        budget.spend(self.size())?;
        Ok(Self {
            graphs: self.graphs,
            schemas: self.schemas.clone(),
            exclusions: self.exclusions.clone(),
            undecided: Vec::new(),
            types: self.types.within(types),
            last_branch: self.last_branch,
        })
    }

    /// The cases into which the choice of a schema that holds splits this one.
    pub(super) fn branch_count(&self, choice: Subschema) -> usize {
        match &self.graphs.node(choice).choice {
            Some(Choice::AnyOf(branches) | Choice::OneOf(branches)) => branches.len(),
            Some(Choice::Condition { .. }) => 2,
            None => unreachable!("only a choice is undecided"),
        }
    }

    /// One of those cases. Of a condition, the first is that its test holds.
    pub(super) fn branch(&self, choice: Subschema, index: usize, budget: &mut Budget) -> Result<Self, FormatError> {
        let (holding, exclusion) = match &self.graphs.node(choice).choice {
            Some(Choice::AnyOf(branches)) => (vec![branches[index]], None),
            Some(Choice::OneOf(branches)) => (
                vec![branches[index]],
                Some(Exclusion::OtherBranches { choice, chosen: index }),
            ),
            Some(Choice::Condition { test, then, .. }) if index == 0 => (vec![*test, *then], None),
            Some(Choice::Condition { test, otherwise, .. }) => {
                (vec![*otherwise], Some(Exclusion::Schema(choice.beside(*test))))
            }
            None => unreachable!("only a choice is undecided"),
        };
        let holding = Vec::from_iter(holding.into_iter().map(|id| choice.beside(id)));
        let mut narrowed = self.and(&holding, budget)?;
        narrowed.exclusions.splice(..0, exclusion);
        narrowed.last_branch = index;
        Ok(narrowed)
    }

    /// The steps of looking at each schema.
    pub(super) fn size(&self) -> usize {
        1 + self.schemas.len() + self.exclusions.len()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = (Subschema, &'a SchemaNode)> {
        self.schemas.iter().map(|schema| (*schema, self.graphs.node(*schema)))
    }

    pub(super) fn assertions(&self) -> impl Iterator<Item = &'a Assertions> {
        self.nodes().map(|(_, node)| &node.asserts)
    }

    /// The bounds that all schemas together put on a length or a count.
    pub(super) fn count(&self, count_of: fn(&Assertions) -> Count) -> Count {
        self.assertions()
            .map(count_of)
            .fold(Count::default(), |all, one| Count {
                min: all.min.max(one.min),
                max: all.max.min(one.max),
            })
    }
}
