//! Rewrites what protox's parser would refuse or respell, and leads its positions back to the file.
//!
//! | in the file | for the parser | because it |
//! |---|---|---|
//! | an option's value | the value's text, as a string in braces | refuses lists and `-inf`, and respells numbers |
//! | `extensions 5 [` | `extensions 5 to 5 [` | expects options only after a range |
//! | a default of more than 64 bits | the same with `.0` | takes it for an integer |
//! | a default of bytes without quotes | the same in quotes | refuses what Confluent's registry stores |

use std::{iter, ops::Range};

use millrace_values::ProtobufTokens;
use prost_types::source_code_info::Location;

use super::{
    options::{self, quoted},
    spelling::{Span, Spelling},
};
use crate::formats::error::FormatError;

#[derive(Default)]
pub(super) struct Adapted {
    pub(super) text: String,
    edits: Vec<Edit>,
}

/// Where a replacement ends. Both texts are equal from there to the next one.
#[derive(Clone, Copy, Default)]
struct Edit {
    adapted_end: usize,
    original_end: usize,
}

pub(super) fn adapt(spelling: &Spelling) -> Result<Adapted, FormatError> {
    let mut adapter = Adapter {
        spelling,
        tokens: ProtobufTokens(&spelling.text),
        adapted: Adapted::default(),
    };
    // The tokens of the current statement, without the values of options.
    let mut statement = Vec::new();
    let mut is_in_brackets = false;
    while let Some(token) = adapter.tokens.next() {
        match (token, &statement[..]) {
            (";" | "{" | "}", _) => {
                statement.clear();
                is_in_brackets = false;
                continue;
            }
            ("[", ["extensions", number] | ["extensions", .., ",", number]) => {
                let bracket = adapter.offset() - token.len();
                adapter.replace(bracket..bracket, &format!(" to {number} "));
            }
            ("=", ["bytes", .., "[" | ",", "default"] | [_, "bytes", .., "[" | ",", "default"]) => adapter.quote_word(),
            ("=", [.., "[" | ",", "default"]) => adapter.widen_integer(),
            ("=", [.., "[" | ",", "json_name"]) => {}
            ("=", ["option", _, ..]) => adapter.wrap_value()?,
            ("=", _) if is_in_brackets => adapter.wrap_value()?,
            _ => {}
        }
        is_in_brackets = token == "[" || is_in_brackets && token != "]";
        statement.push(token);
    }
    let end = spelling.text.len();
    adapter.replace(end..end, "");
    Ok(adapter.adapted)
}

struct Adapter<'a> {
    spelling: &'a Spelling,
    tokens: ProtobufTokens<'a>,
    adapted: Adapted,
}

impl Adapter<'_> {
    /// The end of the last token.
    fn offset(&self) -> usize {
        self.spelling.text.len() - self.tokens.0.len()
    }

    fn replace(&mut self, bytes: Range<usize>, replacement: &str) {
        let copied = self.adapted.edits.last().map_or(0, |edit| edit.original_end);
        let text = &mut self.adapted.text;
        text.extend([&self.spelling.text[copied..bytes.start], replacement]);
        self.adapted.edits.push(Edit {
            adapted_end: text.len(),
            original_end: bytes.end,
        });
    }

    fn wrap_value(&mut self) -> Result<(), FormatError> {
        let start = self.offset();
        let wrapped = options::take_wrapped(&mut self.tokens.0);
        let end = self.offset();
        if let Some(wrapped) = wrapped.map_err(|error| self.spelling.refusal_at(end, error))? {
            self.replace(start..end, &wrapped);
        }
        Ok(())
    }

    fn widen_integer(&mut self) {
        let mut ahead = self.tokens.clone();
        let digits = ahead.find(|token| *token != "-").unwrap_or_default();
        let is_decimal = !digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit());
        if is_decimal && !ahead.0.starts_with('.') && digits.parse::<u64>().is_err() {
            self.tokens = ahead;
            self.replace(self.offset()..self.offset(), ".0");
        }
    }

    fn quote_word(&mut self) {
        let start = self.offset();
        let value = self.tokens.0.trim_start();
        let rest = value.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_-.".contains(c));
        if let Some(word) = value.strip_suffix(rest).filter(|word| !word.is_empty()) {
            self.tokens.0 = rest;
            self.replace(start..self.offset(), &quoted(word.as_bytes()));
        }
    }
}

impl Adapted {
    pub(super) fn original_offset(&self, offset: usize) -> usize {
        let (earlier, later) = (self.edits).split_at(self.edits.partition_point(|edit| edit.adapted_end <= offset));
        let last = earlier.last().copied().unwrap_or_default();
        let shifted = last.original_end + (offset - last.adapted_end);
        later.first().map_or(shifted, |next| shifted.min(next.original_end))
    }

    /// The parser gives a location as a line, a column, a line if it is another one, and a column.
    pub(super) fn original_spans(&self, locations: Vec<Location>) -> Vec<Span> {
        let later_lines = self.text.match_indices('\n').map(|(offset, _)| offset + 1);
        let line_offsets: Vec<usize> = iter::once(0).chain(later_lines).collect();
        let offset = |line: i32, column: i32| self.original_offset(line_offsets[line as usize] + column as usize);
        let spans = locations.into_iter().filter_map(|Location { path, span, .. }| {
            let bytes = match span[..] {
                [line, start, end] => offset(line, start)..offset(line, end),
                [line, start, last_line, end] => offset(line, start)..offset(last_line, end),
                _ => return None,
            };
            Some(Span { path, bytes })
        });
        spans.collect()
    }
}
