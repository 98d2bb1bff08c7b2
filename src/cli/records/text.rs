//! Texts of options: bytes with escapes, and the format of `consume`.

use std::{
    io::{self, Write},
    str::FromStr,
};

use bytes::Bytes;
use millrace_client::requests::terminal::escaped;
use thiserror::Error;

/// What is wrong with a text.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum TextError {
    /// An unknown escape.
    #[error("it has a backslash without meaning: write \\n, \\t, \\r, \\0, \\\\ or \\x and two hexadecimal digits")]
    Escape,
    /// An unknown field.
    #[error(
        "it has a % without meaning: write %t topic, %p partition, %o offset, %T timestamp, %k key, %v value, %K \
         and %V their types, %h headers or %%"
    )]
    Field,
    /// Braces after `%h` that hold no name.
    #[error("write %h for all headers, or %h{{NAME}} for the value of one")]
    Header,
}

/// The bytes that a text with escapes stands for.
///
/// # Errors
/// [`TextError::Escape`].
pub(crate) fn unescape(text: &str) -> Result<Bytes, TextError> {
    let (mut out, mut rest) = (Vec::new(), text.as_bytes());
    while let Some((first, behind)) = rest.split_first() {
        rest = behind;
        if *first != b'\\' {
            out.push(*first);
            continue;
        }
        let (escape, behind) = rest.split_first().ok_or(TextError::Escape)?;
        rest = behind;
        out.push(match escape {
            b'n' => b'\n',
            b't' => b'\t',
            b'r' => b'\r',
            b'0' => 0,
            b'\\' => b'\\',
            b'x' => {
                let (digits, behind) = rest.split_at_checked(2).ok_or(TextError::Escape)?;
                rest = behind;
                let digits = str::from_utf8(digits).map_err(|_| TextError::Escape)?;
                u8::from_str_radix(digits, 16).map_err(|_| TextError::Escape)?
            }
            _ => return Err(TextError::Escape),
        });
    }
    Ok(out.into())
}

/// How a record is printed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Format(Vec<Piece>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Piece {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    KeyType,
    ValueType,
    Headers,
    /// The value of the last header with this name.
    Header(Vec<u8>),
}

impl FromStr for Format {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Self, TextError> {
        let mut pieces = Vec::new();
        let mut literal = Vec::new();
        let text = unescape(text)?;
        let mut bytes = text.iter();
        while let Some(byte) = bytes.next() {
            if *byte != b'%' {
                literal.push(*byte);
                continue;
            }
            let piece = match bytes.next() {
                Some(b'%') => {
                    literal.push(b'%');
                    continue;
                }
                Some(b't') => Piece::Topic,
                Some(b'p') => Piece::Partition,
                Some(b'o') => Piece::Offset,
                Some(b'T') => Piece::Timestamp,
                Some(b'k') => Piece::Key,
                Some(b'v') => Piece::Value,
                Some(b'K') => Piece::KeyType,
                Some(b'V') => Piece::ValueType,
                Some(b'h') if bytes.as_slice().starts_with(b"{") => {
                    let rest = &bytes.as_slice()[1..];
                    let end = rest.iter().position(|byte| *byte == b'}').ok_or(TextError::Header)?;
                    // For rpk the braces hold a format, which would print nothing here.
                    if rest[..end].contains(&b'%') {
                        return Err(TextError::Header);
                    }
                    bytes = rest[end + 1..].iter();
                    Piece::Header(rest[..end].to_vec())
                }
                Some(b'h') => Piece::Headers,
                _ => return Err(TextError::Field),
            };
            pieces.extend([Piece::Literal(std::mem::take(&mut literal)), piece]);
        }
        pieces.push(Piece::Literal(literal));
        Ok(Self(pieces))
    }
}

/// How the bytes of keys, values and headers are printed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Encoding {
    /// Unchanged.
    Raw,
    /// For a terminal, which would obey control characters. Only line feeds and tabs are kept.
    Escaped,
}

impl Encoding {
    pub(crate) fn write(self, out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
        const KEPT: [char; 2] = ['\n', '\t'];
        if self == Self::Raw {
            return out.write_all(bytes);
        }
        for chunk in bytes.utf8_chunks() {
            for piece in chunk.valid().split_inclusive(KEPT) {
                let text = piece.trim_end_matches(KEPT);
                write!(out, "{}{}", escaped(text), &piece[text.len()..])?;
            }
            // Some terminals take the bytes 0x80 to 0x9f for control characters.
            for byte in chunk.invalid() {
                write!(out, "\\x{byte:02x}")?;
            }
        }
        Ok(())
    }
}

/// What a format can show of a record.
pub(crate) struct Fields<'a, H> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    /// Empty unless the key was decoded.
    pub(crate) key_type: &'a [u8],
    pub(crate) value_type: &'a [u8],
    /// An iterator over names and values.
    pub(crate) headers: H,
}

impl Format {
    /// Whether it prints the key or its type.
    pub(crate) fn has_key(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::Key | Piece::KeyType))
    }

    /// Whether it prints the value or its type.
    pub(crate) fn has_value(&self) -> bool {
        self.0
            .iter()
            .any(|piece| matches!(piece, Piece::Value | Piece::ValueType))
    }

    /// Whether it prints the type of the key or of the value.
    pub(crate) fn has_type(&self) -> bool {
        self.0
            .iter()
            .any(|piece| matches!(piece, Piece::KeyType | Piece::ValueType))
    }

    pub(crate) fn write<'a, H>(
        &self,
        out: &mut impl Write,
        record: &Fields<'a, H>,
        encoding: Encoding,
    ) -> io::Result<()>
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    {
        for piece in &self.0 {
            match piece {
                Piece::Literal(bytes) => out.write_all(bytes)?,
                Piece::Topic => encoding.write(out, record.topic.as_bytes())?,
                Piece::Partition => write!(out, "{}", record.partition)?,
                Piece::Offset => write!(out, "{}", record.offset)?,
                Piece::Timestamp => write!(out, "{}", record.timestamp)?,
                Piece::Key => encoding.write(out, record.key.unwrap_or_default())?,
                Piece::Value => encoding.write(out, record.value.unwrap_or_default())?,
                Piece::KeyType => encoding.write(out, record.key_type)?,
                Piece::ValueType => encoding.write(out, record.value_type)?,
                Piece::Headers => write_headers(out, record.headers.clone(), encoding)?,
                Piece::Header(wanted) => {
                    let last = record.headers.clone().filter(|(name, _)| name == wanted).last();
                    encoding.write(out, last.and_then(|(_, value)| value).unwrap_or_default())?;
                }
            }
        }
        Ok(())
    }
}

/// As `a=1,b=2`. A header whose value is null has only its name.
fn write_headers<'a>(
    out: &mut impl Write,
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    encoding: Encoding,
) -> io::Result<()> {
    for (index, (name, value)) in headers.enumerate() {
        if index > 0 {
            out.write_all(b",")?;
        }
        encoding.write(out, name)?;
        if let Some(value) = value {
            out.write_all(b"=")?;
            encoding.write(out, value)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_stand_for_bytes() {
        assert_eq!(unescape(r"a\t\n\\\x1F\0é").as_deref(), Ok("a\t\n\\\x1f\0é".as_bytes()));
        for wrong in [r"\q", r"\", r"\x1", r"\xzz", r"\xé"] {
            assert_eq!(unescape(wrong), Err(TextError::Escape), "{wrong}");
        }
    }

    #[test]
    fn a_format_has_fields_and_other_text() {
        let record = Fields {
            topic: "t",
            partition: 1,
            offset: 2,
            timestamp: 5,
            key: None,
            value: Some(b"\xffv"),
            key_type: &[],
            value_type: &[],
            headers: std::iter::empty(),
        };
        let printed = |format: &str| {
            let mut out = Vec::new();
            let format: Format = format.parse()?;
            format.write(&mut out, &record, Encoding::Raw).expect("memory");
            Ok(out)
        };
        assert_eq!(
            printed(r"%t %p %o %T [%k] %v 100%%\n"),
            Ok(b"t 1 2 5 [] \xffv 100%\n".to_vec())
        );
        assert_eq!(printed("%x"), Err(TextError::Field));
        assert_eq!(printed("100%"), Err(TextError::Field));
    }
}
