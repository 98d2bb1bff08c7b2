//! Whether a reader's schema accepts every value that a writer's does. The answer "yes" needs a
//! proof keyword by keyword, so an unusual pair may be refused although it is compatible.

use std::collections::{BTreeSet, HashMap};

use indexmap::IndexSet;

use super::{
    case::Case,
    node::{ANYTHING, Graph, NodeId, SchemaNode, Types},
    scalars::{self, KeywordMismatch},
};
use crate::{
    formats::{
        error::{FormatError, shortened},
        work::{Breaks, Budget},
    },
    limits::COMPARISON_DEPTH_MAX,
};

/// The steps of matching a byte against a pattern with a counted repetition, which has many states.
const REPETITION_STEPS: usize = 100;

/// Finds the first place at which the reader may refuse a value.
pub(crate) fn compare(reader: &Graph, writer: &Graph, budget: &mut Budget) -> Result<Breaks, FormatError> {
    let mut comparison = Comparison {
        reader,
        writer,
        budget,
        is_swapped: false,
        depth: 0,
        assumed: IndexSet::new(),
        refuted: HashMap::new(),
    };
    let mut breaks = Breaks::default();
    match comparison.accepts(reader.root, vec![writer.root]) {
        Ok(()) => {}
        Err(CompareFailure::Mismatch(found)) => {
            breaks.add(format_args!("at `${}`, {}", found.path, found.cause), found.advice)
        }
        Err(CompareFailure::Limit(error)) => return Err(error),
    }
    Ok(breaks)
}

#[derive(Clone)]
struct Mismatch {
    /// The way to the value, as in `.items[0].name`.
    path: String,
    cause: String,
    advice: &'static str,
}

enum CompareFailure {
    Mismatch(Mismatch),
    Limit(FormatError),
}

impl CompareFailure {
    fn because(cause: &str, advice: &'static str) -> Self {
        Self::Mismatch(Mismatch {
            path: String::new(),
            cause: shortened(cause),
            advice,
        })
    }

    fn below(self, step: impl std::fmt::Display) -> Self {
        match self {
            Self::Mismatch(found) => Self::Mismatch(Mismatch {
                path: shortened(format_args!("{step}{}", found.path)),
                ..found
            }),
            limit => limit,
        }
    }
}

impl From<FormatError> for CompareFailure {
    fn from(error: FormatError) -> Self {
        Self::Limit(error)
    }
}

type Verdict = Result<(), CompareFailure>;

/// That a schema of the reader accepts the values which satisfy some schemas of the writer.
#[derive(Clone, PartialEq, Eq, Hash)]
struct AcceptanceClaim {
    is_swapped: bool,
    reader: NodeId,
    writers: Vec<NodeId>,
}

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    budget: &'a mut Budget,
    /// Below a `not`, the two graphs have each other's roles.
    is_swapped: bool,
    depth: usize,
    /// The claims that are proved, or being proved: a recursive schema may rest on its own claim. A
    /// claim that fails takes the later ones with it, which may have rested on it.
    assumed: IndexSet<AcceptanceClaim>,
    refuted: HashMap<AcceptanceClaim, Mismatch>,
}

impl<'a> Comparison<'a> {
    fn accepts(&mut self, reader: NodeId, mut writers: Vec<NodeId>) -> Verdict {
        if reader == ANYTHING {
            return Ok(());
        }
        self.budget.spend(4 + writers.len())?;
        writers.sort_unstable();
        writers.dedup();
        let claim = AcceptanceClaim {
            is_swapped: self.is_swapped,
            reader,
            writers,
        };
        if let Some(mismatch) = self.refuted.get(&claim) {
            return Err(CompareFailure::Mismatch(mismatch.clone()));
        }
        let (position, is_new) = self.assumed.insert_full(claim.clone());
        if !is_new {
            return Ok(());
        }
        let case = Case::of(self.writer, &claim.writers, self.budget)?;
        let verdict = self.covers(reader, &case);
        if let Err(CompareFailure::Mismatch(mismatch)) = &verdict {
            self.budget.spend(20)?;
            self.assumed.truncate(position);
            self.refuted.insert(claim, mismatch.clone());
        }
        verdict
    }

    /// Checks the reader's schema, and all of its `allOf`s.
    fn covers(&mut self, reader: NodeId, case: &Case<'a>) -> Verdict {
        let parts = Case::of(self.reader, &[reader], self.budget)?;
        parts.nodes().try_for_each(|part| self.covers_in_some_way(part, case))
    }

    /// Checks the case as a whole, or else each branch of one of its choices.
    fn covers_in_some_way(&mut self, reader: &'a SchemaNode, case: &Case<'a>) -> Verdict {
        if case.types == Types::NONE {
            return Ok(());
        }
        if self.depth == COMPARISON_DEPTH_MAX {
            return Err(FormatError::TooDeep.into());
        }
        self.depth += 1;
        let mut verdict = self.covers_whole(reader, case);
        for choice in &case.undecided {
            if !matches!(verdict, Err(CompareFailure::Mismatch(_))) {
                break;
            }
            verdict = case.branches(*choice).iter().try_for_each(|branch| {
                let narrowed = case.and(&[*branch], self.budget)?;
                self.covers_in_some_way(reader, &narrowed)
            });
        }
        self.depth -= 1;
        verdict
    }

    fn covers_whole(&mut self, reader: &'a SchemaNode, case: &Case<'a>) -> Verdict {
        self.budget.spend(scalars::steps(reader, case))?;
        if let Some(KeywordMismatch { cause, advice }) = scalars::compare(self.reader, reader, case) {
            return Err(CompareFailure::because(&cause, advice));
        }
        if case.types.overlaps(Types::ARRAY) {
            self.covers_items(reader, case)?;
        }
        if case.types.overlaps(Types::OBJECT) {
            self.covers_listed_properties(reader, case)?;
            self.covers_other_properties(reader, case)?;
        }
        if !reader.any_of.is_empty() {
            self.covers_choice(reader, case)?;
        }
        reader.not.map_or(Ok(()), |excluded| self.excludes(excluded, case))
    }

    fn covers_choice(&mut self, reader: &SchemaNode, case: &Case<'a>) -> Verdict {
        let has_choice = |is_one_of| {
            case.nodes()
                .any(|node| !node.any_of.is_empty() && node.is_one_of == is_one_of)
        };
        if reader.is_one_of && has_choice(false) && !has_choice(true) && self.share_a_type(&reader.any_of)? {
            let cause = "a value of the writer's `anyOf` may satisfy two branches of the reader's `oneOf`";
            return Err(CompareFailure::because(cause, "keep `anyOf`"));
        }
        // Each type that the writer lists may have a branch of its own.
        if case.types == Types::ALL {
            return self.covers_by_a_branch(&reader.any_of, case);
        }
        (case.types.singles()).try_for_each(|single| self.covers_by_a_branch(&reader.any_of, &case.only(single)))
    }

    fn share_a_type(&mut self, branches: &[NodeId]) -> Result<bool, FormatError> {
        let mut seen = Types::NONE;
        for branch in branches {
            let types = Case::of(self.reader, &[*branch], self.budget)?.types;
            if seen.overlaps(types) {
                return Ok(true);
            }
            seen = seen.with(types);
        }
        Ok(false)
    }

    fn covers_by_a_branch(&mut self, branches: &[NodeId], case: &Case<'a>) -> Verdict {
        let mut deepest: Option<Mismatch> = None;
        for branch in branches {
            match self.covers(*branch, case) {
                Err(CompareFailure::Mismatch(mismatch)) => {
                    if mismatch.path.len() > deepest.as_ref().map_or(0, |deepest| deepest.path.len()) {
                        deepest = Some(mismatch);
                    }
                }
                verdict => return verdict,
            }
        }
        Err(deepest.map(CompareFailure::Mismatch).unwrap_or_else(|| {
            let types = case.types.describe();
            let cause = format!("no branch of the reader's `oneOf` or `anyOf` accepts every {types} of the writer");
            CompareFailure::because(&cause, "keep the writer's branches")
        }))
    }

    /// Checks that no value of the case satisfies the reader's `not`.
    fn excludes(&mut self, excluded: NodeId, case: &Case<'a>) -> Verdict {
        if !self.reader.nodes[excluded].types().overlaps(case.types) {
            return Ok(());
        }
        for never_written in case.nodes().filter_map(|node| node.not) {
            self.swap_roles();
            let verdict = self.accepts(never_written, vec![excluded]);
            self.swap_roles();
            if !matches!(verdict, Err(CompareFailure::Mismatch(_))) {
                return verdict;
            }
        }
        Err(CompareFailure::because(
            "the reader's `not` excludes more than the writer's",
            "narrow or remove it",
        ))
    }

    fn swap_roles(&mut self) {
        std::mem::swap(&mut self.reader, &mut self.writer);
        self.is_swapped = !self.is_swapped;
    }

    fn covers_items(&mut self, reader: &SchemaNode, case: &Case<'a>) -> Verdict {
        let lengths = case.nodes().chain([reader]).map(|node| node.first_items.len());
        let listed_count = lengths.max().unwrap_or(0);
        for index in 0..=listed_count {
            self.budget.spend(case.size())?;
            let writers = case.nodes().map(|node| node.item(index)).collect();
            self.accepts(reader.item(index), writers).map_err(|failure| {
                if index < listed_count {
                    failure.below(format_args!("[{index}]"))
                } else {
                    failure.below("[*]")
                }
            })?;
        }
        Ok(())
    }

    fn covers_listed_properties(&mut self, reader: &SchemaNode, case: &Case<'a>) -> Verdict {
        let constrains_others = reader.other_properties != ANYTHING || !reader.pattern_properties.is_empty();
        let written = case.nodes().filter(|_| constrains_others);
        let only_written = written.flat_map(|node| node.properties.keys());
        let only_written = only_written.filter(|name| !reader.properties.contains_key(*name));
        for name in reader.properties.keys().chain(only_written) {
            let mut writers = Vec::new();
            for node in case.nodes() {
                writers.extend(self.schemas_of_property(node, name)?);
            }
            for read in self.schemas_of_property(reader, name)? {
                let verdict = self.accepts(read, writers.clone());
                verdict.map_err(|failure| failure.below(format_args!(".{name}")))?;
            }
        }
        for (name, dependent) in &reader.dependent_schemas {
            let writers = case
                .nodes()
                .filter_map(|node| node.dependent_schemas.get(name).copied());
            self.budget.spend(case.size())?;
            self.accepts(*dependent, writers.collect())?;
        }
        Ok(())
    }

    /// Two different patterns are taken to match different names.
    fn covers_other_properties(&mut self, reader: &SchemaNode, case: &Case<'a>) -> Verdict {
        let patterns = case
            .nodes()
            .chain([reader])
            .flat_map(|node| node.pattern_properties.keys());
        for pattern in patterns.collect::<BTreeSet<_>>() {
            self.budget.spend(case.size())?;
            let writers = case.nodes().map(|node| node.properties_like(pattern)).collect();
            let verdict = self.accepts(reader.properties_like(pattern), writers);
            verdict.map_err(|failure| failure.below(format_args!(".<{pattern}>")))?;
        }
        let writers = case.nodes().map(|node| node.other_properties).collect();
        let verdict = self.accepts(reader.other_properties, writers);
        verdict.map_err(|failure| failure.below(".<additionalProperties>"))
    }

    fn schemas_of_property(&mut self, node: &SchemaNode, name: &str) -> Result<Vec<NodeId>, FormatError> {
        self.budget.spend(1 + name.len() / 64)?;
        let mut schemas = Vec::from_iter(node.properties.get(name).copied());
        for (pattern, entry) in &node.pattern_properties {
            let repetition_steps = if pattern.contains('{') { REPETITION_STEPS } else { 0 };
            (self.budget).spend((1 + name.len()) * (1 + pattern.len() / 8 + repetition_steps))?;
            if entry.regex.as_ref().is_some_and(|regex| regex.is_match(name)) {
                schemas.push(entry.schema);
            }
        }
        if schemas.is_empty() {
            schemas.push(node.other_properties);
        }
        Ok(schemas)
    }
}
