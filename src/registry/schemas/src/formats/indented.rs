//! JSON in indented lines. A value that fits into its line stays there, so an Avro field is mostly one line.

use millrace_values::ordered_json::{Json, Members};

use super::{error::FormatError, work::Budget};

/// Bytes of a value that stays in one line.
const LINE_BYTES_MAX: usize = 100;
/// Bytes of output for one step of the budget. Indentation can make a text a hundred times as long.
const BYTES_PER_STEP: usize = 2;

pub(super) fn indent(json: &Json, budget: &mut Budget) -> Result<String, FormatError> {
    let mut text = String::new();
    write(json, 0, &mut text, budget)?;
    Ok(text)
}

fn write(json: &Json, depth: usize, text: &mut String, budget: &mut Budget) -> Result<(), FormatError> {
    let mut line = String::new();
    if write_in_line(json, &mut line) {
        text.push_str(&line);
        return budget.spend(line.len() / BYTES_PER_STEP);
    }
    let (brackets, members): (_, Vec<_>) = match json {
        Json::Array(items) => (['[', ']'], items.iter().map(|item| (None, item)).collect()),
        Json::Object(members) => (
            ['{', '}'],
            members.iter().map(|(name, value)| (Some(name), value)).collect(),
        ),
        long_scalar => {
            text.push_str(&long_scalar.to_string());
            return Ok(());
        }
    };
    text.push(brackets[0]);
    for (index, (name, value)) in members.into_iter().enumerate() {
        text.push_str(if index == 0 { "\n" } else { ",\n" });
        text.push_str(&"  ".repeat(depth + 1));
        budget.spend(depth + 1)?;
        if let Some(name) = name {
            text.push_str(&format!("{}: ", Json::from(name.as_str())));
        }
        write(value, depth + 1, text, budget)?;
    }
    text.push_str(&format!("\n{}{}", "  ".repeat(depth), brackets[1]));
    Ok(())
}

/// Returns false as soon as the line is too long.
fn write_in_line(json: &Json, line: &mut String) -> bool {
    let separator = |index| if index == 0 { "" } else { ", " };
    match json {
        // The parts of a schema get lines of their own, so that a comparison shows which ones have changed.
        Json::Object(members) if members.contains_key("fields") || members.contains_key("properties") => return false,
        Json::Array(items) if items.iter().any(|item| item.as_object().is_some_and(is_field)) => return false,
        Json::Array(items) => {
            line.push('[');
            for (index, item) in items.iter().enumerate() {
                line.push_str(separator(index));
                if !write_in_line(item, line) {
                    return false;
                }
            }
            line.push(']');
        }
        Json::Object(members) => {
            line.push('{');
            for (index, (name, value)) in members.iter().enumerate() {
                line.push_str(&format!("{}{}: ", separator(index), Json::from(name.as_str())));
                if value.as_object().is_some() && name != "type" || !write_in_line(value, line) {
                    return false;
                }
            }
            line.push('}');
        }
        scalar => line.push_str(&scalar.to_string()),
    }
    line.len() <= LINE_BYTES_MAX
}

fn is_field(members: &Members) -> bool {
    members.contains_key("name")
}
