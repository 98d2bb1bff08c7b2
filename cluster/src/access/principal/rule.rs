//! One `RULE:PATTERN/REPLACEMENT/`, read in two ways: as Kafka reads it, and in the syntax of
//! `regex-lite`, in which rules for the plain spelling of names are written.

use fancy_regex::Regex;

use super::replacement::{MissingGroup, Replacement, TooManySteps, whole_pattern};

/// A rule that replaces a name which its pattern matches as a whole. At least one reading is valid.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    java: Option<JavaRule>,
    plain: Option<(regex_lite::Regex, String)>,
    case: Option<Case>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Case {
    Lower,
    Upper,
}

impl Case {
    pub(super) fn apply(case: Option<Self>, name: String) -> String {
        match case {
            None => name,
            Some(Self::Lower) => name.to_lowercase(),
            Some(Self::Upper) => name.to_uppercase(),
        }
    }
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
        Ok(java.apply(name)?.map(|name| Case::apply(self.case, name)))
    }

    /// Whether the rule is valid in the syntax for the plain spelling.
    pub(super) fn has_plain_syntax(&self) -> bool {
        self.plain.is_some()
    }

    /// The user name for a name in the plain spelling; `None` if the rule does not match.
    pub(super) fn apply_plain(&self, name: &str) -> Option<String> {
        let (pattern, by) = self.plain.as_ref().filter(|(pattern, _)| pattern.is_match(name))?;
        Some(Case::apply(self.case, pattern.replace(name, by).into_owned()))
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

#[derive(Clone, Debug)]
struct JavaRule {
    /// The pattern, anchored to match a whole name.
    whole: Regex,
    replacement: Replacement,
}

impl JavaRule {
    fn new(pattern: &str, by: &str) -> Result<Self, String> {
        Ok(Self {
            whole: whole_pattern(pattern)?,
            replacement: Replacement::new(pattern, by, MissingGroup::Literal)?,
        })
    }

    /// Kafka tests the whole name, and then calls `replaceAll`, which may find a shorter match.
    fn apply(&self, name: &str) -> Result<Option<String>, TooManySteps> {
        if !self.whole.is_match(name).map_err(|_| TooManySteps)? {
            return Ok(None);
        }
        self.replacement.apply(name, usize::MAX).map(Some)
    }
}
