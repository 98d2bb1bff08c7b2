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

/// Reads a file and [`decode`]s it. The caller's message names the file.
///
/// # Errors
/// Those of [`read_file`] and [`decode`]; [`io::ErrorKind::InvalidData`] for a NUL, which no text has.
pub fn read(path: &Path) -> io::Result<String> {
    let text = decode(&read_file(path)?)?;
    if let Some(index) = text.lines().position(|line| line.contains('\0')) {
        let reason = format!("line {} has a NUL byte: save it as UTF-8", index + 1);
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(text)
}

/// Decodes UTF-8, or UTF-16 that begins with a byte order mark. The mark is dropped, and every line
/// ends with `\n`, whether it had LF, CRLF or CR.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`], with the number of the line but none of its text, which may be secret.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // Files that were joined with `cat` have marks at the start of lines.
    let text = text
        .replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace("\n\u{feff}", "\n");
    if is_malformed {
        let sound = text
            .lines()
            .take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER));
        let line = sound.count() + 1;
        let reason = format!("line {line} is not valid {}: save it as UTF-8", encoding.name());
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(text)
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
            b"\xc3\xa4\rb\r",
            b"\xff\xfe\xe4\0\r\0\n\0b\0\r\0\n\0",
            b"\xfe\xff\0\xe4\0\n\0b\0\n",
        ] {
            assert_eq!(decode(bytes).expect("text"), "ä\nb\n", "{bytes:?}");
        }
        assert_eq!(decode(b" a b \n").expect("text"), " a b \n");
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        for (bytes, expected) in [
            (&b"a\r\nb\r\xe4\n"[..], "line 3 is not valid UTF-8: save it as UTF-8"),
            (b"\xff\xfea\0b", "line 1 is not valid UTF-16LE: save it as UTF-8"),
        ] {
            assert_eq!(decode(bytes).expect_err("no text").to_string(), expected);
        }
    }

    #[test]
    fn utf_16_without_a_mark_is_refused() {
        let path = std::env::temp_dir().join(format!("millrace-text-{}", std::process::id()));
        std::fs::write(&path, b"a\0=\0b\0\n\0").expect("written");
        let result = read(&path);
        std::fs::remove_file(&path).expect("removed");
        assert_eq!(
            result.expect_err("no text").to_string(),
            "line 1 has a NUL byte: save it as UTF-8"
        );
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        let refused = read_file(Path::new("/dev/zero")).expect_err("too large");
        assert_eq!(refused.kind(), io::ErrorKind::FileTooLarge);
    }
}
