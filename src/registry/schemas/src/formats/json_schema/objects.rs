//! Compares the keywords that give schemas to the properties of an object, and to their names.

use std::collections::BTreeSet;

use millrace_values::json_schema::{
    Pattern,
    node::{ANYTHING, NOTHING, SchemaNode, Types},
};

use super::{
    case::{Case, Subschema},
    compare::{Comparison, Proof, Unproved, mismatch_of},
    slots::Slot,
};
use crate::formats::error::FormatError;

impl<'a> Comparison<'a> {
    /// The case has only objects.
    pub(super) fn covers_objects(&mut self, reader: Subschema, case: &Case<'a>) -> Proof {
        let node = self.graphs.node(reader);
        let patterns = self.patterns_of(&[reader])?;
        let mut listing = vec![reader];
        let constrains_others = node.other_properties.is_some_and(|id| id != ANYTHING) || !patterns.is_empty();
        if constrains_others {
            listing.extend(self.listing_schemas(case)?);
        }
        let names = self.names_of(&listing)?.into_iter().map(Slot::Name);
        let matching = patterns.iter().map(|pattern| Slot::Matching(pattern));
        for slot in names.chain(matching).chain([Slot::Unmatched(&patterns)]) {
            self.covers_applied(reader, slot, case)?;
        }
        if node.unevaluated_properties.is_some_and(|id| id != ANYTHING) {
            let proof = self.covers_unevaluated_properties(reader, case);
            proof.map_err(|unproved| unproved.under("unevaluatedProperties"))?;
        }
        let names = node
            .property_names
            .map_or(Ok(()), |id| self.covers_names(reader.beside(id), case));
        names.map_err(|unproved| unproved.under("propertyNames"))
    }

    fn covers_unevaluated_properties(&mut self, reader: Subschema, case: &Case<'a>) -> Proof {
        let evaluators = self.sure_evaluators(reader, case)?;
        let patterns = self.patterns_of(&evaluators)?;
        let listing = self.listing_schemas(case)?;
        let names = self.names_of(&listing)?.into_iter().map(Slot::Name);
        (names.chain([Slot::Unmatched(&patterns)]))
            .try_for_each(|slot| self.covers_unevaluated(&evaluators, slot, case))
    }

    fn covers_names(&mut self, read: Subschema, case: &Case<'a>) -> Proof {
        let written = case
            .nodes()
            .filter_map(|(schema, node)| Some(schema.beside(node.property_names?)));
        let Some(mismatch) = mismatch_of(self.accepts(read, written.collect(), Types::STRING))? else {
            return Ok(());
        };
        // A closed object has only the names that it lists.
        let is_closed =
            |node: &SchemaNode| node.other_properties == Some(NOTHING) && node.pattern_properties.is_empty();
        let Some((_, closed)) = case.nodes().find(|(_, node)| is_closed(node)) else {
            return Err(Unproved::Mismatch(mismatch));
        };
        for name in closed.properties.keys() {
            if self.judge(read, &name.as_str().into())?.is_err() {
                let cause = format_args!("the reader may refuse the name `{name}`");
                return Err(Unproved::because(cause, "allow that name"));
            }
        }
        Ok(())
    }

    fn names_of(&mut self, schemas: &[Subschema]) -> Result<BTreeSet<&'a str>, FormatError> {
        let mut names = BTreeSet::new();
        for name in schemas
            .iter()
            .flat_map(|schema| self.graphs.node(*schema).properties.keys())
        {
            self.budget.spend(1 + name.len() / 64)?;
            names.insert(name.as_str());
        }
        Ok(names)
    }

    fn patterns_of(&mut self, schemas: &[Subschema]) -> Result<Vec<&'a Pattern>, FormatError> {
        let entries = schemas
            .iter()
            .flat_map(|schema| &self.graphs.node(*schema).pattern_properties);
        let patterns = Vec::from_iter(entries.map(|(pattern, _)| &**pattern));
        self.budget.spend(patterns.len())?;
        Ok(patterns)
    }
}
