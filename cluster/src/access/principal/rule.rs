//! One `RULE:PATTERN/REPLACEMENT/`, read in two ways: as Kafka reads it, and in the syntax of
//! `regex-lite`, in which rules for the plain spelling of names are written.

use fancy_regex::{Captures, Regex};

use super::java_pattern::{self, PatternError};

/// A pattern needs more steps for a name than the library allows.
#[derive(Debug)]
pub(super) struct TooManySteps;

/// A rule that replaces a name which its pattern matches as a whole. At least one reading is valid.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    java: Option<JavaRule>,
    plain: Option<(regex_lite::Regex, String)>,
    case: Option<Case>,
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Lower,
    Upper,
}

impl Rule {
    /// Reads `PATTERN/REPLACEMENT/[LU]`. Returns the rule, and what follows it.
    pub(super) fn parse(text: &str) -> Result<(Self, &str), String> {
        let missing = || format!("RULE:{text} is not RULE:PATTERN/REPLACEMENT/ with an optional L or U");
        let (pattern, rest) = until_slash(text).ok_or_else(missing)?;
        let (by, rest) = until_slash(rest).ok_or_else(missing)?;
        let (case, rest) = match rest.as_bytes().first() {
            Some(b'L') => (Some(Case::Lower), &rest[1..]),
            Some(b'U') => (Some(Case::Upper), &rest[1..]),
            _ => (None, rest),
        };
        let plain = regex_lite::Regex::new(&format!("^(?:{pattern})$")).ok().map(|pattern| {
            // `$1x` is the first group and an x.
            let groups = regex_lite::Regex::new(r"\$(\d)").expect("the pattern is valid");
            (pattern, groups.replace_all(&by, "$${$1}").into_owned())
        });
        let java = match JavaRule::new(&pattern, &by) {
            Err(reason) if plain.is_none() => return Err(reason),
            java => java.ok(),
        };
        Ok((Self { java, plain, case }, rest))
    }

    /// The user name that Kafka derives from a name in Java's spelling; `None` if the rule does not
    /// match.
    pub(super) fn apply_java(&self, name: &str) -> Result<Option<String>, TooManySteps> {
        let Some(java) = &self.java else {
            return Ok(self.apply_plain(name));
        };
        let replaced = java.apply(name).map_err(|_| TooManySteps)?;
        Ok(replaced.map(|name| self.in_case(name)))
    }

    /// Whether the rule is valid in the syntax for the plain spelling.
    pub(super) fn has_plain_syntax(&self) -> bool {
        self.plain.is_some()
    }

    /// The user name for a name in the plain spelling; `None` if the rule does not match.
    pub(super) fn apply_plain(&self, name: &str) -> Option<String> {
        let (pattern, by) = self.plain.as_ref().filter(|(pattern, _)| pattern.is_match(name))?;
        Some(self.in_case(pattern.replace(name, by).into_owned()))
    }

    fn in_case(&self, name: String) -> String {
        match self.case {
            None => name,
            Some(Case::Lower) => name.to_lowercase(),
            Some(Case::Upper) => name.to_uppercase(),
        }
    }
}

/// Splits at the first slash without a backslash before it.
fn until_slash(text: &str) -> Option<(String, &str)> {
    let mut part = String::new();
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '/' => return Some((part, &text[at + 1..])),
            '\\' => match letters.next() {
                Some((_, '/')) => part.push('/'),
                Some((_, other)) => part.extend(['\\', other]),
                None => return None,
            },
            other => part.push(other),
        }
    }
    None
}

/// A part of a replacement.
#[derive(Clone, Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

#[derive(Clone, Debug)]
struct JavaRule {
    /// The pattern, anchored to match a whole name.
    whole: Regex,
    anywhere: Regex,
    by: Vec<Piece>,
}

impl JavaRule {
    fn new(pattern: &str, by: &str) -> Result<Self, String> {
        let compile = || -> Result<_, PatternError> {
            let pattern = java_pattern::translate(pattern)?;
            let whole = Regex::new(&format!(r"\A(?:{pattern})\z")).map_err(Box::new)?;
            Ok((whole, Regex::new(&pattern).map_err(Box::new)?))
        };
        let (whole, anywhere) = compile().map_err(|e| format!("{pattern:?} is no pattern: {e}"))?;
        let by = pieces(by, &anywhere)
            .ok_or_else(|| format!("in {by:?} a $ names no group of {pattern:?}: write \\$ for the character"))?;
        Ok(Self { whole, anywhere, by })
    }

    /// Kafka tests the whole name, and then calls `replaceAll`. That may find a shorter match, and an
    /// empty one after another: `.*/guest/` gives `guestguest`.
    fn apply(&self, name: &str) -> Result<Option<String>, Box<fancy_regex::Error>> {
        if !self.whole.is_match(name)? {
            return Ok(None);
        }
        let (mut out, mut copied, mut from) = (String::new(), 0, 0);
        while from <= name.len()
            && let Some(groups) = self.anywhere.captures_from_pos(name, from)?
            && let Some(found) = groups.get(0)
        {
            out += &name[copied..found.start()];
            self.expand(&groups, &mut out);
            copied = found.end();
            let next_letter = name[copied..].chars().next().map_or(1, char::len_utf8);
            from = copied + if found.range().is_empty() { next_letter } else { 0 };
        }
        Ok(Some(out + &name[copied..]))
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
fn pieces(by: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let last_group = pattern.captures_len() - 1;
    let (mut letters, mut pieces) = (by.chars().peekable(), Vec::new());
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
                // Kafka leaves the number of a missing group as text, if there are any groups.
                _ if last_group > 0 => Piece::Literal('$'),
                _ => return None,
            },
            other => Piece::Literal(other),
        });
    }
    Some(pieces)
}
