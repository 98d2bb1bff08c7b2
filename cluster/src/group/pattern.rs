//! Subscriptions by regular expression (KIP-848), in the syntax of RE2J.
//!
//! The `regex` crate reads much of that syntax differently: `\Q…\E`, octal escapes, `\<`, a literal
//! `{`, and `[`, `&&` or `--` in a class. So a pattern is translated into a subset that has only
//! groups, repetitions, assertions and sets of characters. Topic names are ASCII, and other
//! characters are left out of the sets.

use std::{collections::BTreeSet, fmt::Write};

use regex::bytes::{Regex, RegexBuilder};
use thiserror::Error;

/// Maximum length of a pattern: it is part of a record's key.
pub const PATTERN_BYTES_MAX: usize = i16::MAX as usize;
/// Maximum size of a compiled pattern, and of its cache.
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// Maximum depth of groups. The compiler recurses for each.
const DEPTH_MAX: usize = 50;
/// RE2's bound for the numbers in `{n,m}`.
const REPEATS_MAX: u32 = 1_000;

/// Why a pattern is refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PatternError {
    /// It is longer than [`PATTERN_BYTES_MAX`].
    #[error("the regular expression has {bytes} bytes, and at most {PATTERN_BYTES_MAX} are allowed")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// It needs too much memory, or is nested too deeply.
    #[error("the regular expression is too complex: use smaller repetitions and at most {DEPTH_MAX} nested groups")]
    TooComplex,
    /// It is not valid.
    #[error("the regular expression is not valid in RE2's syntax: {reason}")]
    Syntax {
        /// What is wrong.
        reason: String,
    },
}

fn syntax<T>(reason: &str) -> Result<T, PatternError> {
    Err(PatternError::Syntax { reason: reason.into() })
}

/// A compiled pattern. It takes up to 1 MiB, so groups keep its text instead.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// The pattern is too long, too complex, or not valid in RE2's syntax.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(PatternError::TooLong { bytes: text.len() });
        }
        let translation = Translation {
            rest: text,
            ..Translation::default()
        };
        let compiled = RegexBuilder::new(&format!(r"\A(?:{})\z", translation.run()?))
            .unicode(false)
            .size_limit(COMPILED_BYTES_MAX)
            .dfa_size_limit(COMPILED_BYTES_MAX)
            .build();
        // A translation is valid, so only a limit can fail it.
        compiled.map(Self).map_err(|_| PatternError::TooComplex)
    }

    /// Checks that [`new`](Self::new) takes a pattern.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn check(text: &str) -> Result<(), PatternError> {
        Self::new(text).map(drop)
    }

    /// Whether the whole name of a topic matches.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }
}

/// A set of ASCII characters, with one bit for each.
type Set = u128;

const fn span(first: u32, last: u32) -> Set {
    match (first, last) {
        (128.., _) => 0,
        (_, 127..) => Set::MAX << first,
        _ => (1 << (last + 1)) - (1 << first),
    }
}

const fn one(character: char) -> Set {
    span(character as u32, character as u32)
}

const DIGIT: Set = span('0' as u32, '9' as u32);
const UPPER: Set = span('A' as u32, 'Z' as u32);
const LOWER: Set = span('a' as u32, 'z' as u32);
const LETTER: Set = UPPER | LOWER;
const WORD: Set = DIGIT | LETTER | one('_');
const GRAPHIC: Set = span('!' as u32, '~' as u32);
const SPACE: Set = span(9, 13) | one(' ');

fn posix_class(name: &str) -> Option<Set> {
    Some(match name {
        "alnum" => DIGIT | LETTER,
        "alpha" => LETTER,
        "ascii" => Set::MAX,
        "blank" => one('\t') | one(' '),
        "cntrl" => !(GRAPHIC | one(' ')),
        "digit" => DIGIT,
        "graph" => GRAPHIC,
        "lower" => LOWER,
        "print" => GRAPHIC | one(' '),
        "punct" => GRAPHIC & !(DIGIT | LETTER),
        "space" => SPACE,
        "upper" => UPPER,
        "word" => WORD,
        "xdigit" => DIGIT | span('A' as u32, 'F' as u32) | span('a' as u32, 'f' as u32),
        _ => return None,
    })
}

/// The characters of topic names in a general category or script.
fn unicode_class(name: &str) -> Option<Set> {
    const OTHERS: &str = "C Cc Cf Co Cs Lm Lo Lt M Mc Me Mn Nl No Pe Pf Pi Ps S Sc Sk Sm So Z Zl Zp Zs";
    Some(match name {
        "Any" => Set::MAX,
        "L" | "Latin" => LETTER,
        "Common" => !LETTER,
        "Lu" => UPPER,
        "Ll" => LOWER,
        "N" | "Nd" => DIGIT,
        "P" => one('_') | one('-') | one('.'),
        "Pc" => one('_'),
        "Pd" => one('-'),
        "Po" => one('.'),
        _ if OTHERS.split(' ').any(|other| other == name) => 0,
        _ => return None,
    })
}

/// The element that a repetition at the current position would apply to.
#[derive(Clone, Copy, Default)]
enum Last {
    #[default]
    Nothing,
    Atom,
    Repetition,
}

#[derive(Default)]
struct Translation<'a> {
    rest: &'a str,
    out: String,
    last: Last,
    /// The flag `i`. The others change nothing for a whole name without line breaks.
    ignores_case: bool,
    /// For each open group, `ignores_case` outside of it.
    open: Vec<bool>,
    names: BTreeSet<&'a str>,
}

impl<'a> Translation<'a> {
    fn run(mut self) -> Result<String, PatternError> {
        while let Some(character) = self.next() {
            match character {
                '(' => self.open_group()?,
                ')' => {
                    let Some(outside) = self.open.pop() else {
                        return syntax("`)` closes no group");
                    };
                    self.ignores_case = outside;
                    self.push(")", Last::Atom);
                }
                '|' => self.push("|", Last::Nothing),
                '^' => self.push(r"\A", Last::Atom),
                '$' => self.push(r"\z", Last::Atom),
                '.' => self.push_set(!one('\n')),
                '[' => {
                    let set = self.class()?;
                    self.push_set(set);
                }
                '*' | '+' | '?' => self.repeat(&character.to_string())?,
                '{' => match self.bounds()? {
                    Some(bounds) => self.repeat(&bounds)?,
                    None => self.push_set(one('{')),
                },
                '\\' => self.escape()?,
                _ => self.push_set(self.folded(one(character))),
            }
        }
        if self.open.is_empty() {
            Ok(self.out)
        } else {
            syntax("a group lacks its `)`")
        }
    }

    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let first = characters.next()?;
        self.rest = characters.as_str();
        Some(first)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// The text before `end`, which is skipped too.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    fn push(&mut self, text: &str, last: Last) {
        self.out += text;
        self.last = last;
    }

    fn push_set(&mut self, mut set: Set) {
        match set.count_ones() {
            0 => self.out += r"[^\x00-\xff]",
            1 => _ = write!(self.out, r"\x{:02x}", set.trailing_zeros()),
            _ => {
                self.out.push('[');
                while set != 0 {
                    let first = set.trailing_zeros();
                    let last = first + (set >> first).trailing_ones() - 1;
                    _ = write!(self.out, r"\x{first:02x}-\x{last:02x}");
                    set &= !span(first, last);
                }
                self.out.push(']');
            }
        }
        self.last = Last::Atom;
    }

    fn folded(&self, set: Set) -> Set {
        match self.ignores_case {
            true => set | ((set & UPPER) << 32) | ((set & LOWER) >> 32),
            false => set,
        }
    }

    fn negated_if(&self, is_negated: bool, set: Set) -> Set {
        if is_negated {
            !self.folded(set)
        } else {
            self.folded(set)
        }
    }

    /// After `(`.
    fn open_group(&mut self) -> Result<(), PatternError> {
        let outside = self.ignores_case;
        if self.rest.starts_with("?<=") || self.rest.starts_with("?<!") {
            return syntax("look-behind is not supported");
        } else if self.skip("?P<") || self.skip("?<") {
            let is_word = |name: &&str| !name.is_empty() && name.chars().all(|c| one(c) & WORD != 0);
            if !self.until(">").filter(is_word).is_some_and(|n| self.names.insert(n)) {
                return syntax("the name of a group must be a unique word");
            }
        } else if self.skip("?") && !self.flags()? {
            return Ok(());
        }
        if self.open.len() == DEPTH_MAX {
            return Err(PatternError::TooComplex);
        }
        self.open.push(outside);
        self.push("(?:", Last::Nothing);
        Ok(())
    }

    /// After `(?`. Returns whether the flags begin a group.
    fn flags(&mut self) -> Result<bool, PatternError> {
        let (mut is_on, mut may_end) = (true, true);
        loop {
            match self.next() {
                Some('i') => (self.ignores_case, may_end) = (is_on, true),
                Some('m' | 's' | 'U') => may_end = true,
                Some('-') if is_on => (is_on, may_end) = (false, false),
                Some(end @ (':' | ')')) if may_end => return Ok(end == ':'),
                _ => return syntax("`(?` takes the flags i, m, s and U; look-ahead is not supported"),
            }
        }
    }

    fn repeat(&mut self, operator: &str) -> Result<(), PatternError> {
        match self.last {
            Last::Nothing => return syntax(&format!("`{operator}` has nothing to repeat; `.*` matches any text")),
            Last::Repetition => return syntax(&format!("`{operator}` follows another repetition")),
            Last::Atom => self.push(operator, Last::Repetition),
        }
        // A lazy repetition matches the same names.
        self.skip("?");
        Ok(())
    }

    /// After `{`. `None` if the brace is a literal.
    fn bounds(&mut self) -> Result<Option<String>, PatternError> {
        let after = self.rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
        let text = &self.rest[..self.rest.len() - after.len()];
        let (min, max) = text.split_once(',').unwrap_or((text, text));
        let number = |digits: &str| {
            let is_number = digits == "0" || (digits.starts_with(|c| c != '0') && !digits.contains(','));
            is_number.then(|| digits.parse().unwrap_or(u32::MAX))
        };
        let max = if max.is_empty() { min } else { max };
        let (Some(min), Some(max), Some(after)) = (number(min), number(max), after.strip_prefix('}')) else {
            return Ok(None);
        };
        if min > max || max > REPEATS_MAX {
            return syntax(&format!("a repetition takes ascending numbers up to {REPEATS_MAX}"));
        }
        self.rest = after;
        Ok(Some(format!("{{{text}}}")))
    }

    /// After `\`, outside of a class.
    fn escape(&mut self) -> Result<(), PatternError> {
        if let Some(assertion) = ["A", "z", "b", "B"].into_iter().find(|letter| self.skip(letter)) {
            // In a group, since the `regex` crate gives `\b{…}` a meaning of its own.
            self.push(&format!(r"(?:\{assertion})"), Last::Atom);
        } else if self.skip("Q") {
            let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            quoted.chars().for_each(|c| self.push_set(self.folded(one(c))));
        } else if let Some(set) = self.escaped_class()? {
            self.push_set(set);
        } else {
            let code = self.escaped_character()?;
            self.push_set(self.folded(span(code, code)));
        }
        Ok(())
    }

    /// After `\`. `None`, and nothing is read, unless a class such as `\d` or `\pL` follows.
    fn escaped_class(&mut self) -> Result<Option<Set>, PatternError> {
        let Some(letter) = self.rest.chars().next().filter(|c| "dDsSwWpP".contains(*c)) else {
            return Ok(None);
        };
        self.next();
        let mut is_negated = letter.is_ascii_uppercase();
        let set = match letter.to_ascii_lowercase() {
            'd' => Some(DIGIT),
            's' => Some(SPACE & !one('\x0b')),
            'w' => Some(WORD),
            _ if self.skip("{") => {
                is_negated ^= self.skip("^");
                self.until("}").and_then(unicode_class)
            }
            _ => self.next().and_then(|name| unicode_class(&name.to_string())),
        };
        match set {
            Some(set) => Ok(Some(self.negated_if(is_negated, set))),
            None => syntax(r"`\p` takes a general category, or the script Latin or Common: topic names are ASCII"),
        }
    }

    /// After `\`: the code point that an escape stands for.
    fn escaped_character(&mut self) -> Result<u32, PatternError> {
        let is_octal = |b: &u8| (b'0'..=b'7').contains(b);
        let octal_digits = self.rest.bytes().take(3).take_while(is_octal).count();
        // A single digit other than 0 would be a back reference.
        let (digits, radix) = if octal_digits > 1 || self.rest.starts_with('0') {
            (self.take(octal_digits), 8)
        } else if self.skip("x{") {
            (self.until("}"), 16)
        } else if self.skip("x") {
            (self.take(2), 16)
        } else {
            return match self.next() {
                Some('a') => Ok(7),
                Some('t') => Ok(9),
                Some('n') => Ok(10),
                Some('v') => Ok(11),
                Some('f') => Ok(12),
                Some('r') => Ok(13),
                Some(c) if c.is_ascii_alphanumeric() => syntax(&format!(r"the escape `\{c}` is not supported")),
                Some(c) => Ok(c.into()),
                None => syntax(r"it ends with `\`"),
            };
        };
        let digits = digits.filter(|digits| !digits.starts_with('+'));
        match digits.and_then(|digits| u32::from_str_radix(digits, radix).ok()) {
            Some(code) if code <= char::MAX.into() => Ok(code),
            _ => syntax(r"`\x` takes two hexadecimal digits, or a code point in braces"),
        }
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let (text, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(text)
    }

    /// After `[`.
    fn class(&mut self) -> Result<Set, PatternError> {
        let is_negated = self.skip("^");
        // The first item may be `]`.
        let mut set = self.class_item()?;
        while !self.skip("]") {
            set |= self.class_item()?;
        }
        Ok(if is_negated { !set } else { set })
    }

    fn class_item(&mut self) -> Result<Set, PatternError> {
        if self.rest.starts_with("[:") && self.rest[1..].contains(":]") {
            self.skip("[:");
            let is_negated = self.skip("^");
            return match self.until(":]").and_then(posix_class) {
                Some(set) => Ok(self.negated_if(is_negated, set)),
                None => syntax("`[:` begins no known class"),
            };
        }
        let start = self.rest;
        if self.skip("\\")
            && let Some(set) = self.escaped_class()?
        {
            return Ok(set);
        }
        self.rest = start;
        let first = self.class_character()?;
        let is_range = !self.rest.starts_with("-]") && self.skip("-");
        let last = if is_range { self.class_character()? } else { first };
        if last < first {
            return syntax("a range in a class is descending");
        }
        Ok(self.folded(span(first, last)))
    }

    fn class_character(&mut self) -> Result<u32, PatternError> {
        match self.next() {
            Some('\\') => self.escaped_character(),
            Some(character) => Ok(character.into()),
            None => syntax("a class lacks its `]`"),
        }
    }
}
