//! The simulated machine as the engine's [`Host`].

use std::{
    collections::{HashMap, HashSet},
    future::{Future, poll_fn},
    io,
    path::{Path, PathBuf},
    sync::LazyLock,
    task::Poll,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{
    SimHost, UNFILLED,
    contents::{Flush, Inode},
    count_down, eio, emfile,
    executor::Task,
    file::{SimBuf, SimFile},
};
use crate::host::{Host, MemoryFile, OpenMode};

impl Host for SimHost {
    type File = SimFile;

    fn buffer(&self, len: usize) -> SimBuf {
        SimBuf(vec![UNFILLED; len])
    }

    /// As on Linux, so that batches share their chunks. They come from the pool if the test's thread has one.
    fn copy_payload(&self, payload: &[u8]) -> bytes::Bytes {
        #[cfg(feature = "runtime")]
        let copy = millrace_runtime::memory::copy_to_pool(payload);
        #[cfg(not(feature = "runtime"))]
        let copy = bytes::Bytes::copy_from_slice(payload);
        if (1..=crate::host::COPIED_PAYLOAD_BYTES_MAX).contains(&copy.len()) {
            self.2.pack(copy)
        } else {
            copy
        }
    }

    async fn spawn_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<SimFile> {
        if self.0.borrow().lacks_descriptors {
            return Err(emfile());
        }
        let known = self.0.borrow().names.get(path).copied();
        let inode = match (known, mode) {
            (Some(inode), _) => inode,
            (None, _) if self.0.borrow().dirs.contains(path) => return Err(io::ErrorKind::IsADirectory.into()),
            (None, OpenMode::Existing) => return Err(io::ErrorKind::NotFound.into()),
            (None, OpenMode::Create | OpenMode::Durable) => {
                self.change().await;
                let mut s = self.0.borrow_mut();
                let inode = s.next_inode;
                s.next_inode += 1;
                s.inodes.insert(inode, Inode::default());
                s.names.insert(path.to_owned(), inode);
                inode
            }
        };
        Ok(SimFile {
            host: self.clone(),
            inode,
            mode,
        })
    }

    async fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut s = self.0.borrow_mut();
        for dir in path.ancestors() {
            s.dirs.insert(dir.to_owned());
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let s = self.0.borrow();
        let mut names: Vec<String> = s
            .names
            .keys()
            .chain(&s.dirs)
            .filter(|p| p.parent() == Some(path))
            .filter_map(|p| Some(p.file_name()?.to_string_lossy().into_owned()))
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.change().await;
        let mut s = self.0.borrow_mut();
        s.names.remove(path).map(|_| ()).ok_or(io::ErrorKind::NotFound.into())
    }

    async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.change().await;
        let mut s = self.0.borrow_mut();
        let holds = |p: &PathBuf| p.parent() == Some(path);
        if s.names.keys().any(holds) || s.dirs.iter().any(holds) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        s.dirs.remove(path);
        Ok(())
    }

    async fn replace(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.rename(from, to)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if !self.count_operation() {
            return Err(eio());
        }
        let mut s = self.0.borrow_mut();
        let moved = |p: &PathBuf| {
            let below = p.strip_prefix(from).ok()?;
            Some(if below.as_os_str().is_empty() {
                to.to_owned()
            } else {
                to.join(below)
            })
        };
        if s.dirs.contains(from) {
            s.dirs = std::mem::take(&mut s.dirs)
                .into_iter()
                .map(|p| moved(&p).unwrap_or(p))
                .collect();
        } else if !s.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        s.names = std::mem::take(&mut s.names)
            .into_iter()
            .map(|(p, inode)| (moved(&p).unwrap_or(p), inode))
            .collect();
        Ok(())
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let (number, names) = self.begin_sync(|name| name.parent() == Some(path));
        self.change().await;
        self.0.borrow_mut().names_synced(path, number, &names);
        Ok(())
    }

    async fn sync_all(&self) -> io::Result<()> {
        let (number, names) = self.begin_sync(|_| true);
        let flushes: HashMap<u64, Flush> = (self.0.borrow().inodes.iter())
            .map(|(id, inode)| (*id, inode.begin_flush()))
            .collect();
        self.change().await;
        let mut s = self.0.borrow_mut();
        let failed = count_down(&mut s.fail_flush);
        for (id, inode) in &mut s.inodes {
            match flushes.get(id) {
                _ if failed => {
                    inode.has_unreported_loss |= !inode.dirty.is_empty();
                    inode.lost();
                }
                Some(flush) => inode.flushed(flush),
                None => {}
            }
        }
        s.failed_syncs += u64::from(failed);
        if self.1.replace(s.failed_syncs) != s.failed_syncs {
            return Err(eio());
        }
        let folders: HashSet<PathBuf> = (names.keys().chain(s.durable_names.keys()))
            .filter_map(|p| Some(p.parent()?.to_owned()))
            .collect();
        for folder in folders {
            s.names_synced(&folder, number, &names);
        }
        Ok(())
    }

    fn free_space(&self, _path: &Path) -> io::Result<u64> {
        let s = self.0.borrow();
        Ok(s.capacity.saturating_sub(s.used()))
    }

    async fn create_memory_file(&self, path: &Path, len: u64) -> io::Result<Box<dyn MemoryFile>> {
        self.change().await;
        self.0.borrow_mut().tmpfs.create(path, len)
    }

    fn read_memory_file(&self, path: &Path, _len: u64) -> io::Result<Vec<u8>> {
        self.0.borrow().tmpfs.read(path)
    }

    fn remove_memory_file(&self, path: &Path) {
        self.0.borrow_mut().tmpfs.remove(path);
    }

    async fn read_unflushed(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let file = self.open(path, OpenMode::Existing).await?;
        self.turns(0).await;
        let content = &self.0.borrow().inodes[&file.inode].current;
        Ok(content[..content.len().min(bytes_max as usize)].to_vec())
    }

    async fn write_unflushed(&self, path: &Path, content: Vec<u8>) -> io::Result<()> {
        let file = self.open(path, OpenMode::Create).await?;
        self.change().await;
        let mut inode = Inode::default();
        inode.current = content;
        self.0.borrow_mut().inodes.insert(file.inode, inode);
        Ok(())
    }

    fn now_ms(&self) -> i64 {
        let state = self.0.borrow();
        state.now_ms + state.wall_clock_error_ms
    }

    fn uptime(&self) -> Duration {
        Duration::from_millis(self.0.borrow().now_ms.unsigned_abs())
    }

    fn now(&self) -> Instant {
        #[expect(clippy::disallowed_methods, reason = "only differences of instants can be observed")]
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        *ORIGIN + self.uptime()
    }

    fn random_id(&self) -> Uuid {
        let ids = &mut self.0.borrow_mut().ids;
        Uuid::from_u64_pair(ids.next_u64(), ids.next_u64())
    }

    async fn sleep(&self, time: Duration) {
        let at = self.0.borrow().now_ms + time.as_millis().max(1) as i64;
        let mut known = None::<std::task::Waker>;
        poll_fn(|cx| {
            let mut s = self.0.borrow_mut();
            if s.now_ms >= at {
                return Poll::Ready(());
            }
            // The future may have moved to another task.
            if !known.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
                known = Some(cx.waker().clone());
                s.timers.entry(at).or_default().push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.0.borrow_mut().spawned.push_back(Task::new(Box::pin(task)));
    }

    fn spawn_urgent(&self, task: impl Future<Output = ()> + 'static) {
        self.0.borrow_mut().spawned.push_back(Task::urgent(Box::pin(task)));
    }

    fn spawn_background(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn(task);
    }

    async fn yield_now(&self) {
        let next = self.0.borrow().turn + 1;
        self.wait_turn(next).await;
    }
}
