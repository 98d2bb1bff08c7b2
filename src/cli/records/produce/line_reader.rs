//! Splits a line into headers, key and value, as Kafka's console producer does.

use thiserror::Error;

/// The properties of Kafka's `LineMessageReader`. No separator is empty.
pub struct LineReader {
    pub parses_key: bool,
    pub key_separator: String,
    pub parses_headers: bool,
    /// After the last header.
    pub headers_delimiter: String,
    /// Between two headers.
    pub headers_separator: String,
    /// Between the name and the value of a header.
    pub headers_key_separator: String,
    /// The text that stands for null.
    pub null_marker: Option<String>,
    /// Whether a line may lack a separator.
    pub ignores_errors: bool,
}

/// Why a line is no record.
#[derive(Debug, Error)]
pub(super) enum MalformedLine {
    #[error("it lacks the {property} {separator:?}: set that property, or ignore.error=true")]
    NoSeparator { property: &'static str, separator: String },
    #[error("the name of a header is the null.marker")]
    NullHeaderName,
}

type Header<'a> = (&'a [u8], Option<&'a [u8]>);

pub(super) struct Parts<'a> {
    pub(super) headers: Vec<Header<'a>>,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
}

/// Takes the bytes before the first `separator` from `rest`, and the separator with them.
pub(super) fn take_until<'a>(rest: &mut &'a [u8], separator: &[u8]) -> Option<&'a [u8]> {
    let position = rest.windows(separator.len()).position(|part| part == separator)?;
    let taken = &rest[..position];
    *rest = &rest[position + separator.len()..];
    Some(taken)
}

impl LineReader {
    pub(super) fn split<'a>(&self, mut line: &'a [u8]) -> Result<Parts<'a>, MalformedLine> {
        let mut headers = Vec::new();
        if self.parses_headers
            && let Some(text) = self.take(&mut line, "headers.delimiter", &self.headers_delimiter)?
            && let Some(mut rest) = self.unless_null(text)
        {
            while let Some(header) = take_until(&mut rest, self.headers_separator.as_bytes()) {
                headers.push(self.header(header)?);
            }
            if !rest.is_empty() {
                headers.push(self.header(rest)?);
            }
        }
        let key = if self.parses_key {
            self.take(&mut line, "key.separator", &self.key_separator)?
        } else {
            None
        };
        Ok(Parts {
            headers,
            key: key.and_then(|key| self.unless_null(key)),
            value: self.unless_null(line),
        })
    }

    fn header<'a>(&self, mut text: &'a [u8]) -> Result<Header<'a>, MalformedLine> {
        let Some(name) = self.take(&mut text, "headers.key.separator", &self.headers_key_separator)? else {
            return Ok((text, None));
        };
        let name = self.unless_null(name).ok_or(MalformedLine::NullHeaderName)?;
        Ok((name, self.unless_null(text)))
    }

    /// As [`take_until`], for the `separator` that `property` sets.
    fn take<'a>(
        &self,
        rest: &mut &'a [u8],
        property: &'static str,
        separator: &str,
    ) -> Result<Option<&'a [u8]>, MalformedLine> {
        match take_until(rest, separator.as_bytes()) {
            None if !self.ignores_errors => Err(MalformedLine::NoSeparator {
                property,
                separator: separator.to_owned(),
            }),
            taken => Ok(taken),
        }
    }

    fn unless_null<'a>(&self, text: &'a [u8]) -> Option<&'a [u8]> {
        let is_null = (self.null_marker.as_ref()).is_some_and(|marker| marker.as_bytes() == text);
        (!is_null).then_some(text)
    }
}
