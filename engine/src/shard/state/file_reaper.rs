//! The file reaper: removes files without holding up appends.
//!
//! Freeing the blocks of a large file keeps a file system busy for tens of milliseconds and more,
//! and with `discard` the disk, too; and a topic may have thousands of folders. So a file or folder
//! is first renamed into the folder `removed`, which frees its name at once, and deleted from there
//! by a helper thread, one file after the other and large ones in pieces. The next start deletes
//! what a crash or a stop leaves there.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    error::StorageError,
    host::{Host, HostFile, OpenMode},
    late_writes,
    sync::WaitList,
    types::ShardId,
};

/// Bytes that are cut off a large file at a time.
const STEP: u64 = 4 << 20;
/// Pause between two pieces, for other tasks' I/O.
const PAUSE: Duration = Duration::from_millis(4);

/// How often a folder is emptied before it is left to the next start: files may be created in it
/// meanwhile.
const EMPTYINGS_MAX: usize = 5;

/// Pause after a file could not be deleted.
const RETRY: Duration = Duration::from_secs(1);

/// A file, or the folder of a partition.
struct Removed {
    /// Its path in the folder `removed`.
    path: PathBuf,
    /// The folder it was in, if that is to be removed once it is empty.
    parent: Option<PathBuf>,
    /// It could not be deleted, and the log says so.
    has_failed: bool,
}

/// The file reaper of a shard.
pub(crate) struct FileReaper<H: Host> {
    host: H,
    dir: PathBuf,
    /// Begins the names that this shard gives in this incarnation, so that no two are the same.
    prefix: String,
    next: Cell<u64>,
    queue: RefCell<VecDeque<Removed>>,
    changed: WaitList,
}

impl<H: Host> FileReaper<H> {
    /// Creates the folder `dir` for removed files. The first shard deletes what earlier starts have
    /// left there.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub(crate) async fn open(host: H, dir: PathBuf, shard: ShardId, incarnation: u64) -> Result<Self, StorageError> {
        host.create_dir(&dir).await.map_err(StorageError::io("create", &dir))?;
        let mut queue = VecDeque::new();
        if shard == ShardId::FIRST {
            let now = format!("{incarnation}-");
            let left = host.list(&dir).map_err(StorageError::io("list", &dir))?;
            queue.extend(left.iter().filter(|n| !n.starts_with(&now)).map(|n| Removed {
                path: dir.join(n),
                parent: None,
                has_failed: false,
            }));
        }
        Ok(Self {
            host,
            dir,
            prefix: format!("{incarnation}-{shard}"),
            next: Cell::new(0),
            queue: RefCell::new(queue),
            changed: WaitList::default(),
        })
    }

    /// Frees the name of a file at once, and deletes it later.
    pub(crate) fn remove_file(&self, path: &Path) {
        if let Err(error) = self.take(path, None) {
            tracing::warn!(
                path = %path.display(),
                %error,
                "a file that is not needed any more could not be renamed, and stays"
            );
        }
    }

    /// Frees the name of a folder at once, and deletes it later with its files; then its parent, if
    /// that is empty.
    ///
    /// # Errors
    /// The folder could not be renamed, and is still there.
    pub(crate) fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.take(path, path.parent())
    }

    fn take(&self, path: &Path, parent: Option<&Path>) -> io::Result<()> {
        let n = self.next.replace(self.next.get() + 1);
        let to = self.dir.join(format!("{}-{n}", self.prefix));
        match self.host.rename(path, &to) {
            Ok(()) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(e),
        }
        self.queue.borrow_mut().push_back(Removed {
            path: to,
            parent: parent.map(Path::to_owned),
            has_failed: false,
        });
        self.changed.wake_all();
        Ok(())
    }

    /// Waits for the next file or folder, and deletes it. Ends once `closing` returns true;
    /// [`wake`](Self::wake) has that checked again.
    pub(crate) async fn remove_next(&self, closing: impl Fn() -> bool) {
        let next = self
            .changed
            .wait(|| {
                if closing() {
                    return Some(None);
                }
                self.queue.borrow_mut().pop_front().map(Some)
            })
            .await;
        let Some(next) = next else { return };
        if let Err(error) = self.remove(&next.path, &closing).await
            && error.kind() != io::ErrorKind::NotFound
        {
            // There may only have been no file descriptors.
            if !next.has_failed {
                tracing::warn!(
                    path = %next.path.display(), %error,
                    "a file could not be deleted; it is tried again"
                );
            }
            let again = Removed {
                has_failed: true,
                ..next
            };
            self.queue.borrow_mut().push_back(again);
            self.host.sleep(RETRY).await;
            return;
        }
        if let Some(parent) = next.parent {
            // Fails if it is not empty.
            let _ = self.host.remove_dir(&parent).await;
        }
    }

    async fn remove(&self, path: &Path, closing: &impl Fn() -> bool) -> io::Result<()> {
        match self.remove_file_in_steps(path, closing).await {
            Err(e) if e.kind() == io::ErrorKind::IsADirectory => {}
            other => return other,
        }
        let mut attempts = EMPTYINGS_MAX;
        loop {
            // A file that cannot be deleted must not keep the space of the others.
            let mut result = Ok(());
            for name in self.host.list(path)? {
                result = result.and(self.remove_file_in_steps(&path.join(name), closing).await);
            }
            result?;
            if closing() {
                return Ok(());
            }
            attempts -= 1;
            match self.host.remove_dir(path).await {
                // A file was being created in it when it was listed.
                Err(e) if e.kind() == io::ErrorKind::DirectoryNotEmpty && attempts > 0 => {
                    self.host.sleep(PAUSE).await;
                }
                other => return other,
            }
        }
    }

    /// Deletes a file in pieces, unless the shard closes meanwhile.
    async fn remove_file_in_steps(&self, path: &Path, closing: &impl Fn() -> bool) -> io::Result<()> {
        let file = late_writes::open(&self.host, path, OpenMode::Existing).await?;
        let mut left = file.size().await?;
        while left > STEP && !closing() {
            left -= STEP;
            file.truncate(left).await?;
            self.host.sleep(PAUSE).await;
        }
        drop(file);
        if closing() {
            return Ok(());
        }
        self.host.remove_file(path).await
    }

    /// Files and folders that could not be deleted, and wait for another attempt.
    pub(crate) fn failed_count(&self) -> usize {
        self.queue.borrow().iter().filter(|removed| removed.has_failed).count()
    }

    /// Has a waiting [`remove_next`](Self::remove_next) check again whether the shard closes.
    pub(crate) fn wake(&self) {
        self.changed.wake_all();
    }
}
