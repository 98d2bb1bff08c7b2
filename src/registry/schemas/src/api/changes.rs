//! What has changed between two versions, for the console and the commands. Confluent's API has no such route.

use serde::Serialize;
use serde_json::json;
use similar::{Algorithm, ChangeTag};

use super::{
    access::Operation,
    error::Refusal,
    parsing::parse_stored,
    request::RegistryRequest,
    response::{Decision, Shown},
    route::Chosen,
};
use crate::{
    formats::{Budget, Format, Incompatibility},
    store::{NamedVersion, Subject},
};

/// Lines of both versions between their first and their last difference, up to which the equal ones among them are
/// found. That takes quadratic time.
const MATCHED_LINES_MAX: usize = 3_000;

#[derive(Serialize)]
struct Changes<'a> {
    #[serde(flatten)]
    version: Shown<'a>,
    /// The version that it is compared with. The first one has none.
    since: Option<i32>,
    lines: Vec<Line<'a>>,
    /// Why this version cannot read data of the other one.
    backward: Vec<String>,
    /// Why the other version cannot read data of this one.
    forward: Vec<String>,
}

#[derive(Serialize)]
struct Line<'a> {
    /// `+`, `-` or a space.
    sign: char,
    text: &'a str,
}

/// Without the parameter `since`, the version is compared with the one before it.
pub(super) fn changes(
    request: &mut RegistryRequest<'_>,
    subject: &Subject,
    chosen: Chosen,
) -> Result<Decision, Refusal> {
    request.rights.need(Operation::Describe, subject)?;
    let with_deleted = request.query.deleted;
    let new = request.choose(subject, chosen, with_deleted)?;
    let old = match request.query.since {
        Some(number) => Some(request.choose(subject, Chosen::Number(number), with_deleted)?),
        None => request
            .newest_first(subject, with_deleted)
            .find(|found| found.name.number < new.name.number),
    };
    let budget = &mut request.budget;
    let old_text = described(old.unwrap_or(new), budget)?;
    let new_text = described(new, budget)?;
    let mut changes = Changes {
        version: Shown::of(request.store, new),
        since: old.map(|old| old.name.number),
        lines: compare_lines(&old_text, &new_text),
        backward: Vec::new(),
        forward: Vec::new(),
    };
    if let Some(old) = old {
        let old = parse_stored(request.store, old, budget)?;
        let new = parse_stored(request.store, new, budget)?;
        let causes = |reasons: Vec<Incompatibility>| reasons.into_iter().map(|reason| reason.cause).collect();
        changes.backward = causes(new.breaks_reading(&old, budget)?);
        changes.forward = causes(old.breaks_reading(&new, budget)?);
    }
    Ok(Decision::json(&changes))
}

/// The indented text, and then whatever else belongs to the schema.
fn described(found: NamedVersion<'_>, budget: &mut Budget) -> Result<String, Refusal> {
    let schema = &found.version.schema;
    let mut text = schema.format.indent(&schema.text, budget)?;
    let references = Some(&schema.references).filter(|references| !references.is_empty());
    let others = [
        ("references", json!(references)),
        ("metadata", json!(schema.metadata)),
        ("ruleSet", json!(schema.rule_set)),
    ];
    for (name, value) in others.iter().filter(|(_, value)| !value.is_null()) {
        let indented = Format::Json.indent(&value.to_string(), budget)?;
        text = format!("{}\n\n{name}: {indented}", text.trim_end());
    }
    Ok(text)
}

fn compare_lines<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    // A member of JSON does not change by getting a successor.
    let keys = |text: &'a str| Vec::from_iter(text.lines().map(|line| line.trim_end_matches(',')));
    let old_keys = keys(old);
    let new_keys = keys(new);
    let is_equal = |(one, other): &(&&str, &&str)| one == other;
    let start = old_keys.iter().zip(&new_keys).take_while(is_equal).count();
    let from_end = old_keys[start..].iter().rev().zip(new_keys[start..].iter().rev());
    let end_count = from_end.take_while(is_equal).count();
    let old_middle = &old_keys[start..old_keys.len() - end_count];
    let new_middle = &new_keys[start..new_keys.len() - end_count];

    let mut tags = vec![ChangeTag::Equal; start];
    if old_middle.len() + new_middle.len() <= MATCHED_LINES_MAX {
        let operations = similar::capture_diff_slices(Algorithm::Myers, old_middle, new_middle);
        let changes = operations
            .iter()
            .flat_map(|operation| operation.iter_changes(old_middle, new_middle));
        tags.extend(changes.map(|change| change.tag()));
    } else {
        tags.extend(old_middle.iter().map(|_| ChangeTag::Delete));
        tags.extend(new_middle.iter().map(|_| ChangeTag::Insert));
    }
    tags.resize(tags.len() + end_count, ChangeTag::Equal);

    let mut old_lines = old.lines();
    let mut new_lines = new.lines();
    let line = |tag| match tag {
        ChangeTag::Equal => old_lines
            .next()
            .and(new_lines.next())
            .map(|text| Line { sign: ' ', text }),
        ChangeTag::Delete => old_lines.next().map(|text| Line { sign: '-', text }),
        ChangeTag::Insert => new_lines.next().map(|text| Line { sign: '+', text }),
    };
    tags.into_iter().filter_map(line).collect()
}
