//! Numbers and strings as a `.proto` file writes them.

use crate::formats::error::{FormatError, refuse};

/// The magnitudes that are written without an exponent. `protoc` takes no integer of more than 64 bits.
const PLAIN: std::ops::Range<f64> = 1e-5..1e19;
/// The characters that a letter after a backslash stands for.
const ESCAPES: [(char, char); 10] = [
    ('a', '\x07'),
    ('b', '\x08'),
    ('f', '\x0c'),
    ('n', '\n'),
    ('r', '\r'),
    ('t', '\t'),
    ('v', '\x0b'),
    ('\\', '\\'),
    ('\'', '\''),
    ('"', '"'),
];

/// The bytes of the number without a sign that begins `text`, with any letters that follow it.
pub(super) fn number_len(text: &str) -> Option<usize> {
    let digits = text.strip_prefix('.').unwrap_or(text);
    digits.bytes().next().filter(u8::is_ascii_digit)?;
    let mut previous = ' ';
    let end = text.find(|c: char| {
        let is_of_exponent = matches!((previous, c), ('e' | 'E', '+' | '-'));
        previous = c;
        !(c.is_ascii_alphanumeric() || c == '.' || c == '_' || is_of_exponent)
    });
    Some(end.unwrap_or(text.len()))
}

/// The one spelling of a number, such as `16` for `0x10` and `1.6e1`. `None` for any other word.
pub(crate) fn plain_number(word: &str) -> Option<String> {
    let magnitude = word.strip_prefix('-').unwrap_or(word);
    let sign = word.strip_suffix(magnitude)?;
    number_len(magnitude)?;
    let integer = match magnitude.as_bytes() {
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&magnitude[2..], 16),
        [b'0', ..] => u64::from_str_radix(magnitude, 8),
        _ => magnitude.parse(),
    };
    if let Ok(integer) = integer {
        return Some(format!("{sign}{integer}"));
    }
    let float: f64 = magnitude.strip_suffix(['f', 'F']).unwrap_or(magnitude).parse().ok()?;
    Some(if float == 0.0 || PLAIN.contains(&float) {
        format!("{sign}{float}")
    } else {
        format!("{sign}{float:e}")
    })
}

/// A string literal.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let mut literal = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match ESCAPES.iter().find(|(_, escaped)| *escaped == c) {
                Some((letter, _)) => literal.extend(['\\', *letter]),
                None if c.is_ascii_control() => literal += &format!("\\{:03o}", u32::from(c)),
                None => literal.push(c),
            }
        }
        literal.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    literal + "\""
}

/// Appends the bytes of `literal`, which begins with its quote.
pub(super) fn unescape(literal: &str, bytes: &mut Vec<u8>) -> Result<(), FormatError> {
    let (quote, mut rest) = literal.split_at(1);
    while rest != quote {
        let Some(c) = rest.chars().next() else {
            refuse!("a string does not end; add its closing quote");
        };
        rest = &rest[c.len_utf8()..];
        if c != '\\' {
            push_char(c, bytes);
        } else if take_escape(&mut rest, bytes).is_none() {
            refuse!("a string has an invalid escape; write a backslash as `\\\\`");
        }
    }
    Ok(())
}

/// `rest` follows a backslash.
fn take_escape(rest: &mut &str, bytes: &mut Vec<u8>) -> Option<()> {
    let letter = rest.chars().next()?;
    if letter.is_digit(8) {
        bytes.push(take_digits(rest, 8, 3)?.try_into().ok()?);
        return Some(());
    }
    *rest = &rest[letter.len_utf8()..];
    match letter {
        'x' | 'X' => bytes.push(take_digits(rest, 16, 2)?.try_into().ok()?),
        'u' => push_char(take_digits(rest, 16, 4)?.try_into().ok()?, bytes),
        'U' => push_char(take_digits(rest, 16, 8)?.try_into().ok()?, bytes),
        '?' => bytes.push(b'?'),
        _ => push_char(ESCAPES.iter().find(|(known, _)| *known == letter)?.1, bytes),
    }
    Some(())
}

fn take_digits(rest: &mut &str, radix: u32, count_max: usize) -> Option<u32> {
    let count = rest.chars().take(count_max).take_while(|c| c.is_digit(radix)).count();
    let digits;
    (digits, *rest) = rest.split_at(count);
    u32::from_str_radix(digits, radix).ok()
}

fn push_char(c: char, bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
}
