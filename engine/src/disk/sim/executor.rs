//! The tasks of the simulated machine.
//!
//! They are polled in turn, and only if they were woken: a task that nobody wakes stands still here
//! as it would on a real executor, so that tests find lost wake-ups.

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use super::SimHost;

/// Turns in which nothing happens before the clock moves.
const IDLE_TURNS: u32 = 64;
/// Turns in which nothing happens, the clock apart, before a run is given up.
const IDLE_TURNS_MAX: u32 = 20_000;
/// How far the clock moves in an idle turn.
const IDLE_STEP: Duration = Duration::from_millis(10);

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) struct Task<F: ?Sized> {
    is_urgent: bool,
    /// The turn since which it has waited for a limited CPU.
    ready_since: Option<u64>,
    woken: Arc<Woken>,
    waker: Waker,
    future: Pin<Box<F>>,
}

impl<F: Future + ?Sized> Task<F> {
    pub(super) fn urgent(future: Pin<Box<F>>) -> Self {
        Self {
            is_urgent: true,
            ..Self::new(future)
        }
    }

    pub(super) fn new(future: Pin<Box<F>>) -> Self {
        let woken = Arc::new(Woken(AtomicBool::new(true)));
        Self {
            is_urgent: false,
            ready_since: None,
            waker: Waker::from(Arc::clone(&woken)),
            woken,
            future,
        }
    }

    fn poll(&mut self) -> Poll<F::Output> {
        // Most tasks are not woken, and a load is much cheaper than a swap.
        match self.woken.0.load(Ordering::Relaxed) && self.woken.0.swap(false, Ordering::Relaxed) {
            true => self.future.as_mut().poll(&mut Context::from_waker(&self.waker)),
            false => Poll::Pending,
        }
    }
}

/// The tasks of one process on a simulated machine. Dropping them ends the process.
pub struct Process {
    host: SimHost,
    tasks: Vec<Task<dyn Future<Output = ()>>>,
}

impl Process {
    /// A process that runs what is spawned on `host`.
    #[must_use]
    pub fn new(host: &SimHost) -> Self {
        Self {
            host: host.clone(),
            tasks: Vec::new(),
        }
    }

    /// Polls each task that was woken, once. The clock stands still.
    pub fn turn(&mut self) {
        self.host.0.borrow_mut().turn += 1;
        self.poll();
    }

    /// Polls each task that was woken; returns whether any has ended.
    fn poll(&mut self) -> bool {
        let spawned = std::mem::take(&mut self.host.0.borrow_mut().spawned);
        self.tasks.extend(spawned);
        let count = self.tasks.len();
        let polls_max = self.host.0.borrow().polls_max;
        match polls_max {
            None => self.tasks.retain_mut(|task| task.poll().is_pending()),
            Some(polls_max) => self.poll_oldest(polls_max),
        }
        self.tasks.len() < count
    }

    /// Polls the urgent tasks, and `count` of those that have waited longest.
    fn poll_oldest(&mut self, count: usize) {
        let turn = self.host.0.borrow().turn;
        let mut queue = Vec::new();
        for (index, task) in self.tasks.iter_mut().enumerate() {
            if !task.is_urgent && task.woken.0.load(Ordering::Relaxed) {
                queue.push((*task.ready_since.get_or_insert(turn), index));
            }
        }
        queue.sort_unstable();
        let mut is_chosen = vec![false; self.tasks.len()];
        for (_, index) in queue.into_iter().take(count) {
            is_chosen[index] = true;
            self.tasks[index].ready_since = None;
        }
        let mut is_chosen = is_chosen.into_iter();
        self.tasks.retain_mut(|task| {
            let runs = is_chosen.next() == Some(true) || task.is_urgent;
            !runs || task.poll().is_pending()
        });
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.tasks.clear();
        // What was never polled goes with them. It is dropped once the host is free again.
        let spawned = std::mem::take(&mut self.host.0.borrow_mut().spawned);
        drop(spawned);
    }
}

impl SimHost {
    /// Runs `main` and what it spawns, in turn, until `main` is done or the cut has come. `None`
    /// after a cut, and where nothing moves any more however far the clock does.
    pub fn run<T>(&self, main: impl Future<Output = T>) -> Option<T> {
        let mut main = Task::new(Box::pin(main));
        let mut process = Process::new(self);
        let mut idle_turns = 0;
        loop {
            let before = self.operations();
            self.0.borrow_mut().turn += 1;
            if let Poll::Ready(value) = main.poll() {
                return (!self.is_cut()).then_some(value);
            }
            let has_ended = process.poll();
            if self.is_cut() {
                return None;
            }
            if has_ended || before != self.operations() || !self.0.borrow().spawned.is_empty() {
                idle_turns = 0;
                continue;
            }
            idle_turns += 1;
            if idle_turns > IDLE_TURNS {
                self.advance(IDLE_STEP);
            }
            if idle_turns > IDLE_TURNS_MAX {
                return None;
            }
        }
    }

    /// Waits until the turn with this number, or a later one.
    pub(super) async fn wait_turn(&self, number: u64) {
        poll_fn(|cx| {
            if self.0.borrow().turn >= number {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}
