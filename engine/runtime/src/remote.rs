//! Tasks that other threads wake.

use std::{
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use async_task::Runnable;
use rustix::event::{EventfdFlags, eventfd};

/// Which tasks run first when there are many.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Priority {
    /// Other nodes take its delay for a failure.
    Urgent,
    /// Clients wait for it.
    Normal,
    /// Housekeeping.
    Background,
}

/// Where other threads leave the tasks that they wake.
pub(crate) struct Remote {
    woken: Mutex<Woken>,
    /// Something is in `woken`.
    has_some: AtomicBool,
    /// The executor's thread sleeps, or is about to, and has to be signalled.
    sleeps: AtomicBool,
    /// Signals the thread: its driver polls this.
    signal: OwnedFd,
}

#[derive(Default)]
struct Woken {
    tasks: Vec<(Priority, Runnable)>,
    /// The executor has ended.
    has_ended: bool,
}

impl Remote {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self {
            woken: Mutex::default(),
            has_some: AtomicBool::new(false),
            sleeps: AtomicBool::new(false),
            signal: eventfd(0, EventfdFlags::CLOEXEC)?,
        })
    }

    pub(crate) fn signal(&self) -> BorrowedFd<'_> {
        self.signal.as_fd()
    }

    /// Leaves a task for the executor. To be called by other threads.
    pub(crate) fn push(&self, priority: Priority, task: Runnable) {
        let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
        if woken.has_ended {
            // Its future may only be dropped on its own thread, which is gone.
            std::mem::forget(task);
            return;
        }
        woken.tasks.push((priority, task));
        drop(woken);
        self.has_some.store(true, Ordering::SeqCst);
        self.wake();
    }

    /// Ends the executor's sleep. The caller has left its news where the executor looks before it sleeps.
    pub(crate) fn wake(&self) {
        if self.sleeps.swap(false, Ordering::SeqCst) {
            (rustix::io::write(&self.signal, &1_u64.to_ne_bytes())).expect("an eventfd takes numbers");
        }
    }

    /// What was left since the last call.
    pub(crate) fn take(&self) -> Vec<(Priority, Runnable)> {
        if !self.has_some() {
            return Vec::new();
        }
        self.has_some.store(false, Ordering::SeqCst);
        let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut woken.tasks)
    }

    pub(crate) fn has_some(&self) -> bool {
        self.has_some.load(Ordering::SeqCst)
    }

    /// Says whether the thread has to be signalled. Whoever is about to sleep says so first and then
    /// looks once more whether something was left.
    pub(crate) fn set_sleeps(&self, sleeps: bool) {
        self.sleeps.store(sleeps, Ordering::SeqCst);
    }

    /// Takes nothing more; returns what was left last.
    pub(crate) fn end(&self) -> Vec<(Priority, Runnable)> {
        let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
        woken.has_ended = true;
        std::mem::take(&mut woken.tasks)
    }
}
