//! Java properties, as in Kafka's `server.properties`.

use std::{fmt, io, path::Path};

use thiserror::Error;

use crate::text;

/// Java's white space in these files.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// A setting in a file.
pub struct Line {
    /// Where it is, counted from 1.
    pub number: usize,
    /// Its name.
    pub name: String,
    /// Its value, which may be a secret.
    pub value: String,
}

/// Leaves out the value.
impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.number, self.name)
    }
}

/// An escape that stands for no character.
#[derive(PartialEq, Eq, Debug, Error)]
#[error("line {line}: \\u must be followed by the four hexadecimal digits of a character; write a backslash as \\\\")]
pub struct BadEscape {
    line: usize,
}

/// Reads them in order, as `java.util.Properties` does, from decoded text whose lines end with `\n`.
///
/// # Errors
/// [`BadEscape`] if an escape stands for no character.
pub fn read(text: &str) -> Result<Vec<Line>, BadEscape> {
    let mut found = Vec::new();
    let mut lines = text.lines().map(|line| line.trim_start_matches(BLANKS)).zip(1..);
    while let Some((line, number)) = lines.next() {
        // A lone backslash continues nothing, so the next line may be a comment.
        if line.is_empty() || line == "\\" || line.starts_with(['#', '!']) {
            continue;
        }
        let mut line = line.to_owned();
        // An odd number of backslashes at the end continues the line.
        while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line.push_str(lines.next().map_or("", |(next, _)| next));
        }
        let (name, value) = split(&line);
        let (name, value) = unescape(name).zip(unescape(value)).ok_or(BadEscape { line: number })?;
        found.push(Line { number, name, value });
    }
    Ok(found)
}

/// Reads a file: names, and values without white space around them.
///
/// # Errors
/// Those of [`text::read`]; [`BadEscape`] as [`io::ErrorKind::InvalidData`].
pub fn read_file(path: &Path) -> io::Result<Vec<(String, String)>> {
    let lines = read(&text::read(path)?);
    let lines = lines.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
    let trimmed = |line: Line| (line.name, line.value.trim().to_owned());
    Ok(lines.into_iter().map(trimmed).collect())
}

/// A name ends at the first `=`, `:` or white space that is not escaped by a backslash.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let ends = !escaped && (matches!(c, '=' | ':') || BLANKS.contains(&c));
        escaped = c == '\\' && !escaped;
        ends
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value.trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Option<String> {
    // In UTF-16, because two escapes may be the halves of one character.
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match (c, if c == '\\' { chars.next() } else { None }) {
            (c, None) => c,
            (_, Some('n')) => '\n',
            (_, Some('t')) => '\t',
            (_, Some('r')) => '\r',
            (_, Some('f')) => '\u{c}',
            (_, Some('u')) => {
                let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + chars.next()?.to_digit(16)?))?;
                units.push(u16::try_from(unit).ok()?);
                continue;
            }
            (_, Some(other)) => other,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_java_reads_them() {
        let text = "# comment\n  ! another\n\na=1\n b : two words \nc 3\nd\ne=\\\n  x,\\\n  y\nf=\\u00e9\\t\\\\\ng\\ \
            h\\=i=j\nk==l\nm=n\\\\\r\no=p\nq=\\ud83d\\ude00\\ \n\\\n#r=s\nt\u{a0}u=v\\";
        let expected = [
            (4, "a", "1"),
            (5, "b", "two words "),
            (6, "c", "3"),
            (7, "d", ""),
            (8, "e", "x,y"),
            (11, "f", "é\t\\"),
            (12, "g h=i", "j"),
            (13, "k", "=l"),
            (14, "m", "n\\"),
            (15, "o", "p"),
            (16, "q", "😀 "),
            (19, "t\u{a0}u", "v"),
        ];
        let read = read(text).expect("valid");
        let read: Vec<_> = read
            .iter()
            .map(|l| (l.number, l.name.as_str(), l.value.as_str()))
            .collect();
        assert_eq!(read, expected);
    }

    #[test]
    fn an_escape_that_is_no_character_is_refused() {
        for value in [r"C:\users", r"\u12", r"\u+123", r"\ud83d"] {
            assert_eq!(
                read(&format!("\na={value}")).err(),
                Some(BadEscape { line: 2 }),
                "{value}"
            );
        }
    }
}
