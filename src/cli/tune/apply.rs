//! Writes changes to the host, and undoes them.
//!
//! Before the first write the former values are saved, in one file, which is replaced as a whole. A
//! further `apply` adds to it and never replaces a value that is there, so that `undo` returns to
//! the first one however many runs there were and wherever they ended. The file is in `/run`: the
//! kernel forgets its settings with a restart, and so does that folder.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
};

use millrace_settings::ConfigError;
use rustix::{fs::Access, io::Errno};
use serde::Serialize;

use super::{finding::HostChange, tree::Tree};

/// Where the former values are saved.
pub(super) const SAVED: &str = "/run/millrace-tune/former-values";

/// First line of the file with former values.
const HEAD: &str = "# Former values, for `millrace tune undo`";

/// Why nothing could be changed.
#[derive(Debug, thiserror::Error)]
pub enum TuneError {
    /// The broker would refuse its settings.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Only root may change settings of the host.
    #[error("{path} can be written by root only: run this as root")]
    NotRoot {
        /// A file that was to be written.
        path: String,
    },
    /// A container may read but not write `/sys`.
    #[error("{path} is read-only here: run this on the host, outside of the container")]
    ReadOnly {
        /// A file that was to be written.
        path: String,
    },
    /// Without the former values nothing is changed.
    #[error("nothing was changed, because the former values cannot be saved in {}: {source}", path.display())]
    Save {
        /// The file for former values.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The cores cannot be measured.
    #[error("the cores cannot be measured with a file in {}: {source}", folder.display())]
    Measure {
        /// Folder for the file.
        folder: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The former values exist and cannot be used.
    #[error("the former values in {} cannot be read: {source}", path.display())]
    Load {
        /// The file with former values.
        path: PathBuf,
        /// What is wrong.
        source: io::Error,
    },
}

/// A value that was written, or would be.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct WrittenValue {
    pub(super) path: String,
    pub(super) from: Option<String>,
    pub(super) to: String,
    /// Why it was not written.
    pub(super) error: Option<String>,
}

impl WrittenValue {
    /// The same as a command of the shell.
    pub(super) fn command(&self, tree: &Tree) -> String {
        let quoted = |text: &str| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._,:+-".contains(c);
            match !text.is_empty() && text.chars().all(is_plain) {
                true => text.to_owned(),
                false => format!("'{}'", text.replace('\'', r"'\''")),
            }
        };
        let place = tree.place(&self.path);
        format!("echo {} > {}\n", quoted(&self.to), quoted(&place.to_string_lossy()))
    }
}

/// Former values in the order in which they were saved: path and value.
type Saved = Vec<(String, String)>;

/// What writing these changes would do.
pub(super) fn plan(changes: &[HostChange]) -> Vec<WrittenValue> {
    let written = changes.iter().map(|change| WrittenValue {
        path: change.former.path.clone(),
        from: Some(change.former.chosen().to_owned()),
        to: change.to.clone(),
        error: None,
    });
    written.collect()
}

/// Saves the former values below `tree` in the file `saved`, then writes the changes. One that the
/// kernel refuses does not keep the others from being written.
pub(super) fn apply(tree: &Tree, saved: &Path, changes: &[HostChange]) -> Result<Vec<WrittenValue>, TuneError> {
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    may_write(tree, changes.iter().map(|change| &*change.former.path))?;
    let mut former = load(saved)?;
    for value in changes
        .iter()
        .flat_map(|c| [Some(&c.former), c.replaces.as_ref()])
        .flatten()
    {
        if former.iter().all(|(path, _)| *path != value.path) {
            former.push((value.path.clone(), value.chosen().to_owned()));
        }
    }
    save(saved, &former).map_err(|source| TuneError::Save {
        path: saved.to_owned(),
        source,
    })?;
    let mut written = plan(changes);
    for value in &mut written {
        value.error = tree.write(&value.path, &value.to).err().map(|e| e.to_string());
    }
    Ok(written)
}

/// What undoing would write.
pub(super) fn plan_undo(tree: &Tree, saved: &Path) -> Result<Vec<WrittenValue>, TuneError> {
    let former = load(saved)?.into_iter().map(|(path, to)| WrittenValue {
        from: tree.read(&path).map(|value| value.chosen().to_owned()),
        path,
        to,
        error: None,
    });
    Ok(former.collect())
}

/// Writes the former values, in the order in which they were saved: a scheduler replaces the length
/// of its queue. Their file is removed once all of them are back.
pub(super) fn undo(tree: &Tree, saved: &Path) -> Result<Vec<WrittenValue>, TuneError> {
    let mut written = plan_undo(tree, saved)?;
    if written.is_empty() {
        return Ok(written);
    }
    may_write(tree, written.iter().map(|value| &*value.path))?;
    for value in &mut written {
        if let Err(error) = tree.write(&value.path, &value.to) {
            // What the kernel refused to change is as it was, and a device may be gone.
            let is_back = tree
                .read(&value.path)
                .is_none_or(|present| present.chosen() == value.to);
            value.error = (!is_back).then(|| error.to_string());
        }
    }
    if written.iter().all(|value| value.error.is_none()) {
        fs::remove_file(saved).map_err(|source| TuneError::Save {
            path: saved.to_owned(),
            source,
        })?;
    }
    Ok(written)
}

/// Fails if this user, or a container, may not write settings at all.
fn may_write<'a>(tree: &Tree, paths: impl Iterator<Item = &'a str>) -> Result<(), TuneError> {
    for path in paths {
        match rustix::fs::access(tree.place(path), Access::WRITE_OK) {
            Err(Errno::ACCESS | Errno::PERM) if !rustix::process::geteuid().is_root() => {
                return Err(TuneError::NotRoot { path: path.to_owned() });
            }
            Err(Errno::ROFS) => return Err(TuneError::ReadOnly { path: path.to_owned() }),
            _ => {}
        }
    }
    Ok(())
}

/// Reads the former values; none if there is no file.
fn load(path: &Path) -> Result<Saved, TuneError> {
    let damaged = |line: &str| io::Error::new(ErrorKind::InvalidData, format!("unexpected line {line:?}"));
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Saved::new()),
        text => text,
    };
    let values = text.and_then(|text| {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let value = |line: &str| {
            let (file, value) = line.split_once(' ').ok_or_else(|| damaged(line))?;
            let is_setting = ["/sys/", "/proc/"].iter().any(|folder| file.starts_with(folder));
            match is_setting && !file.contains("..") {
                true => Ok((file.to_owned(), value.to_owned())),
                false => Err(damaged(line)),
            }
        };
        lines.map(value).collect()
    });
    values.map_err(|source| TuneError::Load {
        path: path.to_owned(),
        source,
    })
}

/// Replaces the file with former values as a whole.
fn save(path: &Path, values: &Saved) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    fs::create_dir_all(folder)?;
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    writeln!(file, "{HEAD}")?;
    for (path, value) in values {
        writeln!(file, "{path} {value}")?;
    }
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(folder)?.sync_all()
}
