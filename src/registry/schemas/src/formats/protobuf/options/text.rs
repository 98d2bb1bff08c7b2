//! Parses an option's value: a scalar, a list, or a message in Protobuf's text format. Numbers keep
//! their spelling, and the values of a repeated name become a list, as in Confluent's registry.

use millrace_values::ProtobufTokens;

use super::{
    literal::{number_len, plain_number, quoted, unescape},
    value::{DEPTH_MAX, Entries, Value},
};
use crate::formats::error::{FormatError, refuse};

/// Takes the value at the start of `text`, and returns what carries it unchanged through the parser of `.proto`
/// files: its tokens as one string in braces, which no message can be. A string or a name needs no such wrapping.
/// After an error, `text` begins with the token that has caused it.
pub(crate) fn take_wrapped(text: &mut &str) -> Result<Option<String>, FormatError> {
    let mut parser = Parser::new(text);
    if parser.is_at_string() {
        return Ok(None);
    }
    let value = parser.parse_value(0).inspect_err(|_| *text = parser.from_next)?;
    *text = parser.rest;
    let is_name = |word: &str| word.starts_with(char::is_alphabetic) && !word.contains('.');
    Ok(match value {
        Value::Word(word) if is_name(&word) => None,
        _ => Some(format!("{{{}}}", quoted(parser.taken.as_bytes()))),
    })
}

/// `tokens` is what the parser of `.proto` files has found between an option's braces.
pub(super) fn parse_aggregate(tokens: &str) -> Result<Value, FormatError> {
    let mut parser = Parser::new(tokens);
    if !parser.is_at_string() {
        return parser.parse_entries("", 0);
    }
    let wrapped = parser.parse_string()?;
    Parser::new(&String::from_utf8_lossy(&wrapped)).parse_value(0)
}

struct Parser<'a> {
    /// The text after the last token that was taken.
    rest: &'a str,
    /// The same without the spaces and comments before `next`.
    from_next: &'a str,
    /// Empty at the end.
    next: &'a str,
    /// The tokens so far, each before a space.
    taken: String,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        let mut parser = Self {
            rest: text,
            from_next: text,
            next: "",
            taken: String::new(),
        };
        parser.find_next();
        parser
    }

    fn find_next(&mut self) {
        let mut tokens = ProtobufTokens(self.rest);
        let token = tokens.next().unwrap_or_default();
        self.from_next = &self.rest[self.rest.len() - tokens.0.len() - token.len()..];
        self.next = number_len(self.from_next).map_or(token, |len| &self.from_next[..len]);
    }

    fn take(&mut self) -> &'a str {
        let token = self.next;
        self.taken.extend([token, " "]);
        self.rest = &self.from_next[token.len()..];
        self.find_next();
        token
    }

    fn take_if(&mut self, expected: &str) -> bool {
        let is_next = self.next == expected;
        if is_next {
            self.take();
        }
        is_next
    }

    fn is_at_string(&self) -> bool {
        self.next.starts_with(['"', '\''])
    }

    /// A number or a name.
    fn take_word(&mut self) -> Result<&'a str, FormatError> {
        let is_name = self.next.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        match self.next {
            word if is_name || plain_number(word).is_some() => Ok(self.take()),
            "" => refuse!("an option's value ends too early; close its brackets"),
            other => refuse!("an option's value has `{other}` where it needs a name, a number or a string in quotes"),
        }
    }

    /// With its further parts, if it is a full name or a type's URL.
    fn parse_word(&mut self) -> Result<String, FormatError> {
        let mut word = self.take_word()?.to_owned();
        while matches!(self.next, "." | "/") {
            word += self.take();
            word += self.take_word()?;
        }
        Ok(word)
    }

    fn parse_entries(&mut self, end: &str, depth: usize) -> Result<Value, FormatError> {
        let mut entries = Entries::default();
        while !self.take_if(end) {
            let name = self.parse_name()?;
            self.take_if(":");
            entries.add(name, self.parse_value(depth + 1)?);
            _ = self.take_if(",") || self.take_if(";");
        }
        Ok(Value::Message(entries))
    }

    fn parse_name(&mut self) -> Result<String, FormatError> {
        if !self.take_if("[") {
            return self.parse_word();
        }
        let root = if self.take_if(".") { "." } else { "" };
        let name = format!("[{root}{}", self.parse_word()?);
        if !self.take_if("]") {
            refuse!("the name `{name}` in an option's value needs a `]`");
        }
        Ok(name + "]")
    }

    /// Adjacent strings are one.
    fn parse_string(&mut self) -> Result<Vec<u8>, FormatError> {
        let mut bytes = Vec::new();
        while self.is_at_string() {
            unescape(self.next, &mut bytes)?;
            self.take();
        }
        Ok(bytes)
    }

    fn parse_value(&mut self, depth: usize) -> Result<Value, FormatError> {
        if depth > DEPTH_MAX {
            refuse!("an option's value nests deeper than {DEPTH_MAX} levels; flatten it");
        }
        if self.take_if("{") {
            return self.parse_entries("}", depth);
        }
        if self.take_if("<") {
            return self.parse_entries(">", depth);
        }
        if self.take_if("[") {
            let mut items = Vec::new();
            while !self.take_if("]") {
                items.push(self.parse_value(depth + 1)?);
                self.take_if(",");
            }
            return Ok(Value::List(items));
        }
        if self.is_at_string() {
            return self.parse_string().map(Value::String);
        }
        let sign = if self.take_if("-") { "-" } else { "" };
        Ok(Value::Word(format!("{sign}{}", self.parse_word()?)))
    }
}
