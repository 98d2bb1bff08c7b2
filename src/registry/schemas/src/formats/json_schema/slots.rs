//! Which schemas apply to a property or an item, also through `unevaluatedProperties` and
//! `unevaluatedItems`.

use std::fmt::{self, Display};

use indexmap::IndexSet;
use millrace_values::json_schema::{
    Failure, Pattern,
    node::{ANYTHING, Choice, NodeId, SchemaNode, Types},
};

use super::{
    case::{Case, Exclusion, Subschema},
    compare::{Comparison, Proof, Unproved, holds, mismatch_of},
};
use crate::formats::error::FormatError;

/// Properties or items that all schemas at one place treat alike.
#[derive(Clone, Copy)]
pub(super) enum Slot<'a> {
    Name(&'a str),
    /// The names that no schema lists, and that match a pattern.
    Matching(&'a Pattern),
    /// The names that no schema lists, and that match none of these patterns.
    Unmatched(&'a [&'a Pattern]),
    Item(usize),
    /// The items from this index on, for which no schema has an entry of its own.
    ItemsFrom(usize),
}

impl Slot<'_> {
    fn index(self) -> Option<usize> {
        match self {
            Self::Item(index) | Self::ItemsFrom(index) => Some(index),
            _ => None,
        }
    }

    fn unevaluated(self, node: &SchemaNode) -> Option<NodeId> {
        match self.index() {
            Some(_) => node.unevaluated_items,
            None => node.unevaluated_properties,
        }
    }
}

/// As a step of a path.
impl Display for Slot<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => write!(f, ".{name}"),
            Self::Matching(pattern) => write!(f, ".<{}>", pattern.text()),
            Self::Unmatched(_) => f.write_str(".<additionalProperties>"),
            Self::Item(index) => write!(f, "[{index}]"),
            Self::ItemsFrom(_) => f.write_str("[*]"),
        }
    }
}

/// What one schema's own keywords apply to a slot, apart from the unevaluated ones.
#[derive(Default)]
struct Applied {
    surely: Vec<Subschema>,
    /// To only some of the slot's members.
    maybe: Vec<Subschema>,
    /// Whether each member gets at least one of those schemas.
    is_evaluated: bool,
}

impl<'a> Comparison<'a> {
    fn applied(&mut self, schema: Subschema, slot: Slot<'_>) -> Result<Applied, FormatError> {
        self.budget.spend(1)?;
        let node = self.graphs.node(schema);
        let mut applied = Applied::default();
        if let Some(index) = slot.index() {
            applied.surely.extend(node.item(index).map(|id| schema.beside(id)));
            applied.is_evaluated = !applied.surely.is_empty();
            return Ok(applied);
        }
        if let Slot::Name(name) = slot {
            self.budget.spend(name.len() / 64)?;
            applied
                .surely
                .extend(node.properties.get(name).map(|id| schema.beside(*id)));
        }
        for (pattern, id) in &node.pattern_properties {
            match self.is_matched(slot, pattern)? {
                Some(true) => applied.surely.push(schema.beside(*id)),
                Some(false) => {}
                None => applied.maybe.push(schema.beside(*id)),
            }
        }
        applied.is_evaluated = !applied.surely.is_empty() || node.other_properties.is_some();
        match node.other_properties {
            Some(id) if applied.surely.is_empty() && applied.maybe.is_empty() => applied.surely.push(schema.beside(id)),
            Some(id) if applied.surely.is_empty() => applied.maybe.push(schema.beside(id)),
            _ => {}
        }
        Ok(applied)
    }

    /// Whether all names of the slot match, or none. `None` if neither is known.
    fn is_matched(&mut self, slot: Slot<'_>, pattern: &Pattern) -> Result<Option<bool>, FormatError> {
        let steps = 1 + pattern.text().len() / 16;
        Ok(match slot {
            Slot::Name(name) => pattern.matches(name, self.budget.steps())?,
            Slot::Matching(matched) => {
                self.budget.spend(steps + matched.text().len() / 16)?;
                (matched == pattern)
                    .then_some(true)
                    .or(matched.excludes(pattern).then_some(false))
            }
            Slot::Unmatched(unmatched) => {
                self.budget.spend(steps * (1 + unmatched.len()))?;
                unmatched.contains(&pattern).then_some(false)
            }
            Slot::Item(_) | Slot::ItemsFrom(_) => unreachable!("an item has no name"),
        })
    }

    /// That the schemas which the reader's own keywords apply to a slot accept what the case has there.
    pub(super) fn covers_applied(&mut self, reader: Subschema, slot: Slot<'_>, case: &Case<'a>) -> Proof {
        let applied = self.applied(reader, slot)?;
        // The slot is that of one of the reader's own patterns, and each of the others has its turn.
        let maybe = if matches!(slot, Slot::Matching(_)) {
            Vec::new()
        } else {
            applied.maybe
        };
        (applied.surely.into_iter().chain(maybe)).try_for_each(|read| self.covers_slot(read, slot, case, &[]))
    }

    /// That the reader's `unevaluatedProperties` or `unevaluatedItems` accepts what is left to it in a
    /// slot. `evaluators` are from [`Self::sure_evaluators`].
    pub(super) fn covers_unevaluated(&mut self, evaluators: &[Subschema], slot: Slot<'_>, case: &Case<'a>) -> Proof {
        let reader = evaluators[0];
        for evaluator in evaluators {
            let takes_the_rest = *evaluator != reader && slot.unevaluated(self.graphs.node(*evaluator)).is_some();
            if takes_the_rest || self.applied(*evaluator, slot)?.is_evaluated {
                return Ok(());
            }
        }
        let unevaluated = slot.unevaluated(self.graphs.node(reader));
        unevaluated.map_or(Ok(()), |id| self.covers_slot(reader.beside(id), slot, case, evaluators))
    }

    /// That `read` accepts what the case has in a slot, apart from what a twin of one of `evaluators` evaluates.
    pub(super) fn covers_slot(
        &mut self,
        read: Subschema,
        slot: Slot<'_>,
        case: &Case<'a>,
        evaluators: &[Subschema],
    ) -> Proof {
        if read.id == ANYTHING {
            return Ok(());
        }
        let mut known = Vec::new();
        // Of each list, at least one schema holds.
        let mut choices = Vec::new();
        for (schema, node) in case.nodes() {
            let applied = self.applied(schema, slot)?;
            match slot.unevaluated(node) {
                Some(_) if !applied.is_evaluated => {
                    choices.push(self.evaluating_schemas(schema, slot, case, evaluators)?)
                }
                _ if applied.is_evaluated && applied.surely.is_empty() => choices.push(applied.maybe),
                _ => {}
            }
            known.extend(applied.surely);
        }
        let Some(mut mismatch) = mismatch_of(self.accepts(read, known.clone(), Types::ALL))? else {
            return Ok(());
        };
        for choice in choices {
            let with = |one: Subschema| [known.as_slice(), &[one]].concat();
            let for_each = (choice.into_iter()).try_for_each(|one| self.accepts(read, with(one), Types::ALL));
            match mismatch_of(for_each)? {
                Some(other) => mismatch = other,
                None => return Ok(()),
            }
        }
        if self.is_absent(slot, case)? {
            return Ok(());
        }
        Err(Unproved::Mismatch(mismatch).below(slot))
    }

    /// Whether `maxItems` or `propertyNames` leaves no room for the slot.
    fn is_absent(&mut self, slot: Slot<'_>, case: &Case<'a>) -> Result<bool, FormatError> {
        let Slot::Name(name) = slot else {
            let count_max = case.count(|asserts| asserts.item_count).max;
            return Ok(slot.index().is_some_and(|index| index as u64 >= count_max));
        };
        for (schema, node) in case.nodes() {
            if let Some(id) = node.property_names
                && matches!(self.judge(schema.beside(id), &name.into())?, Err(Failure::Invalid(_)))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// For a schema with an unevaluated keyword: schemas of which one holds for each member of a slot.
    fn evaluating_schemas(
        &mut self,
        writer: Subschema,
        slot: Slot<'_>,
        case: &Case<'a>,
        ignored: &[Subschema],
    ) -> Result<Vec<Subschema>, FormatError> {
        let mut schemas = Vec::new();
        for evaluator in self.possible_evaluators(writer, case, ignored)? {
            let node = self.graphs.node(evaluator);
            let applied = self.applied(evaluator, slot)?;
            let contains = node
                .contains
                .filter(|contains| contains.evaluates && slot.index().is_some());
            let others = [contains.map(|contains| contains.schema), slot.unevaluated(node)];
            schemas.extend(applied.surely.into_iter().chain(applied.maybe));
            schemas.extend(others.into_iter().flatten().map(|id| evaluator.beside(id)));
        }
        Ok(schemas)
    }

    /// `writer`, and the schemas that it may apply to a value of the case, without the twins of `ignored`.
    pub(super) fn possible_evaluators(
        &mut self,
        writer: Subschema,
        case: &Case<'a>,
        ignored: &[Subschema],
    ) -> Result<Vec<Subschema>, FormatError> {
        self.reachable(writer, |comparison, schema| {
            comparison.budget.spend(case.exclusions.len())?;
            let node = comparison.graphs.node(schema);
            let is_excluded = |id: NodeId| case.exclusions.contains(&Exclusion::Schema(schema.beside(id)));
            let chosen = case.exclusions.iter().find_map(|exclusion| match exclusion {
                Exclusion::OtherBranches { choice, chosen } if *choice == schema => Some(*chosen),
                _ => None,
            });
            let branches = match node.choice {
                Some(Choice::Condition { test, otherwise, .. }) if is_excluded(test) => vec![otherwise],
                Some(Choice::Condition { test, then, .. }) if case.schemas.contains(&schema.beside(test)) => {
                    vec![test, then]
                }
                _ => chosen.map_or_else(|| node.branches(), |index| vec![node.alternatives()[index]]),
            };
            let mut applied = Vec::new();
            for id in node.all_of.iter().copied().chain(branches) {
                // The first of `ignored` is the reader itself, which cannot rest on its own result.
                let others = ignored.iter().skip(1).copied();
                if !comparison
                    .twins
                    .is_among(schema.beside(id), others, comparison.budget)?
                {
                    applied.push(id);
                }
            }
            Ok(applied)
        })
    }

    /// `reader`, and the schemas that it applies to every value of the case, with success if `reader` holds.
    pub(super) fn sure_evaluators(
        &mut self,
        reader: Subschema,
        case: &Case<'a>,
    ) -> Result<Vec<Subschema>, FormatError> {
        self.reachable(reader, |comparison, schema| {
            let node = comparison.graphs.node(schema);
            let mut applied = node.all_of.clone();
            for branch in node.alternatives() {
                if holds(comparison.covers(schema.beside(*branch), case))? {
                    applied.push(*branch);
                }
            }
            if let Some(Choice::Condition {
                test, then, otherwise, ..
            }) = node.choice
            {
                if holds(comparison.covers(schema.beside(test), case))? {
                    applied.extend([test, then]);
                } else if comparison.excludes(schema.beside(test), case)? {
                    applied.push(otherwise);
                }
            }
            Ok(applied)
        })
    }

    /// `start` comes first.
    fn reachable(
        &mut self,
        start: Subschema,
        successors: impl Fn(&mut Self, Subschema) -> Result<Vec<NodeId>, FormatError>,
    ) -> Result<Vec<Subschema>, FormatError> {
        let mut reached = IndexSet::from([start]);
        let mut index = 0;
        while let Some(schema) = reached.get_index(index).copied() {
            let ids = successors(self, schema)?;
            self.budget.spend(1 + ids.len())?;
            reached.extend(ids.into_iter().map(|id| schema.beside(id)));
            index += 1;
        }
        Ok(reached.into_iter().collect())
    }

    /// The schemas whose lists of names or items decide what the case has in a slot.
    pub(super) fn listing_schemas(&mut self, case: &Case<'a>) -> Result<Vec<Subschema>, FormatError> {
        let mut schemas = Vec::new();
        for (schema, node) in case.nodes() {
            match node.unevaluated_properties.or(node.unevaluated_items) {
                Some(_) => schemas.extend(self.possible_evaluators(schema, case, &[])?),
                None => schemas.push(schema),
            }
        }
        Ok(schemas)
    }
}
