//! The thread that runs an async client's keeper while its task cannot.
//!
//! A task that computes or blocks without yielding keeps the keeper's task from running, and a runtime
//! may be dropped before its clients. The standby takes a round whenever an event has waited for
//! [`GRACE`] and the keeper's task has not run in that time.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, poll},
    time::Timespec,
};

use super::shared::{DriverShared, Kept};
use crate::network::Machine;

/// How long an event is left to the keeper's task. The standby of a busy client wakes this often.
const GRACE: Duration = Duration::from_millis(10);
/// The longest sleep on the sockets. Events that the task takes first do not end that sleep, but each
/// of them costs the kernel a wake-up.
const WATCH_MAX: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The keeper task's share of a machine. Dropping it early means that the runtime is gone.
pub(super) struct Task<M: Machine>(pub(super) Arc<DriverShared<M>>);

impl<M: Machine> Task<M> {
    /// Starts the standby of the task that will own the result.
    pub(super) fn with_standby(shared: Arc<DriverShared<M>>) -> io::Result<Self> {
        let task = Self(Arc::clone(&shared));
        let standby = thread::Builder::new().name("millrace-standby".into());
        standby.spawn(move || stand_by(&shared)).map(|_| task)
    }

    /// One round of the keeper.
    pub(super) fn keep(&self) -> Kept {
        self.0.has_task_run.store(true, Relaxed);
        self.0.keep()
    }
}

impl<M: Machine> Drop for Task<M> {
    fn drop(&mut self) {
        self.0.is_task_gone.store(true, Relaxed);
    }
}

fn stand_by<M: Machine>(shared: &DriverShared<M>) {
    loop {
        // A failure is a signal or a shortage of memory, and the round below is harmless then.
        let ready = poll(&mut [PollFd::new(&*shared.poller, PollFlags::IN)], Some(&WATCH_MAX));
        let mut is_overdue = ready != Ok(0);
        loop {
            thread::sleep(GRACE);
            if !shared.has_task_run.swap(false, Relaxed) {
                break;
            }
            is_overdue = false;
        }
        if is_overdue && matches!(shared.keep(), Kept::Finished) {
            return;
        }
    }
}
