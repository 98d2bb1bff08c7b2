//! The order of requests that wait for admission. A connection has at most one of them.
//!
//! Invariants:
//! - A request is due once each waiting connection could have had as much work as the request costs. So connections
//!   get equal shares, a cheap request passes expensive ones, and none waits for ever.
//! - No request is due later than [`BACKLOGS_MAX`] times the work that waits when it arrives.

use std::collections::BTreeMap;

/// Without this bound a wide fetch among thousands of light clients would always time out.
const BACKLOGS_MAX: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    /// The value of [`FairQueue::admitted`] at which the request is due.
    due: u64,
    arrival: u64,
}

pub(super) struct Waiting<T> {
    pub(super) request: T,
    pub(super) cost: u64,
}

pub(crate) struct FairQueue<T> {
    /// The work of all requests that have had their turn.
    admitted: u64,
    /// The work of the waiting requests.
    backlog: u64,
    arrivals: u64,
    waiting: BTreeMap<Place, Waiting<T>>,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self {
            admitted: 0,
            backlog: 0,
            arrivals: 0,
            waiting: BTreeMap::new(),
        }
    }
}

impl<T> FairQueue<T> {
    pub(crate) fn enqueue(&mut self, request: T, cost: u64) -> Place {
        assert!(cost > 0, "free requests could pass the others for ever");
        self.arrivals += 1;
        let place = Place {
            due: self.admitted + (cost * self.len() as u64).min(BACKLOGS_MAX * self.backlog),
            arrival: self.arrivals,
        };
        self.waiting.insert(place, Waiting { request, cost });
        self.backlog += cost;
        place
    }

    /// Takes a request out of the queue, unless it has been admitted.
    pub(crate) fn withdraw(&mut self, place: Place) {
        self.backlog -= self.waiting.remove(&place).map_or(0, |waiting| waiting.cost);
    }

    pub(super) fn pop(&mut self) -> Option<Waiting<T>> {
        assert_eq!(self.backlog == 0, self.is_empty());
        let (_, next) = self.waiting.pop_first()?;
        self.admitted += next.cost;
        self.backlog -= next.cost;
        Some(next)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}
