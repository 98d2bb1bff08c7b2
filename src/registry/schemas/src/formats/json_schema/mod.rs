//! JSON Schema, drafts 4 to 2020-12. The crate `millrace_values` compiles a schema and its references
//! into a graph, and [`compare`](mod@compare) checks that one graph accepts every value that another does.

mod arrays;
mod case;
mod choices;
mod compare;
mod emptiness;
mod objects;
mod scalars;
mod slots;
mod twins;

use millrace_values::{
    json_schema::{CompileError, Draft, Options, PatternLimits, SUBSCHEMAS_MAX, compile, node::Graph},
    ordered_json::{Json, line_of},
};

use super::{
    error::FormatError,
    work::{Breaks, Budget, Referenced, Strictness},
};

/// A request's budget pays for at most 2,000 automata. A pattern beyond these limits may match any name.
const PATTERN_LIMITS: PatternLimits = PatternLimits {
    automaton_bytes_max: 32 << 10,
    backtracks_max: 1_000,
};

pub(crate) struct Schema {
    json: Json,
    /// Without `$schema` it is of draft 7, as for Confluent's serializer in Java.
    graph: Graph,
    /// The same as of 2020-12, which is the default of validators in Python, if that makes a difference.
    modern_graph: Option<Graph>,
}

pub(super) fn parse(
    text: &str,
    references: &[Referenced<'_>],
    strictness: Strictness,
    budget: &mut Budget,
) -> Result<Schema, FormatError> {
    let json = Json::parse(text)?;
    let documents = references.iter().map(|one| Ok((one.name, Json::parse(one.text)?)));
    let documents: Vec<_> = documents.collect::<Result<_, FormatError>>()?;
    let mut read_as = |default_draft, strictness| {
        let options = Options {
            strictness,
            default_draft,
            pattern_limits: PATTERN_LIMITS,
        };
        compile(&json, &documents, options, budget.steps()).map_err(|error| refusal(error, text))
    };
    let graph = read_as(Draft::V7, strictness)?;
    let modern_graph = (graph.depends_on_default_draft).then(|| read_as(Draft::V2020, Strictness::Stored));
    let modern_graph = modern_graph.transpose()?;
    Ok(Schema {
        json,
        graph,
        modern_graph,
    })
}

fn refusal(error: CompileError, text: &str) -> FormatError {
    match error {
        CompileError::Invalid { path, reason } if path.is_empty() => FormatError::invalid(reason),
        CompileError::Invalid { path, reason } => {
            FormatError::invalid(format_args!("at line {}, {reason}", line_of(text, &path)))
        }
        CompileError::TooManySubschemas => FormatError::TooMany {
            count_max: SUBSCHEMAS_MAX,
            elements: "subschemas",
        },
        CompileError::TooSlow => FormatError::TooSlow,
    }
}

/// Finds the first place at which the reader may refuse a value, by either default draft.
pub(super) fn compare(reader: &Schema, writer: &Schema, budget: &mut Budget) -> Result<Breaks, FormatError> {
    let mut breaks = Breaks::default();
    if let Some(mismatch) = compare::first_mismatch(&reader.graph, &writer.graph, budget)? {
        breaks.add(&mismatch, mismatch.advice);
    } else if reader.modern_graph.is_some() || writer.modern_graph.is_some() {
        let read = reader.modern_graph.as_ref().unwrap_or(&reader.graph);
        let written = writer.modern_graph.as_ref().unwrap_or(&writer.graph);
        if let Some(mismatch) = compare::first_mismatch(read, written, budget)? {
            let cause = format_args!("{mismatch}, for validators that take a missing `$schema` as 2020-12");
            breaks.add(cause, mismatch.advice);
        }
    }
    Ok(breaks)
}

/// With `normalize`, the members of all objects are sorted.
pub(super) fn print(schema: &Schema, normalize: bool) -> String {
    let mut json = schema.json.clone();
    if normalize {
        json.sort();
    }
    json.to_string()
}
