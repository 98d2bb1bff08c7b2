//! Timers of an executor.

use std::{
    cell::RefCell,
    cmp::Reverse,
    collections::BinaryHeap,
    future::Future,
    pin::Pin,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use slab::Slab;

use crate::executor;

/// The heap keeps one cancelled timer for each live one, and so many more.
const CANCELLED_SLACK: usize = 64;

/// Wakers by the time when they are due. A timer allocates only if there have never been as many.
#[derive(Default)]
pub(crate) struct Timers(RefCell<TimerQueue>);

impl Timers {
    /// When the first timer is due.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.0.borrow().heap.peek().map(|first| first.0.due)
    }

    /// Wakes whoever waits for a time that has come.
    pub(crate) fn fire(&self, now: Instant) {
        loop {
            let Some(due) = self.0.borrow_mut().pop(now) else {
                return;
            };
            due.wake();
        }
    }

    /// Forgets all timers.
    pub(crate) fn clear(&self) {
        self.0.borrow_mut().heap.clear();
        // Taken out first: the wakers may drop tasks, which have timers.
        let waiting = std::mem::take(&mut self.0.borrow_mut().waiting);
        drop(waiting);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    due: Instant,
    id: u64,
    /// The timer's place in [`TimerQueue::waiting`], which later timers reuse.
    slot: usize,
}

impl Timer {
    fn is_in(self, waiting: &Slab<TimerWaker>) -> bool {
        waiting.get(self.slot).is_some_and(|found| found.id == self.id)
    }
}

struct TimerWaker {
    id: u64,
    waker: Waker,
}

/// Invariant: the first timer of the heap is not cancelled.
#[derive(Default)]
struct TimerQueue {
    heap: BinaryHeap<Reverse<Timer>>,
    waiting: Slab<TimerWaker>,
    last_id: u64,
}

impl TimerQueue {
    fn insert(&mut self, due: Instant, waker: Waker) -> Timer {
        self.last_id += 1;
        let id = self.last_id;
        let slot = self.waiting.insert(TimerWaker { id, waker });
        let timer = Timer { due, id, slot };
        self.heap.push(Reverse(timer));
        timer
    }

    fn pop(&mut self, now: Instant) -> Option<Waker> {
        let first = self.heap.peek().filter(|first| first.0.due <= now)?;
        self.remove(first.0)
    }

    fn remove(&mut self, timer: Timer) -> Option<Waker> {
        if !timer.is_in(&self.waiting) {
            return None;
        }
        let removed = self.waiting.remove(timer.slot);
        while self.heap.peek().is_some_and(|first| !first.0.is_in(&self.waiting)) {
            self.heap.pop();
        }
        if self.heap.len() > 2 * self.waiting.len() + CANCELLED_SLACK {
            self.heap.retain(|other| other.0.is_in(&self.waiting));
        }
        Some(removed.waker)
    }
}

/// A wait for a moment; see [`sleep`].
pub struct Sleep {
    due: Instant,
    timer: Option<Timer>,
}

/// Waits for so long.
#[must_use]
pub fn sleep(time: Duration) -> Sleep {
    let now = Instant::now();
    // A longer sleep (30 years) never ends anyway.
    let due = now.checked_add(time).unwrap_or(now + Duration::from_secs(1 << 30));
    Sleep { due, timer: None }
}

impl Sleep {
    /// Waits until a moment, without reading the clock.
    #[must_use]
    pub fn until(due: Instant) -> Self {
        Self { due, timer: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        executor::with_current(|executor| {
            let mut queue = executor.timers.0.borrow_mut();
            match self.timer {
                None => self.timer = Some(queue.insert(self.due, cx.waker().clone())),
                Some(timer) if timer.is_in(&queue.waiting) => queue.waiting[timer.slot].waker.clone_from(cx.waker()),
                Some(_) => {
                    self.timer = None;
                    return Poll::Ready(());
                }
            }
            Poll::Pending
        })
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            let waker = executor::with_current(|e| e.timers.0.borrow_mut().remove(timer));
            drop(waker);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection::vec, prelude::*, sample::Index};

    use super::*;

    proptest! {
        #[test]
        fn timers_fire_in_order_unless_cancelled(steps in vec((0..4, 0..50u64, any::<Index>()), 0..300)) {
            let start = Instant::now();
            let mut queue = TimerQueue::default();
            let mut all = Vec::new();
            let mut live = BTreeSet::<Timer>::new();
            for (step, ms, index) in steps {
                let time = start + Duration::from_millis(ms);
                if step == 0 && !all.is_empty() {
                    let timer = index.get(&all);
                    prop_assert_eq!(queue.remove(*timer).is_some(), live.remove(timer));
                } else if step == 1 {
                    let due = live.first().copied().filter(|first| first.due <= time);
                    prop_assert_eq!(queue.pop(time).is_some(), due.is_some_and(|due| live.remove(&due)));
                } else {
                    all.push(queue.insert(time, Waker::noop().clone()));
                    live.extend(all.last());
                }
                prop_assert!(queue.heap.peek().map(|first| &first.0) == live.first());
            }
        }
    }

    #[test]
    fn cancelled_timers_do_not_pile_up_behind_a_live_one() {
        let start = Instant::now();
        let mut queue = TimerQueue::default();
        queue.insert(start, Waker::noop().clone());
        for _ in 0..1_000 {
            let timer = queue.insert(start + Duration::from_secs(30), Waker::noop().clone());
            queue.remove(timer);
            assert!(queue.heap.len() <= 2 + CANCELLED_SLACK);
        }
    }
}
