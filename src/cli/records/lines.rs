//! The input of `produce`: lines, as editors and spreadsheets of any system save them.

use std::io::{self, BufRead, BufReader, Read};

use bytes::Bytes;
use thiserror::Error;

/// Bytes of lines that are handed over together.
const BLOCK_BYTES: usize = 64 << 10;
/// Maximum length of a line, bytes.
const LINE_MAX: u64 = 64 << 20;
/// The byte order mark of UTF-8.
const BOM: &[u8] = b"\xef\xbb\xbf";
/// The byte order marks of UTF-16.
const WIDE_BOMS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// Why the input cannot be read further.
#[derive(Debug, Error)]
pub(crate) enum LineError {
    #[error("line {line} cannot be read: {source}")]
    Io { line: u64, source: io::Error },
    #[error("line {line} is longer than {} MiB", LINE_MAX >> 20)]
    TooLong { line: u64 },
    #[error("line 1 begins with the byte order mark of UTF-16: convert the input with `iconv -f UTF-16 -t UTF-8`")]
    Utf16,
    #[error(
        "line 1 is the whole input and has carriage returns: if they end lines, convert them with `tr '\\r' '\\n'`"
    )]
    CarriageReturns,
}

impl LineError {
    /// Whether raw lines would not have this error.
    pub(crate) fn is_about_text(&self) -> bool {
        matches!(self, Self::Utf16 | Self::CarriageReturns)
    }
}

/// Reads lines in blocks.
pub(crate) struct Lines<R> {
    input: BufReader<R>,
    /// Whether everything but the line feed belongs to a line.
    is_raw: bool,
    /// Lines that were read.
    count: u64,
    has_ended: bool,
}

/// Whole lines, each with one line feed at its end.
pub(crate) struct Block {
    pub(crate) bytes: Bytes,
    /// The error that ended the input after these lines, if any.
    pub(crate) error: Option<LineError>,
}

impl Block {
    /// Its lines, without their line feeds.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &[u8]> {
        let lines = self.bytes.split_inclusive(|byte| *byte == b'\n');
        lines.map(|line| &line[..line.len() - 1])
    }
}

impl<R: Read> Lines<R> {
    pub(crate) fn new(input: R, is_raw: bool) -> Self {
        Self {
            input: BufReader::with_capacity(BLOCK_BYTES, input),
            is_raw,
            count: 0,
            has_ended: false,
        }
    }

    /// Whether no block follows.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Waits for a line, and takes as many more as there are without waiting.
    pub(crate) fn read_block(&mut self) -> Block {
        let mut bytes = Vec::new();
        let error = loop {
            let start = bytes.len();
            if let Err(error) = self.append_line(&mut bytes) {
                bytes.truncate(start);
                self.has_ended = true;
                break Some(error);
            }
            if self.has_ended || bytes.len() >= BLOCK_BYTES || !self.input.buffer().contains(&b'\n') {
                break None;
            }
        };
        Block {
            bytes: bytes.into(),
            error,
        }
    }

    fn append_line(&mut self, block: &mut Vec<u8>) -> Result<(), LineError> {
        let (start, line) = (block.len(), self.count + 1);
        let read = self.input.by_ref().take(LINE_MAX).read_until(b'\n', block);
        if read.map_err(|source| LineError::Io { line, source })? as u64 == LINE_MAX {
            return Err(LineError::TooLong { line });
        }
        self.has_ended = !block[start..].ends_with(b"\n");
        if !self.has_ended {
            block.pop();
        }
        if !self.is_raw {
            // Any line may have a byte order mark, because files joined with `cat` each bring their
            // own.
            if block[start..].starts_with(BOM) {
                block.drain(start..start + BOM.len());
            }
            if block[start..].ends_with(b"\r") {
                block.pop();
            }
            if line == 1 && WIDE_BOMS.iter().any(|bom| block.starts_with(bom)) {
                return Err(LineError::Utf16);
            }
            if line == 1 && self.has_ended && block.contains(&b'\r') {
                return Err(LineError::CarriageReturns);
            }
        }
        if !self.has_ended || block.len() > start {
            block.push(b'\n');
            self.count = line;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lines, and the error after them.
    fn read(input: impl Read, is_raw: bool) -> (Vec<Vec<u8>>, Option<LineError>) {
        let (mut input, mut lines, mut error) = (Lines::new(input, is_raw), Vec::new(), None);
        while !input.has_ended() {
            let block = input.read_block();
            lines.extend(block.lines().map(<[u8]>::to_vec));
            error = block.error;
        }
        (lines, error)
    }

    fn check(input: &[u8], is_raw: bool, expected: &[&[u8]]) {
        let (lines, error) = read(input, is_raw);
        assert!(error.is_none(), "{input:?}: {error:?}");
        assert_eq!(lines, expected, "{input:?}");
    }

    #[test]
    fn line_ends_and_byte_order_marks_are_no_part_of_a_line() {
        check(b"", false, &[]);
        check(BOM, false, &[]);
        check(b"\n\r\n", false, &[b"", b""]);
        check(b"\xef\xbb\xbfa\r\nb\n\xef\xbb\xbfc\r", false, &[b"a", b"b", b"c"]);
        check(b"a\rb\r\r\n\n", false, &[b"a\rb\r", b""]);
        check(b"a\n\xff\xfe", false, &[b"a", b"\xff\xfe"]);
    }

    #[test]
    fn raw_lines_keep_all_but_the_line_feed() {
        check(b"\xef\xbb\xbfa\r\n\r", true, &[b"\xef\xbb\xbfa\r", b"\r"]);
        check(b"\xff\xfea\rb", true, &[b"\xff\xfea\rb"]);
    }

    #[test]
    fn text_that_would_be_misread_is_refused() {
        let refused = |input: &[u8]| read(input, false);
        assert!(matches!(refused(b"\xff\xfea\0\n\0"), (lines, Some(LineError::Utf16)) if lines.is_empty()));
        assert!(matches!(refused(b"a\rb\r"), (lines, Some(LineError::CarriageReturns)) if lines.is_empty()));
    }

    #[test]
    fn the_lines_before_one_that_is_too_long_are_kept() {
        let (lines, error) = read(b"a\nb\n".chain(io::repeat(b'x')), false);
        assert_eq!(lines, [b"a", b"b"]);
        assert!(matches!(error, Some(LineError::TooLong { line: 3 })), "{error:?}");
    }
}
