//! Request memory: the part of `memory` for requests that are received or handled, on each shard.
//!
//! Memory is taken as bytes arrive, not for a length that is only stated, and returned when the
//! request has its response or has been taken apart. Requests of different sizes have separate
//! budgets, so that small ones do not wait for large ones. When a budget is used up, one request
//! may exceed it until it is done; otherwise several incomplete requests could wait for each other
//! for ever. The rest wait, and [`idle`](crate::kafka::service::idle) closes connections that send
//! too slowly.

use std::rc::Rc;

use futures_lite::future;
use millrace_engine::{
    pool::{Allowance, Pool},
    sync::{Budget, Permit, Usage},
};

/// Largest request of each budget, bytes, and its share of the memory in sixteenths: heartbeats and single records,
/// small batches, large batches, and larger requests.
const SIZES: [(usize, u64); 4] = [(2 << 10, 1), (64 << 10, 3), (2 << 20, 8), (usize::MAX, 4)];

/// Memory of one array element, decoded, together with its part of the response, bytes. Measured:
/// 300 to 600.
const ELEMENT_BYTES: usize = 512;
/// Array elements that the memory for the request's own bytes covers.
const FEW_ELEMENTS: usize = SIZES[1].0 / ELEMENT_BYTES;

/// Budget for requests of one size.
struct Lane {
    budget: Rc<Budget>,
    /// Held by the one request that exceeds the budget.
    beyond: Rc<Budget>,
}

impl Lane {
    fn new(bytes: Allowance) -> Rc<Self> {
        Rc::new(Self {
            budget: Budget::of(bytes),
            beyond: Budget::new(1),
        })
    }
}

/// Request memory of a shard.
pub struct RequestMemory {
    /// One budget for each entry of [`SIZES`].
    lanes: [Rc<Lane>; SIZES.len()],
}

/// Memory of one request, returned on drop.
pub struct RequestPermit {
    lane: Rc<Lane>,
    permit: Permit,
    beyond: Option<Permit>,
}

impl RequestMemory {
    /// A share of `bytes`.
    #[cfg(test)]
    pub(crate) fn new(bytes: u64) -> Self {
        Self::shared(&SIZES.map(|_| Pool::new(1)), bytes)
    }

    /// One shard's memory of the node's `bytes`, with a pool for each budget.
    pub(crate) fn shared(pools: &[Pool; SIZES.len()], bytes: u64) -> Self {
        Self {
            lanes: std::array::from_fn(|size| Lane::new(pools[size].coarse_allowance(bytes / 16 * SIZES[size].1))),
        }
    }

    /// Begins a request with the stated length, without taking memory.
    #[must_use]
    pub fn begin(&self, length: usize) -> RequestPermit {
        let size = SIZES.iter().take_while(|(longest, _)| *longest < length).count();
        let lane = &self.lanes[size];
        RequestPermit {
            permit: lane.budget.nothing(),
            lane: Rc::clone(lane),
            beyond: None,
        }
    }

    /// Waits for the memory of a request's decoded array elements.
    pub(crate) async fn for_elements(&self, mut held: RequestPermit, length: usize, elements: usize) -> RequestPermit {
        if elements <= FEW_ELEMENTS {
            return held;
        }
        let bytes = length + elements * ELEMENT_BYTES;
        // The request may move to the budget of larger ones. It must not wait there for what it
        // holds itself.
        let mut larger = self.begin(bytes);
        if Rc::ptr_eq(&larger.lane, &held.lane) {
            held.grow(bytes, bytes).await;
            return held;
        }
        larger.grow(bytes, bytes).await;
        larger
    }

    /// Bytes in use by all requests.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let all = self.lanes.iter().map(|lane| lane.budget.usage());
        all.fold(Usage { used: 0, limit: 0 }, |sum, lane| Usage {
            used: sum.used + lane.used,
            limit: sum.limit + lane.limit,
        })
    }

    /// Whether a request waits for memory.
    #[must_use]
    pub(crate) fn is_waited_for(&self) -> bool {
        self.lanes.iter().any(|lane| lane.budget.is_waited_for())
    }
}

impl RequestPermit {
    /// Waits until the request has the `needed` bytes. Takes `useful` bytes at once if there is
    /// plenty. Returns the bytes it now has.
    pub async fn grow(&mut self, needed: usize, useful: usize) -> usize {
        let (budget, have) = (&self.lane.budget, self.permit.bytes());
        let foreseen = (useful as u64).saturating_sub(have);
        // Half of the budget is kept for bytes that have arrived.
        if budget.free() >= budget.used() + 2 * foreseen {
            self.permit.resize(have + foreseen);
            return useful;
        }
        let more = (needed as u64).saturating_sub(have);
        if more > 0 && self.beyond.is_none() {
            let lane = &self.lane;
            let within = async { (Some(lane.budget.acquire(more).await), None) };
            let beyond = async { (None, Some(lane.beyond.acquire(1).await)) };
            // The acquired permit is returned here, and its bytes are taken by `resize`.
            let (_granted, beyond) = future::or(within, beyond).await;
            self.beyond = beyond;
        }
        self.permit.resize(have + more);
        needed
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::{Pin, pin},
        task::{Context, Poll, Waker},
    };

    use super::*;

    fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_stated_length_takes_nothing() {
        let memory = RequestMemory::new(16 << 20);
        let _drips: Vec<_> = (0..1_000).map(|_| memory.begin(100 << 20)).collect();
        let mut whole = memory.begin(3 << 20);
        assert!(poll(pin!(whole.grow(3 << 20, 3 << 20))).is_some());
        assert!(whole.beyond.is_none() && !memory.is_waited_for());
    }

    #[test]
    fn requests_that_are_half_there_do_not_wait_for_each_other_nor_smaller_ones_for_them() {
        let memory = RequestMemory::new(16 << 20);
        let [mut first, mut second, mut third] = [(); 3].map(|()| {
            let mut held = memory.begin(3 << 20);
            assert!(poll(pin!(held.grow(4 << 18, 4 << 18))).is_some());
            held
        });
        assert!(poll(pin!(first.grow(2 << 20, 2 << 20))).is_some());
        // The budget is used up. The first request that needs more exceeds it until it is done.
        assert!(poll(pin!(second.grow(5 << 19, 5 << 19))).is_some());
        assert!(poll(pin!(second.grow(3 << 20, 3 << 20))).is_some());
        let mut of_first = pin!(first.grow(3 << 20, 3 << 20));
        let mut of_third = pin!(third.grow(3 << 20, 3 << 20));
        assert!(poll(of_first.as_mut()).is_none() && poll(of_third.as_mut()).is_none());
        assert!(memory.is_waited_for());
        for (longest, _) in &SIZES[..3] {
            let mut smaller = memory.begin(*longest);
            assert!(poll(pin!(smaller.grow(*longest, *longest))).is_some());
        }
        drop(second);
        assert!(poll(of_first).is_some() && poll(of_third).is_some());
        assert!(!memory.is_waited_for());
    }

    #[test]
    fn requests_that_are_larger_than_the_memory_come_to_their_end() {
        let memory = RequestMemory::new(16 << 20);
        let done = std::cell::Cell::new(0);
        let large = &memory.lanes[3].budget;
        future::block_on(async {
            let one = || async {
                let mut held = memory.begin(10 << 20);
                for mib in 1..=10 {
                    held.grow(mib << 20, mib << 20).await;
                    future::yield_now().await;
                    assert!(large.used() <= (4 << 20) + (10 << 20));
                }
                let held = memory.for_elements(held, 10 << 20, 1_000).await;
                future::yield_now().await;
                drop(held);
                done.set(done.get() + 1);
            };
            millrace_engine::sync::concurrently(50, (0..50).map(|_| one())).await;
        });
        assert_eq!((done.get(), large.used()), (50, 0));
        assert!(!memory.is_waited_for());
    }
}
