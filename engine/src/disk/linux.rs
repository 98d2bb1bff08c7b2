//! Direct I/O on the executor of a shard.
//!
//! Folders are listed and files renamed by blocking system calls, which take microseconds and are
//! rare (a segment or a topic is created or removed). Calls that take longer run on helper threads.
#![expect(clippy::disallowed_methods, reason = "this is the machine that others ask for")]

use std::{
    cell::Cell,
    future::Future,
    io::{self, Read},
    ops::{ControlFlow, Range},
    os::fd::AsFd,
    path::Path,
    rc::Rc,
    sync::{Arc, Once},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bytes::{Bytes, BytesMut};
use millrace_runtime::{AlignedBuffer, fs::File, memory, writers};
use uuid::Uuid;

use super::{page_cache::PageCache, tmpfs};
use crate::{
    format::layout::BLOCK,
    host::{Host, HostFile, MemoryFile, OpenMode},
};

/// Permissions of a new file, less the umask.
const CREATED_MODE: u32 = 0o666;

/// Makes a system call, again if a signal interrupts it: on network file systems and FUSE one may.
fn uninterrupted<T, E: Into<io::Error>>(call: impl Fn() -> Result<T, E>) -> io::Result<T> {
    loop {
        match call().map_err(Into::into) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}

/// The same on a helper thread.
async fn disk_call<E: Into<io::Error>>(call: impl Fn() -> Result<(), E> + Send + 'static) -> io::Result<()> {
    millrace_runtime::spawn_disk_call(move || uninterrupted(call)).await
}

/// I/O of a shard on its files since its start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DiskCounts {
    /// Write operations, to the journal and to segments.
    pub writes: u64,
    /// Bytes that these were to write.
    pub written_bytes: u64,
    /// Read operations that have ended well.
    pub reads: u64,
    /// Bytes that these have read.
    pub read_bytes: u64,
    /// Flushes, those included that are part of a write.
    pub flushes: u64,
}

/// Opens a file for writing, or else for reading if it is on a damaged disk whose records are to be saved.
async fn open_file(path: &Path, mode: OpenMode, flags: i32) -> io::Result<File> {
    let create = if mode == OpenMode::Existing { 0 } else { libc::O_CREAT };
    let mut file = match File::open(path, libc::O_RDWR | create | flags, CREATED_MODE).await {
        Err(e) if mode == OpenMode::Existing && e.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            File::open(path, libc::O_RDONLY | flags, CREATED_MODE).await?
        }
        opened => opened?,
    };
    if mode == OpenMode::Durable {
        file.set_urgent();
    }
    Ok(file)
}

/// A file opened with `O_DIRECT`, if its file system allows that.
pub struct LinuxFile {
    file: File,
    /// `None` with direct I/O.
    page_cache: Option<Rc<PageCache>>,
    /// The next process can tell that this one has written to it.
    is_marked: Cell<bool>,
    counts: Rc<Cell<DiskCounts>>,
}

impl LinuxFile {
    async fn write(&self, buf: AlignedBuffer, position: u64, is_durable: bool) -> io::Result<()> {
        if !self.is_marked.replace(true) {
            self.mark();
        }
        let len = buf.len();
        self.count(|counts| {
            counts.writes += 1;
            counts.written_bytes += len as u64;
            counts.flushes += u64::from(is_durable);
        });
        let written = self
            .file
            .write_at(buf, position, is_durable && self.page_cache.is_none())
            .await?;
        if is_durable && let Some(page_cache) = &self.page_cache {
            page_cache.flush().await?;
        }
        // A write stays short only if the device is full.
        (written == len).then_some(()).ok_or(io::ErrorKind::StorageFull.into())
    }

    fn mark(&self) {
        static LOGGED: Once = Once::new();
        if let Err(error) = writers::mark(self.file.as_fd()) {
            LOGGED.call_once(|| {
                tracing::warn!(
                    %error,
                    "files in the data folder cannot be locked: if this process is killed, the next one cannot wait \
                     for its last writes; use a local file system"
                );
            });
        }
    }

    /// Counts a read of `bytes`. Breaks if the read has reached the end of the file: it is empty, or ends inside a block.
    fn count_read(&self, bytes: usize) -> ControlFlow<()> {
        self.count(|counts| {
            counts.reads += 1;
            counts.read_bytes += bytes as u64;
        });
        if bytes > 0 && bytes.is_multiple_of(BLOCK as usize) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn count(&self, add: impl FnOnce(&mut DiskCounts)) {
        let mut counts = self.counts.get();
        add(&mut counts);
        self.counts.set(counts);
    }
}

impl HostFile for LinuxFile {
    type Buf = AlignedBuffer;

    async fn write_at(&self, buf: AlignedBuffer, position: u64) -> io::Result<()> {
        self.write(buf, position, false).await
    }

    async fn write_durable_at(&self, buf: AlignedBuffer, position: u64) -> io::Result<()> {
        self.write(buf, position, true).await
    }

    async fn read_behind(&self, mut memory: BytesMut, mut position: u64, mut len: usize) -> io::Result<BytesMut> {
        if let Some(page_cache) = &self.page_cache {
            page_cache.bypass().await;
        }
        while len > 0 {
            let before = memory.len();
            memory = self.file.read_at(memory, position, len).await?;
            let read = memory.len() - before;
            position += read as u64;
            len -= read;
            if self.count_read(read).is_break() {
                break;
            }
        }
        Ok(memory)
    }

    async fn read_into(
        &self,
        mut buf: AlignedBuffer,
        part: Range<usize>,
        position: u64,
    ) -> io::Result<(AlignedBuffer, usize)> {
        if let Some(page_cache) = &self.page_cache {
            page_cache.bypass().await;
        }
        let mut filled = 0;
        while filled < part.len() {
            let read;
            (buf, read) = self
                .file
                .read_into(buf, part.start + filled..part.end, position + filled as u64)
                .await?;
            filled += read;
            if self.count_read(read).is_break() {
                break;
            }
        }
        Ok((buf, filled))
    }

    fn freeze(buf: AlignedBuffer) -> Bytes {
        buf.freeze()
    }

    async fn flush(&self) -> io::Result<()> {
        self.count(|counts| counts.flushes += 1);
        match &self.page_cache {
            Some(page_cache) => page_cache.flush().await,
            None => self.file.sync_data().await,
        }
    }

    async fn make_room(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len).await
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        let file = self.file.clone();
        disk_call(move || rustix::fs::ftruncate(&file, len)).await
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(uninterrupted(|| rustix::fs::fstat(&self.file))?.st_size.max(0) as u64)
    }

    fn has_late_writes(&self) -> bool {
        writers::is_marked_by_another(self.file.as_fd())
    }
}

/// The machine, for the executor of this thread.
#[derive(Clone)]
pub struct LinuxHost {
    /// The data folder, open from the start: `syncfs` reports a failed write once per open file
    /// descriptor, and to none that was opened later.
    dir: Arc<std::fs::File>,
    started: Instant,
    /// The last reading of the wall clock, ms, and the turn in which it was taken.
    wall: Rc<Cell<Option<(i64, Instant)>>>,
    counts: Rc<Cell<DiskCounts>>,
}

impl LinuxHost {
    /// What the disk was asked for.
    #[must_use]
    pub fn disk_counts(&self) -> DiskCounts {
        self.counts.get()
    }

    /// Size of the file system that holds `path`, bytes.
    ///
    /// # Errors
    /// `path` does not exist, or cannot be examined.
    pub fn total_space(&self, path: &Path) -> io::Result<u64> {
        let stat = uninterrupted(|| rustix::fs::statvfs(path))?;
        Ok(stat.f_blocks * stat.f_frsize)
    }

    /// The host of the executor that calls this; `dir` is the data folder.
    ///
    /// # Errors
    /// The data folder cannot be opened.
    pub fn new(dir: &Path) -> io::Result<Self> {
        Ok(Self {
            started: Instant::now(),
            wall: Rc::default(),
            dir: Arc::new(std::fs::File::open(dir)?),
            counts: Rc::default(),
        })
    }
}

impl Host for LinuxHost {
    type File = LinuxFile;

    fn buffer(&self, len: usize) -> AlignedBuffer {
        AlignedBuffer::new(len)
    }

    fn copy_payload(&self, payload: &[u8]) -> Bytes {
        memory::copy_to_pool(payload)
    }

    async fn spawn_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        millrace_runtime::spawn_blocking(work).await
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<LinuxFile> {
        let direct = open_file(path, mode, libc::O_DIRECT).await;
        // The file system has no direct I/O, as tmpfs before Linux 6.6.
        let is_cached = matches!(&direct, Err(e) if e.kind() == io::ErrorKind::InvalidInput);
        let file = if is_cached {
            open_file(path, mode, 0).await?
        } else {
            direct?
        };
        Ok(LinuxFile {
            page_cache: is_cached.then(|| PageCache::new(file.clone())),
            file,
            is_marked: Cell::new(false),
            counts: Rc::clone(&self.counts),
        })
    }

    async fn create_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        disk_call(move || {
            // Another task may remove the parent, as empty, before the child is created.
            match std::fs::create_dir_all(&path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => std::fs::create_dir_all(&path),
                made => made,
            }
        })
        .await
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let name = |entry: io::Result<std::fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let mut names = match uninterrupted(|| std::fs::read_dir(path)?.map(name).collect::<io::Result<Vec<_>>>()) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        names.sort_unstable();
        Ok(names)
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        disk_call(move || std::fs::remove_file(&path)).await
    }

    async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        disk_call(move || std::fs::remove_dir(&path)).await
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        uninterrupted(|| std::fs::rename(from, to))
    }

    async fn replace(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        disk_call(move || std::fs::rename(&from, &to)).await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let dir = File::open(path, libc::O_RDONLY | libc::O_DIRECTORY, 0).await?;
        dir.sync_all().await
    }

    async fn sync_all(&self) -> io::Result<()> {
        let dir = Arc::clone(&self.dir);
        disk_call(move || rustix::fs::syncfs(&*dir)).await
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        let stat = uninterrupted(|| rustix::fs::statvfs(path))?;
        // ramfs and some FUSE file systems tell no size. Only a write finds out that they are full.
        if stat.f_blocks == 0 {
            return Ok(i64::MAX.unsigned_abs());
        }
        Ok(stat.f_bavail * stat.f_frsize)
    }

    async fn create_memory_file(&self, path: &Path, len: u64) -> io::Result<Box<dyn MemoryFile>> {
        let path = path.to_owned();
        let file = millrace_runtime::spawn_blocking(move || tmpfs::create(&path, len)).await?;
        Ok(Box::new(file))
    }

    fn read_memory_file(&self, path: &Path, len: u64) -> io::Result<Vec<u8>> {
        // Root may read the data folder of the broker's user.
        let owners = [
            rustix::process::geteuid().as_raw(),
            rustix::fs::fstat(&*self.dir)?.st_uid,
        ];
        tmpfs::read(path, len, &owners)
    }

    fn remove_memory_file(&self, path: &Path) {
        tmpfs::remove(path);
    }

    fn total_space(&self, path: &Path) -> io::Result<u64> {
        Self::total_space(self, path)
    }

    async fn read_unflushed(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        let read = move || {
            let mut content = Vec::new();
            std::fs::File::open(path)?.take(bytes_max).read_to_end(&mut content)?;
            Ok(content)
        };
        self.spawn_blocking(read).await
    }

    async fn write_unflushed(&self, path: &Path, content: Vec<u8>) -> io::Result<()> {
        let (path, new) = (path.to_owned(), path.with_extension("new"));
        let write = move || std::fs::write(&new, content).and_then(|()| std::fs::rename(new, path));
        self.spawn_blocking(write).await
    }

    fn now_ms(&self) -> i64 {
        let turn = self.turn_time();
        if let Some((ms, _)) = self.wall.get().filter(|(_, taken)| *taken == turn) {
            return ms;
        }
        let ms = (SystemTime::now().duration_since(UNIX_EPOCH)).map_or(0, |d| d.as_millis() as i64);
        self.wall.set(Some((ms, turn)));
        ms
    }

    fn turn_time(&self) -> Instant {
        millrace_runtime::turn_time()
    }

    fn turn_uptime(&self) -> Duration {
        self.turn_time().saturating_duration_since(self.started)
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn time_since_boot(&self) -> Duration {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        Duration::try_from(now).expect("the time since boot is not negative")
    }

    fn random_id(&self) -> Uuid {
        Uuid::new_v4()
    }

    async fn sleep(&self, time: Duration) {
        millrace_runtime::sleep(time).await;
    }

    async fn sleep_from_turn(&self, time: Duration) {
        millrace_runtime::Sleep::until(self.turn_time() + time).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        millrace_runtime::spawn(task).detach();
    }

    fn spawn_urgent(&self, task: impl Future<Output = ()> + 'static) {
        millrace_runtime::spawn_urgent(task).detach();
    }

    fn spawn_background(&self, task: impl Future<Output = ()> + 'static) {
        millrace_runtime::spawn_background(task).detach();
    }

    async fn yield_now(&self) {
        millrace_runtime::yield_now().await;
    }
}
