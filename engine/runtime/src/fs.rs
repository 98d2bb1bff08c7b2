//! Files.

use std::{
    ffi::CString,
    io::{
        self,
        ErrorKind::{Interrupted, WouldBlock},
    },
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
    sync::Arc,
};

use bytes::BytesMut;
use io_uring::{opcode, squeue, types};

use crate::{buffer::AlignedBuffer, driver::Memory, executor};

/// `RWF_DSYNC` of pwritev2(2): the write is durable when it has completed.
const RWF_DSYNC: i32 = 2;

/// Most attempts at an operation that keeps being interrupted.
const ATTEMPTS_MAX: usize = 100;
/// A direct write begins at a multiple of this.
const BLOCK: usize = 4096;

/// Runs an operation, and retries it after EINTR or EAGAIN. Neither error means that a write has
/// failed, so flushes may be retried, too.
async fn run(mut entry: squeue::Entry, mut memory: Memory, file: Option<&File>) -> io::Result<(usize, Memory)> {
    let mut attempts = 0;
    loop {
        let file = file.map(|file| Arc::clone(&file.0));
        let done;
        (done, memory) = executor::with_current(|executor| executor.driver.begin(entry.clone(), memory, file)).await;
        attempts += 1;
        match done {
            // EINTR: a signal has reached the thread, or the io_uring has work for it. EAGAIN: XFS
            // returns it if part of a transfer would have to wait for a lock, and the kernel
            // notices that too late to wait itself. One of the kernel's worker threads can wait.
            Err(error) if matches!(error.kind(), Interrupted | WouldBlock) && attempts < ATTEMPTS_MAX => {
                entry = entry.flags(squeue::Flags::ASYNC);
            }
            done => return Ok((done?, memory)),
        }
    }
}

/// An open file; clones are the same. It is closed when all of them are dropped and its operations
/// have completed.
#[derive(Clone)]
pub struct File(Arc<OwnedFd>);

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl File {
    /// Opens a file with these flags of open(2) and `O_CLOEXEC`; a new file has this mode, less the
    /// umask.
    ///
    /// # Errors
    /// The system's.
    pub async fn open(path: &Path, flags: i32, mode: u32) -> io::Result<Self> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let entry = opcode::OpenAt::new(types::Fd(libc::AT_FDCWD), path.as_ptr())
            .flags(flags | libc::O_CLOEXEC)
            .mode(mode)
            .build();
        let (fd, _) = run(entry, Memory::Path(path), None).await?;
        // SAFETY: the kernel has just made this descriptor, for nobody but us.
        Ok(Self(Arc::new(unsafe { OwnedFd::from_raw_fd(fd as i32) })))
    }

    fn fd(&self) -> types::Fd {
        types::Fd(self.0.as_raw_fd())
    }

    /// Writes a buffer at `position`, durably if `is_durable`. Returns how many bytes were written:
    /// all, unless the file takes no further block.
    ///
    /// # Errors
    /// The system's.
    pub async fn write_at(&self, mut buffer: AlignedBuffer, position: u64, is_durable: bool) -> io::Result<usize> {
        let mut from = 0;
        loop {
            let rest = &buffer[from..];
            let len = u32::try_from(rest.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
            let entry = opcode::Write::new(self.fd(), rest.as_ptr(), len)
                .offset(position + from as u64)
                .rw_flags(if is_durable { RWF_DSYNC } else { 0 })
                .build();
            let (written, Memory::Buffer(back)) = run(entry, Memory::Buffer(buffer), Some(self)).await? else {
                unreachable!("an operation gives back its memory");
            };
            buffer = back;
            if from + written == buffer.len() || written < BLOCK {
                buffer.recycle();
                return Ok(from + written);
            }
            // A short write reports no cause. The next write succeeds, or returns the error.
            from += written / BLOCK * BLOCK;
        }
    }

    /// Reads up to `len` bytes at `position` behind those in `memory`, which has room for them.
    ///
    /// # Errors
    /// The system's.
    ///
    /// # Panics
    /// `memory` has no room for `len` bytes.
    pub async fn read_at(&self, mut memory: BytesMut, position: u64, len: usize) -> io::Result<BytesMut> {
        let room = memory.spare_capacity_mut();
        assert!(room.len() >= len, "the caller made room for what it reads");
        let asked = u32::try_from(len).unwrap_or(1 << 30);
        let entry = opcode::Read::new(self.fd(), room.as_mut_ptr().cast(), asked)
            .offset(position)
            .build();
        let (read, memory) = run(entry, Memory::Bytes(memory), Some(self)).await?;
        let Memory::Bytes(mut memory) = memory else {
            unreachable!("an operation gives back its memory");
        };
        // SAFETY: the kernel has written so many bytes after the first `len()`, where there was
        // room.
        unsafe { memory.set_len(memory.len() + read.min(len)) };
        Ok(memory)
    }

    /// Makes every completed write durable, as fdatasync(2) does.
    ///
    /// # Errors
    /// The system's.
    pub async fn sync_data(&self) -> io::Result<()> {
        let entry = opcode::Fsync::new(self.fd()).flags(types::FsyncFlags::DATASYNC).build();
        run(entry, Memory::None, Some(self)).await.map(drop)
    }

    /// As [`sync_data`](Self::sync_data), with all that is known of the file or folder.
    ///
    /// # Errors
    /// The system's.
    pub async fn sync_all(&self) -> io::Result<()> {
        let entry = opcode::Fsync::new(self.fd()).build();
        run(entry, Memory::None, Some(self)).await.map(drop)
    }

    /// Allocates disk space up to byte `len`, and makes the file at least so long.
    ///
    /// # Errors
    /// The system's.
    pub async fn allocate(&self, len: u64) -> io::Result<()> {
        let entry = opcode::Fallocate::new(self.fd(), len).build();
        run(entry, Memory::None, Some(self)).await.map(drop)
    }
}
