//! Operations on the files of journal folders. Each change is durable when it returns, and can be
//! repeated.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind, Read, Write},
    os::unix::fs::symlink,
    path::Path,
};

use rustix::fs::{Advice, fadvise, syncfs};

use super::error::{JournalDirError, failed};
use crate::host::leftovers;

/// Bytes that are copied at once.
const PIECE: usize = 1 << 20;

pub(super) fn sync_folder(dir: &Path) -> Result<(), JournalDirError> {
    (File::open(dir).and_then(|dir| dir.sync_all())).map_err(failed("flush", dir))
}

/// Flushes the names of `dir` and of the folders above it too, which the operator may just have made.
pub(super) fn sync_file_system(dir: &Path) -> Result<(), JournalDirError> {
    (File::open(dir).and_then(|dir| Ok(syncfs(dir)?))).map_err(failed("flush the file system of", dir))
}

fn sync_parent(path: &Path) -> Result<(), JournalDirError> {
    sync_folder(path.parent().expect("it is in a folder"))
}

/// Whether there is a folder at `path`, and not a link to one.
pub(super) fn is_real_folder(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// Keeps other brokers out of a folder until the result is dropped.
pub(super) fn lock(dir: &Path) -> Result<File, JournalDirError> {
    let folder = match File::open(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(JournalDirError::Missing { dir: dir.to_owned() }),
        folder => folder.map_err(failed("open", dir)),
    }?;
    match leftovers::take(|| folder.try_lock(), |error| matches!(error, TryLockError::WouldBlock)) {
        Ok(()) => Ok(folder),
        Err(TryLockError::WouldBlock) => Err(JournalDirError::Locked { dir: dir.to_owned() }),
        Err(TryLockError::Error(error)) => Err(failed("lock", dir)(error)),
    }
}

/// Names and lengths of the files in a folder; none if it is not there.
pub(super) fn list(dir: &Path) -> Result<Vec<(String, u64)>, JournalDirError> {
    let listed = || {
        let mut files = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let found = fs::metadata(entry.path())?;
            if found.is_file() {
                files.push((entry.file_name().to_string_lossy().into_owned(), found.len()));
            }
        }
        Ok(files)
    };
    match dir.try_exists() {
        Ok(false) => Ok(Vec::new()),
        there => there.and_then(|_| listed()).map_err(failed("list", dir)),
    }
}

pub(super) fn create_folder(path: &Path) -> Result<(), JournalDirError> {
    fs::create_dir_all(path).map_err(failed("create", path))?;
    sync_parent(path)
}

/// Removes a file, a link or a folder of files, if it is there. It fails at a folder inside, which no broker has made.
pub(super) fn remove(path: &Path) -> Result<(), JournalDirError> {
    let removed = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Ok(found) if found.is_dir() => fs::read_dir(path)
            .and_then(|mut entries| entries.try_for_each(|entry| fs::remove_file(entry?.path())))
            .and_then(|()| fs::remove_dir(path)),
        _ => fs::remove_file(path),
    };
    removed.map_err(failed("remove", path))?;
    sync_parent(path)
}

pub(super) fn rename(from: &Path, to: &Path) -> Result<(), JournalDirError> {
    fs::rename(from, to).map_err(failed("rename", from))?;
    sync_parent(to)
}

/// Makes `path` a link to `target`, in place of any other link.
pub(super) fn link(path: &Path, target: &Path) -> Result<(), JournalDirError> {
    match fs::read_link(path) {
        Ok(found) if found == target => return Ok(()),
        Ok(_) => remove(path)?,
        Err(_) => {}
    }
    symlink(target, path).map_err(failed("create the link", path))?;
    sync_parent(path)
}

/// Copies and flushes a file, but not its name. All blocks are written: a journal write to a shared
/// or missing block would have to allocate one, so `io::copy`, which may clone blocks, does not do.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), JournalDirError> {
    let mut source = File::open(from).map_err(failed("open", from))?;
    let mut target = File::create(to).map_err(failed("create", to))?;
    let mut piece = vec![0; PIECE];
    loop {
        match source.read(&mut piece) {
            Ok(0) => break,
            Ok(len) => target.write_all(&piece[..len]).map_err(failed("write", to))?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(failed("read", from)(error)),
        }
    }
    target.sync_all().map_err(failed("flush", to))?;
    // Direct writes would have to evict the cached pages first.
    _ = fadvise(&target, 0, None, Advice::DontNeed);
    Ok(())
}
