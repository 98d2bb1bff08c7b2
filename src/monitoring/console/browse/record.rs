//! A record as the console shows it: text of a bounded length.

use std::fmt::Write;

use integer_encoding::VarInt;
use serde::{Deserialize, Serialize};

use super::needle::Needle;

/// Characters of a key or value that are shown.
const TEXT_MAX: usize = 10_000;
/// Headers of a record that are shown.
const HEADERS_MAX: usize = 100;
/// Bytes of text after which further headers are left out.
const HEADER_TEXT_MAX: usize = 256 << 10;

/// A record's key, value and headers.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// `None` for a null key.
    pub key: Option<String>,
    /// Length of the whole key.
    pub key_bytes: usize,
    /// How the key is written.
    pub key_format: Format,
    /// Whether only its beginning is shown.
    pub key_cut: bool,
    /// `None` for a tombstone.
    pub value: Option<String>,
    /// Length of the whole value.
    pub value_bytes: usize,
    /// How the value is written.
    pub value_format: Format,
    /// Whether only its beginning is shown.
    pub value_cut: bool,
    /// Names and values of the first headers.
    pub headers: Vec<(String, Option<String>)>,
    /// How many more there are.
    pub headers_left_out: usize,
    /// Where a search has found its text.
    #[serde(rename = "match", default, skip_serializing_if = "Option::is_none")]
    pub found: Option<Match>,
}

/// How bytes are written.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// They are UTF-8.
    #[default]
    Text,
    /// `0x` and hexadecimal digits.
    Hex,
}

/// The first place in a record that has the text of a search.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Match {
    /// The field.
    #[serde(rename = "in")]
    pub part: RecordField,
    /// Bytes of the field before the text.
    pub position: usize,
    /// The text and what surrounds it, which may be beyond what is shown of the field.
    pub excerpt: String,
}

/// A field of a record.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum RecordField {
    /// The key.
    Key,
    /// The value.
    Value,
    /// A header's name or value.
    Header,
}

/// Reads the encoded key, value and headers of a record, which were checked before.
#[derive(Clone)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// `None` for a negative number.
    fn number(&mut self) -> Option<usize> {
        let (number, len) = i64::decode_var(self.0)?;
        self.0 = self.0.get(len..)?;
        usize::try_from(number).ok()
    }

    /// `None` for a null field.
    fn field(&mut self) -> Option<&'a [u8]> {
        let len = self.number()?;
        self.0.split_off(..len)
    }
}

/// A header's name and value.
type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// The key, value and headers in their encoding.
pub(super) fn split(fields: &[u8]) -> (Option<&[u8]>, Option<&[u8]>, impl Iterator<Item = Header<'_>> + Clone) {
    let mut fields = Fields(fields);
    let (key, value, count) = (fields.field(), fields.field(), fields.number().unwrap_or(0));
    let headers = (0..count).map_while(move |_| Some((fields.field()?, fields.field())));
    (key, value, headers)
}

/// What is shown of some bytes, and whether that is only their start.
pub(super) fn shown(bytes: &[u8]) -> (String, bool) {
    let text = Text::of(Some(bytes));
    (text.text.unwrap_or_default(), text.is_cut)
}

#[derive(Default)]
pub(super) struct Text {
    pub(super) text: Option<String>,
    pub(super) bytes: usize,
    pub(super) format: Format,
    pub(super) is_cut: bool,
}

impl Text {
    fn of(field: Option<&[u8]>) -> Self {
        field.map(|bytes| Self::within(bytes, TEXT_MAX)).unwrap_or_default()
    }

    /// Text as it is, other bytes as hexadecimal digits; cut to a length of `characters`.
    pub(super) fn within(bytes: &[u8], characters: usize) -> Self {
        let (mut text, format, is_cut) = match std::str::from_utf8(bytes) {
            Ok(text) if text.len() <= characters => (text.to_owned(), Format::Text, false),
            Ok(text) => {
                let end = text.char_indices().nth(characters).map_or(text.len(), |(end, _)| end);
                (text[..end].to_owned(), Format::Text, end < text.len())
            }
            Err(_) => {
                let mut digits = "0x".to_owned();
                for byte in bytes.iter().take(characters / 2) {
                    write!(digits, "{byte:02x}").expect("a string has room");
                }
                (digits, Format::Hex, bytes.len() > characters / 2)
            }
        };
        if is_cut {
            // Doubling the capacity would exceed what is reserved for the text.
            text.reserve_exact('…'.len_utf8());
            text.push('…');
        }
        Self {
            text: Some(text),
            bytes: bytes.len(),
            format,
            is_cut,
        }
    }
}

impl Record {
    /// From the encoded key, value and headers.
    pub(super) fn of(fields: &[u8]) -> Self {
        let mut fields = Fields(fields);
        let (key, value) = (Text::of(fields.field()), Text::of(fields.field()));
        let count = fields.number().unwrap_or(0);
        let (mut headers, mut text_bytes) = (Vec::new(), 0);
        while headers.len() < count.min(HEADERS_MAX) && text_bytes < HEADER_TEXT_MAX {
            let header = (
                Text::of(fields.field()).text.unwrap_or_default(),
                Text::of(fields.field()).text,
            );
            text_bytes += header_bytes(&header);
            headers.push(header);
        }
        Self {
            key: key.text,
            key_bytes: key.bytes,
            key_format: key.format,
            key_cut: key.is_cut,
            value: value.text,
            value_bytes: value.bytes,
            value_format: value.format,
            value_cut: value.is_cut,
            headers_left_out: count - headers.len(),
            headers,
            found: None,
        }
    }

    /// Bytes of memory that its texts take.
    pub(super) fn text_bytes(&self) -> usize {
        let excerpt = self.found.as_ref().map(|found| &found.excerpt);
        let texts = [self.key.as_ref(), self.value.as_ref(), excerpt].into_iter().flatten();
        texts
            .map(String::len)
            .chain(self.headers.iter().map(header_bytes))
            .sum()
    }
}

fn header_bytes(header: &(String, Option<String>)) -> usize {
    size_of_val(header) + header.0.len() + header.1.as_ref().map_or(0, String::len)
}

/// Looks for a text in the encoded key, value and headers.
pub(super) fn find(needle: &Needle, fields: &[u8]) -> Option<Match> {
    // Most records fail here. One that passes may have the text only across two fields.
    if !needle.may_be_in(fields) {
        return None;
    }
    let look = |part, field: Option<&[u8]>| needle.find_in(part, field?);
    let mut fields = Fields(fields);
    let found = look(RecordField::Key, fields.field()).or_else(|| look(RecordField::Value, fields.field()));
    found.or_else(|| (0..fields.number()?.saturating_mul(2)).find_map(|_| look(RecordField::Header, fields.field())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(key: &[u8], value: &[u8], headers: &[(&[u8], &[u8])]) -> Vec<u8> {
        let field = |bytes: &[u8]| [&(bytes.len() as i64).encode_var_vec()[..], bytes].concat();
        let mut fields = [field(key), field(value), (headers.len() as i64).encode_var_vec()].concat();
        fields.extend(
            headers
                .iter()
                .flat_map(|(name, value)| [field(name), field(value)].concat()),
        );
        fields
    }

    #[test]
    fn long_and_binary_values_are_cut() {
        let text = |bytes: &[u8]| Text::of(Some(bytes)).text.expect("not null");
        assert_eq!(text("é".repeat(TEXT_MAX).as_bytes()), "é".repeat(TEXT_MAX));
        assert_eq!(text("é".repeat(TEXT_MAX + 1).as_bytes()), "é".repeat(TEXT_MAX) + "…");
        assert_eq!(text(&[0xff, 1]), "0xff01");
        assert_eq!(text(&[0xff; TEXT_MAX]), format!("0x{}…", "f".repeat(TEXT_MAX)));
    }

    #[test]
    fn headers_beyond_their_limits_are_counted() {
        let counts = |value: &[u8]| {
            let record = Record::of(&encoded(b"", b"", &[(&b"name"[..], value); 150]));
            (record.headers.len(), record.headers_left_out)
        };
        assert_eq!(counts(b"short"), (100, 50));
        assert_eq!(counts(&[b'x'; TEXT_MAX]), (27, 123));
    }

    #[test]
    fn a_match_is_within_one_field() {
        let fields = encoded(b"ab", b"cd", &[(b"ef", b"gh"), (b"ij", b"kl")]);
        let found = |text: &str| find(&Needle::exact(text), &fields).map(|found| (found.part, found.position));
        assert_eq!(found("b"), Some((RecordField::Key, 1)));
        assert_eq!(found("cd"), Some((RecordField::Value, 0)));
        assert_eq!(found("ij"), Some((RecordField::Header, 0)));
        assert_eq!(found("l"), Some((RecordField::Header, 1)));
        // The byte 4 is the length of the value.
        assert_eq!(found("b\u{4}c"), None);
    }

    #[test]
    fn an_excerpt_has_whole_characters() {
        let value = format!("{0}-needle-{0}", "é".repeat(100));
        let found = find(&Needle::exact("needle"), &encoded(b"", value.as_bytes(), &[])).expect("it is there");
        assert_eq!(found.excerpt, format!("…{0}-needle-{0}…", "é".repeat(29)));
    }
}
