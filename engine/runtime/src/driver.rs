//! The io_uring of an executor: operations in flight, and what the kernel uses meanwhile.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    ffi::CString,
    future::Future,
    io,
    os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    thread,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue, types};
use slab::Slab;

use crate::{buffer::AlignedBuffer, executor::Reactor};

/// Operations that are submitted with one call; more take several.
const ENTRIES: u32 = 256;
/// Longest wait for operations that are in flight when the executor ends.
const END_MAX: Duration = Duration::from_millis(100);
/// `user_data` of operations whose result nobody wants.
const IGNORED: u64 = u64::MAX;
/// `user_data` of the poll that wakes the thread.
const SIGNAL: u64 = u64::MAX - 1;

/// Memory that the kernel uses during an operation.
pub(crate) enum Memory {
    None,
    Buffer(AlignedBuffer),
    Bytes(BytesMut),
    /// Of a file that is opened. The operation's result is the file.
    Path(#[expect(dead_code, reason = "only the kernel reads it")] CString),
}

enum State {
    InFlight(Option<Waker>),
    Completed(i32),
    /// Nobody waits any more.
    Abandoned,
}

struct Operation {
    /// Tells it from others that had its place before.
    number: u32,
    state: State,
    memory: Memory,
    /// The file, so that its descriptor is that of no other one when the operation is submitted.
    _file: Option<Arc<OwnedFd>>,
}

pub(crate) struct Driver {
    ring: RefCell<IoUring>,
    /// Operations that the ring had no place for.
    waiting: RefCell<VecDeque<squeue::Entry>>,
    operations: RefCell<Slab<Operation>>,
    next_number: Cell<u32>,
    sleep_flags: EnterFlags,
    /// eventfd by which other threads wake this one.
    signal: RawFd,
}

/// `user_data` of an operation.
fn id(number: u32, key: usize) -> u64 {
    u64::from(number) << 32 | key as u64
}

/// A ring that handles completions when its thread asks for them, and not whenever they come.
pub(crate) fn deferred_ring() -> io::Result<IoUring> {
    IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all()
        .build(ENTRIES)
}

/// Creates the io_uring of an executor.
pub(crate) fn ring(reactor: Reactor) -> io::Result<IoUring> {
    match reactor {
        Reactor::Ring => deferred_ring(),
        Reactor::Glommio => IoUring::new(ENTRIES),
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

impl Driver {
    /// Makes the ring of the calling thread. When it sleeps in this ring, `signal` wakes it. When it
    /// sleeps elsewhere, completions write to `signal`. Kernel workers run on the cores `workers`.
    pub(crate) fn new(reactor: Reactor, signal: BorrowedFd<'_>, workers: &[usize]) -> io::Result<Self> {
        let ring = ring(reactor)?;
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
            operations: RefCell::default(),
            next_number: Cell::new(0),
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
        let (mut waiting, mut ring) = (self.waiting.borrow_mut(), self.ring.borrow_mut());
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

    /// Begins an operation, which the next turn submits. The kernel may use `memory` and `file` until
    /// it has completed.
    pub(crate) fn begin(
        self: &Rc<Self>,
        entry: squeue::Entry,
        memory: Memory,
        file: Option<Arc<OwnedFd>>,
    ) -> Completion {
        let number = self.next_number.get();
        // The highest is that of IGNORED and SIGNAL.
        self.next_number.set((number + 1) % u32::MAX);
        let operation = Operation {
            number,
            state: State::InFlight(None),
            memory,
            _file: file,
        };
        let key = self.operations.borrow_mut().insert(operation);
        self.push(&entry.user_data(id(number, key)));
        Completion {
            driver: Rc::clone(self),
            key: Some(key),
        }
    }

    /// Whether operations wait to be submitted, or have completed.
    pub(crate) fn has_news(&self) -> bool {
        let mut ring = self.ring.borrow_mut();
        let submission = ring.submission();
        let has_begun = !submission.is_empty() || submission.taskrun() || submission.cq_overflow();
        drop(submission);
        has_begun || !ring.completion().is_empty()
    }

    /// Submits what was begun, and takes what has completed.
    pub(crate) fn turn(&self) {
        if self.has_news() {
            // EINTR, EAGAIN, EBUSY: the next turn goes on.
            let _ = self.ring.borrow().submit();
            self.refill();
            self.reap();
        }
    }

    /// Submits what was begun, and sleeps until something has completed or `time` is over.
    pub(crate) fn sleep(&self, time: Option<Duration>) {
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
                id => self.complete(id as u32 as usize, completed.result()),
            }
        }
    }

    fn complete(&self, key: usize, result: i32) {
        let mut operations = self.operations.borrow_mut();
        let operation = &mut operations[key];
        match std::mem::replace(&mut operation.state, State::Completed(result)) {
            State::InFlight(waker) => {
                drop(operations);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            State::Abandoned => {
                let operation = operations.remove(key);
                if let (Memory::Path(_), 0..) = (operation.memory, result) {
                    // SAFETY: the kernel has just made this descriptor, for nobody but us.
                    drop(unsafe { OwnedFd::from_raw_fd(result) });
                }
            }
            State::Completed(_) => unreachable!("an operation completes once"),
        }
    }

    /// Drops the wakers of all operations, and with them the tasks that nobody else knows.
    pub(crate) fn clear(&self) {
        let wakers: Vec<_> = (self.operations.borrow_mut().iter_mut())
            .filter_map(|(_, operation)| match &mut operation.state {
                State::InFlight(waker) => waker.take(),
                _ => None,
            })
            .collect();
        drop(wakers);
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let cancel = opcode::AsyncCancel2::new(types::CancelBuilder::any()).build();
        self.push(&cancel.user_data(IGNORED));
        let until = Instant::now() + END_MAX;
        loop {
            self.turn();
            if self.operations.borrow().is_empty() || Instant::now() > until {
                break;
            }
            thread::sleep(Duration::from_millis(1));
        }
        // The kernel may still use what they have.
        self.operations.get_mut().drain().for_each(std::mem::forget);
    }
}

/// An operation in flight. If it is dropped, the operation goes on with its memory.
pub(crate) struct Completion {
    driver: Rc<Driver>,
    key: Option<usize>,
}

impl Completion {
    /// Ends the operation with an error if it has not completed yet. Nobody waits for it any more.
    pub(crate) fn cancel(self) {
        if let Some(key) = self.key {
            let number = {
                let operation = &self.driver.operations.borrow()[key];
                matches!(operation.state, State::InFlight(_)).then_some(operation.number)
            };
            if let Some(number) = number {
                let entry = opcode::AsyncCancel::new(id(number, key)).build();
                self.driver.push(&entry.user_data(IGNORED));
            }
        }
    }
}

impl Future for Completion {
    /// The result, and the memory of the operation.
    type Output = (io::Result<usize>, Memory);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let key = self.key.expect("a completion is not polled after its end");
        let mut operations = self.driver.operations.borrow_mut();
        match &mut operations[key].state {
            State::InFlight(Some(waker)) => waker.clone_from(cx.waker()),
            State::InFlight(none) => *none = Some(cx.waker().clone()),
            State::Completed(result) => {
                let result = *result;
                let memory = operations.remove(key).memory;
                drop(operations);
                self.key = None;
                let result = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
                return Poll::Ready((result, memory));
            }
            State::Abandoned => unreachable!("it belongs to this completion"),
        }
        Poll::Pending
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let Some(key) = self.key else { return };
        let mut operations = self.driver.operations.borrow_mut();
        match std::mem::replace(&mut operations[key].state, State::Abandoned) {
            State::InFlight(waker) => {
                drop(operations);
                drop(waker);
            }
            State::Completed(result) => {
                drop(operations);
                self.driver.complete(key, result);
            }
            State::Abandoned => unreachable!("it belongs to this completion"),
        }
    }
}
