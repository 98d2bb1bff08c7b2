//! Pauses the commit markers of a shard's coordinators, so that a restore point finds no transaction committed in
//! one partition and open in another. Aborts go on: an aborted transaction counts as absent, and so does an open one.

use std::{cell::Cell, time::Duration};

use millrace_engine::{host::Host, sync::WaitList};

use crate::{replication::after, shard::context::Context};

#[derive(Default)]
pub(crate) struct CommitPause {
    /// The uptime at which the pause ends by itself.
    until: Cell<Option<Duration>>,
    /// Commits whose markers have begun since the start.
    begun: Cell<u64>,
    /// Those of them that lack a marker.
    running: Cell<usize>,
    /// Those of them that have had to send a marker again.
    stuck: Cell<usize>,
    changed: WaitList,
}

/// A commit whose markers are being written.
pub(super) struct Running<'a> {
    pause: &'a CommitPause,
    is_stuck: bool,
}

impl CommitPause {
    /// Begins a pause of at most `longest`, and waits until all commits that have begun are complete. Returns
    /// [`begun`](Self::begun), or `None` if they are not complete in time.
    pub(crate) async fn begin(&self, context: &Context<impl Host>, longest: Duration) -> Option<u64> {
        // Other transactions must not wait for one whose partition is offline.
        if self.stuck.get() == 0 {
            self.until.set(Some(context.host.uptime() + longest));
            let is_decided = || self.running.get() == 0 || self.stuck.get() > 0;
            after(context, longest, &self.changed, is_decided).await;
        }
        (self.running.get() == 0).then(|| self.begun.get())
    }

    /// Ends the pause.
    pub(crate) fn end(&self) {
        self.until.take();
        self.changed.wake_all();
    }

    /// The number of commits that have begun. A pause has held for as long as it stays the same.
    pub(crate) fn begun(&self) -> u64 {
        self.begun.get()
    }

    /// Waits for the end of a pause.
    pub(super) async fn wait(&self, context: &Context<impl Host>) {
        while let Some(until) = self.until.get() {
            match until.saturating_sub(context.host.uptime()) {
                Duration::ZERO => self.end(),
                left => after(context, left, &self.changed, || self.until.get().is_none()).await,
            }
        }
    }

    /// Counts a commit from now on. Its task must then call [`running`](Self::running).
    pub(super) fn count(&self) {
        self.begun.update(|count| count + 1);
        self.running.update(|count| count + 1);
    }

    pub(super) fn running(&self) -> Running<'_> {
        Running {
            pause: self,
            is_stuck: false,
        }
    }
}

impl Running<'_> {
    pub(super) fn note_failure(&mut self) {
        if !std::mem::replace(&mut self.is_stuck, true) {
            self.pause.stuck.update(|count| count + 1);
            self.pause.changed.wake_all();
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let pause = self.pause;
        pause.running.update(|count| count - 1);
        pause.stuck.update(|count| count - usize::from(self.is_stuck));
        if pause.running.get() == 0 {
            pause.changed.wake_all();
        }
    }
}
