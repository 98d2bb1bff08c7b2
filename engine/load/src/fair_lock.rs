//! Gives a resource to one task at a time, in the order of a [`FairQueue`].
//!
//! # Invariants
//!
//! - A claim either holds the lock or is in the queue, until it is dropped.
//! - Claims wait only while another one holds the lock.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    task::{Poll, Waker},
};

use crate::{FairQueue, QueueKey};

/// A lock for the tasks of one thread, which belong to flows of type `F`.
pub struct FairLock<F> {
    holder: Cell<Option<QueueKey<F>>>,
    waiting: RefCell<FairQueue<F, Option<Waker>>>,
}

impl<F: Copy + Ord> Default for FairLock<F> {
    fn default() -> Self {
        Self {
            holder: Cell::new(None),
            waiting: RefCell::default(),
        }
    }
}

impl<F: Copy + Ord> FairLock<F> {
    /// Waits for the lock, behind the earlier claims of `flow`. The flow is charged `cost`.
    pub async fn lock(&self, flow: F, cost: u64) -> FairLockGuard<'_, F> {
        let key = self.waiting.borrow_mut().push(flow, cost, None);
        let guard = FairLockGuard { lock: self, key };
        if self.holder.get().is_none() {
            assert_eq!(self.waiting.borrow().len(), 1, "claims wait for a free lock");
            self.pass_on();
        }
        poll_fn(|cx| {
            if self.holder.get() == Some(key) {
                return Poll::Ready(());
            }
            *self.waiting.borrow_mut().get_mut(key).expect("the claim waits") = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
        guard
    }

    /// The claim that holds the lock. Its task may not have run yet.
    pub fn holder(&self) -> Option<QueueKey<F>> {
        self.holder.get()
    }

    /// Whether a claim of `flow` holds the lock or waits for it.
    pub fn is_claimed_by(&self, flow: F) -> bool {
        self.holder.get().is_some_and(|holder| holder.flow() == flow) || self.waiting.borrow().has(flow)
    }

    fn pass_on(&self) {
        let next = self.waiting.borrow_mut().pop();
        self.holder.set(next.as_ref().map(|next| next.key));
        if let Some(waker) = next.and_then(|next| next.item) {
            waker.wake();
        }
    }
}

/// A claim to a [`FairLock`], which ends on drop.
pub struct FairLockGuard<'a, F: Copy + Ord> {
    lock: &'a FairLock<F>,
    key: QueueKey<F>,
}

impl<F: Copy + Ord> FairLockGuard<'_, F> {
    /// Corrects the cost of this claim by `difference`.
    pub fn charge(&self, difference: i64) {
        self.lock.waiting.borrow_mut().charge(self.key.flow(), difference);
    }
}

impl<F: Copy + Ord> Drop for FairLockGuard<'_, F> {
    fn drop(&mut self) {
        if self.lock.holder.get() == Some(self.key) {
            self.lock.pass_on();
        } else {
            self.lock.waiting.borrow_mut().withdraw(self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::Pin, task::Context};

    use super::*;

    type Claim<'a> = Pin<Box<dyn Future<Output = FairLockGuard<'a, char>> + 'a>>;

    fn poll<'a>(claim: &mut Claim<'a>) -> Poll<FairLockGuard<'a, char>> {
        claim.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn the_cheapest_claim_goes_next_and_a_dropped_claim_passes_the_lock_on() {
        let lock = FairLock::default();
        let holder = || lock.holder().map(|key| key.flow());
        let waiting = |flow, cost| {
            let mut claim: Claim = Box::pin(lock.lock(flow, cost));
            assert!(poll(&mut claim).is_pending());
            claim
        };
        let first = poll(&mut (Box::pin(lock.lock('a', 1_000)) as Claim));
        assert!(first.is_ready());
        let mut large = waiting('b', 1_000);
        let small = waiting('c', 10);
        drop(waiting('d', 1));
        assert_eq!(
            ['a', 'b', 'd'].map(|flow| lock.is_claimed_by(flow)),
            [true, true, false]
        );
        drop(first);
        assert_eq!(holder(), Some('c'));
        assert!(poll(&mut large).is_pending());
        drop(small);
        assert_eq!(holder(), Some('b'));
        assert!(poll(&mut large).is_ready());
        assert_eq!(holder(), None);
    }
}
