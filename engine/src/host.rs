//! What the engine needs of the machine: files, time and tasks of one shard's thread.
//!
//! The engine is generic over [`Host`], so that the simulation runs the code that serves traffic,
//! with a power cut at every write. Implementations decide nothing: they carry out one operation
//! and report.

use std::{
    future::Future,
    io,
    ops::{Deref, DerefMut, Range},
    path::Path,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use uuid::Uuid;

use crate::types::{BLOCK, align_up};

/// An append copies a payload of up to this length with [`Host::copy_payload`], and keeps a longer one as it is. The
/// full batches of Kafka's default `batch.size` are longer. Whole blocks waste at most a quarter of their memory.
pub const COPIED_PAYLOAD_BYTES_MAX: usize = 12 << 10;

/// An open file. Writes and reads are direct: positions and lengths are multiples of [`BLOCK`].
pub trait HostFile: 'static {
    /// Memory aligned for direct writes.
    type Buf: Deref<Target = [u8]> + DerefMut;

    /// Writes all of `buf` at `position`.
    fn write_at(&self, buf: Self::Buf, position: u64) -> impl Future<Output = io::Result<()>>;
    /// Writes all of `buf` at `position`, durably, in one operation. It may make no other write
    /// durable. Only for blocks that were written before, in a file opened as [`OpenMode::Durable`],
    /// and for those that [`make_room`](Self::make_room) has allocated.
    fn write_durable_at(&self, buf: Self::Buf, position: u64) -> impl Future<Output = io::Result<()>>;
    /// Reads up to `len` bytes and appends them to `memory`; fewer only at the end of the file.
    /// `memory` is from [`aligned`], has room for them, and holds whole blocks.
    fn read_behind(&self, memory: BytesMut, position: u64, len: usize) -> impl Future<Output = io::Result<BytesMut>>;
    /// Reads up to `len` bytes; fewer only at the end of the file.
    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = io::Result<BytesMut>> {
        async move {
            // The file may end anywhere.
            let whole = align_up(len as u64, BLOCK) as usize;
            let mut read = self.read_behind(aligned(whole), position, whole).await?;
            read.truncate(len);
            Ok(read)
        }
    }
    /// Reads into a `part` of `buf`, which is whole blocks. Returns the buffer and the number of bytes read, which is
    /// less than the part only at the end of the file.
    fn read_into(
        &self,
        mut buf: Self::Buf,
        part: Range<usize>,
        position: u64,
    ) -> impl Future<Output = io::Result<(Self::Buf, usize)>> {
        async move {
            let read = self.read_behind(aligned(part.len()), position, part.len()).await?;
            buf[part][..read.len()].copy_from_slice(&read);
            Ok((buf, read.len()))
        }
    }
    /// Makes the bytes of a buffer shareable.
    fn freeze(buf: Self::Buf) -> Bytes {
        Bytes::copy_from_slice(&buf)
    }
    /// Makes every completed write durable, as `fdatasync` does.
    fn flush(&self) -> impl Future<Output = io::Result<()>>;
    /// Allocates disk space up to byte `len`, and makes the file at least so long; unwritten bytes
    /// read as zeros. Writes into allocated space are faster: the kernel need not hand them to a
    /// worker (kernel-notes.md#growing-files).
    fn make_room(&self, len: u64) -> impl Future<Output = io::Result<()>>;
    /// Sets the length of the file.
    fn truncate(&self, len: u64) -> impl Future<Output = io::Result<()>>;
    /// Length in bytes.
    fn size(&self) -> impl Future<Output = io::Result<u64>>;
    /// Whether writes of an earlier process may still reach the file.
    fn has_late_writes(&self) -> bool {
        false
    }
}

/// An open file on a tmpfs. Its content survives the process, but not a reboot.
pub trait MemoryFile {
    /// Writes both parts, one after the other, at `position`.
    fn write_at(&self, parts: [&[u8]; 2], position: u64) -> io::Result<()>;
    /// Whether it still has its name and its length.
    fn is_intact(&self) -> bool;
}

/// Empty memory for direct reads: aligned to [`BLOCK`], with room for `len` bytes.
#[must_use]
pub fn aligned(len: usize) -> BytesMut {
    let mut memory = BytesMut::with_capacity(len + BLOCK as usize);
    let skipped = memory.as_ptr().align_offset(BLOCK as usize);
    memory.resize(skipped, 0);
    memory.split_off(skipped)
}

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Must exist.
    Existing,
    /// Created if it does not exist; never truncated.
    Create,
    /// As `Create`, and allows [`HostFile::write_durable_at`].
    Durable,
}

/// Files, clock and tasks of a shard.
pub trait Host: Clone + 'static {
    /// An open file of this host.
    type File: HostFile;

    /// A buffer of `len` bytes, a multiple of [`BLOCK`]. It holds old bytes, and the caller must
    /// overwrite all of them: clearing it first costs 2–3 % of the CPU at saturation.
    fn buffer(&self, len: usize) -> <Self::File as HostFile>::Buf;
    /// Copies a payload into the memory of recent batches, so that the batch does not keep its whole request.
    fn copy_payload(&self, payload: &[u8]) -> Bytes {
        Bytes::copy_from_slice(payload)
    }
    /// Runs work that takes long, or blocks, on a helper thread.
    fn spawn_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T>;
    /// Opens a file; a folder is [`io::ErrorKind::IsADirectory`]. The engine calls it through
    /// [`late_writes`](crate::late_writes) only.
    fn open(&self, path: &Path, mode: OpenMode) -> impl Future<Output = io::Result<Self::File>>;
    /// Creates a folder and its parents, without blocking this thread.
    fn create_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Names in a folder, sorted; empty if the folder is not there.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Removes a file, without blocking this thread: it may take long.
    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Removes an empty folder, without blocking this thread.
    fn remove_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Renames a file, or a folder with all it holds.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Puts a file in the place of another one, without blocking this thread: it may wait for the file
    /// system's own journal.
    fn replace(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>>;
    /// Makes creations, removals and renames in a folder durable.
    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Makes everything durable in the file system that holds the data folder: every completed
    /// write, creation, removal and rename, those of other programs included. Faster than several
    /// flushes per file. Fails if any write has failed since the last call.
    fn sync_all(&self) -> impl Future<Output = io::Result<()>>;
    /// Free bytes for files under `path`.
    fn free_space(&self, path: &Path) -> io::Result<u64>;
    /// Size of the file system that holds `path`, bytes.
    fn total_space(&self, _path: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Creates a file of `len` zeros on a tmpfs, which only this user can open. All its memory is
    /// allocated.
    fn create_memory_file(&self, _path: &Path, _len: u64) -> impl Future<Output = io::Result<Box<dyn MemoryFile>>> {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
    /// Reads such a file, which must have `len` bytes and be private to this user or to the data
    /// folder's owner.
    fn read_memory_file(&self, _path: &Path, _len: u64) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes such a file, if it is there.
    fn remove_memory_file(&self, _path: &Path) {}
    /// Reads up to `bytes_max` bytes of a file that [`write_unflushed`](Self::write_unflushed) wrote.
    fn read_unflushed(&self, _path: &Path, _bytes_max: u64) -> impl Future<Output = io::Result<Vec<u8>>> {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
    /// Replaces a small file without a flush, so a power cut may leave the file empty.
    fn write_unflushed(&self, _path: &Path, _content: Vec<u8>) -> impl Future<Output = io::Result<()>> {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
    /// Wall clock, ms since 1970. It may stand still while a task runs.
    fn now_ms(&self) -> i64;
    /// Monotonic time since some moment before the start of the host: to measure how long something
    /// takes.
    fn uptime(&self) -> Duration;
    /// Monotonic time that the shards of a node can compare.
    #[expect(clippy::disallowed_methods, reason = "only a simulated host has another clock")]
    fn now(&self) -> Instant {
        Instant::now()
    }
    /// As [`now`](Self::now), but it may stand still while a task runs, and then costs no reading of
    /// the clock. It is for what every request notes, and never for a lease.
    fn turn_time(&self) -> Instant {
        self.now()
    }
    /// The [`uptime`](Self::uptime) at the [`turn_time`](Self::turn_time).
    fn turn_uptime(&self) -> Duration {
        self.uptime()
    }
    /// Monotonic time that also counts while the machine is suspended: for leases.
    fn time_since_boot(&self) -> Duration {
        self.uptime()
    }
    /// A random id that nobody can guess.
    fn random_id(&self) -> Uuid;
    /// Waits for so long.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;
    /// Waits for so long after the [`turn_time`](Self::turn_time).
    fn sleep_from_turn(&self, time: Duration) -> impl Future<Output = ()> {
        self.sleep(time)
    }
    /// Runs a task on this thread, with the priority of the caller.
    fn spawn(&self, task: impl Future<Output = ()> + 'static);
    /// Runs a task on this thread that does not queue behind the work for clients. The tasks that it spawns do.
    fn spawn_urgent(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn(task);
    }
    /// Runs a task on this thread, with a lower priority than appends and reads.
    fn spawn_background(&self, task: impl Future<Output = ()> + 'static);
    /// Lets other tasks run if they are due.
    fn yield_now(&self) -> impl Future<Output = ()>;
}
