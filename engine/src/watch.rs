//! Tells a reader which of its partitions have changed, on whichever shards they are.
//!
//! The reader has a [`MarkReceiver`], and leaves a [`Mark`] at each partition that it reads. The partition's next
//! change triggers the mark, whether or not the reader waits at that time. So a reader need not visit a
//! partition that has not changed, neither to read it nor to wait for it. Nor does it take marks back: those
//! that it has given up do nothing, and their lists drop them.

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::{Context, Poll, Waker},
};

#[derive(Default)]
struct Inbox {
    /// Places of the triggered marks.
    changed: Vec<usize>,
    /// Set while the reader waits, and has not been woken.
    waker: Option<Waker>,
}

fn lock(inbox: &Mutex<Inbox>) -> MutexGuard<'_, Inbox> {
    inbox.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Armed {
    inbox: Arc<Mutex<Inbox>>,
    place: usize,
}

/// The reader's side. The reader numbers its partitions by *places*, from 0 on.
#[derive(Default)]
pub struct MarkReceiver {
    inbox: Arc<Mutex<Inbox>>,
    armed: Vec<Option<Arc<Armed>>>,
}

impl MarkReceiver {
    /// A mark that replaces the place's earlier one. It must be triggered, or added to a list whose owner will
    /// trigger it.
    #[must_use]
    pub fn arm(&mut self, place: usize) -> Mark {
        if self.armed.len() <= place {
            self.armed.resize(place + 1, None);
        }
        let inbox = Arc::clone(&self.inbox);
        Mark(Arc::downgrade(
            self.armed[place].insert(Arc::new(Armed { inbox, place })),
        ))
    }

    /// Gives up the mark of a place.
    pub fn disarm(&mut self, place: usize) {
        self.armed.get_mut(place).map(Option::take);
    }

    /// Whether a place has a mark that was not triggered, as of the last [`take_changed`](Self::take_changed).
    #[must_use]
    pub fn is_armed(&self, place: usize) -> bool {
        self.armed.get(place).is_some_and(Option::is_some)
    }

    /// Disarms and returns the places whose marks were triggered. A place may also come because of an earlier mark.
    pub fn take_changed(&mut self) -> Vec<usize> {
        let changed = std::mem::take(&mut lock(&self.inbox).changed);
        changed.iter().for_each(|place| self.disarm(*place));
        changed
    }

    /// Waits until [`take_changed`](Self::take_changed) would return a place.
    pub async fn wait(&self) {
        let _waiting = WakerGuard(&self.inbox);
        poll_fn(|cx| self.poll_changed(cx)).await;
    }

    /// Ready if [`take_changed`](Self::take_changed) would return a place. The next trigger wakes only the task that
    /// has polled last.
    pub fn poll_changed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut inbox = lock(&self.inbox);
        if !inbox.changed.is_empty() {
            return Poll::Ready(());
        }
        inbox.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Removes the waker when a wait ends in any way.
struct WakerGuard<'a>(&'a Mutex<Inbox>);

impl Drop for WakerGuard<'_> {
    fn drop(&mut self) {
        lock(self.0).waker = None;
    }
}

/// A reader's request to be told of one change of one partition.
#[derive(Clone)]
pub struct Mark(Weak<Armed>);

impl Mark {
    /// Tells the reader. Returns whether that has ended a wait.
    pub fn trigger(self) -> bool {
        let Some(armed) = self.0.upgrade() else { return false };
        let waker = {
            let mut inbox = lock(&armed.inbox);
            inbox.changed.push(armed.place);
            inbox.waker.take()
        };
        waker.map(Waker::wake).is_some()
    }
}

/// The marks at one partition, oldest first.
#[derive(Default)]
pub struct Marks(RefCell<VecDeque<Mark>>);

impl Marks {
    /// Adds a mark.
    pub fn add(&self, mark: Mark) {
        let mut marks = self.0.borrow_mut();
        // An idle partition would otherwise collect the marks of all readers that it ever had.
        if marks.len() == marks.capacity() {
            marks.retain(|mark| mark.0.strong_count() > 0);
            let live = marks.len();
            marks.reserve(live);
        }
        marks.push_back(mark);
    }

    /// Whether there is no mark, not even one that was given up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Triggers marks until one ends its reader's wait. Returns false if none did.
    pub fn trigger_until_woken(&self) -> bool {
        // The borrow ends before a waker runs.
        std::iter::from_fn(|| self.0.borrow_mut().pop_front()).any(Mark::trigger)
    }

    /// Triggers all marks.
    pub fn trigger_all(&self) {
        while self.trigger_until_woken() {}
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future;

    use super::*;

    #[test]
    fn a_change_between_two_waits_is_kept() {
        let (mut watch, marks) = (MarkReceiver::default(), Marks::default());
        [3, 1, 2].into_iter().for_each(|place| marks.add(watch.arm(place)));
        watch.disarm(1);
        assert_eq!(future::block_on(future::poll_once(watch.wait())), None);
        assert!(!marks.trigger_until_woken(), "the wait was given up");
        assert_eq!(future::block_on(future::poll_once(watch.wait())), Some(()));
        assert_eq!(watch.take_changed(), [3, 2]);
        assert!(!watch.is_armed(3) && watch.take_changed().is_empty());
    }

    #[test]
    fn only_the_first_reader_that_waits_is_woken() {
        let (mut watches, marks) = ([(); 3].map(|()| MarkReceiver::default()), Marks::default());
        watches.iter_mut().for_each(|watch| marks.add(watch.arm(0)));
        let waits = future::or(watches[1].wait(), watches[2].wait());
        future::block_on(future::zip(waits, async { assert!(marks.trigger_until_woken()) }));
        assert_eq!(watches.map(|mut watch| watch.take_changed().len()), [1, 1, 0]);
    }

    #[test]
    fn an_idle_partition_does_not_collect_marks() {
        let (mut watch, marks) = (MarkReceiver::default(), Marks::default());
        (0..10_000).for_each(|n| marks.add(watch.arm(n % 10)));
        assert!(marks.0.borrow().capacity() <= 40);
        marks.trigger_all();
        assert_eq!(watch.take_changed().len(), 10);
    }
}
