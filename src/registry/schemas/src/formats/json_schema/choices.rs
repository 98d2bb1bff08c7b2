//! Compares the reader's `anyOf`, `oneOf`, conditions and dependencies.

use millrace_values::json_schema::node::{ANYTHING, Choice, NodeId, Types};

use super::{
    case::{Case, Exclusion, Subschema},
    compare::{Comparison, Mismatch, Proof, Unproved, holds, mismatch_of},
    slots::Slot,
};

impl<'a> Comparison<'a> {
    pub(super) fn covers_choice(&mut self, reader: Subschema, case: &Case<'a>) -> Proof {
        match &self.graphs.node(reader).choice {
            None => Ok(()),
            // Each type may have a branch of its own.
            Some(Choice::AnyOf(branches)) => case.types.singles().try_for_each(|single| {
                let of_type = case.only(single, self.budget)?;
                self.covering_branch(reader, branches, &of_type).map(|_| ())
            }),
            Some(Choice::OneOf(branches)) => case.types.singles().try_for_each(|single| {
                let of_type = case.only(single, self.budget)?;
                self.covers_by_one_branch(reader, branches, &of_type)
            }),
            Some(Choice::Condition {
                keyword,
                test,
                then,
                otherwise,
            }) => {
                let test = reader.beside(*test);
                if *then != ANYTHING {
                    let passing = case.and(&[test], self.budget)?;
                    let proof = self.for_possible(passing, |all, case| all.covers(reader.beside(*then), case));
                    proof.map_err(|unproved| unproved.under(keyword))?;
                }
                if *otherwise != ANYTHING {
                    let mut failing = case.only(Types::ALL, self.budget)?;
                    failing.exclusions.insert(0, Exclusion::Schema(test));
                    let proof = self.for_possible(failing, |all, case| all.covers(reader.beside(*otherwise), case));
                    proof.map_err(|unproved| unproved.under("else"))?;
                }
                Ok(())
            }
        }
    }

    fn covers_by_one_branch(&mut self, reader: Subschema, branches: &[NodeId], case: &Case<'a>) -> Proof {
        let covering = self.covering_branch(reader, branches, case)?;
        for (index, branch) in branches.iter().enumerate() {
            if index != covering
                && !self.is_sibling(reader.beside(*branch), index, case)?
                && !self.excludes(reader.beside(*branch), case)?
            {
                let first = covering.min(index) + 1;
                let second = covering.max(index) + 1;
                return Err(Unproved::because(
                    format_args!(
                        "a value of the writer may satisfy both branch {first} and branch {second} of the reader's `oneOf`"
                    ),
                    "make them exclude each other, as by a required property with a `const`, or use `anyOf`",
                ));
            }
        }
        Ok(())
    }

    /// Whether a `oneOf` of the case has a twin of `branch` at that index, and has chosen another. This
    /// is the usual reason for which a branch is excluded, and takes one step.
    fn is_sibling(&mut self, branch: Subschema, index: usize, case: &Case<'a>) -> Result<bool, Unproved> {
        let graphs = self.graphs;
        let siblings = case.exclusions.iter().filter_map(|exclusion| match *exclusion {
            Exclusion::OtherBranches { choice, chosen } if chosen != index => graphs
                .node(choice)
                .alternatives()
                .get(index)
                .map(|id| choice.beside(*id)),
            _ => None,
        });
        self.budget.spend(case.exclusions.len() / 4)?;
        Ok(self.twins.is_among(branch, siblings, self.budget)?)
    }

    /// Whether a property with one allowed value shows that a branch is meant for other objects than
    /// those of the case. Its mismatch would mislead.
    fn has_other_tag(&mut self, branch: Subschema, case: &Case<'a>) -> Result<bool, Unproved> {
        for (part, node) in Case::of(self.graphs, &[branch], self.budget)?.nodes() {
            self.budget.spend(node.properties.len())?;
            for (name, id) in &node.properties {
                let property = part.beside(*id);
                let is_tag = self
                    .graphs
                    .node(property)
                    .asserts
                    .values
                    .as_ref()
                    .is_some_and(|values| values.len() == 1);
                if is_tag && !holds(self.covers_slot(property, Slot::Name(name), case, &[]))? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The index of a branch that accepts the whole case.
    fn covering_branch(&mut self, reader: Subschema, branches: &[NodeId], case: &Case<'a>) -> Result<usize, Unproved> {
        let mut deepest: Option<Mismatch> = None;
        for index in (0..branches.len()).map(|offset| (case.last_branch + offset) % branches.len()) {
            let Some(mismatch) = mismatch_of(self.covers(reader.beside(branches[index]), case))? else {
                return Ok(index);
            };
            if mismatch.depth > deepest.as_ref().map_or(0, |deepest| deepest.depth)
                && !self.has_other_tag(reader.beside(branches[index]), case)?
            {
                deepest = Some(mismatch);
            }
        }
        Err(deepest.map(Unproved::Mismatch).unwrap_or_else(|| {
            let types = case.types.describe();
            Unproved::because(
                format_args!("no branch of the reader's `oneOf` or `anyOf` accepts every {types} of the writer"),
                "keep the writer's branches",
            )
        }))
    }
}
