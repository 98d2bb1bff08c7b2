//! Files.

use std::{
    ffi::CString,
    io::{
        self,
        ErrorKind::{Interrupted, WouldBlock},
    },
    ops::Range,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
    sync::Arc,
};

use bytes::BytesMut;

use crate::{
    driver::{Descriptor, FileCall},
    executor,
    memory::AlignedBuffer,
};

/// Most attempts at an operation that keeps being interrupted.
const ATTEMPTS_MAX: usize = 100;
/// A direct write begins at a multiple of this.
const BLOCK: usize = 4096;

/// Runs an operation, and retries it after EINTR or EAGAIN. Neither error means that a write has
/// failed, so flushes may be retried, too.
async fn run(mut call: FileCall) -> io::Result<(usize, FileCall)> {
    let mut attempts = 0;
    loop {
        let completed = executor::with_current(|executor| executor.driver.begin_call(call, attempts > 0)).await;
        call = completed.call.expect("the driver returns the call");
        attempts += 1;
        match completed.result {
            // EINTR: a signal has reached the thread, or the io_uring has work for it. EAGAIN: XFS
            // returns it if part of a transfer would have to wait for a lock, and the kernel
            // notices that too late to wait itself.
            Err(error) if matches!(error.kind(), Interrupted | WouldBlock) && attempts < ATTEMPTS_MAX => {}
            done => return Ok((done?, call)),
        }
    }
}

/// An open file; clones are the same. It is closed when all of them are dropped and its operations
/// have completed.
#[derive(Clone)]
pub struct File(Arc<Descriptor>);

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.fd.as_fd()
    }
}

impl File {
    /// Opens a file with these flags of open(2) and `O_CLOEXEC`; a new file has this mode, less the
    /// umask.
    ///
    /// # Errors
    /// The system's.
    pub async fn open(path: &Path, flags: i32, mode: u32) -> io::Result<Self> {
        let call = FileCall::Open {
            path: CString::new(path.as_os_str().as_bytes())?,
            flags: flags | libc::O_CLOEXEC,
            mode,
            opened: None,
        };
        let (_, FileCall::Open { opened: Some(fd), .. }) = run(call).await? else {
            unreachable!("the driver returns the call with its descriptor");
        };
        Ok(Self(Arc::new(Descriptor { fd, is_urgent: false })))
    }

    /// Lets this file's writes and flushes overtake those of other files, on a driver that queues them.
    ///
    /// # Panics
    /// The file has a clone, or an operation in flight.
    pub fn set_urgent(&mut self) {
        Arc::get_mut(&mut self.0).expect("the file is not in use yet").is_urgent = true;
    }

    /// Writes a buffer at `position`, durably if `is_durable`. Returns how many bytes were written:
    /// all, unless the file takes no further block.
    ///
    /// # Errors
    /// The system's.
    pub async fn write_at(&self, mut buffer: AlignedBuffer, position: u64, is_durable: bool) -> io::Result<usize> {
        let mut from = 0;
        loop {
            let call = FileCall::Write {
                file: Arc::clone(&self.0),
                position: position + from as u64,
                len: u32::try_from(buffer.len() - from).map_err(|_| io::ErrorKind::InvalidInput)?,
                buffer,
                is_durable,
            };
            let (written, FileCall::Write { buffer: back, .. }) = run(call).await? else {
                unreachable!("an operation gives back its memory");
            };
            buffer = back;
            if from + written == buffer.len() || written < BLOCK {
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
        let call = FileCall::Read {
            file: Arc::clone(&self.0),
            memory,
            position,
            len: u32::try_from(len).unwrap_or(1 << 30),
        };
        let (read, FileCall::Read { mut memory, .. }) = run(call).await? else {
            unreachable!("an operation gives back its memory");
        };
        // SAFETY: the kernel has written so many bytes after the first `len()`, where there was
        // room.
        unsafe { memory.set_len(memory.len() + read.min(len)) };
        Ok(memory)
    }

    /// Reads at `position` into a `part` of `buffer`. Returns the buffer, and the number of bytes read.
    ///
    /// # Errors
    /// The system's.
    ///
    /// # Panics
    /// `part` is not within `buffer`.
    pub async fn read_into(
        &self,
        buffer: AlignedBuffer,
        part: Range<usize>,
        position: u64,
    ) -> io::Result<(AlignedBuffer, usize)> {
        u32::try_from(buffer[part.clone()].len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        let file = Arc::clone(&self.0);
        let (read, FileCall::ReadInto { buffer, .. }) = run(FileCall::ReadInto {
            file,
            buffer,
            part,
            position,
        })
        .await?
        else {
            unreachable!("an operation gives back its memory");
        };
        Ok((buffer, read))
    }

    /// Makes every completed write durable, as fdatasync(2) does.
    ///
    /// # Errors
    /// The system's.
    pub async fn sync_data(&self) -> io::Result<()> {
        run(FileCall::SyncData(Arc::clone(&self.0))).await.map(drop)
    }

    /// As [`sync_data`](Self::sync_data), with all that is known of the file or folder.
    ///
    /// # Errors
    /// The system's.
    pub async fn sync_all(&self) -> io::Result<()> {
        run(FileCall::SyncAll(Arc::clone(&self.0))).await.map(drop)
    }

    /// Allocates disk space up to byte `len`, and makes the file at least so long.
    ///
    /// # Errors
    /// The system's.
    pub async fn allocate(&self, len: u64) -> io::Result<()> {
        let file = Arc::clone(&self.0);
        run(FileCall::Allocate { file, len }).await.map(drop)
    }
}
