//! JSON that keeps the order of its members and the digits of its numbers, because both are part of
//! a schema's identity. serde_json can keep them only by features that change it for the whole
//! program.

use std::fmt::{self, Display, Write};

use indexmap::IndexMap;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::error::ParseError;

pub type Members = IndexMap<String, Json>;

/// Two objects are equal whatever the order of their members is.
#[derive(Clone, PartialEq, Debug)]
pub enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    Object(Box<Members>),
}

impl Json {
    /// Comments are allowed, as in Avro's own parser. serde_json stops at 128 levels, which bounds
    /// every recursion over the result.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let scanned = scan(text);
        let built = Self::build(&scanned.without_comments, scanned.numbers, Repeats::LastCounts);
        built.map_err(|error| ParseError::invalid(format_args!("it is not valid JSON: {error}")))
    }

    /// For a record's value, of which nothing may be ignored: it has no comments, and no member twice.
    pub(crate) fn parse_value(text: &str) -> serde_json::Result<Self> {
        Self::build(text, scan(text).numbers, Repeats::Refused)
    }

    fn build(text: &str, numbers: Vec<&str>, repeats: Repeats) -> serde_json::Result<Self> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let numbers = &mut numbers.into_iter();
        let json = ValueBuilder { numbers, repeats }.deserialize(&mut parser)?;
        parser.end().map(|()| json)
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    pub fn as_object(&self) -> Option<&Members> {
        match self {
            Self::Object(members) => Some(members),
            _ => None,
        }
    }

    /// The number, if `T` can hold it as it is written.
    pub fn as_number<T: std::str::FromStr>(&self) -> Option<T> {
        match self {
            Self::Number(digits) => digits.parse().ok(),
            _ => None,
        }
    }

    /// The strings of an array that has nothing else.
    pub fn as_strings(&self) -> Option<Vec<&str>> {
        self.as_array()?.iter().map(Self::as_str).collect()
    }

    /// Sorts the members of all objects by their names.
    pub fn sort(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort),
            Self::Object(members) => {
                members.sort_keys();
                members.values_mut().for_each(Self::sort);
            }
            _ => {}
        }
    }

    pub fn respell_numbers(&mut self, respell: fn(&str) -> String) {
        match self {
            Self::Number(digits) => *digits = respell(digits),
            Self::Array(items) => items.iter_mut().for_each(|item| item.respell_numbers(respell)),
            Self::Object(members) => members.values_mut().for_each(|value| value.respell_numbers(respell)),
            _ => {}
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<Members> for Json {
    fn from(members: Members) -> Self {
        Self::Object(Box::new(members))
    }
}

/// Without white space, and with the escapes of Java's Jackson.
impl Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(digits) => f.write_str(digits),
            Self::String(text) => write_string(f, text),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", separator(index))?;
                }
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (name, value)) in members.iter().enumerate() {
                    f.write_str(separator(index))?;
                    write_string(f, name)?;
                    write!(f, ":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

fn write_string(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    for c in text.chars() {
        match c {
            '"' | '\\' => write!(f, "\\{c}")?,
            '\u{8}' => f.write_str("\\b")?,
            '\u{c}' => f.write_str("\\f")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            ..' ' => write!(f, "\\u{:04X}", u32::from(c))?,
            _ => f.write_char(c)?,
        }
    }
    f.write_char('"')
}

struct Scanned<'a> {
    /// Has spaces in place of comments, so that errors name the right line and column.
    without_comments: String,
    /// In the order of the text.
    numbers: Vec<&'a str>,
}

fn scan(mut text: &str) -> Scanned<'_> {
    let mut without_comments = String::with_capacity(text.len());
    let mut numbers = Vec::new();
    while let Some(first) = text.chars().next() {
        let is_number = first == '-' || first.is_ascii_digit();
        let is_comment = text.starts_with("//") || text.starts_with("/*");
        let len = match first {
            '"' => string_len(text),
            _ if is_number => text.find(|c: char| !c.is_ascii_digit() && !"+-.eE".contains(c)),
            _ if text.starts_with("//") => text.find('\n'),
            _ if is_comment => text[2..].find("*/").map(|position| position + "/**/".len()),
            _ => Some(first.len_utf8()),
        };
        let (token, rest) = text.split_at(len.unwrap_or(text.len()));
        if is_comment {
            without_comments.extend(token.chars().map(|c| if c == '\n' { c } else { ' ' }));
        } else {
            without_comments.push_str(token);
        }
        if is_number {
            numbers.push(token);
        }
        text = rest;
    }
    Scanned {
        without_comments,
        numbers,
    }
}

/// The length of the string in double quotes at the start of `text`, if the string ends.
pub fn string_len(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    let is_end = |byte: u8| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    };
    text.bytes().skip(1).position(is_end).map(|position| position + 2)
}

/// The line on which a part of a valid text begins. `path` has the names and indexes that lead to it.
#[must_use]
pub fn line_of(text: &str, path: &[String]) -> usize {
    let without_comments = scan(text).without_comments;
    let stopped = StopAt(path).deserialize(&mut serde_json::Deserializer::from_str(&without_comments));
    stopped.map_or_else(|error| error.line().max(1), |()| 1)
}

/// Fails at the end of a path, because only an error tells the parser's position.
struct StopAt<'a>(&'a [String]);

impl<'de> DeserializeSeed<'de> for StopAt<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if self.0.is_empty() {
            return Err(D::Error::custom("it is here"));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StopAt<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<(), A::Error> {
        for _ in 0..self.0[0].parse().unwrap_or(0) {
            access.next_element::<IgnoredAny>()?;
        }
        access.next_element_seed(StopAt(&self.0[1..])).map(|_| ())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<(), A::Error> {
        while let Some(name) = access.next_key::<String>()? {
            if name == self.0[0] {
                return access.next_value_seed(StopAt(&self.0[1..]));
            }
            access.next_value::<IgnoredAny>()?;
        }
        Ok(())
    }
}

/// What becomes of an object that has a name twice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repeats {
    LastCounts,
    Refused,
}

/// Builds a value, and takes the text of each number from those that [`scan`] has found.
struct ValueBuilder<'a, 'text> {
    numbers: &'a mut std::vec::IntoIter<&'text str>,
    repeats: Repeats,
}

impl<'text> ValueBuilder<'_, 'text> {
    fn inner(&mut self) -> ValueBuilder<'_, 'text> {
        ValueBuilder {
            numbers: self.numbers,
            repeats: self.repeats,
        }
    }

    fn number<E: Error>(self) -> Result<Json, E> {
        let digits = self.numbers.next().ok_or_else(|| E::custom("a number is malformed"))?;
        Ok(Json::Number(digits.to_owned()))
    }
}

impl<'de> DeserializeSeed<'de> for ValueBuilder<'_, '_> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Json, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueBuilder<'_, '_> {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Bool(value))
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Json, E> {
        self.number()
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Json, E> {
        self.number()
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Json, E> {
        self.number()
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self.inner())? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Json, A::Error> {
        let mut members = Members::new();
        while let Some(name) = access.next_key::<String>()? {
            if self.repeats == Repeats::Refused && members.contains_key(&name) {
                return Err(A::Error::custom(format_args!("the name {name:?} is there twice")));
            }
            members.insert(name, access.next_value_seed(self.inner())?);
        }
        Ok(members.into())
    }
}
