//! Whether a reader's schema accepts every value that a writer's does. The answer "yes" needs a
//! proof keyword by keyword, so an unusual pair may be refused although it is compatible.
//!
//! Invariants:
//! - A proof that has failed shows nothing: no step concludes from it that a value exists.
//! - A claim is assumed only for a part of the value, so recursion is an induction on its size.

use std::{
    collections::HashMap,
    fmt::{self, Display},
};

use indexmap::IndexSet;
use millrace_values::{
    Misfit, Problem,
    json_schema::{
        Failure, Outcome,
        node::{ANYTHING, Choice, Graph, Label, Types},
        validate,
    },
    ordered_json::Json,
};

use super::{
    case::{Case, Graphs, Side, Subschema},
    scalars,
    twins::Twins,
};
use crate::{
    formats::{
        error::{FormatError, shortened},
        work::Budget,
    },
    limits::COMPARISON_DEPTH_MAX,
};

/// The steps of describing and keeping a mismatch.
const MISMATCH_STEPS: usize = 20;

pub(super) fn first_mismatch(
    reader: &Graph,
    writer: &Graph,
    budget: &mut Budget,
) -> Result<Option<Mismatch>, FormatError> {
    let graphs = Graphs { reader, writer };
    let mut comparison = Comparison {
        graphs,
        twins: Twins::new(graphs, budget)?,
        budget,
        depth: 0,
        assumed: IndexSet::new(),
        refuted: HashMap::new(),
    };
    let root = |side| Subschema {
        side,
        id: graphs.of(side).root,
    };
    mismatch_of(comparison.accepts(root(Side::Reader), vec![root(Side::Writer)], Types::ALL))
}

/// Why the reader may refuse a value, and what its author can do.
#[derive(Clone)]
pub(super) struct Mismatch {
    /// The way to the value, as in `.items[0].name`.
    path: String,
    /// The steps of that way.
    pub(super) depth: usize,
    /// The innermost keyword on that way which the path does not show.
    keyword: Option<&'static str>,
    /// The number of the writer's branch at that place, counted from 1.
    branch: Option<usize>,
    cause: String,
    pub(super) advice: &'static str,
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at `${}`, ", self.path)?;
        self.keyword
            .map_or(Ok(()), |keyword| write!(f, "under `{keyword}`, "))?;
        self.branch
            .map_or(Ok(()), |number| write!(f, "for the writer's branch {number}, "))?;
        f.write_str(&self.cause)
    }
}

pub(super) enum Unproved {
    Mismatch(Mismatch),
    Limit(FormatError),
}

impl Unproved {
    pub(super) fn because(cause: impl Display, advice: &'static str) -> Self {
        Self::Mismatch(Mismatch {
            path: String::new(),
            depth: 0,
            keyword: None,
            branch: None,
            cause: shortened(cause),
            advice,
        })
    }

    pub(super) fn below(mut self, step: impl Display) -> Self {
        if let Self::Mismatch(found) = &mut self {
            found.path = shortened(format_args!("{step}{}", found.path));
            found.depth += 1;
        }
        self
    }

    pub(super) fn under(mut self, keyword: &'static str) -> Self {
        if let Self::Mismatch(found) = &mut self {
            found.keyword.get_or_insert(keyword);
        }
        self
    }
}

impl From<FormatError> for Unproved {
    fn from(error: FormatError) -> Self {
        Self::Limit(error)
    }
}

pub(super) type Proof = Result<(), Unproved>;

/// For a proof that has alternatives. A limit ends them all.
pub(super) fn mismatch_of(proof: Proof) -> Result<Option<Mismatch>, FormatError> {
    match proof {
        Ok(()) => Ok(None),
        Err(Unproved::Mismatch(found)) => Ok(Some(found)),
        Err(Unproved::Limit(error)) => Err(error),
    }
}

pub(super) fn holds(proof: Proof) -> Result<bool, FormatError> {
    Ok(mismatch_of(proof)?.is_none())
}

/// That `reader` accepts the values of some types which satisfy all of `writers`.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Claim {
    reader: Subschema,
    writers: Vec<Subschema>,
    types: Types,
}

/// What the values that a case lists say about a schema.
pub(super) enum Listed<'a> {
    Accepted,
    /// Nothing rules this value out, and the schema refuses it.
    Refused {
        value: &'a str,
        reason: String,
    },
    Unknown,
}

pub(super) struct Comparison<'a> {
    pub(super) graphs: Graphs<'a>,
    pub(super) twins: Twins<'a>,
    pub(super) budget: &'a mut Budget,
    depth: usize,
    /// The claims that are proved, or being proved: a recursive schema may rest on its own claim. A
    /// claim that fails takes the later ones with it, which may have rested on it.
    assumed: IndexSet<Claim>,
    refuted: HashMap<Claim, Mismatch>,
}

impl<'a> Comparison<'a> {
    /// For a property, an item or a name. Below a `not`, `reader` may be a schema of the writer.
    pub(super) fn accepts(&mut self, reader: Subschema, mut writers: Vec<Subschema>, types: Types) -> Proof {
        if reader.id == ANYTHING {
            return Ok(());
        }
        self.budget.spend(4 + writers.len())?;
        writers.sort_unstable();
        writers.dedup();
        let claim = Claim { reader, writers, types };
        if let Some(mismatch) = self.refuted.get(&claim) {
            return Err(Unproved::Mismatch(mismatch.clone()));
        }
        let (position, is_new) = self.assumed.insert_full(claim.clone());
        if !is_new {
            return Ok(());
        }
        let mut case = Case::of(self.graphs, &claim.writers, self.budget)?;
        case.types = case.types.within(types);
        let proof = self.for_possible(case, |comparison, case| comparison.covers(reader, case));
        if let Err(Unproved::Mismatch(mismatch)) = &proof {
            self.budget.spend(MISMATCH_STEPS)?;
            self.assumed.truncate(position);
            self.refuted.insert(claim, mismatch.clone());
        }
        proof
    }

    /// If `prove` fails, it gets a second try without the types of which the case has no value.
    pub(super) fn for_possible(&mut self, mut case: Case<'a>, prove: impl Fn(&mut Self, &Case<'a>) -> Proof) -> Proof {
        let Some(mismatch) = mismatch_of(prove(self, &case))? else {
            return Ok(());
        };
        let possible = self.possible_types(&case)?;
        if possible == case.types {
            return Err(Unproved::Mismatch(mismatch));
        }
        case.types = possible;
        prove(self, &case)
    }

    /// Bounds the recursion of `step`.
    pub(super) fn deeper<T, E: From<FormatError>>(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        if self.depth == COMPARISON_DEPTH_MAX {
            return Err(FormatError::TooDeep.into());
        }
        self.depth += 1;
        let result = step(self);
        self.depth -= 1;
        result
    }

    /// That each value of the case satisfies the reader's schema, with all of its `allOf`s.
    pub(super) fn covers(&mut self, reader: Subschema, case: &Case<'a>) -> Proof {
        let mut parts = IndexSet::from([reader]);
        let mut index = 0;
        while let Some(part) = parts.get_index(index).copied() {
            index += 1;
            if !self.is_evident(part, case)? {
                self.deeper(|comparison| comparison.covers_in_some_way(part, case))?;
                let all_of = &self.graphs.node(part).all_of;
                self.budget.spend(all_of.len())?;
                parts.extend(all_of.iter().map(|id| part.beside(*id)));
            }
        }
        Ok(())
    }

    /// Whether the case satisfies a schema and its `allOf`s for a reason that needs no look at the keywords.
    fn is_evident(&mut self, reader: Subschema, case: &Case<'a>) -> Result<bool, Unproved> {
        if case.types == Types::NONE
            || reader.id == ANYTHING
            || self.twins.is_among(reader, case.schemas.iter().copied(), self.budget)?
        {
            return Ok(true);
        }
        match self.judge_listed(reader, case)? {
            Listed::Accepted => Ok(true),
            Listed::Refused { value, reason } => Err(Unproved::because(
                format_args!("the writer allows the value {value}, but the reader does not: {reason}"),
                "allow that value",
            )),
            Listed::Unknown => Ok(false),
        }
    }

    /// Checks a schema's own keywords for the case as a whole, or else for each branch of one of its choices.
    fn covers_in_some_way(&mut self, reader: Subschema, case: &Case<'a>) -> Proof {
        let Some(mut mismatch) = mismatch_of(self.covers_whole(reader, case))? else {
            return Ok(());
        };
        for choice in &case.undecided {
            let Some(of_branch) = mismatch_of(self.covers_each_branch(reader, case, *choice))? else {
                return Ok(());
            };
            if self.is_related(reader, *choice)? {
                mismatch = of_branch;
            }
        }
        Err(Unproved::Mismatch(mismatch))
    }

    fn covers_each_branch(&mut self, reader: Subschema, case: &Case<'a>, choice: Subschema) -> Proof {
        for index in 0..case.branch_count(choice) {
            let branch = case.branch(choice, index, self.budget)?;
            let proof = self.for_possible(branch, |comparison, branch| {
                if comparison.is_evident(reader, branch)? {
                    return Ok(());
                }
                comparison.deeper(|comparison| comparison.covers_in_some_way(reader, branch))
            });
            if let Some(mut mismatch) = mismatch_of(proof)? {
                if mismatch.path.is_empty() && !self.graphs.node(choice).alternatives().is_empty() {
                    mismatch.branch = Some(index + 1);
                }
                return Err(Unproved::Mismatch(mismatch));
            }
        }
        Ok(())
    }

    /// Whether a mismatch in a branch of the writer's choice explains more than one of the whole case.
    /// A condition does so only for a condition with the same test.
    fn is_related(&mut self, reader: Subschema, choice: Subschema) -> Result<bool, FormatError> {
        let test_of = |schema: Subschema| match self.graphs.node(schema).choice {
            Some(Choice::Condition { test, .. }) => Some(schema.beside(test)),
            _ => None,
        };
        let read = test_of(reader);
        test_of(choice).map_or(Ok(true), |written| self.twins.is_among(written, read, self.budget))
    }

    fn covers_whole(&mut self, reader: Subschema, case: &Case<'a>) -> Proof {
        let node = self.graphs.node(reader);
        self.budget.spend(scalars::steps(node, case))?;
        scalars::compare(&node.asserts, case)?;
        if case.types.overlaps(Types::ARRAY) {
            let arrays = case.only(Types::ARRAY, self.budget)?;
            self.covers_arrays(reader, &arrays)?;
        }
        if case.types.overlaps(Types::OBJECT) {
            let objects = case.only(Types::OBJECT, self.budget)?;
            self.covers_objects(reader, &objects)?;
        }
        self.covers_choice(reader, case)?;
        match node.not {
            Some(excluded) if !self.excludes(reader.beside(excluded), case)? => Err(Unproved::because(
                "the reader's `not` may exclude a value of the writer",
                "narrow or remove it",
            )),
            _ => Ok(()),
        }
    }

    /// Tries each value, if the case has a list of them.
    pub(super) fn judge_listed(&mut self, reader: Subschema, case: &Case<'a>) -> Result<Listed<'a>, FormatError> {
        self.budget.spend(1 + case.size() / 4)?;
        let lists = case.assertions().filter_map(|asserts| asserts.values.as_ref());
        let values: &mut dyn Iterator<Item = &'a str> = match lists.min_by_key(|list| list.len()) {
            Some(list) => &mut list.iter().map(String::as_str),
            None if case.types.without(Types::NULL.with(Types::BOOLEAN)) == Types::NONE => {
                &mut ["null", "true", "false"].into_iter()
            }
            None => return Ok(Listed::Unknown),
        };
        for text in values {
            self.budget.spend(2 + text.len() / 8)?;
            let Ok(value) = Json::parse(text) else {
                return Ok(Listed::Unknown);
            };
            if !case.types.overlaps(Types::of(&value)) {
                continue;
            }
            match self.judge(reader, &value)? {
                Ok(()) => {}
                Err(_) if self.is_ruled_out(&value, case)? => {}
                Err(Failure::Invalid(Misfit {
                    problem: Problem::Invalid { reason },
                    ..
                })) => return Ok(Listed::Refused { value: text, reason }),
                Err(_) => return Ok(Listed::Unknown),
            }
        }
        Ok(Listed::Accepted)
    }

    fn is_ruled_out(&mut self, value: &Json, case: &Case<'a>) -> Result<bool, FormatError> {
        for schema in &case.schemas {
            if matches!(self.judge(*schema, value)?, Err(Failure::Invalid(_))) {
                return Ok(true);
            }
        }
        for exclusion in &case.exclusions {
            for schema in exclusion.schemas(self.graphs) {
                if self.judge(schema, value)?.is_ok() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Validates one value. Formats stay undecided, since validators differ in them.
    pub(super) fn judge(&mut self, schema: Subschema, value: &Json) -> Result<Outcome, FormatError> {
        let undecided = |label: &Label, _: &Json| Err(Failure::undecided(label.keyword));
        match validate(
            self.graphs.of(schema.side),
            schema.id,
            value,
            &undecided,
            self.budget.steps(),
        ) {
            Err(Failure::OutOfSteps) => Err(FormatError::TooSlow),
            outcome => Ok(outcome),
        }
    }
}
