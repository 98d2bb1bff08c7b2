//! A folder as the store. Its calls block.
//!
//! `object_store` has a store for folders, too. That one creates a missing root, reports its files as
//! missing objects then, and hides the temporary files of a crash, so that nothing deletes them.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, IoSlice, Write},
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    slice,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{
    Listing, PAGE_OBJECTS,
    failure::{Left, StoreFailure},
};

/// Prefix of the files that are being written. All are in the root, where one listing finds them.
const TEMPORARY: &str = ".upload-";
/// Age at which a temporary file counts as left by a crash, and the time between two looks for such files. It is
/// long because other nodes, with other clocks, write to the same folder.
const ABANDONED: Duration = Duration::from_secs(3600);
/// Times that an object's folders are made, while deletions remove them as empty.
const ATTEMPTS: usize = 16;

pub(super) struct Folder {
    root: PathBuf,
    was_mount: AtomicBool,
    last_cleanup: Mutex<Option<Instant>>,
}

impl Folder {
    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            was_mount: AtomicBool::new(false),
            last_cleanup: Mutex::default(),
        }
    }

    /// Fails if the root is gone. Objects would otherwise go to the disk below a lost mount.
    fn check_root(&self) -> Result<(), StoreFailure> {
        let root = self.root.display();
        let own = match fs::metadata(&self.root) {
            Ok(own) if own.is_dir() => own,
            Ok(_) => return Err(StoreFailure::Lasting(format!("{root} is not a folder"))),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(StoreFailure::Lasting(format!(
                    "the folder {root} does not exist: create or mount it"
                )));
            }
            Err(error) => return Err(self.failure(&error)),
        };
        let is_mount = fs::metadata(self.root.join("..")).map_err(|e| self.failure(&e))?.dev() != own.dev();
        match self.was_mount.fetch_or(is_mount, Ordering::Relaxed) && !is_mount {
            true => Err(StoreFailure::Lasting(format!(
                "{root} is no longer mounted: mount it again"
            ))),
            false => Ok(()),
        }
    }

    fn failure(&self, error: &io::Error) -> StoreFailure {
        let advice = match error.kind() {
            ErrorKind::PermissionDenied => ": let the broker's user read and write there",
            ErrorKind::ReadOnlyFilesystem => ": mount it for writing, and under systemd add it to ReadWritePaths=",
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => ": make room there",
            _ => "",
        };
        StoreFailure::Lasting(format!("{error}, in {}{advice}", self.root.display()))
    }

    /// The folders between the root and an object, innermost first.
    fn folders_of(&self, name: &str) -> impl DoubleEndedIterator<Item = PathBuf> {
        let paths: Vec<_> = name
            .rmatch_indices('/')
            .map(|(end, _)| self.root.join(&name[..end]))
            .collect();
        paths.into_iter()
    }

    pub(super) fn put(&self, name: &str, content: &[Bytes]) -> Result<(), StoreFailure> {
        self.check_root()?;
        self.remove_abandoned();
        let temporary = self.root.join(format!("{TEMPORARY}{:032x}", fastrand::u128(..)));
        let mut file = File::create_new(&temporary).map_err(|e| self.failure(&e))?;
        let written = write_pieces(&mut file, content);
        let published = (written.and_then(|()| file.sync_all())).and_then(|()| self.publish(&temporary, name));
        published.map_err(|error| {
            _ = fs::remove_file(&temporary);
            self.failure(&error)
        })
    }

    fn publish(&self, temporary: &Path, name: &str) -> io::Result<()> {
        let rename = || {
            for folder in self.folders_of(name).rev() {
                ignoring(ErrorKind::AlreadyExists, fs::create_dir(folder))?;
            }
            fs::rename(temporary, self.root.join(name))
        };
        let mut attempts = 1..ATTEMPTS;
        while let Err(error) = rename() {
            if error.kind() != ErrorKind::NotFound || attempts.next().is_none() {
                return Err(error);
            }
        }
        // All of them: another writer may have made one, and not flushed its parent yet.
        for folder in self.folders_of(name).chain([self.root.clone()]) {
            // Some network file systems cannot flush a folder, and need not.
            ignoring(ErrorKind::InvalidInput, File::open(folder)?.sync_all())?;
        }
        Ok(())
    }

    fn remove_abandoned(&self) {
        let mut last = self.last_cleanup.lock().expect("a panic ends the process");
        if last.is_some_and(|last| last.elapsed() < ABANDONED) {
            return;
        }
        *last = Some(Instant::now());
        drop(last);
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if entry.file_name().to_string_lossy().starts_with(TEMPORARY) && age() > Some(ABANDONED) {
                // What stays is tried again at the next look.
                _ = fs::remove_file(entry.path());
            }
        }
    }

    pub(super) fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreFailure> {
        let read = || {
            let file = File::open(self.root.join(name))?;
            if file.metadata()?.len() < range.end {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
            file.read_exact_at(&mut bytes, range.start).map(|()| bytes.into())
        };
        read().or_else(|error: io::Error| {
            self.check_root()?;
            Err(match error.kind() {
                ErrorKind::NotFound => StoreFailure::Missing,
                ErrorKind::UnexpectedEof => StoreFailure::Short,
                _ => self.failure(&error),
            })
        })
    }

    pub(super) fn list(&self, folder: &str) -> Result<Listing, StoreFailure> {
        let mut listing = Listing::default();
        self.visit(folder, |name, path| {
            fs::metadata(path).map(|found| match found.is_dir() {
                true => listing.folders.push(name),
                false => listing.objects.push((name, found.len())),
            })
        })?;
        Ok(listing)
    }

    /// A file system has its entries in no order, so each page reads all names.
    pub(super) fn list_after(&self, folder: &str, after: &str) -> Result<Vec<(String, u64)>, StoreFailure> {
        let mut page = BTreeMap::<String, u64>::new();
        self.visit(folder, |name, path| {
            let is_beyond = page.len() == PAGE_OBJECTS && page.last_key_value().is_some_and(|(last, _)| name > *last);
            if name.as_str() > after && !is_beyond {
                let found = fs::metadata(path)?;
                if !found.is_dir() {
                    page.insert(name, found.len());
                }
                if page.len() > PAGE_OBJECTS {
                    page.pop_last();
                }
            }
            Ok(())
        })?;
        Ok(page.into_iter().collect())
    }

    /// Calls `each` with the name and path of a folder's entries, which may be deleted meanwhile.
    fn visit(&self, folder: &str, mut each: impl FnMut(String, PathBuf) -> io::Result<()>) -> Result<(), StoreFailure> {
        let mut read = || {
            for entry in fs::read_dir(self.root.join(folder))? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                // Temporary files, and those of the file system.
                if name.starts_with('.') || name == "lost+found" {
                    continue;
                }
                ignoring(ErrorKind::NotFound, each(name, entry.path()))?;
            }
            Ok(())
        };
        let listed = ignoring(ErrorKind::NotFound, read());
        // Afterwards, so that a folder is empty only if the store is there.
        self.check_root()?;
        listed.map_err(|e| self.failure(&e))
    }

    /// Not durable: an object that is back after a crash is deleted again, as any that nothing names.
    pub(super) fn delete(&self, names: &[String]) -> Result<Left, StoreFailure> {
        self.check_root()?;
        let mut left = Left::default();
        for name in names {
            if let Err(error) = ignoring(ErrorKind::NotFound, fs::remove_file(self.root.join(name))) {
                left.add(slice::from_ref(name), || self.failure(&error));
            }
            // It fails at the first folder that is not empty.
            _ = (self.folders_of(name)).try_for_each(|folder| ignoring(ErrorKind::NotFound, fs::remove_dir(folder)));
        }
        Ok(left)
    }
}

/// With few calls: an object has two pieces for each long batch.
fn write_pieces(file: &mut File, pieces: &[Bytes]) -> io::Result<()> {
    let filled = pieces.iter().filter(|piece| !piece.is_empty());
    let mut slices = Vec::from_iter(filled.map(|piece| IoSlice::new(piece)));
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        match file.write_vectored(rest) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut rest, written),
            Err(error) => ignoring(ErrorKind::Interrupted, Err(error))?,
        }
    }
    Ok(())
}

fn ignoring(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use std::{thread, time::SystemTime};

    use super::*;

    fn folder() -> (tempfile::TempDir, Folder) {
        let root = tempfile::tempdir().expect("a folder");
        let folder = Folder::new(root.path().into());
        (root, folder)
    }

    fn entries(root: &Path) -> Vec<String> {
        let entries = fs::read_dir(root).expect("a folder").flatten();
        let mut names: Vec<String> = entries.map(|e| e.file_name().to_string_lossy().into()).collect();
        names.sort();
        names
    }

    #[test]
    fn objects_are_replaced_read_and_listed_and_leave_no_folder_behind() {
        let (root, folder) = folder();
        folder.put("c/t/one", &["old".into()]).expect("written");
        folder.put("c/t/one", &["abc".into(), "def".into()]).expect("written");
        folder.put("c/two", &[]).expect("written");
        assert_eq!(folder.get("c/t/one", 2..5), Ok("cde".into()));
        assert_eq!(folder.get("c/t/one", 2..u64::MAX), Err(StoreFailure::Short));
        assert_eq!(folder.get("c/t/other", 0..1), Err(StoreFailure::Missing));
        let listing = folder.list("c").expect("listed");
        assert_eq!(
            (listing.folders, listing.objects),
            (vec!["t".into()], vec![("two".into(), 0)])
        );
        assert_eq!(folder.list("d").expect("listed").objects, []);

        folder.delete(&["c/t/one".into(), "c/u/none".into()]).expect("deleted");
        assert_eq!(entries(&root.path().join("c")), ["two"]);
        folder.delete(&["c/two".into()]).expect("deleted");
        assert_eq!(entries(root.path()), [""; 0]);
    }

    #[test]
    fn a_write_survives_the_removal_of_its_empty_folders() {
        let (root, folder) = folder();
        thread::scope(|scope| {
            for name in ["c/t/0/a", "c/t/0/b"] {
                let folder = &folder;
                scope.spawn(move || {
                    for _ in 0..20 {
                        folder.put(name, &[]).expect("written");
                        folder.delete(&[name.into()]).expect("deleted");
                    }
                });
            }
        });
        assert_eq!(entries(root.path()), [""; 0]);
    }

    #[test]
    fn a_store_that_is_gone_is_neither_made_again_nor_taken_for_empty() {
        let (root, unmounted) = folder();
        unmounted.was_mount.store(true, Ordering::Relaxed);
        let missing = Folder::new(root.path().join("gone"));
        for (folder, expected) in [(unmounted, "no longer mounted"), (missing, "does not exist")] {
            for result in [
                folder.put("c/one", &[]),
                folder.get("c/one", 0..1).map(drop),
                folder.list("c").map(drop),
                folder.delete(&["c/one".into()]).map(drop),
                folder.list_after("c", "").map(drop),
            ] {
                let is_named = matches!(&result, Err(StoreFailure::Lasting(reason)) if reason.contains(expected));
                assert!(is_named, "{result:?}");
            }
        }
        assert_eq!(entries(root.path()), [""; 0]);
    }

    #[test]
    fn temporary_files_go_after_a_failure_and_long_after_a_crash() {
        let (root, folder) = folder();
        for (name, age) in [
            (".upload-old", 2 * ABANDONED),
            (".upload-new", ABANDONED / 2),
            ("old", 2 * ABANDONED),
        ] {
            let file = File::create(root.path().join(name)).expect("a file");
            file.set_modified(SystemTime::now() - age).expect("a time");
        }
        folder.put("old/one", &[]).expect_err("its folder is a file");
        assert_eq!(entries(root.path()), [".upload-new", "old"]);
        assert_eq!(folder.list("").expect("listed").objects, [("old".into(), 0)]);
    }
}
