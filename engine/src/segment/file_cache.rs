//! Open segment files of a shard, and the creation of new ones with durable names.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    path::{Path, PathBuf},
    rc::Rc,
};

use rustc_hash::FxHashSet;

use crate::{
    collections::lru::Lru,
    device::{DeviceUser, Share},
    error::StorageError,
    format::layout::BLOCK,
    host::{Host, HostFile, OpenMode},
    late_writes,
    segment::{SegmentFileKind, SegmentName, partition_dir, topic_dir},
    sync::WaitList,
    types::{Offset, PartitionKey, align_up},
};

/// Most bytes allocated in a segment ahead of the next write.
const AHEAD_MAX: u64 = 8 << 20;

/// An open segment file, which may be longer than its batches.
pub struct SegmentFile<F> {
    file: F,
    /// Bytes allocated, or that were asked for in vain; `None` until the first write asks.
    allocated: Cell<Option<u64>>,
    /// Bytes for which the file system has granted space.
    granted: Cell<u64>,
}

impl<F> Deref for SegmentFile<F> {
    type Target = F;
    fn deref(&self) -> &F {
        &self.file
    }
}

impl<F: HostFile> SegmentFile<F> {
    fn new(file: F) -> Self {
        Self {
            file,
            allocated: Cell::new(None),
            granted: Cell::new(0),
        }
    }

    /// Allocates disk space up to `end` and a quarter more, at most `ahead_max` more, unless it is
    /// there. If that fails, writes allocate it as they come.
    pub(crate) async fn make_room(&self, end: u64, ahead_max: u64) {
        let len = match self.allocated.get() {
            Some(len) => len,
            None => self.file.size().await.unwrap_or(0),
        };
        self.allocated.set(Some(len));
        if end > len {
            let len = align_up(end + (end / 4).min(AHEAD_MAX).min(ahead_max), BLOCK);
            self.allocated.set(Some(len));
            match self.file.make_room(len).await {
                Ok(()) => self.granted.set(len),
                Err(error) => tracing::debug!(%error, len, "no disk space was allocated ahead in a segment"),
            }
        }
    }

    /// Whether a write that ends at `end` needs no more disk space.
    pub(crate) fn has_room_for(&self, end: u64) -> bool {
        align_up(end, BLOCK) <= self.granted.get()
    }

    /// Whether the file was lengthened beyond `end` since it was opened.
    #[must_use]
    pub(crate) fn has_room_beyond(&self, end: u64) -> bool {
        self.allocated.get().is_some_and(|len| len > align_up(end, BLOCK))
    }

    /// Truncates the file to `len` if it is longer.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn shorten(&self, len: u64) -> std::io::Result<()> {
        if self.file.size().await? > len {
            self.file.truncate(len).await?;
        }
        self.allocated.set(Some(len));
        self.granted.set(self.granted.get().min(len));
        Ok(())
    }
}

/// An open segment file, shared by the tasks of a shard.
pub type SharedSegment<H> = Rc<SegmentFile<<H as Host>::File>>;

/// What [`FileCache::get`] does if a segment has no file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Missing {
    /// Fails.
    Refuse,
    /// Creates it, durably, with its folders.
    Make,
    /// Creates it. The caller makes it durable by [`Host::sync_all`].
    MakeUnsynced,
}

type SegmentKey = (PartitionKey, SegmentName);

/// Open segment files of a shard. Above the limit the least recently used one is closed.
pub struct FileCache<H: Host> {
    host: H,
    /// `None` during recovery.
    disk: Option<Rc<DeviceUser>>,
    logs: PathBuf,
    open: RefCell<Lru<SegmentKey, SharedSegment<H>>>,
    /// Files that a task is opening or creating: others wait for it, or they would write to a file
    /// whose name is not durable yet. True if the segment was [forgotten](Self::forget) meanwhile:
    /// another file may have its name by now.
    opening: RefCell<BTreeMap<SegmentKey, bool>>,
    /// The partition of each call that may still create a file, also while it waits for another.
    creating: RefCell<Vec<PartitionKey>>,
    opened: WaitList,
    /// New files whose names may not be durable yet.
    unsynced: RefCell<BTreeSet<SegmentKey>>,
    /// Partitions whose folder this process has made durable. Names that it finds may not be: the
    /// process before may have been killed before it flushed them.
    synced_dirs: RefCell<FxHashSet<PartitionKey>>,
}

impl<H: Host> FileCache<H> {
    /// A cache for files under `logs`.
    #[must_use]
    pub fn new(host: H, logs: PathBuf, limit: usize) -> Self {
        Self {
            host,
            disk: None,
            logs,
            open: RefCell::new(Lru::new(limit.max(1))),
            opening: RefCell::default(),
            creating: RefCell::default(),
            opened: WaitList::default(),
            unsynced: RefCell::default(),
            synced_dirs: RefCell::default(),
        }
    }

    /// Counts the flushes of folders in a disk's budget.
    pub(crate) fn on(mut self, disk: Rc<DeviceUser>) -> Self {
        self.disk = Some(disk);
        self
    }

    /// Folder of all logs.
    #[must_use]
    pub fn logs(&self) -> &Path {
        &self.logs
    }

    /// The file of a segment; opens or creates it if need be.
    ///
    /// # Errors
    /// Any failure of the disk; [`StorageError::Removed`] if the segment was
    /// [forgotten](Self::forget) before its file was made.
    pub async fn get(
        &self,
        key: PartitionKey,
        base: Offset,
        missing: Missing,
    ) -> Result<SharedSegment<H>, StorageError> {
        self.get_named(key, SegmentName::first(base), missing).await
    }

    /// As [`get`](Self::get), of any generation.
    pub(crate) async fn get_named(
        &self,
        key: PartitionKey,
        name: SegmentName,
        missing: Missing,
    ) -> Result<SharedSegment<H>, StorageError> {
        let is_free = || !self.opening.borrow().contains_key(&(key, name));
        let is_ready = || is_free() && self.open.borrow().peek(&(key, name)).is_some();
        let _creating = (missing != Missing::Refuse && !is_ready()).then(|| Creating::new(self, key));
        self.opened.wait(|| is_free().then_some(())).await;
        let known = self.open.borrow_mut().get(&(key, name)).cloned();
        let sync = missing == Missing::Make && !self.has_durable_name(key, name);
        if let Some(file) = known.as_ref().filter(|_| !sync) {
            return Ok(Rc::clone(file));
        }
        self.opening.borrow_mut().insert((key, name), false);
        let _opening = Opening {
            files: self,
            of: (key, name),
        };
        let path = name.path(&self.logs, &key, SegmentFileKind::Segment);
        let file = match known {
            Some(file) => file,
            None => match late_writes::open(&self.host, &path, OpenMode::Existing).await {
                Ok(file) => Rc::new(SegmentFile::new(file)),
                Err(e) if missing != Missing::Refuse && e.kind() == std::io::ErrorKind::NotFound => {
                    Rc::new(SegmentFile::new(self.create(key, name, &path).await?))
                }
                Err(e) => return Err(StorageError::io("open", &path)(e)),
            },
        };
        if missing == Missing::Make && !self.has_durable_name(key, name) {
            self.sync_name(key, name).await?;
            self.unsynced.borrow_mut().remove(&(key, name));
        }
        if !self.is_forgotten(key, name) {
            self.open.borrow_mut().insert((key, name), Rc::clone(&file), 1);
        }
        Ok(file)
    }

    /// Waits until no call can create a file or the folder of a partition. A folder that is removed
    /// before then may come back.
    pub(crate) async fn wait_created(&self, key: PartitionKey) {
        let is_over = || (!self.creating.borrow().contains(&key)).then_some(());
        self.opened.wait(is_over).await;
    }

    /// Whether a segment was forgotten while its file is being opened.
    fn is_forgotten(&self, key: PartitionKey, name: SegmentName) -> bool {
        self.opening.borrow().get(&(key, name)).copied().unwrap_or(false)
    }

    fn has_durable_name(&self, key: PartitionKey, name: SegmentName) -> bool {
        self.synced_dirs.borrow().contains(&key) && !self.unsynced.borrow().contains(&(key, name))
    }

    /// Creates the file of a segment that is being opened, with its folders. Fails with
    /// [`StorageError::Removed`] if the segment was forgotten meanwhile: no other task would remove
    /// a new folder.
    async fn create(&self, key: PartitionKey, name: SegmentName, path: &Path) -> Result<H::File, StorageError> {
        let dir = partition_dir(&self.logs, &key);
        let mut again = true;
        loop {
            if !self.is_forgotten(key, name) {
                let made = self.host.create_dir(&dir).await;
                made.map_err(StorageError::io("create", &dir))?;
            }
            if self.is_forgotten(key, name) {
                // This fails unless they are empty.
                for dir in [&dir, &topic_dir(&self.logs, &key)] {
                    let _ = self.host.remove_dir(dir).await;
                }
                return Err(StorageError::Removed);
            }
            self.unsynced.borrow_mut().insert((key, name));
            match late_writes::open(&self.host, path, OpenMode::Create).await {
                // A late task of a removed replica has removed the folder, as empty.
                Err(e) if e.kind() == std::io::ErrorKind::NotFound && again => again = false,
                made => return made.map_err(StorageError::io("create", path)),
            }
        }
    }

    async fn sync_dir(&self, dir: &Path) -> Result<(), StorageError> {
        let share = self.disk.as_deref().map_or(Share::Whole, DeviceUser::for_upkeep);
        let synced = share.sync_dir(&self.host, dir).await;
        synced.map_err(StorageError::io("sync", dir))
    }

    /// Makes the names in a partition's folder durable, and that of the folder itself.
    async fn sync_name(&self, key: PartitionKey, name: SegmentName) -> Result<(), StorageError> {
        self.sync_dir(&partition_dir(&self.logs, &key)).await?;
        if self.synced_dirs.borrow().contains(&key) {
            return Ok(());
        }
        for dir in [&topic_dir(&self.logs, &key), &self.logs] {
            self.sync_dir(dir).await?;
        }
        if !self.is_forgotten(key, name) {
            self.synced_dirs.borrow_mut().insert(key);
        }
        Ok(())
    }

    /// The file of a segment if it is open.
    #[must_use]
    pub(crate) fn opened(&self, key: PartitionKey, base: Offset) -> Option<SharedSegment<H>> {
        self.open.borrow().peek(&(key, SegmentName::first(base))).cloned()
    }

    /// Closes all files of a partition, or those of one segment.
    pub fn forget(&self, key: PartitionKey, base: Option<Offset>) {
        let bound = |or, generation| {
            let base = base.unwrap_or(or);
            (key, SegmentName { base, generation })
        };
        let gone = bound(Offset::MIN, 0)..=bound(Offset::MAX, u32::MAX);
        self.open.borrow_mut().remove_range(gone.clone());
        (self.opening.borrow_mut().range_mut(gone.clone())).for_each(|(_, forgotten)| *forgotten = true);
        self.unsynced.borrow_mut().extract_if(gone, |_| true).for_each(drop);
        if base.is_none() {
            self.synced_dirs.borrow_mut().remove(&key);
        }
    }
}

/// Lets other tasks have a file once its opening has ended, also if its task was dropped.
struct Opening<'a, H: Host> {
    files: &'a FileCache<H>,
    of: SegmentKey,
}

impl<H: Host> Drop for Opening<'_, H> {
    fn drop(&mut self) {
        self.files.opening.borrow_mut().remove(&self.of);
        self.files.opened.wake_all();
    }
}

/// Lists a call in [`FileCache::creating`] until it has ended, also if its task was dropped.
struct Creating<'a, H: Host> {
    files: &'a FileCache<H>,
    key: PartitionKey,
}

impl<'a, H: Host> Creating<'a, H> {
    fn new(files: &'a FileCache<H>, key: PartitionKey) -> Self {
        files.creating.borrow_mut().push(key);
        Self { files, key }
    }
}

impl<H: Host> Drop for Creating<'_, H> {
    fn drop(&mut self) {
        let mut creating = self.files.creating.borrow_mut();
        if let Some(at) = creating.iter().position(|key| *key == self.key) {
            creating.swap_remove(at);
        }
        self.files.opened.wake_all();
    }
}
