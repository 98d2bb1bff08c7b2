//! Pauses the commit markers of a shard's coordinators, so that a restore point finds no transaction committed in
//! one partition and open in another. Aborts go on: an aborted transaction counts as absent, and so does an open one.
//!
//! Invariant: a commit waits for one pause at most. Its producer has the response already, so the restore point of a
//! later pause must have it.

use std::{cell::Cell, time::Duration};

use millrace_engine::{host::Host, sync::WaitList};

use crate::{replication::after, shard::context::Context};

#[derive(Default)]
pub(crate) struct CommitPause {
    /// The uptime at which the pause ends by itself.
    until: Cell<Option<Duration>>,
    /// Pauses that have ended.
    ended: Cell<u64>,
    /// Commits that wait for the end of this pause.
    held: Cell<usize>,
    /// Commits whose markers have begun since the start.
    begun: Cell<u64>,
    /// Those of them that lack a marker.
    running: Cell<usize>,
    /// Those of them that have had to send a marker again.
    stuck: Cell<usize>,
    changed: WaitList,
}

/// A commit that waits for the end of the pause with this number.
pub(super) struct Held(u64);

/// A commit whose markers are being written.
pub(super) struct Running<'a> {
    pause: &'a CommitPause,
    is_stuck: bool,
}

impl CommitPause {
    /// Begins a pause of at most `longest`, and waits until all commits that have begun are complete. Returns their
    /// number, or `None` if they are not complete in time.
    pub(crate) async fn begin(&self, context: &Context<impl Host>, longest: Duration) -> Option<u64> {
        if self.begin_until(context.host.uptime() + longest) {
            let is_decided = || self.running.get() == 0 || self.stuck.get() > 0;
            after(context, longest, &self.changed, is_decided).await;
        }
        (self.running.get() == 0).then(|| self.begun.get())
    }

    /// Ends the pause before, whose steward may have failed. Returns whether a new one has begun.
    fn begin_until(&self, until: Duration) -> bool {
        self.end();
        // Other transactions must not wait for one whose partition is offline.
        self.until.set((self.stuck.get() == 0).then_some(until));
        self.until.get().is_some()
    }

    /// Ends the pause. Returns the number of commits that had begun by then: the pause has held if
    /// [`begin`](Self::begin) has returned the same.
    pub(crate) fn resume(&self) -> u64 {
        let begun = self.begun.get();
        self.end();
        begun
    }

    /// The commits that the pause has held count at once, although their tasks wake later.
    fn end(&self) {
        if self.until.take().is_some() {
            self.ended.update(|count| count + 1);
            self.count(self.held.take());
            self.changed.wake_all();
        }
    }

    /// Takes note of a decided commit. Its task must [`wait`](Self::wait) if it is held, and then call
    /// [`running`](Self::running).
    pub(super) fn admit(&self, may_hold: bool) -> Option<Held> {
        let is_held = may_hold && self.until.get().is_some();
        match is_held {
            true => self.held.update(|count| count + 1),
            false => self.count(1),
        }
        is_held.then(|| Held(self.ended.get()))
    }

    /// Waits for the end of the pause that holds a commit.
    pub(super) async fn wait(&self, context: &Context<impl Host>, held: Held) {
        while let Some(until) = self.holds_until(&held) {
            match until.saturating_sub(context.host.uptime()) {
                Duration::ZERO => self.end(),
                left => after(context, left, &self.changed, || self.holds_until(&held).is_none()).await,
            }
        }
    }

    fn holds_until(&self, held: &Held) -> Option<Duration> {
        self.until.get().filter(|_| self.ended.get() == held.0)
    }

    fn count(&self, commits: usize) {
        self.begun.update(|count| count + commits as u64);
        self.running.update(|count| count + commits);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_waits_for_the_commits_that_the_one_before_has_held() {
        let (first, second) = (Duration::from_secs(1), Duration::from_secs(2));
        for is_resumed in [true, false] {
            let pause = CommitPause::default();
            assert!(pause.begin_until(first));
            let held = pause.admit(true).expect("commits are paused");
            assert_eq!((pause.holds_until(&held), pause.begun.get()), (Some(first), 0));
            // The commit's task does not run before the next pause.
            if is_resumed {
                assert_eq!(pause.resume(), 0);
            }
            assert!(pause.begin_until(second));
            assert_eq!((pause.holds_until(&held), pause.running.get()), (None, 1));

            let later = pause.admit(true).expect("commits are paused");
            drop(pause.running());
            assert_eq!((pause.holds_until(&later), pause.running.get()), (Some(second), 0));
            assert_eq!(pause.resume(), 1);
        }
    }
}
