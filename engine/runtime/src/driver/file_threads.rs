//! Threads that make an executor's calls on files where there is no io_uring.
//!
//! Urgent files have threads of their own, so that a journal's write never waits behind reads or write-back.
//! Threads start when all others of their pool are in use, and end with the executor.

use std::{
    cell::Cell,
    collections::VecDeque,
    io::{self, IoSlice},
    os::fd::OwnedFd,
    sync::{
        Arc, Condvar, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rustix::{
    fs::{self, FallocateFlags, Mode, OFlags},
    io::{Errno, ReadWriteFlags, pread, pwrite, pwritev2},
    thread::{CpuSet, sched_getaffinity, sched_setaffinity},
};

use super::operations::{FileCall, Id};
use crate::{cores::set_of, remote::Remote};

/// Threads for urgent files. A journal has two writes and a flush in flight while it prepares its next file.
const URGENT_THREADS_MAX: usize = 4;
/// Threads for all other files. With its helpers an executor then has at most 21 threads, so that 63 shards fit
/// Podman's default limit of 2,048. Further calls wait in order.
const OTHER_THREADS_MAX: usize = 12;
/// Longest wait for the calls that are being made when the executor ends. A disk may hang.
const END_MAX: Duration = Duration::from_secs(2);

struct Job {
    id: Id,
    call: FileCall,
}

/// The calls that wait for a thread. Waiting for a flume channel would allocate for each call.
struct CallQueue {
    /// `None` once the executor has ended.
    jobs: Mutex<Option<VecDeque<Job>>>,
    changed: Condvar,
}

impl CallQueue {
    fn lock(&self) -> MutexGuard<'_, Option<VecDeque<Job>>> {
        self.jobs.lock().expect("no holder panics")
    }

    fn push(&self, job: Job) {
        self.lock().as_mut().expect("the executor runs").push_back(job);
        self.changed.notify_one();
    }

    /// Waits for a job; `None` once the queue is closed.
    fn pop(&self) -> Option<Job> {
        let jobs = self
            .changed
            .wait_while(self.lock(), |jobs| jobs.as_ref().is_some_and(VecDeque::is_empty));
        jobs.expect("no holder panics").as_mut()?.pop_front()
    }

    /// Ends the threads, and returns the number of jobs that none of them has taken.
    fn close(&self) -> usize {
        let cancelled = self.lock().take();
        self.changed.notify_all();
        cancelled.map_or(0, |jobs| jobs.len())
    }
}

/// A call that has returned.
pub(super) struct Finished {
    pub(super) id: Id,
    pub(super) call: FileCall,
    pub(super) result: io::Result<usize>,
}

/// What all threads of an executor share.
struct ThreadsShared {
    cores: CpuSet,
    finished: flume::Sender<Finished>,
    /// The length of `finished`, which the executor reads often and without a lock.
    finished_count: AtomicUsize,
    remote: Arc<Remote>,
}

struct Pool {
    name: String,
    queue: Arc<CallQueue>,
    threads: Cell<usize>,
    threads_max: usize,
    in_flight: Cell<usize>,
}

impl Pool {
    fn start(name: String, threads_max: usize, shared: &Arc<ThreadsShared>) -> io::Result<Self> {
        let pool = Self {
            name,
            queue: Arc::new(CallQueue {
                jobs: Mutex::new(Some(VecDeque::new())),
                changed: Condvar::new(),
            }),
            threads: Cell::new(0),
            threads_max,
            in_flight: Cell::new(0),
        };
        pool.add_thread(shared)?;
        Ok(pool)
    }

    fn add_thread(&self, shared: &Arc<ThreadsShared>) -> io::Result<()> {
        let queue = Arc::clone(&self.queue);
        let shared = Arc::clone(shared);
        thread::Builder::new().name(self.name.clone()).spawn(move || {
            // Without its cores the thread is only slower.
            let _ = sched_setaffinity(None, &shared.cores);
            while let Some(Job { id, mut call }) = queue.pop() {
                let result = make(&mut call).map_err(Into::into);
                // The executor may have ended.
                let _ = shared.finished.send(Finished { id, call, result });
                shared.finished_count.fetch_add(1, Ordering::SeqCst);
                shared.remote.wake();
            }
        })?;
        self.threads.update(|count| count + 1);
        Ok(())
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.queue.close();
    }
}

pub(super) struct FileThreads {
    urgent: Pool,
    other: Pool,
    finished: flume::Receiver<Finished>,
    shared: Arc<ThreadsShared>,
}

impl FileThreads {
    /// The threads run on these cores; on the present ones of the calling thread if the list is empty.
    pub(super) fn start(name: &str, remote: &Arc<Remote>, cores: &[usize]) -> io::Result<Self> {
        let (sender, finished) = flume::unbounded();
        let shared = Arc::new(ThreadsShared {
            cores: if cores.is_empty() {
                sched_getaffinity(None)?
            } else {
                set_of(cores)
            },
            finished: sender,
            finished_count: AtomicUsize::new(0),
            remote: Arc::clone(remote),
        });
        Ok(Self {
            urgent: Pool::start(format!("{name}-urgent"), URGENT_THREADS_MAX, &shared)?,
            other: Pool::start(format!("{name}-file"), OTHER_THREADS_MAX, &shared)?,
            finished,
            shared,
        })
    }

    fn pool_of(&self, call: &FileCall) -> &Pool {
        match call {
            FileCall::Write { file, .. } | FileCall::SyncData(file) if file.is_urgent => &self.urgent,
            _ => &self.other,
        }
    }

    pub(super) fn submit(&self, id: Id, call: FileCall) {
        let pool = self.pool_of(&call);
        pool.queue.push(Job { id, call });
        pool.in_flight.update(|count| count + 1);
        if pool.threads.get() < pool.in_flight.get().min(pool.threads_max) {
            // At the host's limit of threads, the call waits for one that exists.
            let _ = pool.add_thread(&self.shared);
        }
    }

    pub(super) fn has_finished(&self) -> bool {
        self.shared.finished_count.load(Ordering::SeqCst) > 0
    }

    pub(super) fn next_finished(&self) -> Option<Finished> {
        if !self.has_finished() {
            return None;
        }
        self.shared.finished_count.fetch_sub(1, Ordering::SeqCst);
        let finished = self.finished.try_recv().expect("a call is sent before it is counted");
        self.pool_of(&finished.call).in_flight.update(|count| count - 1);
        Some(finished)
    }
}

impl Drop for FileThreads {
    /// Cancels the calls that have not begun, as the end of a ring does, and waits for the others.
    fn drop(&mut self) {
        let begun = |pool: &Pool| pool.in_flight.get() - pool.queue.close();
        let until = Instant::now() + END_MAX;
        for _ in 0..begun(&self.urgent) + begun(&self.other) {
            drop(self.finished.recv_deadline(until));
        }
    }
}

/// Makes a call, and returns the bytes that it has moved.
fn make(call: &mut FileCall) -> Result<usize, Errno> {
    match call {
        FileCall::Open {
            path,
            flags,
            mode,
            opened,
        } => {
            let flags = OFlags::from_bits_retain(flags.cast_unsigned());
            *opened = Some(fs::openat(fs::CWD, &**path, flags, Mode::from_raw_mode(*mode))?);
            Ok(0)
        }
        FileCall::Read {
            file,
            memory,
            position,
            len,
        } => {
            let (read, _) = pread(&file.fd, &mut memory.spare_capacity_mut()[..*len as usize], *position)?;
            Ok(read.len())
        }
        FileCall::ReadInto {
            file,
            buffer,
            part,
            position,
        } => pread(&file.fd, &mut buffer[part.clone()], *position),
        FileCall::Write {
            file,
            buffer,
            position,
            len,
            is_durable,
        } => {
            let bytes = &buffer[buffer.len() - *len as usize..];
            if *is_durable {
                write_durably(&file.fd, bytes, *position)
            } else {
                pwrite(&file.fd, bytes, *position)
            }
        }
        FileCall::SyncData(file) => fs::fdatasync(&file.fd).map(|()| 0),
        FileCall::SyncAll(file) => fs::fsync(&file.fd).map(|()| 0),
        FileCall::Allocate { file, len } => fs::fallocate(&file.fd, FallocateFlags::empty(), 0, *len).map(|()| 0),
    }
}

fn write_durably(file: &OwnedFd, bytes: &[u8], position: u64) -> Result<usize, Errno> {
    match pwritev2(file, &[IoSlice::new(bytes)], position, ReadWriteFlags::DSYNC) {
        // Emulators and sandboxes lack the call or its flag. Nothing has been written then.
        Err(Errno::NOSYS | Errno::OPNOTSUPP) => {
            let written = pwrite(file, bytes, position)?;
            fs::fdatasync(file)?;
            Ok(written)
        }
        written => written,
    }
}
