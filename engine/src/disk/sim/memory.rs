//! The simulated tmpfs: its files survive a kill, and no power cut.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    rc::Rc,
};

use super::{SimHost, enospc};
use crate::host::MemoryFile;

#[derive(Default)]
pub(super) struct Tmpfs {
    files: BTreeMap<PathBuf, Rc<RefCell<Vec<u8>>>>,
    is_full: bool,
}

impl Tmpfs {
    /// What the next process finds.
    pub(super) fn after_kill(&self) -> Self {
        let copy = |(path, bytes): (&PathBuf, &Rc<RefCell<Vec<u8>>>)| (path.clone(), Rc::new((**bytes).clone()));
        Self {
            files: self.files.iter().map(copy).collect(),
            is_full: false,
        }
    }

    pub(super) fn create(&mut self, path: &Path, len: u64) -> io::Result<Box<dyn MemoryFile>> {
        if self.is_full {
            return Err(enospc());
        }
        let bytes = Rc::new(RefCell::new(vec![0; len as usize]));
        self.files.insert(path.to_owned(), Rc::clone(&bytes));
        Ok(Box::new(File(bytes)))
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let bytes = self.files.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(bytes.borrow().clone())
    }

    pub(super) fn remove(&mut self, path: &Path) {
        self.files.remove(path);
    }
}

struct File(Rc<RefCell<Vec<u8>>>);

impl MemoryFile for File {
    fn write_at(&self, parts: [&[u8]; 2], position: u64) -> io::Result<()> {
        let bytes = parts.concat();
        self.0.borrow_mut()[position as usize..][..bytes.len()].copy_from_slice(&bytes);
        Ok(())
    }

    fn is_intact(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }
}

impl SimHost {
    /// Paths of all files on the tmpfs.
    #[must_use]
    pub fn memory_files(&self) -> Vec<PathBuf> {
        self.0.borrow().tmpfs.files.keys().cloned().collect()
    }

    /// Changes the bytes of a file on the tmpfs.
    pub fn change_memory_file(&self, path: &Path, change: impl FnOnce(&mut [u8])) {
        change(&mut self.0.borrow().tmpfs.files[path].borrow_mut());
    }

    /// Removes all files from the tmpfs, as the restart of a container does.
    pub fn clear_tmpfs(&self) {
        self.0.borrow_mut().tmpfs.files.clear();
    }

    /// Says whether the tmpfs has no room for new files, until the process ends.
    pub fn set_tmpfs_full(&self, is_full: bool) {
        self.0.borrow_mut().tmpfs.is_full = is_full;
    }
}
