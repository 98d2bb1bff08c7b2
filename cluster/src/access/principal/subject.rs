//! The subject of a certificate as text (RFC 2253), in two spellings: Java's, and the plain one.

use x509_parser::{
    asn1_rs::{Class, Tag, ToDer},
    parse_x509_certificate,
    x509::{AttributeTypeAndValue, X509Name},
};

/// Characters that have a backslash before them in both spellings.
const ESCAPED: &str = ",+\"\\<>;";

/// Keywords that Java writes for types of attributes (`X500Principal.getName`).
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.6", "C"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

type Attribute<'a> = AttributeTypeAndValue<'a>;

/// The distinguished name of a certificate.
#[derive(Debug)]
pub(super) struct Subject {
    /// As `X500Principal.getName` writes it.
    pub(super) java: String,
    /// With only the escapes that RFC 2253 demands, and old types of strings in hexadecimal.
    pub(super) plain: String,
    /// A value holds something like `CN=admin`, which in the plain spelling a pattern may take for
    /// an attribute.
    pub(super) imitates_attribute: bool,
}

impl Subject {
    /// Reads the subject of a certificate (DER).
    pub(super) fn of(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(certificate).ok()?;
        Some(Self::of_name(certificate.subject()))
    }

    pub(super) fn of_name(name: &X509Name<'_>) -> Self {
        let mut values = name.iter_attributes().filter_map(|attribute| attribute.as_str().ok());
        Self {
            java: write(name, java_value),
            plain: write(name, plain_value),
            imitates_attribute: values.any(imitates_attribute),
        }
    }
}

/// `value` gives the escaped text of an attribute, or `None` to have it written as it is encoded.
fn write(name: &X509Name<'_>, value: fn(&Attribute<'_>) -> Option<String>) -> String {
    let attribute = |attribute: &Attribute<'_>| {
        let id = attribute.attr_type().to_id_string();
        let keyword = KEYWORDS.iter().find(|(known, _)| *known == id);
        keyword
            .and_then(|(_, keyword)| Some(format!("{keyword}={}", value(attribute)?)))
            .unwrap_or_else(|| format!("{id}={}", encoded(attribute)))
    };
    let parts = name
        .iter_rdn()
        .map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn encoded(attribute: &Attribute<'_>) -> String {
    let bytes = attribute.attr_value().to_der_vec().unwrap_or_default();
    format!("#{}", bytes.iter().map(|b| format!("{b:02x}")).collect::<String>())
}

fn java_value(attribute: &Attribute<'_>) -> Option<String> {
    let value = attribute.attr_value();
    let is_simple = value.class() == Class::Universal && value.header.is_primitive();
    // Java replaces what it cannot decode, and so gives different certificates one name. Here such a
    // value stays encoded.
    let text = match value.tag() {
        Tag::Utf8String if is_simple => String::from_utf8(value.data.to_vec()).ok()?,
        Tag::PrintableString | Tag::TeletexString | Tag::Ia5String | Tag::GeneralString if is_simple => {
            value.data.iter().copied().map(char::from).collect()
        }
        Tag::BmpString if is_simple => {
            let (pairs, []) = value.data.as_chunks() else {
                return None;
            };
            String::from_utf16(&pairs.iter().copied().map(u16::from_be_bytes).collect::<Vec<_>>()).ok()?
        }
        _ => return Some(encoded(attribute)),
    };
    let blank = [' ', '\r'];
    let inside = text.len() - text.trim_start_matches(blank).len()..text.trim_end_matches(blank).len();
    let escaped = escape(&text, |at, letter| matches!(letter, '=' | '#') || !inside.contains(&at));
    Some(escaped.replace('\0', "\\00"))
}

fn plain_value(attribute: &Attribute<'_>) -> Option<String> {
    let text = attribute.as_str().ok()?;
    Some(escape(text, |at, letter| {
        (at == 0 && matches!(letter, ' ' | '#')) || (at + 1 == text.len() && letter == ' ')
    }))
}

/// Escapes [`ESCAPED`], and the characters for which `also` holds at their position.
fn escape(text: &str, also: impl Fn(usize, char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        if ESCAPED.contains(letter) || also(at, letter) {
            out.push('\\');
        }
        out.push(letter);
    }
    out
}

fn imitates_attribute(value: &str) -> bool {
    value.match_indices('=').any(|(at, _)| {
        let before = &value[..at];
        let word = &before[before.trim_end_matches(|c: char| c.is_ascii_alphanumeric()).len()..];
        let upper = word.to_ascii_uppercase();
        // Patterns such as `.*[Cc][Nn]=` find these two at the end of any word. `url=` and `host=`
        // are common, and no pattern looks for `l=` or `st=` in that way.
        let is_keyword = |keyword: &str| word.ends_with(keyword) || upper == keyword;
        upper.ends_with("CN") || upper.ends_with("OU") || KEYWORDS.iter().any(|(_, keyword)| is_keyword(keyword))
            // An attribute without a keyword: `1.2.840.113549.1.9.1=#…`.
            || (before.ends_with(|c: char| c.is_ascii_digit()) && value[at..].starts_with("=#"))
    })
}
