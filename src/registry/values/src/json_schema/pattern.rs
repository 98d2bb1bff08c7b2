//! The regular expressions of `pattern` and `patternProperties`, in the dialect of ECMAScript.

use std::{
    hash::{Hash, Hasher},
    sync::OnceLock,
};

use fancy_regex::{Error, Expr, ParseError, Regex, RegexBuilder};

use super::steps::{OutOfSteps, Steps};

/// The steps of compiling an automaton. Look-arounds and back-references split a pattern into several.
const AUTOMATON_STEPS: usize = 2_000;
/// The steps of matching a byte against a pattern that has many states, or backtracks.
const SLOW_BYTE_STEPS: usize = 100;

/// What one pattern may take.
#[derive(Clone, Copy)]
pub struct PatternLimits {
    pub automaton_bytes_max: usize,
    pub backtracks_max: usize,
}

/// It is compiled at its first use. Patterns are equal if their texts are.
pub struct Pattern {
    text: String,
    limits: PatternLimits,
    /// Where the pattern looks around or refers back.
    backtracking_count: usize,
    /// `None` if the pattern is invalid or too large.
    regex: OnceLock<Option<Regex>>,
}

impl Pattern {
    pub(super) fn new(text: &str, limits: PatternLimits) -> Self {
        let is_backtracking = |pair: &&[u8]| matches!(pair, [b'?', b'=' | b'!' | b'<'] | [b'\\', b'1'..=b'9' | b'k']);
        Self {
            text: text.to_owned(),
            limits,
            backtracking_count: text.as_bytes().windows(2).filter(is_backtracking).count(),
            regex: OnceLock::new(),
        }
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Why the text is a pattern in no dialect: its brackets do not match, or it ends within an escape.
    pub(super) fn fault(&self, steps: &mut Steps) -> Result<Option<ParseError>, OutOfSteps> {
        use ParseError::{GeneralParseError, InvalidClass, TrailingBackslash, UnclosedOpenParen};
        steps.spend(self.translation_steps())?;
        Ok(match Expr::parse_tree(&self.translated()) {
            Err(Error::ParseError(
                _,
                fault @ (GeneralParseError(_) | InvalidClass | TrailingBackslash | UnclosedOpenParen),
            )) => Some(fault),
            _ => None,
        })
    }

    /// `None` if the pattern is invalid, or exceeds its limits.
    ///
    /// # Errors
    /// [`OutOfSteps`].
    pub fn matches(&self, text: &str, steps: &mut Steps) -> Result<Option<bool>, OutOfSteps> {
        if self.regex.get().is_none() {
            steps.spend(self.translation_steps())?;
            steps.spend(AUTOMATON_STEPS * (1 + 2 * self.backtracking_count))?;
        }
        let slow_count = usize::from(self.text.contains('{')) + self.backtracking_count.min(1);
        steps.spend((1 + text.len()).saturating_mul(1 + self.text.len() / 8 + slow_count * SLOW_BYTE_STEPS))?;
        let regex = self.regex.get_or_init(|| self.compile());
        Ok(regex.as_ref().and_then(|regex| regex.is_match(text).ok()))
    }

    /// Whether the two demand different beginnings, as `^x-` and `^id_` do.
    #[must_use]
    pub fn excludes(&self, other: &Self) -> bool {
        let mut pairs = self.prefix().bytes().zip(other.prefix().bytes());
        pairs.any(|(own, others)| own != others)
    }

    /// A text with which every match begins.
    fn prefix(&self) -> &str {
        let Some(anchored) = self.text.strip_prefix('^').filter(|rest| !rest.contains('|')) else {
            return "";
        };
        let rest = anchored.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_-:/@".contains(c));
        let is_last_optional = rest.starts_with(['?', '*', '{']);
        &anchored[..(anchored.len() - rest.len()).saturating_sub(is_last_optional.into())]
    }

    /// The translation may parse the text again for each escape.
    fn translation_steps(&self) -> usize {
        let escape_count = self.text.matches('\\').count();
        self.text.len().saturating_mul(2 + escape_count / 16)
    }

    /// What is not ECMAScript is tried as it is written, since Confluent's registry takes Java's dialect.
    fn translated(&self) -> String {
        let plain = without_lenient_forms(&self.text);
        jsonschema_regex::to_rust_regex(&plain).map_or_else(|()| plain.clone(), String::from)
    }

    fn compile(&self) -> Option<Regex> {
        RegexBuilder::new(&self.translated())
            .delegate_size_limit(self.limits.automaton_bytes_max)
            .delegate_dfa_size_limit(self.limits.automaton_bytes_max)
            .backtrack_limit(self.limits.backtracks_max)
            .build()
            .ok()
    }
}

/// Respells what Java allows and the libraries do not: `[\w-.]`, `\<`, and quotes between `\Q` and `\E`.
fn without_lenient_forms(mut rest: &str) -> String {
    let mut plain = String::new();
    while let Some((before, escaped)) = rest.split_once('\\') {
        plain.push_str(before);
        let (letter, after) = escaped.split_at(escaped.ceil_char_boundary(1));
        rest = after;
        match letter {
            "Q" => {
                let (quote, after_quote) = after.split_once("\\E").unwrap_or((after, ""));
                plain.push_str(&fancy_regex::escape(quote));
                rest = after_quote;
            }
            "<" | ">" => plain.push_str(letter),
            "d" | "D" | "s" | "S" | "w" | "W" if after.starts_with('-') => plain.extend(["\\", letter, "\\"]),
            _ => plain.extend(["\\", letter]),
        }
    }
    plain + rest
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}

impl Hash for Pattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}
