//! Wait lists and budgets for the tasks of one thread, without locks.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::{Future, poll_fn},
    ops::ControlFlow,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use crate::pool::Allowance;

/// Tasks that wait for a condition that another task makes true. Registering costs the same however
/// many wait.
#[derive(Default)]
pub struct WaitList {
    waiting: RefCell<Wakers>,
}

#[derive(Default)]
struct Wakers {
    wakers: Vec<Option<Waker>>,
    /// Free indexes of `wakers`.
    free: Vec<usize>,
    /// How often all were woken. Registrations of earlier rounds are void.
    round: u64,
}

/// A task's registration in a [`WaitList`], given up on drop, so that waits that time out leave
/// nothing behind.
pub struct Registration<'a> {
    list: &'a WaitList,
    /// Round and index, once registered.
    at: Cell<Option<(u64, usize)>>,
}

impl Registration<'_> {
    /// Asks to be woken at the next [`WaitList::wake_all`].
    pub fn register(&self, cx: &Context<'_>) {
        let mut waiting = self.list.waiting.borrow_mut();
        let waiting = &mut *waiting;
        if let Some((round, index)) = self.at.get()
            && round == waiting.round
        {
            match &mut waiting.wakers[index] {
                Some(waker) => waker.clone_from(cx.waker()),
                left => *left = Some(cx.waker().clone()),
            }
            return;
        }
        let waker = Some(cx.waker().clone());
        let index = match waiting.free.pop() {
            Some(index) => {
                waiting.wakers[index] = waker;
                index
            }
            None => {
                waiting.wakers.push(waker);
                waiting.wakers.len() - 1
            }
        };
        self.at.set(Some((waiting.round, index)));
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut waiting = self.list.waiting.borrow_mut();
        if let Some((round, index)) = self.at.get()
            && round == waiting.round
        {
            waiting.wakers[index] = None;
            waiting.free.push(index);
        }
    }
}

impl WaitList {
    /// Wakes everyone; each looks at its own condition again.
    pub fn wake_all(&self) {
        // The borrow ends before the wakers run: they may run code that registers again.
        let mut woken = {
            let mut waiting = self.waiting.borrow_mut();
            if waiting.wakers.is_empty() {
                return;
            }
            waiting.round += 1;
            waiting.free.clear();
            std::mem::take(&mut waiting.wakers)
        };
        woken.drain(..).flatten().for_each(Waker::wake);
        let mut waiting = self.waiting.borrow_mut();
        if waiting.wakers.is_empty() {
            waiting.wakers = woken;
        }
    }

    /// A registration to wait with, for futures that wait on several lists at once.
    #[must_use]
    pub fn registration(&self) -> Registration<'_> {
        Registration {
            list: self,
            at: Cell::new(None),
        }
    }

    /// Waits until `ready` returns something. It is asked at once and after every
    /// [`wake_all`](Self::wake_all).
    pub async fn wait<T>(&self, mut ready: impl FnMut() -> Option<T>) -> T {
        if let Some(value) = ready() {
            return value;
        }
        let registration = self.registration();
        poll_fn(|cx| match ready() {
            Some(value) => Poll::Ready(value),
            None => {
                registration.register(cx);
                Poll::Pending
            }
        })
        .await
    }
}

/// Tasks that wait for a growing number, each for a threshold of its own. Only tasks whose
/// threshold is reached are woken, so that a step of the number costs nothing for those that wait
/// for more.
pub struct ThresholdList<T> {
    /// By threshold, then in the order of registration.
    waiting: RefCell<BTreeMap<(T, u64), Waker>>,
    registrations: Cell<u64>,
}

impl<T> Default for ThresholdList<T> {
    fn default() -> Self {
        Self {
            waiting: RefCell::default(),
            registrations: Cell::new(0),
        }
    }
}

/// A task's registration in a [`ThresholdList`], given up on drop.
pub struct ThresholdRegistration<'a, T: Copy + Ord> {
    list: &'a ThresholdList<T>,
    at: Cell<Option<(T, u64)>>,
}

impl<T: Copy + Ord> ThresholdRegistration<'_, T> {
    /// Asks to be woken once the number has reached `threshold`, in place of what was asked for
    /// before.
    pub fn register(&self, threshold: T, cx: &Context<'_>) {
        let mut waiting = self.list.waiting.borrow_mut();
        if let Some(at) = self.at.get() {
            if at.0 == threshold
                && let Some(waker) = waiting.get_mut(&at)
            {
                waker.clone_from(cx.waker());
                return;
            }
            waiting.remove(&at);
        }
        let number = self.list.registrations.get();
        self.list.registrations.set(number + 1);
        waiting.insert((threshold, number), cx.waker().clone());
        self.at.set(Some((threshold, number)));
    }
}

impl<T: Copy + Ord> Drop for ThresholdRegistration<'_, T> {
    fn drop(&mut self) {
        if let Some(at) = self.at.get() {
            self.list.waiting.borrow_mut().remove(&at);
        }
    }
}

impl<T: Copy + Ord> ThresholdList<T> {
    /// Wakes those who wait for `value` or less.
    pub fn reach(&self, value: T) {
        while let Some(waker) = self.take_reached(value) {
            waker.wake();
        }
    }

    /// Wakes everyone, whatever their threshold.
    pub fn wake_all(&self) {
        let woken = std::mem::take(&mut *self.waiting.borrow_mut());
        woken.into_values().for_each(Waker::wake);
    }

    /// The borrow ends before the waker runs: it may run code that waits again.
    fn take_reached(&self, value: T) -> Option<Waker> {
        let mut waiting = self.waiting.borrow_mut();
        let first = waiting.first_entry().filter(|first| first.key().0 <= value)?;
        Some(first.remove())
    }

    /// A registration to wait with, for futures that wait on several lists at once.
    #[must_use]
    pub fn registration(&self) -> ThresholdRegistration<'_, T> {
        ThresholdRegistration {
            list: self,
            at: Cell::new(None),
        }
    }

    /// Waits until `ready` breaks with a value. It is asked at once, and again when the threshold
    /// that it continues with is reached, or all are woken.
    pub async fn wait<B>(&self, mut ready: impl FnMut() -> ControlFlow<B, T>) -> B {
        let registration = self.registration();
        poll_fn(|cx| match ready() {
            ControlFlow::Break(value) => Poll::Ready(value),
            ControlFlow::Continue(threshold) => {
                registration.register(threshold, cx);
                Poll::Pending
            }
        })
        .await
    }
}

/// A bounded number of bytes or slots, given out in the order of the requests, so that large ones
/// are not starved.
pub struct Budget {
    /// [Resized](Permit::resize) permits may hold more than the capacity.
    used: Cell<u64>,
    capacity: Allowance,
    /// Who waits, by ascending tickets.
    queue: RefCell<VecDeque<(u64, Option<Waker>)>>,
    next_ticket: Cell<u64>,
}

/// A part of a [`Budget`]; given back on drop.
pub struct Permit {
    budget: Rc<Budget>,
    bytes: u64,
    /// See [`count_in`](Self::count_in).
    total: Option<Rc<Cell<u64>>>,
}

impl Permit {
    /// Keeps the permit's bytes in `total` too, until the permit is dropped.
    pub(crate) fn count_in(&mut self, total: &Rc<Cell<u64>>) {
        total.update(|sum| sum + self.bytes);
        let earlier = self.total.replace(Rc::clone(total));
        assert!(earlier.is_none(), "a permit counts in one total");
    }

    /// Bytes or slots held.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Resizes the permit without waiting. It may overdraw the budget; later requests wait until
    /// that is made up for.
    pub fn resize(&mut self, bytes: u64) {
        let budget = &self.budget;
        budget.used.set(budget.used.get() - self.bytes + bytes);
        budget.capacity.set_used(budget.used.get());
        if let Some(total) = &self.total {
            total.update(|sum| sum - self.bytes + bytes);
        }
        self.bytes = bytes;
        budget.wake_first();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.resize(0);
    }
}

struct Turn<'a> {
    budget: &'a Budget,
    ticket: u64,
    served: bool,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if !self.served {
            let mut queue = self.budget.queue.borrow_mut();
            if let Ok(at) = queue.binary_search_by_key(&self.ticket, |(t, _)| *t) {
                queue.remove(at);
            }
            drop(queue);
            self.budget.wake_first();
        }
    }
}

/// How much of a part of memory is in use, bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// Bytes in use. A budget may be overdrawn.
    pub used: u64,
    /// Bytes that may be in use.
    pub limit: u64,
}

impl Budget {
    /// A budget of `capacity` bytes or slots.
    #[must_use]
    pub fn new(capacity: u64) -> Rc<Self> {
        Self::of(Allowance::fixed(capacity))
    }

    /// A budget whose capacity may be shared with other shards. Permits that those shards return
    /// wake no request here. But a request waits only while this shard has permits to return.
    #[must_use]
    pub fn of(capacity: Allowance) -> Rc<Self> {
        Rc::new(Self {
            used: Cell::new(0),
            capacity,
            queue: RefCell::default(),
            next_ticket: Cell::new(0),
        })
    }

    /// Bytes or slots held by permits.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.get()
    }

    /// The same beside the capacity, for a budget of bytes.
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage {
            used: self.used(),
            limit: self.capacity.limit(),
        }
    }

    /// Bytes or slots that are free.
    #[must_use]
    pub fn free(&self) -> u64 {
        self.capacity.limit().saturating_sub(self.used())
    }

    /// Whether a request waits.
    #[must_use]
    pub fn is_waited_for(&self) -> bool {
        !self.queue.borrow().is_empty()
    }

    /// An empty permit, to be [resized](Permit::resize).
    #[must_use]
    pub fn nothing(self: &Rc<Self>) -> Permit {
        Permit {
            budget: Rc::clone(self),
            bytes: 0,
            total: None,
        }
    }

    fn wake_first(&self) {
        if let Some((_, waker)) = self.queue.borrow_mut().front_mut()
            && let Some(waker) = waker.take()
        {
            waker.wake();
        }
    }

    /// What a request for `bytes` gets, if that is free.
    fn grant(&self, bytes: u64) -> Option<u64> {
        let capacity = self.capacity.limit();
        let bytes = bytes.min(capacity);
        (self.used() <= capacity - bytes).then_some(bytes)
    }

    /// Waits for its turn and until `bytes` are free. A request for more than the capacity gets the
    /// capacity.
    pub async fn acquire(self: &Rc<Self>, bytes: u64) -> Permit {
        let bytes = match self.grant(bytes).filter(|_| !self.is_waited_for()) {
            Some(bytes) => bytes,
            None => self.wait_for_grant(bytes).await,
        };
        let mut permit = self.nothing();
        permit.resize(bytes);
        permit
    }

    async fn wait_for_grant(&self, bytes: u64) -> u64 {
        if self.capacity.is_shared() {
            // Other shards may have made room for the first request since it last looked.
            self.wake_first();
        }
        let ticket = self.next_ticket.get();
        self.next_ticket.set(ticket + 1);
        self.queue.borrow_mut().push_back((ticket, None));
        let mut turn = Turn {
            budget: self,
            ticket,
            served: false,
        };
        let granted = poll_fn(|cx| {
            let mut queue = self.queue.borrow_mut();
            if queue.front().is_some_and(|(t, _)| *t == ticket)
                && let Some(granted) = self.grant(bytes)
            {
                queue.pop_front();
                return Poll::Ready(granted);
            }
            if let Ok(at) = queue.binary_search_by_key(&ticket, |(t, _)| *t) {
                queue[at].1 = Some(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
        turn.served = true;
        granted
    }
}

/// Runs futures side by side, at most `limit` at a time; results come in the order of the futures.
pub async fn concurrently<T, F: Future<Output = T>>(limit: usize, futures: impl IntoIterator<Item = F>) -> Vec<T> {
    let mut waiting = futures.into_iter().enumerate();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    let mut done: Vec<Option<T>> = Vec::with_capacity(waiting.size_hint().0);
    poll_fn(|cx| {
        running.retain_mut(|(index, future)| {
            (future.as_mut().poll(cx).map(|value| done[*index] = Some(value))).is_pending()
        });
        // Futures that end at once share one allocation.
        let mut spare: Option<Pin<Box<F>>> = None;
        while running.len() < limit.max(1)
            && let Some((index, future)) = waiting.next()
        {
            let mut future = match spare.take() {
                Some(mut spare) => {
                    spare.set(future);
                    spare
                }
                None => Box::pin(future),
            };
            match future.as_mut().poll(cx) {
                Poll::Ready(value) => {
                    done.push(Some(value));
                    spare = Some(future);
                }
                Poll::Pending => {
                    done.push(None);
                    running.push((index, future));
                }
            }
        }
        match running.is_empty() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
    done.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        task::Wake,
    };

    use super::*;

    struct Counter(AtomicUsize);
    impl Wake for Counter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn waiting_tasks_are_woken_once_and_free_indexes_are_used_again() {
        let list = WaitList::default();
        let counters: Vec<Arc<Counter>> = (0..4).map(|_| Arc::new(Counter(AtomicUsize::new(0)))).collect();
        let wakers: Vec<Waker> = counters.iter().map(|c| Waker::from(Arc::clone(c))).collect();
        let woken = || counters.iter().map(|c| c.0.load(Ordering::Relaxed)).collect::<Vec<_>>();
        let register =
            |registration: &Registration<'_>, n: usize| registration.register(&Context::from_waker(&wakers[n]));
        let (first, second, third) = (list.registration(), list.registration(), list.registration());
        register(&first, 0);
        register(&second, 1);
        drop(second);
        register(&third, 2);
        // Again, with another waker: the first registration is still its own.
        register(&first, 3);
        assert_eq!(list.waiting.borrow().wakers.len(), 2);
        list.wake_all();
        assert_eq!(woken(), [0, 0, 1, 1]);
        list.wake_all();
        assert_eq!(woken(), [0, 0, 1, 1], "nobody waits");
        // A registration from before the last round takes nothing from those that came after.
        let fourth = list.registration();
        register(&fourth, 1);
        drop((first, third));
        list.wake_all();
        assert_eq!(woken(), [0, 1, 1, 1]);
    }

    #[test]
    fn a_shared_budget_borrows_and_never_waits_for_another_shard() {
        let pool = crate::pool::Pool::new(4);
        let [busy, other] = [(); 2].map(|()| Budget::of(pool.allowance(1_000)));
        let cx = &mut Context::from_waker(Waker::noop());
        let Poll::Ready(borrowed) = std::pin::pin!(busy.acquire(900)).poll(cx) else {
            panic!("the other shards use nothing");
        };
        let Poll::Ready(own) = std::pin::pin!(other.acquire(900)).poll(cx) else {
            panic!("a shard always has its own part");
        };
        assert_eq!((borrowed.bytes(), own.bytes(), busy.free()), (900, 250, 0));
        let mut next = std::pin::pin!(busy.acquire(900));
        assert!(next.as_mut().poll(cx).is_pending());
        drop(borrowed);
        assert!(matches!(next.poll(cx), Poll::Ready(permit) if permit.bytes() == 750));
    }

    #[test]
    fn only_those_whose_threshold_is_reached_are_woken() {
        let list = ThresholdList::default();
        let counters: Vec<Arc<Counter>> = (0..4).map(|_| Arc::new(Counter(AtomicUsize::new(0)))).collect();
        let wakers: Vec<Waker> = counters.iter().map(|c| Waker::from(Arc::clone(c))).collect();
        let woken = || counters.iter().map(|c| c.0.load(Ordering::Relaxed)).collect::<Vec<_>>();
        let registrations: Vec<_> = (0..4).map(|_| list.registration()).collect();
        for (n, threshold) in [30, 10, 20, 10].into_iter().enumerate() {
            registrations[n].register(threshold, &Context::from_waker(&wakers[n]));
        }
        list.reach(9);
        assert_eq!(woken(), [0, 0, 0, 0]);
        list.reach(10);
        assert_eq!(woken(), [0, 1, 0, 1]);
        // Another threshold replaces the one before; the same one is registered once.
        registrations[2].register(40, &Context::from_waker(&wakers[2]));
        registrations[2].register(40, &Context::from_waker(&wakers[2]));
        list.reach(30);
        assert_eq!(woken(), [1, 1, 0, 1]);
        list.wake_all();
        assert_eq!(woken(), [1, 1, 1, 1]);
        registrations[0].register(50, &Context::from_waker(&wakers[0]));
        drop(registrations);
        list.wake_all();
        assert_eq!(woken(), [1, 1, 1, 1], "registrations that were dropped are not woken");
    }
}
