//! Reads and writes the files of `/sys` and `/proc`, below a root folder that is `/` except in
//! tests.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::PermissionsExt,
    path::{Component, Path, PathBuf},
};

/// Longest text that is read of a file, bytes. Those that are needed have a few KiB.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// A file with one value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Value {
    /// Its path on the host.
    pub(super) path: String,
    /// What it says, without the line end.
    pub(super) text: String,
}

impl Value {
    /// The value in force. Some files list all choices, with the present one in brackets.
    pub(super) fn chosen(&self) -> &str {
        let bracketed = self.text.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
        bracketed.map_or(&self.text, |(chosen, _)| chosen)
    }

    /// Whether a file that lists its choices has this one.
    pub(super) fn offers(&self, choice: &str) -> bool {
        let mut choices = self.text.split([' ', '[', ']']);
        choices.any(|word| word == choice)
    }
}

/// The files below a root folder.
pub(super) struct Tree {
    root: PathBuf,
}

impl Tree {
    pub(super) fn new(root: &Path) -> Self {
        // Links are resolved to paths without links, which have to begin with the root.
        let root = fs::canonicalize(root).unwrap_or_else(|_| root.to_owned());
        Self { root }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Where a path of the host is.
    pub(super) fn place(&self, path: impl AsRef<Path>) -> PathBuf {
        let parts = path.as_ref().components();
        self.root
            .join(parts.filter(|c| *c != Component::RootDir).collect::<PathBuf>())
    }

    /// Reads a value; `None` if the host does not have it, or does not let this user read it.
    pub(super) fn read(&self, path: impl AsRef<Path>) -> Option<Value> {
        let mut text = String::new();
        let file = File::open(self.place(&path)).ok()?;
        file.take(TEXT_BYTES_MAX).read_to_string(&mut text).ok()?;
        Some(Value {
            path: path.as_ref().to_str()?.to_owned(),
            text: text.trim_end().to_owned(),
        })
    }

    /// Text of a file; empty if it cannot be read.
    pub(super) fn text(&self, path: impl AsRef<Path>) -> String {
        self.read(path).map(|value| value.text).unwrap_or_default()
    }

    /// Names in a folder, sorted; none if it does not exist.
    pub(super) fn names(&self, folder: impl AsRef<Path>) -> Vec<String> {
        let entries = fs::read_dir(self.place(folder)).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries.filter_map(|e| e.file_name().into_string().ok()).collect();
        names.sort_unstable();
        names
    }

    /// The path without links; `None` if it does not exist below the root.
    pub(super) fn resolve(&self, path: impl AsRef<Path>) -> Option<PathBuf> {
        let place = fs::canonicalize(self.place(path)).ok()?;
        Some(Path::new("/").join(place.strip_prefix(&self.root).ok()?))
    }

    /// Whether the file's permissions let anybody write it.
    pub(super) fn is_writable(&self, path: &str) -> bool {
        fs::metadata(self.place(path)).is_ok_and(|file| file.permissions().mode() & 0o222 != 0)
    }

    /// Writes a value as `echo` does: the kernel takes it from one call.
    pub(super) fn write(&self, path: &str, value: &str) -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).truncate(true).open(self.place(path))?;
        file.write_all(format!("{value}\n").as_bytes())
    }
}
