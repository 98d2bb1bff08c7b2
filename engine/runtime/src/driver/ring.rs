//! Operations on an io_uring.

use std::{
    cell::RefCell,
    collections::VecDeque,
    io,
    os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
    thread,
    time::{Duration, Instant},
};

use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue, types};

use super::operations::{Descriptor, FileCall, Id, Operations, SocketWait};
use crate::choice::{Reactor, new_ring};

/// Longest wait for operations that are in flight when the executor ends.
const END_MAX: Duration = Duration::from_millis(100);
/// `user_data` of operations whose result nobody wants.
const IGNORED: u64 = u64::MAX;
/// `user_data` of the poll that wakes the thread.
const SIGNAL: u64 = u64::MAX - 1;

pub(crate) struct Ring {
    ring: RefCell<IoUring>,
    /// Operations that the ring had no place for.
    waiting: RefCell<VecDeque<squeue::Entry>>,
    pub(super) operations: Operations,
    sleep_flags: EnterFlags,
    /// eventfd by which other threads wake this one.
    signal: RawFd,
}

/// The entry points only to memory outside of the call itself, so the call may move.
fn entry_of(call: &mut FileCall) -> squeue::Entry {
    let fd = |file: &Descriptor| types::Fd(file.fd.as_raw_fd());
    match call {
        FileCall::Open { path, flags, mode, .. } => opcode::OpenAt::new(types::Fd(libc::AT_FDCWD), path.as_ptr())
            .flags(*flags)
            .mode(*mode)
            .build(),
        FileCall::Read {
            file,
            memory,
            position,
            len,
        } => opcode::Read::new(fd(file), memory.spare_capacity_mut().as_mut_ptr().cast(), *len)
            .offset(*position)
            .build(),
        FileCall::ReadInto {
            file,
            buffer,
            part,
            position,
        } => opcode::Read::new(fd(file), buffer[part.clone()].as_mut_ptr(), part.len() as u32)
            .offset(*position)
            .build(),
        FileCall::Write {
            file,
            buffer,
            position,
            len,
            is_durable,
        } => opcode::Write::new(fd(file), buffer[buffer.len() - *len as usize..].as_ptr(), *len)
            .offset(*position)
            .rw_flags(if *is_durable { libc::RWF_DSYNC } else { 0 })
            .build(),
        FileCall::SyncData(file) => opcode::Fsync::new(fd(file)).flags(types::FsyncFlags::DATASYNC).build(),
        FileCall::SyncAll(file) => opcode::Fsync::new(fd(file)).build(),
        FileCall::Allocate { file, len } => opcode::Fallocate::new(fd(file), *len).build(),
    }
}

/// Lets the kernel's workers of this thread run on these cores. By default they share the thread's
/// own, where one that creates a file can keep it waiting for as long as the file system takes
/// (kernel-notes.md#worker-threads).
fn place_workers(ring: &IoUring, cores: &[usize]) -> io::Result<()> {
    // SAFETY: a set of cores is a plain array of bits; one of zeros is empty.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for core in cores {
        // SAFETY: cores beyond the set's end are left out by it.
        unsafe { libc::CPU_SET(*core, &mut set) };
    }
    ring.submitter().register_iowq_aff(&set)
}

impl Ring {
    /// Makes the ring of the calling thread. When it sleeps in this ring, `signal` wakes it. When it
    /// sleeps elsewhere, completions write to `signal`. Kernel workers run on the cores `workers`.
    pub(super) fn new(reactor: Reactor, signal: BorrowedFd<'_>, workers: &[usize]) -> io::Result<Self> {
        let ring = new_ring(reactor)?;
        if !workers.is_empty() {
            // It needs Linux 5.14; without it they share the thread's core.
            let _ = place_workers(&ring, workers);
        }
        let mut sleep_flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        if ring.params().is_feature_no_iowait() {
            // Linux 6.15. Before, the core of an idle broker seems to wait for the disk all the time.
            sleep_flags |= EnterFlags::NO_IOWAIT;
        }
        let driver = Self {
            sleep_flags,
            ring: RefCell::new(ring),
            waiting: RefCell::default(),
            operations: Operations::default(),
            signal: signal.as_raw_fd(),
        };
        match reactor {
            Reactor::Ring => driver.watch_signal(),
            Reactor::Glommio => driver.ring.borrow().submitter().register_eventfd(driver.signal)?,
        }
        Ok(driver)
    }

    fn watch_signal(&self) {
        let entry = opcode::PollAdd::new(types::Fd(self.signal), libc::POLLIN as u32).multi(true);
        self.push(&entry.build().user_data(SIGNAL));
    }

    fn push(&self, entry: &squeue::Entry) {
        let mut waiting = self.waiting.borrow_mut();
        // SAFETY: memory of the operation is in `operations` until it has completed, or it has none.
        if !waiting.is_empty() || unsafe { self.ring.borrow_mut().submission().push(entry) }.is_err() {
            waiting.push_back(entry.clone());
        }
    }

    /// Fills the ring with operations that wait for a place; says whether none is left.
    fn refill(&self) -> bool {
        let mut waiting = self.waiting.borrow_mut();
        let mut ring = self.ring.borrow_mut();
        let mut submission = ring.submission();
        while let Some(entry) = waiting.front() {
            // SAFETY: as in `push`.
            if unsafe { submission.push(entry) }.is_err() {
                return false;
            }
            waiting.pop_front();
        }
        true
    }

    pub(super) fn begin_call(&self, mut call: FileCall, is_retry: bool) -> Id {
        let mut entry = entry_of(&mut call);
        if is_retry {
            // One of the kernel's worker threads can wait where the first attempt could not.
            entry = entry.flags(squeue::Flags::ASYNC);
        }
        let id = self.operations.insert(Some(call));
        self.push(&entry.user_data(id.0));
        id
    }

    pub(super) fn begin_wait(&self, wait: SocketWait) -> Id {
        let id = self.operations.insert(None);
        self.push(
            &opcode::PollAdd::new(types::Fd(wait.fd), wait.events)
                .build()
                .user_data(id.0),
        );
        id
    }

    pub(super) fn cancel_wait(&self, id: Id) {
        self.push(&opcode::AsyncCancel::new(id.0).build().user_data(IGNORED));
    }

    /// Whether operations wait to be submitted, or have completed.
    pub(super) fn has_news(&self) -> bool {
        let mut ring = self.ring.borrow_mut();
        let submission = ring.submission();
        let has_begun = !submission.is_empty() || submission.taskrun() || submission.cq_overflow();
        drop(submission);
        has_begun || !ring.completion().is_empty()
    }

    /// Submits what was begun, and takes what has completed.
    pub(super) fn turn(&self) {
        if self.has_news() {
            // EINTR, EAGAIN, EBUSY: the next turn goes on.
            let _ = self.ring.borrow().submit();
            self.refill();
            self.reap();
        }
    }

    /// Submits what was begun, and sleeps until something has completed or `time` is over.
    pub(super) fn sleep(&self, time: Option<Duration>) {
        if !self.refill() {
            return self.turn();
        }
        let left = time.map(types::Timespec::from);
        let args = match &left {
            Some(left) => types::SubmitArgs::new().timespec(left),
            None => types::SubmitArgs::new(),
        };
        let mut ring = self.ring.borrow_mut();
        let begun = ring.submission().len() as u32;
        // After an error, for example because the time has come (ETIME), the next turn goes on.
        // SAFETY: the flags say of which kind `args` are. Memory of the operations is in
        // `operations`.
        let _ = unsafe { ring.submitter().enter(begun, 1, self.sleep_flags.bits(), Some(&args)) };
        drop(ring);
        self.reap();
    }

    fn reap(&self) {
        loop {
            let next = self.ring.borrow_mut().completion().next();
            let Some(completed) = next else { return };
            match completed.user_data() {
                IGNORED => {}
                SIGNAL if cqueue::more(completed.flags()) => {}
                SIGNAL => self.watch_signal(),
                id => self.complete(Id(id), completed.result()),
            }
        }
    }

    fn complete(&self, id: Id, result: i32) {
        self.operations.update_call(id, |call| {
            if let Some(FileCall::Open { opened, .. }) = call
                && result >= 0
            {
                // SAFETY: the kernel has just made this descriptor, for nobody but us.
                *opened = Some(unsafe { OwnedFd::from_raw_fd(result) });
            }
        });
        let result = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        self.operations.complete(id, result);
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        let cancel = opcode::AsyncCancel2::new(types::CancelBuilder::any()).build();
        self.push(&cancel.user_data(IGNORED));
        let until = Instant::now() + END_MAX;
        loop {
            // A pause of this thread must not end the wait without another look.
            let is_late = Instant::now() > until;
            self.turn();
            if self.operations.is_empty() || is_late {
                break;
            }
            thread::sleep(Duration::from_millis(1));
        }
    }
}
