//! Parses an option's value in Protobuf's text format. The parser of `.proto` files leaves its tokens
//! with a space between each two, and its strings with the escapes of `ascii::escape_default`.

use millrace_values::ordered_json::string_len;

use super::value::{DEPTH_MAX, NamedValue, Value};
use crate::formats::error::{FormatError, refuse};

/// `tokens` is what stands between the braces.
pub(super) fn parse_message(tokens: &str) -> Result<Value, FormatError> {
    Parser {
        rest: tokens.trim_start(),
    }
    .parse_entries("", 0)
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Empty at the end.
    fn peek(&self) -> &'a str {
        let len = if self.rest.starts_with('"') {
            string_len(self.rest)
        } else {
            self.rest.find(' ')
        };
        &self.rest[..len.unwrap_or(self.rest.len())]
    }

    fn take(&mut self) -> &'a str {
        let token = self.peek();
        self.rest = self.rest[token.len()..].trim_start();
        token
    }

    fn take_if(&mut self, expected: &str) -> bool {
        let is_next = self.peek() == expected;
        if is_next {
            self.take();
        }
        is_next
    }

    fn take_word(&mut self) -> Result<&'a str, FormatError> {
        match self.take() {
            word if word.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_') => Ok(word),
            "" => refuse!("an option's value ends too early"),
            other => refuse!("an option's value has `{other}` in place of a name or a value"),
        }
    }

    fn parse_entries(&mut self, end: &str, depth: usize) -> Result<Value, FormatError> {
        let mut entries = Vec::new();
        while !self.take_if(end) {
            let name = self.parse_name()?;
            self.take_if(":");
            let value = self.parse_value(depth + 1)?;
            entries.push(NamedValue { name, value });
            _ = self.take_if(",") || self.take_if(";");
        }
        Ok(Value::Message(entries))
    }

    fn parse_name(&mut self) -> Result<String, FormatError> {
        if !self.take_if("[") {
            return Ok(self.take_word()?.to_owned());
        }
        let mut name = format!("[{}", self.take_word()?);
        while matches!(self.peek(), "." | "/") {
            name += self.take();
            name += self.take_word()?;
        }
        if !self.take_if("]") {
            refuse!("the name `{name}` in an option's value needs a `]`");
        }
        Ok(name + "]")
    }

    fn parse_value(&mut self, depth: usize) -> Result<Value, FormatError> {
        if depth > DEPTH_MAX {
            refuse!("an option's value nests deeper than {DEPTH_MAX} levels");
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
        if self.peek().starts_with('"') {
            let mut bytes = Vec::new();
            while self.peek().starts_with('"') {
                unescape(self.take(), &mut bytes);
            }
            return Ok(Value::String(bytes));
        }
        let sign = if self.take_if("-") { "-" } else { "" };
        Ok(Value::Word(format!("{sign}{}", self.take_word()?)))
    }
}

fn unescape(literal: &str, unescaped: &mut Vec<u8>) {
    let mut bytes = literal.bytes().skip(1);
    while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
        if byte != b'\\' {
            unescaped.push(byte);
            continue;
        }
        unescaped.extend(bytes.next().map(|escaped| match escaped {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'x' => {
                let digits = bytes
                    .by_ref()
                    .take(2)
                    .filter_map(|digit| char::from(digit).to_digit(16));
                digits.fold(0, |value, digit| value * 16 + digit as u8)
            }
            other => other,
        }));
    }
}
