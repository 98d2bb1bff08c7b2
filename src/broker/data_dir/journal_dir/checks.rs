//! Whether a journal folder and a data folder belong together. Nothing here writes.

use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use millrace_engine::format::layout;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    error::{JournalDirError, failed},
    files, stamp,
};
use crate::{
    data_dir::identity::{self, HALF_WRITTEN, StoredIdentity},
    host::doctor::PROBE,
};

/// The file in a journal folder that names its data folder.
pub(super) const OWNER: &str = "millrace.owner";
/// The journals of a data folder while they are copied back into it.
pub(super) const COPY: &str = "journal.new";
/// Space for small files and the file system's own blocks, beside the journals.
const SPARE_BYTES: u64 = 1 << 20;

/// The content of [`OWNER`].
#[derive(Serialize, Deserialize, PartialEq, Eq, Debug)]
pub(super) struct Owner {
    directory_id: String,
    node_id: i32,
    data_dir: PathBuf,
}

impl Owner {
    pub(super) fn of(data: &StoredIdentity) -> Self {
        Self {
            directory_id: data.directory_id.to_string(),
            node_id: data.node_id.0,
            data_dir: data.dir.clone(),
        }
    }

    pub(super) fn read(dir: &Path) -> Result<Option<Self>, JournalDirError> {
        let path = dir.join(OWNER);
        let parse = |text: String| {
            toml::from_str(&text).map_err(|error| io::Error::new(ErrorKind::InvalidData, error.message().to_owned()))
        };
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => text.and_then(parse).map(Some).map_err(failed("read", &path)),
        }
    }

    pub(super) fn is(&self, directory_id: Uuid) -> bool {
        self.directory_id == directory_id.to_string()
    }

    fn check(self, dir: &Path, directory_id: Uuid) -> Result<PathBuf, JournalDirError> {
        match self.is(directory_id) {
            true => Ok(self.data_dir),
            false => Err(JournalDirError::Foreign {
                dir: dir.to_owned(),
                data_dir: self.data_dir,
                node_id: self.node_id,
            }),
        }
    }
}

/// What the journals of a node take when all their files are made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalSizes {
    pub(crate) shards: usize,
    pub(crate) bytes_per_shard: u64,
}

/// Device and inode, through links.
pub(super) fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|found| (found.dev(), found.ino()))
}

fn is_same(a: &Path, b: &Path) -> bool {
    file_id(a).is_ok_and(|a| file_id(b).is_ok_and(|b| a == b))
}

/// The absolute path of the folder that the setting names.
pub(super) fn resolve(data: &StoredIdentity, setting: &Path) -> Result<PathBuf, JournalDirError> {
    let dir = match setting.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => match data.journal.dir.as_deref() == Some(setting) {
            true => Err(JournalDirError::Missing { dir: setting.into() }),
            false => Err(JournalDirError::NoFolder { dir: setting.into() }),
        },
        dir => dir.map_err(failed("open", setting)),
    }?;
    let reason = match dir.to_str().and(data.dir.to_str()) {
        None => "or the data folder has a path that is not UTF-8",
        Some(_) if !dir.is_dir() => "is no folder",
        Some(_) if dir.starts_with(&data.dir) => "is part of the data folder",
        Some(_) => return Ok(dir),
    };
    Err(JournalDirError::Unfit { dir, reason })
}

/// The folder that must hold the journal now; `None` for the data folder. A stamped journal at the
/// `wanted` place is one whose disk is mounted elsewhere, or a copy that the operator has made. A copy
/// may lack the last records, so it counts only if the recorded folder is known not to be the journal.
pub(super) fn current(data: &StoredIdentity, wanted: Option<&Path>) -> Option<PathBuf> {
    let recorded = data.journal.dir.as_deref()?;
    let may_be_there = || matches!(check_own(data, recorded), Ok(()) | Err(JournalDirError::Io { .. }));
    let stamped = wanted.filter(|dir| dir.join(stamp::FILE).exists() && (is_same(dir, recorded) || !may_be_there()));
    Some(stamped.unwrap_or(recorded).to_owned())
}

/// Fails unless `dir` holds this data folder's journal, or a copy from the same time. Returns where
/// the data folder was when it last used the journal.
pub(super) fn check_pair(data: &StoredIdentity, dir: &Path) -> Result<PathBuf, JournalDirError> {
    let missing = || JournalDirError::Missing { dir: dir.to_owned() };
    let last_path = Owner::read(dir)?.ok_or_else(missing)?.check(dir, data.directory_id)?;
    if !layout::journal_dir(dir).is_dir() {
        return Err(missing());
    }
    stamp::check(&data.dir, dir, data.journal.moved_from.is_some())?;
    Ok(last_path)
}

/// Fails unless a broker may write the journal in `dir`.
pub(super) fn check_own(data: &StoredIdentity, dir: &Path) -> Result<(), JournalDirError> {
    let last_path = check_pair(data, dir)?;
    let uses_it = |other: StoredIdentity| other.journal.dir.is_some_and(|of_other| is_same(&of_other, dir));
    if !is_same(&last_path, &data.dir) && identity::stored(&last_path).is_some_and(uses_it) {
        return Err(JournalDirError::Shared {
            dir: dir.to_owned(),
            data_dir: last_path,
        });
    }
    let path = layout::journal_dir(&data.dir);
    match files::is_real_folder(&path) && data.journal.moved_from.is_none() {
        true => Err(JournalDirError::NoLink { path, dir: dir.into() }),
        false => Ok(()),
    }
}

/// Fails unless `dir` is empty, or has only a copy of this data folder's journal that was never used.
fn check_target(data: &StoredIdentity, dir: &Path) -> Result<(), JournalDirError> {
    if let Some(owner) = Owner::read(dir)? {
        owner.check(dir, data.directory_id)?;
        return match dir.join(stamp::FILE).exists() {
            true => Err(JournalDirError::Unfit {
                dir: dir.to_owned(),
                reason: "holds a journal that this data folder or a later copy of it has used, while the data folder \
                         has its own",
            }),
            false => Ok(()),
        };
    }
    let mut entries = fs::read_dir(dir).map_err(failed("list", dir))?;
    let is_harmless =
        |entry: fs::DirEntry| matches!(entry.file_name().to_str(), Some(HALF_WRITTEN | PROBE | "lost+found"));
    match entries.all(|entry| entry.is_ok_and(is_harmless)) {
        true => Ok(()),
        false => Err(JournalDirError::Unfit {
            dir: dir.to_owned(),
            reason: "holds other files",
        }),
    }
}

/// Where the journals are copied to on their way to the folder `wanted`, or into the data folder.
pub(super) fn copy_path(data: &StoredIdentity, wanted: Option<&Path>) -> PathBuf {
    wanted.map_or_else(|| data.dir.join(COPY), layout::journal_dir)
}

/// Fails unless a broker can start with its journal in `wanted`, when it is in `current` now. `None`
/// stands for the data folder.
pub(super) fn check_start(
    data: &StoredIdentity,
    current: Option<&Path>,
    wanted: Option<&Path>,
    sizes: JournalSizes,
) -> Result<(), JournalDirError> {
    if let Some(dir) = current {
        check_own(data, dir)?;
    }
    let source = layout::journal_dir(current.unwrap_or(&data.dir));
    let journals = files::list(&source)?;
    let total = |files: &[(String, u64)]| files.iter().map(|(_, len)| len).sum::<u64>();
    let mut needed = 0;
    if current != wanted {
        if journals.is_empty() && !data.is_new {
            return Err(JournalDirError::Missing { dir: source });
        }
        wanted.map_or(Ok(()), |dir| check_target(data, dir))?;
        // A move ends by removing its source, which a mount may show at another path.
        if let Some(dir) = wanted.filter(|dir| dir.ancestors().any(|above| is_same(above, &source))) {
            let (dir, reason) = (dir.to_owned(), "is inside the folder that has the journals now");
            return Err(JournalDirError::Unfit { dir, reason });
        }
        // A move first empties its target.
        if is_same(&source, &copy_path(data, wanted)) {
            let reason = "is a link to the place where the journal would be copied";
            return Err(JournalDirError::Unfit { dir: source, reason });
        }
        needed = total(&journals).saturating_sub(total(&files::list(&copy_path(data, wanted))?));
    }
    let dir = wanted.unwrap_or(&data.dir);
    let device = |dir: &Path| file_id(dir).ok().map(|(device, _)| device);
    // A broker starts on a full data disk, with a smaller journal, so that topics can be deleted.
    if device(dir) != device(&data.dir) {
        let shard_of = |name: &str| name.strip_suffix(".journal")?.split_once('-')?.0.parse::<usize>().ok();
        let reused = (journals.iter()).filter(|(name, _)| shard_of(name).is_some_and(|shard| shard < sizes.shards));
        needed += (sizes.shards as u64 * sizes.bytes_per_shard).saturating_sub(reused.map(|(_, len)| len).sum());
    }
    if needed == 0 {
        return Ok(());
    }
    let disk = rustix::fs::statvfs(dir).map_err(|error| failed("examine", dir)(error.into()))?;
    let (dir, needed, free) = (dir.to_owned(), needed + SPARE_BYTES, disk.f_bavail * disk.f_frsize);
    // Some file systems tell no size.
    match needed <= free || disk.f_blocks == 0 {
        true => Ok(()),
        false => Err(JournalDirError::Full { dir, needed, free }),
    }
}
