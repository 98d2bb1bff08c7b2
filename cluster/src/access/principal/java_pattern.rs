//! Turns a pattern of `java.util.regex` into one of `fancy-regex` that matches the same. Syntax
//! without an equivalent is refused, because a pattern with another meaning would map certificates
//! to other users.

use thiserror::Error;

/// The line terminators, for `.` and `$`.
const LINE_END: &str = r"\n\r\x{85}\x{2028}\x{2029}";
/// `\w`. As all of Java's classes, it has only ASCII.
const WORD: &str = "0-9A-Za-z_";
/// `\s`.
const SPACE: &str = r" \t-\r";
/// `\p{NAME}`.
const POSIX: [(&str, &str); 13] = [
    ("Lower", "a-z"),
    ("Upper", "A-Z"),
    ("ASCII", r"\x00-\x7f"),
    ("Alpha", "A-Za-z"),
    ("Digit", "0-9"),
    ("Alnum", "0-9A-Za-z"),
    ("Punct", r"!-/:-@\x5b-\x60\x7b-\x7e"),
    ("Graph", r"!-\x7e"),
    ("Print", r" -\x7e"),
    ("Blank", r" \t"),
    ("Cntrl", r"\x00-\x1f\x7f"),
    ("XDigit", "0-9A-Fa-f"),
    ("Space", SPACE),
];
/// Maximum depth of nested character classes.
const DEPTH_MAX: usize = 16;

/// Why a pattern cannot be used.
#[derive(Debug, Error)]
pub(super) enum PatternError {
    #[error("it ends too early")]
    Incomplete,
    #[error("what stands before {rest:?} is wrong, or not supported")]
    Unsupported { rest: String },
    #[error(transparent)]
    Invalid(#[from] Box<fancy_regex::Error>),
}

#[derive(Clone, Copy, Default)]
struct Flags {
    /// `(?i)`. It is for ASCII only; the library's would take the Kelvin sign for a `k`.
    ignores_case: bool,
    /// `(?s)`.
    dot_is_all: bool,
}

/// An element that matches one character.
enum Atom {
    Literal(char),
    /// A character class, with its brackets.
    Class(String),
}

struct PatternReader<'a> {
    rest: &'a str,
    flags: Flags,
    /// The flags that applied before each open group.
    outer_flags: Vec<Flags>,
}

/// The same pattern in the library's syntax.
pub(super) fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut reader = PatternReader {
        rest: &unquote(pattern),
        flags: Flags::default(),
        outer_flags: Vec::new(),
    };
    let mut out = String::new();
    while !reader.rest.is_empty() {
        out += &reader.piece()?;
    }
    Ok(out)
}

/// A character in a form that is never special, in both syntaxes.
fn code(letter: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(letter))
}

/// Replaces `\Q…\E`.
fn unquote(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        out += before;
        if let Some(quoted) = after.strip_prefix('Q') {
            let inside;
            (inside, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.extend(inside.chars().map(code));
        } else {
            let escaped;
            (escaped, rest) = after.split_at(after.chars().next().map_or(0, char::len_utf8));
            out.extend(["\\", escaped]);
        }
    }
    out + rest
}

impl<'a> PatternReader<'a> {
    fn eat(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Result<char, PatternError> {
        let mut letters = self.rest.chars();
        let letter = letters.next().ok_or(PatternError::Incomplete)?;
        self.rest = letters.as_str();
        Ok(letter)
    }

    fn take(&mut self, bytes: usize) -> Result<&'a str, PatternError> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(bytes).ok_or(PatternError::Incomplete)?;
        Ok(taken)
    }

    fn until(&mut self, end: char) -> Result<&'a str, PatternError> {
        let taken;
        (taken, self.rest) = self.rest.split_once(end).ok_or(PatternError::Incomplete)?;
        Ok(taken)
    }

    fn unsupported(&self) -> PatternError {
        let rest = self.rest.to_owned();
        PatternError::Unsupported { rest }
    }

    /// The next element outside of classes.
    fn piece(&mut self) -> Result<String, PatternError> {
        let end = || format!(r"(?=(?:\r\n|[{LINE_END}])?\z)");
        let boundary = || format!("(?<=[{WORD}])(?![{WORD}])|(?<![{WORD}])(?=[{WORD}])");
        let start = self.rest;
        Ok(match (self.next()?, self.rest.chars().next()) {
            ('(', _) => self.group()?,
            (')', _) => {
                self.flags = self.outer_flags.pop().ok_or_else(|| self.unsupported())?;
                ")".into()
            }
            ('[', _) => self.class(0)?,
            ('{', Some('0'..='9')) => format!("{{{}}}", self.until('}')?),
            ('{', _) => return Err(self.unsupported()),
            ('.', _) if self.flags.dot_is_all => "(?s:.)".into(),
            ('.', _) => format!("[^{LINE_END}]"),
            ('$', _) => end(),
            (same @ ('^' | '*' | '+' | '?' | '|'), _) => same.into(),
            ('\\', Some('A' | 'z' | 'Z' | 'b' | 'B' | 'k' | '1'..='9')) => match self.next()? {
                anchor @ ('A' | 'z') => format!(r"\{anchor}"),
                'Z' => end(),
                'b' => format!("(?:{})", boundary()),
                'B' => format!("(?!{})", boundary()),
                _ if self.flags.ignores_case || self.rest.starts_with(|c: char| c.is_ascii_digit()) => {
                    return Err(self.unsupported());
                }
                'k' => format!(r"\k{}>", self.until('>')?),
                group => format!(r"\{group}"),
            },
            _ => {
                self.rest = start;
                match self.atom()? {
                    Atom::Literal(letter) if !self.flags.ignores_case => code(letter),
                    Atom::Literal(letter) => format!("[{}]", self.range(letter, letter)),
                    Atom::Class(class) => class,
                }
            }
        })
    }

    /// After `(`.
    fn group(&mut self) -> Result<String, PatternError> {
        self.outer_flags.push(self.flags);
        if !self.eat("?") {
            return Ok("(".into());
        }
        if let Some(kind) = ["=", "!", ">", "<=", "<!"].into_iter().find(|kind| self.eat(kind)) {
            return Ok(format!("(?{kind}"));
        }
        if self.eat("<") {
            return Ok(format!("(?<{}>", self.until('>')?));
        }
        let mut is_on = true;
        loop {
            match self.next()? {
                'i' => self.flags.ignores_case = is_on,
                's' => self.flags.dot_is_all = is_on,
                '-' => is_on = false,
                ':' => return Ok("(?:".into()),
                ')' => {
                    // This is not a group: the flags apply until the enclosing group ends.
                    self.outer_flags.pop();
                    return Ok(String::new());
                }
                _ => return Err(self.unsupported()),
            }
        }
    }

    /// After `[`.
    fn class(&mut self, depth: usize) -> Result<String, PatternError> {
        // To Java `[[:alpha:]]` is five characters, which is surely a mistake.
        if depth == DEPTH_MAX || (depth > 0 && self.rest.starts_with(':') && self.rest.contains(":]")) {
            return Err(self.unsupported());
        }
        let negation = if self.eat("^") { "^" } else { "" };
        let mut members = String::new();
        // The first member may be a `]`.
        while members.is_empty() || !self.eat("]") {
            members += &if self.eat("[") {
                self.class(depth + 1)?
            } else if self.eat("&&") {
                "&&".into()
            } else {
                self.member()?
            };
        }
        Ok(format!("[{negation}{members}]"))
    }

    /// A character, a range or an escape in a class. A `-` after `\w` or the like begins no range.
    fn member(&mut self) -> Result<String, PatternError> {
        let first = match self.atom()? {
            Atom::Literal(first) => first,
            Atom::Class(class) => return Ok(class),
        };
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.eat("-") {
            return Ok(self.range(first, first));
        }
        match self.atom()? {
            Atom::Literal(last) if first <= last => Ok(self.range(first, last)),
            _ => Err(self.unsupported()),
        }
    }

    /// Members of a class, in both cases if the case is ignored.
    fn range(&self, first: char, last: char) -> String {
        let is_other_case = |letter: &char| {
            let both = [letter.to_ascii_lowercase(), letter.to_ascii_uppercase()];
            self.flags.ignores_case && both.iter().any(|one| (first..=last).contains(one))
        };
        let others: String = ('A'..='Z').chain('a'..='z').filter(is_other_case).collect();
        format!("{}-{}{others}", code(first), code(last))
    }

    fn atom(&mut self) -> Result<Atom, PatternError> {
        if !self.eat("\\") {
            return self.next().map(Atom::Literal);
        }
        let letter = self.next()?;
        let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
        let class = |members: &str| Ok(Atom::Class(format!("[{negation}{members}]")));
        let (digits, radix) = match letter {
            'd' | 'D' => return class("0-9"),
            'w' | 'W' => return class(WORD),
            's' | 'S' => return class(SPACE),
            'h' | 'H' => return class(r" \t\xa0\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}"),
            'v' | 'V' => return class(&format!(r"\x0b\x0c{LINE_END}")),
            'p' | 'P' => return class(&self.property()?),
            't' => return Ok(Atom::Literal('\t')),
            'n' => return Ok(Atom::Literal('\n')),
            'r' => return Ok(Atom::Literal('\r')),
            'f' => return Ok(Atom::Literal('\x0c')),
            'x' if self.eat("{") => (self.until('}')?, 16),
            'x' => (self.take(2)?, 16),
            'u' => (self.take(4)?, 16),
            '0' => {
                let most = if self.rest.starts_with(['0', '1', '2', '3']) {
                    3
                } else {
                    2
                };
                let count = self.rest.chars().take(most).take_while(|c| c.is_digit(8)).count();
                (self.take(count)?, 8)
            }
            _ if letter.is_ascii_alphanumeric() => return Err(self.unsupported()),
            _ => return Ok(Atom::Literal(letter)),
        };
        let letter = u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
        letter.map(Atom::Literal).ok_or_else(|| self.unsupported())
    }

    /// After `\p`: the members of a POSIX class, or of a category or script of Unicode.
    fn property(&mut self) -> Result<String, PatternError> {
        let name = if self.eat("{") { self.until('}')? } else { self.take(1)? };
        let name = match name {
            "Lower" | "Upper" if self.flags.ignores_case => "Alpha",
            "Ll" | "Lu" | "Lt" if self.flags.ignores_case => "LC",
            name => name,
        };
        if let Some((_, members)) = POSIX.iter().find(|(known, _)| *known == name) {
            return Ok((*members).into());
        }
        let of_unicode = name.strip_prefix("Is").or((name.len() <= 2).then_some(name));
        let of_unicode = of_unicode.filter(|name| name.chars().all(|c| c.is_ascii_alphabetic() || c == '_'));
        of_unicode
            .map(|name| format!(r"\p{{{name}}}"))
            .ok_or_else(|| self.unsupported())
    }
}
