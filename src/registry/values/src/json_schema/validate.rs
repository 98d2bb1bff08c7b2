//! Whether a value satisfies a schema of a [`Graph`].

use std::{
    collections::{BTreeSet, HashSet},
    fmt::Display,
};

use super::{
    node::{ANYTHING, Assertions, Choice, Contains, Count, Graph, Label, NOTHING, NodeId, SchemaNode, Types, spelling},
    number::Number,
    pattern::Pattern,
    steps::{OutOfSteps, Steps},
};
use crate::{
    error::quoted,
    misfit::{Misfit, Problem, listed, shown},
    ordered_json::{Json, Members},
};

/// Schemas that apply each other, to one value and to its parts: eight for each level of JSON.
const DEPTH_MAX: usize = 1_024;
/// Bytes of a value that one step reads.
const BYTES_PER_STEP: usize = 16;
/// Values of an `enum` that a message lists.
const SHOWN_VALUES_MAX: usize = 10;

/// Why a value is not known to be valid.
pub enum Failure {
    Invalid(Misfit),
    /// A keyword cannot be checked.
    Undecided(Misfit),
    OutOfSteps,
}

impl Failure {
    pub(super) fn invalid(reason: impl Display) -> Self {
        Self::Invalid(Problem::Invalid { reason: quoted(reason) }.into())
    }

    pub fn undecided(reason: impl Display) -> Self {
        Self::Undecided(Problem::Undecided { reason: quoted(reason) }.into())
    }

    fn placed(self, place: impl FnOnce(Misfit) -> Misfit) -> Self {
        match self {
            Self::Invalid(misfit) => Self::Invalid(place(misfit)),
            Self::Undecided(misfit) => Self::Undecided(place(misfit)),
            Self::OutOfSteps => self,
        }
    }
}

impl From<OutOfSteps> for Failure {
    fn from(_: OutOfSteps) -> Self {
        Self::OutOfSteps
    }
}

pub type Outcome = Result<(), Failure>;

/// `check_label` is asked about each label that applies to a part of the value.
///
/// # Errors
/// The first [`Failure`].
pub fn validate(
    graph: &Graph,
    schema: NodeId,
    value: &Json,
    check_label: &dyn Fn(&Label, &Json) -> Outcome,
    steps: &mut Steps,
) -> Outcome {
    let mut validation = Validation {
        graph,
        check_label,
        steps,
        depth: 0,
        evaluated: Vec::new(),
    };
    validation.check(schema, value)
}

struct Validation<'a> {
    graph: &'a Graph,
    check_label: &'a dyn Fn(&Label, &Json) -> Outcome,
    steps: &'a mut Steps,
    depth: usize,
    /// The positions of the members or items that have been evaluated. Each schema appends its own.
    evaluated: Vec<usize>,
}

impl Validation<'_> {
    fn check(&mut self, schema: NodeId, value: &Json) -> Outcome {
        self.steps.spend(1)?;
        if schema == ANYTHING {
            return Ok(());
        }
        if self.depth == DEPTH_MAX {
            return Err(Failure::undecided(format_args!(
                "it leads through more than {DEPTH_MAX} schemas"
            )));
        }
        self.depth += 1;
        let outcome = self.check_node(&self.graph.nodes[schema], value);
        self.depth -= 1;
        outcome
    }

    /// The misfit, if there is one. A schema that does not hold has evaluated nothing.
    fn attempt(&mut self, schema: NodeId, value: &Json) -> Result<Option<Misfit>, Failure> {
        let start = self.evaluated.len();
        match self.check(schema, value) {
            Err(Failure::Invalid(misfit)) => {
                self.evaluated.truncate(start);
                Ok(Some(misfit))
            }
            outcome => outcome.map(|()| None),
        }
    }

    /// As [`Self::attempt`], and nothing counts as evaluated.
    fn probe(&mut self, schema: NodeId, value: &Json) -> Result<Option<Misfit>, Failure> {
        let start = self.evaluated.len();
        let misfit = self.attempt(schema, value)?;
        self.evaluated.truncate(start);
        Ok(misfit)
    }

    /// Checks the member or item of `whole` at `position`, which is then evaluated.
    fn check_part(&mut self, schema: NodeId, whole: &Json, position: usize) -> Outcome {
        let start = self.evaluated.len();
        match whole {
            Json::Object(members) => {
                let (name, member) = members.get_index(position).expect("a member's position");
                (self.check(schema, member)).map_err(|failure| failure.placed(|misfit| misfit.in_member(name)))?;
            }
            Json::Array(items) => (self.check(schema, &items[position]))
                .map_err(|failure| failure.placed(|misfit| misfit.in_item(position)))?,
            _ => unreachable!("a scalar has no parts"),
        }
        self.evaluated.truncate(start);
        self.mark(position);
        Ok(())
    }

    fn mark(&mut self, position: usize) {
        if self.graph.has_unevaluated {
            self.evaluated.push(position);
        }
    }

    fn check_node(&mut self, node: &SchemaNode, value: &Json) -> Outcome {
        let start = self.evaluated.len();
        self.check_assertions(&node.asserts, value)?;
        let (unevaluated, part_count) = match value {
            Json::Object(members) => {
                self.check_members(node, value, members)?;
                (node.unevaluated_properties, members.len())
            }
            Json::Array(items) => {
                for (index, schema) in (0..items.len()).map_while(|index| node.item(index)).enumerate() {
                    self.check_part(schema, value, index)?;
                }
                (node.contains).map_or(Ok(()), |contains| self.check_contains(contains, items))?;
                (node.unevaluated_items, items.len())
            }
            _ => (None, 0),
        };
        for part in &node.all_of {
            self.check(*part, value)?;
        }
        if let Some(choice) = &node.choice {
            self.check_choice(choice, value)?;
        }
        if let Some(excluded) = node.not
            && self.probe(excluded, value)?.is_none()
        {
            return Err(Failure::invalid("the schema's `not` excludes it"));
        }
        unevaluated.map_or(Ok(()), |schema| {
            self.check_unevaluated(schema, value, part_count, start)
        })
    }

    /// `start` is where the node's own entries of [`Self::evaluated`] begin.
    fn check_unevaluated(&mut self, schema: NodeId, whole: &Json, part_count: usize, start: usize) -> Outcome {
        self.steps.spend(self.evaluated.len() - start)?;
        let evaluated: HashSet<usize> = self.evaluated[start..].iter().copied().collect();
        let mut others = (0..part_count).filter(|position| !evaluated.contains(position));
        others.try_for_each(|position| self.check_part(schema, whole, position))
    }

    fn check_members(&mut self, node: &SchemaNode, whole: &Json, members: &Members) -> Outcome {
        for (position, name) in members.keys().enumerate() {
            self.steps.spend(1 + name.len() / BYTES_PER_STEP)?;
            let mut schemas = Vec::from_iter(node.properties.get(name).copied());
            for (pattern, schema) in &node.pattern_properties {
                if self.matches(pattern, name)? {
                    schemas.push(*schema);
                }
            }
            if schemas.is_empty() {
                if node.other_properties == Some(NOTHING) {
                    let failure = Failure::invalid("the schema has no such property, and allows no others");
                    return Err(failure.placed(|misfit| misfit.in_member(name)));
                }
                schemas.extend(node.other_properties);
            }
            for schema in schemas {
                self.check_part(schema, whole, position)?;
            }
            if let Some(schema) = node.property_names
                && self.probe(schema, &name.as_str().into())?.is_some()
            {
                let failure = Failure::invalid("`propertyNames` does not allow that name");
                return Err(failure.placed(|misfit| misfit.in_member(name)));
            }
        }
        Ok(())
    }

    fn check_contains(&mut self, contains: Contains, items: &[Json]) -> Outcome {
        let mut count = 0;
        for (index, item) in items.iter().enumerate() {
            if self.probe(contains.schema, item)?.is_none() {
                count += 1;
                if contains.evaluates {
                    self.mark(index);
                }
            }
        }
        check_count(contains.count, count, "Contains", "items that satisfy `contains`")
    }

    fn check_choice(&mut self, choice: &Choice, value: &Json) -> Outcome {
        match choice {
            Choice::AnyOf(branches) => self
                .count_branches(branches, value, self.graph.has_unevaluated)
                .map(|_| ()),
            Choice::OneOf(branches) => match self.count_branches(branches, value, true)? {
                1 => Ok(()),
                count => Err(Failure::invalid(format_args!(
                    "it satisfies {count} branches of a `oneOf`"
                ))),
            },
            Choice::Condition {
                test, then, otherwise, ..
            } => {
                let holds = self.attempt(*test, value)?.is_none();
                self.check(if holds { *then } else { *otherwise }, value)
            }
        }
    }

    /// If no branch holds, the cause is that of the first which has followed the value furthest.
    fn count_branches(&mut self, branches: &[NodeId], value: &Json, tries_all: bool) -> Result<usize, Failure> {
        let mut count = 0;
        let mut furthest: Option<Misfit> = None;
        for branch in branches {
            match self.attempt(*branch, value)? {
                None if tries_all => count += 1,
                None => return Ok(1),
                Some(misfit) if (furthest.as_ref()).is_none_or(|best| misfit.path.len() > best.path.len()) => {
                    furthest = Some(misfit);
                }
                Some(_) => {}
            }
        }
        match count {
            0 => Err(furthest.map_or_else(|| Failure::invalid("the schema has no branch"), Failure::Invalid)),
            _ => Ok(count),
        }
    }

    fn check_assertions(&mut self, asserts: &Assertions, value: &Json) -> Outcome {
        if let Json::Number(text) | Json::String(text) = value {
            self.steps.spend(text.len() / BYTES_PER_STEP)?;
        }
        if let Some(values) = &asserts.values
            && !values.contains(&self.spell(value)?)
        {
            return Err(not_listed(values));
        }
        let value_type = Types::of(value);
        if asserts.types == Types::NONE {
            return Err(Failure::invalid("the schema allows no value there"));
        }
        if !asserts.types.overlaps(value_type) {
            let allowed = asserts.types.describe();
            return Err(Failure::invalid(format_args!(
                "its type is {}, and not {allowed}",
                value_type.describe()
            )));
        }
        match value {
            Json::Number(text) => check_number(asserts, &Number::parse(text))?,
            Json::String(text) => self.check_string(asserts, text)?,
            Json::Array(items) => self.check_array(asserts, items)?,
            Json::Object(members) => self.check_object(asserts, members)?,
            Json::Null | Json::Bool(_) => {}
        }
        let mut labels = asserts.labels.iter().filter(|label| label.types.overlaps(value_type));
        labels.try_for_each(|label| (self.check_label)(label, value))
    }

    fn check_string(&mut self, asserts: &Assertions, text: &str) -> Outcome {
        check_count(asserts.length, text.chars().count(), "Length", "characters")?;
        match &asserts.pattern {
            Some(pattern) if !self.matches(pattern, text)? => Err(Failure::invalid(format_args!(
                "it does not match the pattern `{}`",
                pattern.text()
            ))),
            _ => Ok(()),
        }
    }

    fn check_array(&mut self, asserts: &Assertions, items: &[Json]) -> Outcome {
        check_count(asserts.item_count, items.len(), "Items", "items")?;
        if asserts.has_unique_items {
            let mut seen = HashSet::new();
            for (index, item) in items.iter().enumerate() {
                if !seen.insert(self.spell(item)?) {
                    return Err(Failure::invalid("it repeats an earlier item").placed(|misfit| misfit.in_item(index)));
                }
            }
        }
        Ok(())
    }

    fn check_object(&mut self, asserts: &Assertions, members: &Members) -> Outcome {
        check_count(asserts.property_count, members.len(), "Properties", "properties")?;
        let name_steps = asserts.required.iter().map(|name| 1 + name.len() / BYTES_PER_STEP);
        self.steps.spend(name_steps.sum())?;
        let missing = asserts.required.iter().filter(|name| !members.contains_key(*name));
        match listed(missing.map(|name| format!("'{name}'"))).as_str() {
            "" => Ok(()),
            names => Err(Failure::invalid(format_args!("missing properties {names}"))),
        }
    }

    fn spell(&mut self, value: &Json) -> Result<String, OutOfSteps> {
        let spelled = spelling(value);
        self.steps.spend(1 + spelled.len() / 4)?;
        Ok(spelled)
    }

    fn matches(&mut self, pattern: &Pattern, text: &str) -> Result<bool, Failure> {
        pattern.matches(text, self.steps)?.ok_or_else(|| {
            Failure::undecided(format_args!(
                "the pattern `{}` is invalid, too large, or backtracks too often",
                pattern.text()
            ))
        })
    }
}

fn check_number(asserts: &Assertions, number: &Number) -> Outcome {
    if let Some(bound) = asserts.bounds.iter().find(|bound| !bound.allows(number)) {
        let keyword = bound.keyword();
        return Err(Failure::invalid(format_args!(
            "it is {number}, and the `{keyword}` is {}",
            bound.value
        )));
    }
    let Some(divisor) = &asserts.multiple_of else {
        return Ok(());
    };
    match number.is_multiple_of(divisor) {
        Some(true) => Ok(()),
        Some(false) => Err(Failure::invalid(format_args!(
            "{number} is not a multiple of {divisor}"
        ))),
        None => Err(Failure::undecided("its `multipleOf` has too many digits")),
    }
}

/// `counted` is what follows `min` and `max` in the keywords.
fn check_count(Count { min, max }: Count, count: usize, counted: &str, unit: &str) -> Outcome {
    let bound = match count as u64 {
        count if count < min => format!("`min{counted}` is {min}"),
        count if count > max => format!("`max{counted}` is {max}"),
        _ => return Ok(()),
    };
    Err(Failure::invalid(format_args!(
        "its number of {unit} is {count}, and {bound}"
    )))
}

fn not_listed(values: &BTreeSet<String>) -> Failure {
    let shown = values.iter().take(SHOWN_VALUES_MAX).map(|value| shown(value));
    let rest = if values.len() > SHOWN_VALUES_MAX {
        " and others"
    } else {
        ""
    };
    Failure::invalid(format_args!("`enum` or `const` allows only {}{rest}", listed(shown)))
}
