//! Text as editors and shells save it: the one reader under settings, PEM and secrets.

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    path::Path,
};

/// Largest file of settings, certificates or secrets. All CAs of a host take 0.3 MiB.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads a file of settings, certificates or secrets. It may be a pipe.
///
/// # Errors
/// The error of reading the file; [`io::ErrorKind::FileTooLarge`] above [`FILE_BYTES_MAX`].
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let reason = format!("it is larger than {} MiB: is it the right file?", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

/// Decodes UTF-16 if a byte order mark says so, else UTF-8, else Latin-1, which Java's properties
/// use. The mark is dropped, and every line ends with `\n`, whether it had LF, CRLF or CR.
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let text = match bytes {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => match str::from_utf8(rest) {
            Ok(text) => text.to_owned(),
            Err(_) => rest.iter().copied().map(char::from).collect(),
        },
    };
    // Files that were joined with `cat` have marks at the start of lines.
    text.replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace("\n\u{feff}", "\n")
}

/// The first line of a text, without its end: the secret in a file.
#[must_use]
pub fn first_line(bytes: &[u8]) -> String {
    decode(bytes).lines().next().unwrap_or_default().to_owned()
}

/// A password or a key. `Debug` does not show it, and it has no `Display`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// What is shown in place of a secret, as by Kafka.
    pub const HIDDEN: &str = "[hidden]";

    /// The text itself.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::HIDDEN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_save_a_text_gives_the_same() {
        for bytes in [
            &b"\xc3\xa4\nb\n"[..],
            b"\xef\xbb\xbf\xc3\xa4\r\nb\r\n",
            b"\xc3\xa4\n\xef\xbb\xbfb\n",
            b"\xe4\rb\r",
            b"\xff\xfe\xe4\0\r\0\n\0b\0\r\0\n\0",
            b"\xfe\xff\0\xe4\0\n\0b\0\n",
        ] {
            assert_eq!(decode(bytes), "ä\nb\n", "{bytes:?}");
            assert_eq!(first_line(bytes), "ä", "{bytes:?}");
        }
        assert_eq!(first_line(b" a b \n"), " a b ");
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        let refused = read_file(Path::new("/dev/zero")).expect_err("too large");
        assert_eq!(refused.kind(), io::ErrorKind::FileTooLarge);
    }
}
