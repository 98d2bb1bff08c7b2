//! Reduces the text of a `.proto` file to the declarations that decoding needs.
//!
//! protox's parser copies an `extend`'s name for each of its fields, and options for each range of
//! `extensions`, which takes quadratic memory. Comments, options, services, reserved ranges and
//! extensions without groups are therefore dropped first, and the rest is measured.

use std::iter::Peekable;

use crate::{
    error::{SchemaError, SchemaMemory},
    limits::{NAME_BYTES_MAX, SCHEMA_DEPTH_MAX},
};

/// Estimated bytes of a token in the parser's tree and its locations.
const TOKEN_BYTES: usize = 150;

/// Words, strings with their quotes, and single other characters.
#[derive(Clone)]
pub struct Tokens<'a>(pub &'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        loop {
            self.0 = self
                .0
                .trim_start_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
            let (comment, end) = match self.0.split_at_checked(2) {
                Some(("//", comment)) => (comment, "\n"),
                Some(("/*", comment)) => (comment, "*/"),
                _ => break,
            };
            self.0 = comment.split_once(end).map_or("", |(_, rest)| rest);
        }
        let first = self.0.chars().next()?;
        let len = match first {
            '"' | '\'' => {
                let mut is_escaped = false;
                let ends = |c| {
                    let ends = c == first && !is_escaped;
                    is_escaped = c == '\\' && !is_escaped;
                    ends
                };
                self.0[1..].find(ends).map(|position| position + 2)
            }
            _ if is_in_word(first) => self.0.find(|c| !is_in_word(c)),
            _ => Some(first.len_utf8()),
        };
        let token;
        (token, self.0) = self.0.split_at(len.unwrap_or(self.0.len()));
        Some(token)
    }
}

pub(super) fn is_in_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The tokens that are kept, with spaces between them.
pub(super) fn declarations(text: &str, memory: &mut SchemaMemory) -> Result<String, SchemaError> {
    let (mut tokens, mut kept) = (Tokens(text).peekable(), String::new());
    let (mut depth, mut begins_statement) = (0_usize, true);
    while let Some(token) = tokens.next() {
        // A value of an enum may have the name of a keyword.
        let is_keyword = begins_statement && tokens.peek() != Some(&"=");
        match token {
            "edition" if begins_statement && depth == 0 => {
                return Err(SchemaError::invalid(
                    "Protobuf's editions are not supported; register the file as proto2 or proto3",
                ));
            }
            "option" if is_keyword && tokens.clone().take(4).eq(["map_entry", "=", "true", ";"]) => {}
            "option" | "reserved" | "extensions" if is_keyword => {
                skip_through(&mut tokens, ";");
                continue;
            }
            "service" if is_keyword && depth == 0 => {
                skip_through(&mut tokens, "{");
                skip_through(&mut tokens, "}");
                continue;
            }
            // Each level reads ahead to its end. A level of messages can take an `extend` and a group.
            "extend" if is_keyword && depth > 2 * SCHEMA_DEPTH_MAX => return Err(SchemaError::TooDeep),
            "extend" if is_keyword => {
                skip_through(&mut tokens, "{");
                let mut after_block = tokens.clone();
                // A group declares a message, which a field elsewhere may have as its type.
                if skip_through(&mut after_block, "}") {
                    memory.add(3 * TOKEN_BYTES)?;
                    kept.push_str("extend _ { ");
                    depth += 1;
                } else {
                    tokens = after_block;
                }
                continue;
            }
            "[" => {
                skip_through(&mut tokens, "]");
                continue;
            }
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        if token.len() > NAME_BYTES_MAX {
            return Err(SchemaError::LongName);
        }
        if token.contains(|c: char| c == '\\' || c == '#' || c.is_control()) {
            return Err(SchemaError::invalid(format_args!("{token:?} is not expected")));
        }
        memory.add(TOKEN_BYTES + token.len())?;
        kept.extend([token, " "]);
        begins_statement = matches!(token, ";" | "{" | "}");
    }
    Ok(kept)
}

/// Skips up to and including `end` outside of brackets. Returns whether it has skipped a block that
/// is not within square brackets.
fn skip_through(tokens: &mut Peekable<Tokens<'_>>, end: &str) -> bool {
    let (mut depth, mut has_block) = (0_usize, false);
    for token in tokens {
        match token {
            _ if depth == 0 && token == end => break,
            "{" | "[" => {
                has_block |= depth == 0 && token == "{";
                depth += 1;
            }
            "}" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    has_block
}
