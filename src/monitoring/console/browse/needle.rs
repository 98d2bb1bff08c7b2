//! The text that a search looks for, and where a field has it.

use memchr::memmem::Finder;
use millrace_client::requests::key_search::{WantedKey, hexadecimal};

use super::record::{Match, RecordField};

/// Bytes that an excerpt has on each side of a match.
const CONTEXT_BYTES: usize = 60;

/// A text, and the stored forms that the page shows as that text.
#[derive(Debug)]
pub(crate) struct Needle {
    text: String,
    exact: Finder<'static>,
    /// The bytes of hexadecimal digits.
    binary: Option<Finder<'static>>,
    /// A piece of JSON without its white space: the page indents what was stored in another way.
    unspaced: Option<Finder<'static>>,
    /// The key that is shown as an integer.
    integer: Option<WantedKey>,
}

impl Needle {
    pub(crate) fn exact(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            exact: Finder::new(text).into_owned(),
            binary: None,
            unspaced: None,
            integer: None,
        }
    }

    /// For a text that may have been copied from the page.
    pub(crate) fn as_shown(text: &str) -> Self {
        let finder = |bytes: Vec<u8>| (!bytes.is_empty()).then(|| Finder::new(&bytes).into_owned());
        let is_spaced_json = text.contains([':', ',', '{', '}', '[', ']']) && text.contains([' ', '\t', '\n']);
        Self {
            binary: hexadecimal(text).and_then(finder),
            unspaced: is_spaced_json.then(|| unspaced(text.as_bytes())).and_then(finder),
            integer: text.parse::<i64>().is_ok().then(|| WantedKey::new(text)),
            ..Self::exact(text)
        }
    }

    /// False if no field within these bytes has it.
    pub(super) fn may_be_in(&self, fields: &[u8]) -> bool {
        let has_other_forms = self.binary.is_some() || self.unspaced.is_some() || self.integer.is_some();
        has_other_forms || self.exact.find(fields).is_some()
    }

    /// Its first place in one field.
    pub(super) fn find_in(&self, part: RecordField, field: &[u8]) -> Option<Match> {
        let in_text = || {
            let exact = self.exact.find(field).map(|start| (start, start + self.text.len()));
            let (start, end) = exact.or_else(|| self.find_in_json(field))?;
            Some((start, excerpt(field, start, end)))
        };
        let in_bytes = || {
            let is_key = part == RecordField::Key && self.integer.as_ref().is_some_and(|key| key.is_stored_as(field));
            let start = is_key.then_some(0).or_else(|| self.binary.as_ref()?.find(field))?;
            Some((start, self.text.clone()))
        };
        let (position, excerpt) = in_text().or_else(in_bytes)?;
        Some(Match {
            part,
            position,
            excerpt,
        })
    }

    /// Its start and end in an object or array, whatever the white space.
    fn find_in_json(&self, field: &[u8]) -> Option<(usize, usize)> {
        let is_json = matches!(field.trim_ascii_start().first(), Some(b'{' | b'['));
        let finder = self.unspaced.as_ref().filter(|_| is_json)?;
        let skipped = finder.find(&unspaced(field))?;
        let positions = (0..field.len()).filter(|position| !field[*position].is_ascii_whitespace());
        let mut positions = positions.skip(skipped).take(finder.needle().len());
        let start = positions.next()?;
        Some((start, positions.last().unwrap_or(start) + 1))
    }
}

fn unspaced(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes.retain(|byte| !byte.is_ascii_whitespace());
    bytes
}

fn excerpt(field: &[u8], start: usize, end: usize) -> String {
    // A match may hold any amount of white space.
    let end = end.min(start + super::messages::TEXT_BYTES_MAX);
    let begins_character = |at: &usize| field.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let from = (start.saturating_sub(CONTEXT_BYTES)..start).find(begins_character);
    let until = (end..=field.len().min(end + CONTEXT_BYTES)).rfind(begins_character);
    let (from, until) = (from.unwrap_or(start), until.unwrap_or(end));
    let mark = |is_cut| if is_cut { "…" } else { "" };
    let text = String::from_utf8_lossy(&field[from..until]);
    format!("{}{text}{}", mark(from > 0), mark(until < field.len()))
}
