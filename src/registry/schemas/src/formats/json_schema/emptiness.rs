//! Shows that no value satisfies some schemas at once. That is what `not` and the other branches of a
//! `oneOf` need.

use std::collections::BTreeSet;

use millrace_values::json_schema::node::{Assertions, Count, Types};

use super::{
    case::{Case, Subschema},
    compare::{Comparison, Listed, holds},
    scalars,
    slots::Slot,
};
use crate::formats::error::FormatError;

impl<'a> Comparison<'a> {
    /// Whether no value of the case satisfies `schema`.
    pub(super) fn excludes(&mut self, schema: Subschema, case: &Case<'a>) -> Result<bool, FormatError> {
        let both = case.and(&[schema], self.budget)?;
        Ok(self.possible_types(&both)? == Types::NONE)
    }

    /// The case has no value of any other type.
    pub(super) fn possible_types(&mut self, case: &Case<'a>) -> Result<Types, FormatError> {
        if case.types == Types::NONE {
            return Ok(Types::NONE);
        }
        self.deeper(|comparison| {
            let mut possible = Types::NONE;
            for single in case.types.singles() {
                let of_type = case.only(single, comparison.budget)?;
                if !comparison.is_empty(&of_type)? {
                    possible = possible.with(single);
                }
            }
            for choice in &case.undecided {
                possible = comparison.possible_in_branches(case, *choice, possible)?;
            }
            Ok(possible)
        })
    }

    /// Those of `types` that some branch of the choice may have.
    fn possible_in_branches(&mut self, case: &Case<'a>, choice: Subschema, types: Types) -> Result<Types, FormatError> {
        let mut found = Types::NONE;
        for index in 0..case.branch_count(choice) {
            if found == types {
                break;
            }
            let mut branch = case.branch(choice, index, self.budget)?;
            branch.types = branch.types.within(types.without(found));
            found = found.with(self.possible_types(&branch)?);
        }
        Ok(found)
    }

    /// The case has one type. The cheaper reasons come first.
    fn is_empty(&mut self, case: &Case<'a>) -> Result<bool, FormatError> {
        let is_contradictory = |count_of: fn(&Assertions) -> Count| {
            let count = case.count(count_of);
            count.min > count.max
        };
        let contradicts_itself = match case.types {
            Types::INTEGER | Types::FRACTION => {
                self.budget.spend(
                    case.assertions()
                        .map(|asserts| asserts.bounds.len())
                        .sum::<usize>()
                        .pow(2),
                )?;
                scalars::has_no_number(case)
            }
            Types::STRING => is_contradictory(|asserts| asserts.length),
            Types::ARRAY => is_contradictory(|asserts| asserts.item_count),
            Types::OBJECT => is_contradictory(|asserts| asserts.property_count),
            _ => false,
        };
        Ok(contradicts_itself
            || self.holds_an_exclusion(case)?
            || matches!(self.judge_listed(Subschema::NOTHING, case)?, Listed::Accepted)
            || self.lacks_a_part(case)?
            || self.satisfies_an_exclusion(case)?)
    }

    /// Whether an excluded schema is a twin of one that holds.
    fn holds_an_exclusion(&mut self, case: &Case<'a>) -> Result<bool, FormatError> {
        for exclusion in &case.exclusions {
            for schema in &case.schemas {
                if self
                    .twins
                    .is_among(*schema, exclusion.schemas(self.graphs), self.budget)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether a required property or item can have no value.
    fn lacks_a_part(&mut self, case: &Case<'a>) -> Result<bool, FormatError> {
        let slots = match case.types {
            Types::OBJECT => {
                self.budget
                    .spend(case.assertions().map(|asserts| asserts.required.len()).sum())?;
                let required: BTreeSet<_> = case.assertions().flat_map(|asserts| &asserts.required).collect();
                Vec::from_iter(required.into_iter().map(|name| Slot::Name(name)))
            }
            Types::ARRAY => {
                let listed_count = case.nodes().map(|(_, node)| node.first_items.len()).max().unwrap_or(0);
                let count_min = case.count(|asserts| asserts.item_count).min;
                (0..=listed_count)
                    .take_while(|index| (*index as u64) < count_min)
                    .map(Slot::Item)
                    .collect()
            }
            _ => return Ok(false),
        };
        for slot in slots {
            if holds(self.covers_slot(Subschema::NOTHING, slot, case, &[]))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Each attempt uses only the later exclusions, so that the recursion ends.
    fn satisfies_an_exclusion(&mut self, case: &Case<'a>) -> Result<bool, FormatError> {
        let mut rest = case.only(Types::ALL, self.budget)?;
        for exclusion in &case.exclusions {
            rest.exclusions.remove(0);
            for schema in exclusion.schemas(self.graphs) {
                if holds(self.covers(schema, &rest))? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
