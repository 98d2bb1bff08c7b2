//! Files on a file system without direct I/O (kernel-notes.md#without-direct-io).
//!
//! Invariants:
//! - A flush succeeds only if no earlier flush of the file has failed. The kernel reports a lost page to one
//!   flush only, so flushes take turns.
//! - A read returns nothing that an earlier process has left only in the page cache.

use std::{cell::Cell, io, rc::Rc};

use millrace_runtime::fs::File;
use rustix::{
    fs::{Advice, fadvise},
    io::Errno,
};

use crate::sync::Budget;

/// What a file needs whose reads and writes go through the page cache.
pub(super) struct PageCache {
    file: File,
    flush_turn: Rc<Budget>,
    /// The result of the flushes so far; `None` before the first.
    flushed: Cell<Option<Result<(), Errno>>>,
}

impl PageCache {
    pub(super) fn new(file: File) -> Rc<Self> {
        // The next read would drop the pages that the kernel has read ahead.
        let _ = fadvise(&file, 0, None, Advice::Random);
        Rc::new(Self {
            file,
            flush_turn: Budget::new(1),
            flushed: Cell::new(None),
        })
    }

    pub(super) async fn flush(self: &Rc<Self>) -> io::Result<()> {
        let cache = Rc::clone(self);
        let (sender, result) = flume::bounded(1);
        // In a task of its own, a failure is noted even if the caller gives up.
        let flush = async move {
            let _turn = cache.flush_turn.acquire(1).await;
            let flushed = match cache.flushed.get() {
                Some(Err(earlier)) => Err(earlier),
                _ => (cache.file.sync_data().await).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO)),
            };
            cache.flushed.set(Some(flushed));
            let _ = sender.send(flushed);
        };
        millrace_runtime::spawn(flush).detach();
        Ok(result.into_recv_async().await.unwrap_or(Err(Errno::CANCELED))?)
    }

    /// Makes the next read come from the disk. After a failed write the cache keeps pages that the disk lacks,
    /// and it would hide damage from the scrubber.
    pub(super) async fn bypass(self: &Rc<Self>) {
        if self.flushed.get().is_none() {
            // A failed or read-only disk can still be read. The next flush reports the error.
            let _ = self.flush().await;
        }
        let file = self.file.clone();
        // The advice covers the whole file, because the kernel keeps large pages that a range covers only in part.
        let _ = millrace_runtime::spawn_disk_call(move || fadvise(&file, 0, None, Advice::DontNeed)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::{AsFd, AsRawFd};

    use super::*;

    #[test]
    fn a_failed_flush_is_reported_to_all_later_ones_even_if_its_caller_has_given_up() {
        let test = async {
            // This device refuses flushes.
            let file = File::open("/dev/null".as_ref(), libc::O_RDWR, 0)
                .await
                .expect("it exists");
            let cache = PageCache::new(file.clone());
            assert!(futures_lite::future::poll_once(cache.flush()).await.is_none());
            millrace_runtime::yield_now().await;
            drop(cache.flush_turn.acquire(1).await);

            let sound = rustix::fs::memfd_create("sound", rustix::fs::MemfdFlags::CLOEXEC).expect("a file");
            // SAFETY: both descriptors belong to this test, and stay open.
            assert!(unsafe { libc::dup2(sound.as_raw_fd(), file.as_fd().as_raw_fd()) } >= 0);
            file.sync_data().await.expect("the kernel has no error left");
            let flushed = cache.flush().await;
            assert_eq!(flushed.map_err(|error| error.kind()), Err(io::ErrorKind::InvalidInput));
        };
        millrace_runtime::block_on(test).expect("an executor");
    }
}
