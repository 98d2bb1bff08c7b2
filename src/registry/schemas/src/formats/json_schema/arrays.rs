//! Compares the keywords that give schemas to the items of an array.

use millrace_values::json_schema::node::{ANYTHING, Contains, Types};

use super::{
    case::{Case, Subschema},
    compare::{Comparison, Proof, Unproved, holds},
    slots::Slot,
};
use crate::formats::error::FormatError;

impl<'a> Comparison<'a> {
    /// The case has only arrays.
    pub(super) fn covers_arrays(&mut self, reader: Subschema, case: &Case<'a>) -> Proof {
        let node = self.graphs.node(reader);
        if node.item(0).is_some() {
            for slot in self.item_slots(&[reader], case)? {
                self.covers_applied(reader, slot, case)?;
            }
        }
        if node.unevaluated_items.is_some_and(|id| id != ANYTHING) {
            let evaluators = self.sure_evaluators(reader, case)?;
            for slot in self.item_slots(&evaluators, case)? {
                let proof = self.covers_unevaluated(&evaluators, slot, case);
                proof.map_err(|unproved| unproved.under("unevaluatedItems"))?;
            }
        }
        node.contains
            .map_or(Ok(()), |contains| self.covers_contains(reader, contains, case))
    }

    /// Each index that one of `readers` or the case lists, and then the rest.
    fn item_slots(&mut self, readers: &[Subschema], case: &Case<'a>) -> Result<Vec<Slot<'a>>, FormatError> {
        let listing = self.listing_schemas(case)?;
        let lengths = listing
            .iter()
            .chain(readers)
            .map(|schema| self.graphs.node(*schema).first_items.len());
        let listed_count = lengths.max().unwrap_or(0);
        self.budget.spend(listed_count)?;
        Ok((0..listed_count)
            .map(Slot::Item)
            .chain([Slot::ItemsFrom(listed_count)])
            .collect())
    }

    fn covers_contains(&mut self, reader: Subschema, contains: Contains, case: &Case<'a>) -> Proof {
        let read = reader.beside(contains.schema);
        let mut has_enough = contains.count.min == 0;
        let mut has_few_enough = case.count(|asserts| asserts.item_count).max <= contains.count.max;
        for (writer, node) in case.nodes() {
            let Some(Contains { schema, count, .. }) = node.contains else {
                continue;
            };
            let written = writer.beside(schema);
            if !has_enough && count.min >= contains.count.min {
                has_enough = holds(self.accepts(read, vec![written], Types::ALL))?;
            }
            if !has_few_enough && count.max <= contains.count.max {
                has_few_enough = holds(self.accepts(written, vec![read], Types::ALL))?;
            }
        }
        if !has_enough {
            let cause = "the writer may have fewer items than the reader's `contains` and `minContains` ask for";
            return Err(Unproved::because(cause, "loosen or remove them"));
        }
        if !has_few_enough {
            let cause = "the writer may have more items than the reader's `maxContains` allows";
            return Err(Unproved::because(cause, "loosen or remove it"));
        }
        Ok(())
    }
}
