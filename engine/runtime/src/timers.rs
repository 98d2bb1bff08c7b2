//! Timers of an executor.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use crate::executor;

/// Wakers by the time when they are due.
#[derive(Default)]
pub(crate) struct Timers {
    waiting: RefCell<BTreeMap<(Instant, u64), Waker>>,
    next_id: Cell<u64>,
}

impl Timers {
    /// When the first timer is due.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.waiting.borrow().first_key_value().map(|((due, _), _)| *due)
    }

    /// Wakes whoever waits for a time that has come.
    pub(crate) fn fire(&self, now: Instant) {
        loop {
            let due = {
                let mut waiting = self.waiting.borrow_mut();
                match waiting.first_entry() {
                    Some(first) if first.key().0 <= now => first.remove(),
                    _ => return,
                }
            };
            due.wake();
        }
    }

    /// Forgets all timers.
    pub(crate) fn clear(&self) {
        // Taken out first: the wakers may drop tasks, which have timers.
        drop(self.waiting.take());
    }
}

/// A wait for a moment; see [`sleep`].
pub struct Sleep {
    due: Instant,
    /// Its number among the timers, once it waits.
    id: Option<u64>,
}

/// Waits for so long.
#[must_use]
pub fn sleep(time: Duration) -> Sleep {
    let now = Instant::now();
    // A longer sleep (30 years) never ends anyway.
    let due = now.checked_add(time).unwrap_or(now + Duration::from_secs(1 << 30));
    Sleep { due, id: None }
}

impl Sleep {
    /// Waits until a moment, without reading the clock.
    #[must_use]
    pub fn until(due: Instant) -> Self {
        Self { due, id: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        executor::with_current(|executor| {
            let timers = &executor.timers;
            let mut waiting = timers.waiting.borrow_mut();
            if let Some(id) = self.id {
                return match waiting.get_mut(&(self.due, id)) {
                    Some(waker) => {
                        waker.clone_from(cx.waker());
                        Poll::Pending
                    }
                    None => {
                        self.id = None;
                        Poll::Ready(())
                    }
                };
            }
            let id = timers.next_id.get();
            timers.next_id.set(id + 1);
            waiting.insert((self.due, id), cx.waker().clone());
            self.id = Some(id);
            Poll::Pending
        })
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            let waker = executor::with_current(|e| e.timers.waiting.borrow_mut().remove(&(self.due, id)));
            drop(waker);
        }
    }
}
