//! Conditions that a spinning executor checks itself, such as an index in shared memory, so that
//! whoever changes them needs no system call to say so.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::{Context, Waker},
    time::{Duration, Instant},
};

use slab::Slab;

use crate::executor;

/// Time after which a busy executor stops checking a condition, in addition to its time to spin. It
/// keeps idle connections out of the loop.
const QUIET_MAX: Duration = Duration::from_millis(100);

struct SpinningTask {
    condition: Rc<dyn Fn() -> bool>,
    until: Instant,
    /// `None` once the task was woken.
    waker: Option<Waker>,
}

/// The watches of an executor.
#[derive(Default)]
pub(crate) struct SpinWaits {
    all: RefCell<Slab<SpinningTask>>,
    /// The executor's time to spin; zero if it will sleep when it has no tasks.
    spin: Cell<Duration>,
}

impl SpinWaits {
    /// Wakes the tasks whose condition holds, or is no longer checked.
    pub(crate) fn check(&self, now: impl FnOnce() -> Instant) {
        let mut all = self.all.borrow_mut();
        if all.is_empty() {
            return;
        }
        let (now, will_sleep) = (now(), self.spin.get().is_zero());
        for (_, watched) in all.iter_mut() {
            if let Some(waker) =
                (watched.waker).take_if(|_| will_sleep || now >= watched.until || (watched.condition)())
            {
                waker.wake();
            }
        }
    }

    /// Says how long the executor will spin. Zero ends all watches.
    pub(crate) fn set_spin(&self, spin: Duration) {
        self.spin.set(spin);
        self.check(Instant::now);
    }

    /// Whether the executor spins before it sleeps.
    pub(crate) fn spins(&self) -> bool {
        !self.spin.get().is_zero()
    }

    /// Drops all wakers, and so the tasks that only a watch refers to.
    pub(crate) fn clear(&self) {
        let wakers: Vec<_> = (self.all.borrow_mut().iter_mut())
            .map(|(_, w)| w.waker.take())
            .collect();
        drop(wakers);
    }
}

/// A wait for a condition that changes without the kernel's knowledge.
pub struct SpinWait {
    condition: Rc<dyn Fn() -> bool>,
    /// When the executor stops checking in the present wait.
    until: Option<Instant>,
    key: Option<usize>,
}

impl SpinWait {
    /// `condition` is called between tasks, very often. It must be quick and not use the executor.
    pub fn new(condition: impl Fn() -> bool + 'static) -> Self {
        Self {
            condition: Rc::new(condition),
            until: None,
            key: None,
        }
    }

    /// Has the executor wake this task when the condition holds, or when it stops checking. False if
    /// it does not check: it is about to sleep, never spins, or the wait has lasted too long. The
    /// task then has to be woken in another way.
    #[must_use]
    pub fn register(&mut self, cx: &Context<'_>) -> bool {
        self.unregister();
        executor::with_current(|executor| {
            let watches = &executor.watches;
            if !watches.spins() {
                return false;
            }
            let now = Instant::now();
            let until = *self.until.get_or_insert(now + watches.spin.get() + QUIET_MAX);
            self.key = (now < until).then(|| {
                watches.all.borrow_mut().insert(SpinningTask {
                    condition: Rc::clone(&self.condition),
                    until,
                    waker: Some(cx.waker().clone()),
                })
            });
            self.key.is_some()
        })
    }

    /// Ends the wait. The next [`register`](Self::register) begins a new one.
    pub fn end(&mut self) {
        self.until = None;
        self.unregister();
    }

    fn unregister(&mut self) {
        if let Some(key) = self.key.take() {
            let watched = executor::with_current(|executor| executor.watches.all.borrow_mut().remove(key));
            drop(watched);
        }
    }
}

impl Drop for SpinWait {
    fn drop(&mut self) {
        self.unregister();
    }
}
