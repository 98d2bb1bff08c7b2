//! Runs a [`DiskBudget`] for the shards of a node.

use std::{
    future::poll_fn,
    rc::Rc,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    task::{Poll, Waker},
    time::Duration,
};

use futures_lite::future;

use super::{
    IN_USE_MS,
    budget::{DiskBudget, TICK, Ticket},
    request::{DiskRequest, Lane, Sample},
    window::PIECE_MAX,
};
use crate::{host::Host, sync::Budget};

/// A request is renewed for at most so long, so that one that the disk has lost does not block the others.
const RENEWED_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct SharedBudget {
    budget: Mutex<DiskBudget>,
    /// Copies of what the budget says, to be read without the lock.
    pub(super) is_open: AtomicBool,
    is_saturated: AtomicBool,
    pub(super) wants_runs: AtomicBool,
    pub(super) piece: AtomicU64,
    /// When any shard last wrote its journal to this disk, ms.
    pub(super) journal_used_ms: AtomicI64,
}

impl SharedBudget {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            budget: Mutex::new(DiskBudget::new(shards)),
            is_open: AtomicBool::new(true),
            is_saturated: AtomicBool::new(false),
            wants_runs: AtomicBool::new(false),
            piece: AtomicU64::new(PIECE_MAX),
            journal_used_ms: AtomicI64::new(i64::MIN),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, DiskBudget> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the budget, and wakes the tasks that may go on.
    pub(super) fn change<T>(&self, host: &impl Host, change: impl FnOnce(&mut DiskBudget, Duration) -> T) -> T {
        let mut budget = self.lock();
        // The clock is read under the lock, so that the budget's time never goes back.
        let now = host.time_since_boot();
        let changed = change(&mut budget, now);
        let woken = budget.grant(now);
        self.is_open.store(budget.is_open(now), Relaxed);
        self.is_saturated.store(budget.load.is_saturated(), Relaxed);
        self.wants_runs.store(budget.load.wants_runs(), Relaxed);
        self.piece.store(budget.piece(now), Relaxed);
        drop(budget);
        woken.into_iter().for_each(Waker::wake);
        changed
    }

    pub(super) fn is_saturated(&self, host: &impl Host) -> bool {
        if self.is_saturated.load(Relaxed) {
            // No request updates the verdict of a disk that has become idle.
            self.change(host, |_, _| ());
        }
        self.is_saturated.load(Relaxed)
    }

    /// Queues the first piece of a request. Of the waiting requests with the same `timer`, only one checks the budget
    /// at each tick.
    pub(super) fn ask<'a, H: Host>(
        &'a self,
        host: &'a H,
        timer: &'a Rc<Budget>,
        mut request: DiskRequest,
    ) -> DiskTurn<'a, H> {
        let mut piece = 0;
        let ticket = self.change(host, |budget, now| {
            budget.note_arrival(now);
            // Journal writes are spared this reading of the clock.
            if request.lane == Lane::Read || request.is_background() {
                budget.is_journal_in_use = host.now_ms().abs_diff(self.journal_used_ms.load(Relaxed)) < IN_USE_MS;
            }
            piece = budget.piece_of(request, now);
            request.bytes = request.bytes.min(piece);
            budget.ask(request)
        });
        DiskTurn {
            ticket,
            piece,
            shared: self,
            host,
            timer,
            request,
            completed: None,
        }
    }
}

/// A place in the queue for the disk, and then a part of the window. Both are given up on drop.
pub(crate) struct DiskTurn<'a, H: Host> {
    shared: &'a SharedBudget,
    host: &'a H,
    timer: &'a Rc<Budget>,
    request: DiskRequest,
    ticket: Ticket,
    piece: u64,
    completed: Option<Completed>,
}

/// What a request's [`Sample`] is made from, once the budget has read the clock.
#[derive(Clone, Copy)]
struct Completed {
    began: Duration,
    was_alone: bool,
    watched: Duration,
}

impl<H: Host> DiskTurn<'_, H> {
    /// Waits until the request may begin. May be dropped and called again.
    pub(crate) async fn wait(&self) {
        let granted = poll_fn(|cx| {
            if self.shared.lock().may_begin(self.request.lane, self.ticket, cx.waker()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        // Time alone may make room: leases end, and a throttled disk allows the next write.
        let check = async {
            let _timer = self.timer.acquire(1).await;
            loop {
                self.host.sleep(TICK).await;
                self.shared.change(self.host, |_, _| ());
            }
        };
        future::or(granted, check).await;
    }

    /// Leaves the room of a granted request to others until it [runs](Self::run).
    pub(crate) fn postpone(&self) {
        self.shared.change(self.host, |budget, now| {
            budget.end(self.request, self.ticket, now, None)
        });
    }

    /// The most bytes that the request should have now, in whole blocks.
    pub(crate) fn piece(&self) -> u64 {
        self.piece.min(self.shared.piece.load(Relaxed))
    }

    /// Carries the request out at once, with so many bytes.
    pub(crate) async fn run<T>(mut self, bytes: u64, operation: impl Future<Output = T>) -> T {
        let estimate = std::mem::replace(&mut self.request.bytes, bytes);
        let Self {
            shared,
            host,
            request,
            ticket,
            ..
        } = self;
        let mut began = Duration::ZERO;
        let was_alone = shared.change(host, |budget, now| {
            began = now;
            budget.begin(request, ticket, estimate, now)
        });
        let mut watched = Duration::ZERO;
        let renewing = async {
            while watched < RENEWED_MAX {
                host.sleep_from_turn(TICK).await;
                watched += TICK;
                shared.change(host, |budget, now| budget.renew(request, ticket, now));
            }
            future::pending().await
        };
        let result = future::or(operation, renewing).await;
        self.completed = Some(Completed {
            began,
            was_alone,
            watched,
        });
        result
    }
}

impl<H: Host> Drop for DiskTurn<'_, H> {
    fn drop(&mut self) {
        self.shared.change(self.host, |budget, now| {
            let sample = self.completed.map(|completed| Sample {
                took: now.saturating_sub(completed.began),
                bytes: self.request.bytes,
                was_alone: completed.was_alone,
                watched: completed.watched,
            });
            budget.end(self.request, self.ticket, now, sample);
        });
    }
}
