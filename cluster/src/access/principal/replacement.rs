//! Replaces the matches of a pattern as `java.util.regex.Matcher` does.

use fancy_regex::{Captures, Regex};

use super::java_pattern::{self, PatternError};

/// A pattern needs more steps for a name than the library allows.
#[derive(Debug)]
pub(super) struct TooManySteps;

/// What `$7` is in a replacement if the pattern has fewer groups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingGroup {
    /// An error, as in Java.
    Invalid,
    /// Text, if the pattern has any groups, as in Kafka's rules for certificates.
    Literal,
}

/// A part of a replacement.
#[derive(Clone, Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Replacement {
    pattern: Regex,
    by: Vec<Piece>,
}

/// Compiles one of Java's patterns, so that it matches only a whole name.
pub(super) fn whole_pattern(pattern: &str) -> Result<Regex, String> {
    compile(pattern, r"\A(?:", r")\z")
}

fn compile(pattern: &str, before: &str, after: &str) -> Result<Regex, String> {
    let compiled = || -> Result<_, PatternError> {
        let translated = java_pattern::translate(pattern)?;
        Ok(Regex::new(&format!("{before}{translated}{after}")).map_err(Box::new)?)
    };
    compiled().map_err(|e| format!("{pattern:?} is no pattern: {e}"))
}

impl Replacement {
    pub(super) fn new(pattern: &str, by: &str, missing_group: MissingGroup) -> Result<Self, String> {
        let compiled = compile(pattern, "", "")?;
        let by = pieces(by, &compiled, missing_group)
            .ok_or_else(|| format!("in {by:?} a $ names no group of {pattern:?}: write \\$ for the character"))?;
        Ok(Self { pattern: compiled, by })
    }

    /// Replaces the first `count_max` matches. An empty one may follow another: replacing all of
    /// `.*` by `guest` gives `guestguest`.
    pub(super) fn apply(&self, name: &str, count_max: usize) -> Result<String, TooManySteps> {
        let mut out = String::new();
        let mut copied = 0;
        let mut from = 0;
        let mut count = 0;
        while from <= name.len()
            && count < count_max
            && let Some(groups) = self.pattern.captures_from_pos(name, from).map_err(|_| TooManySteps)?
            && let Some(found) = groups.get(0)
        {
            out += &name[copied..found.start()];
            self.expand(&groups, &mut out);
            copied = found.end();
            let next_letter = name[copied..].chars().next().map_or(1, char::len_utf8);
            from = copied + if found.range().is_empty() { next_letter } else { 0 };
            count += 1;
        }
        Ok(out + &name[copied..])
    }

    fn expand(&self, groups: &Captures<'_, str>, out: &mut String) {
        for piece in &self.by {
            match piece {
                Piece::Literal(letter) => out.push(*letter),
                Piece::Group(number) => out.push_str(groups.get(*number).map_or("", |group| group.as_str())),
            }
        }
    }
}

/// Reads a replacement as `Matcher.appendReplacement` does; `None` where that fails.
fn pieces(by: &str, pattern: &Regex, missing_group: MissingGroup) -> Option<Vec<Piece>> {
    let last_group = pattern.captures_len() - 1;
    let mut letters = by.chars().peekable();
    let mut pieces = Vec::new();
    let digit = |letter: Option<&char>| Some(letter?.to_digit(10)? as usize);
    while let Some(letter) = letters.next() {
        pieces.push(match letter {
            '\\' => Piece::Literal(letters.next()?),
            '$' if letters.next_if_eq(&'{').is_some() => {
                let name: String = letters.by_ref().take_while(|letter| *letter != '}').collect();
                Piece::Group(pattern.capture_names().position(|known| known == Some(&name))?)
            }
            '$' => match digit(letters.peek())? {
                first if first <= last_group => {
                    letters.next();
                    let mut number = first;
                    while let Some(longer) = digit(letters.peek()).map(|next| number * 10 + next)
                        && longer <= last_group
                    {
                        letters.next();
                        number = longer;
                    }
                    Piece::Group(number)
                }
                _ if last_group > 0 && missing_group == MissingGroup::Literal => Piece::Literal('$'),
                _ => return None,
            },
            other => Piece::Literal(other),
        });
    }
    Some(pieces)
}
