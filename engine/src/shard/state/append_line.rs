//! The appends that wait for room in a shard's queue. Topics share the queue by bytes (self-clocked fair queuing).
//!
//! Invariant: the appends to one topic are admitted in the order of the calls.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::poll_fn,
    task::{Poll, Waker},
};

use rustc_hash::FxHashMap;
use uuid::Uuid;

use crate::{host::Host, shard::Shard, sync::Permit};

/// Topics below their share may overdraw the queue by one part in so many.
const OVERDRAFT_SHARE: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The virtual time, in bytes, by which the append's topic has earned it.
    due: u64,
    number: u64,
}

#[derive(Default)]
pub(in crate::shard) struct AppendLine {
    waiting: BTreeMap<Place, Option<Waker>>,
    /// The one of `waiting` that gets the next room in the queue.
    first: Option<Place>,
    places: u64,
    virtual_time: u64,
    /// The due time of each topic's last append, where that is in the future.
    last_due: FxHashMap<Uuid, u64>,
    /// The bytes that have passed `first`. Their limit keeps that append from starving.
    passed_bytes: u64,
}

impl AppendLine {
    /// Counts an append for its topic, and returns its due time.
    fn charge(&mut self, topic: Uuid, bytes: u64) -> u64 {
        let due = self.last_due.entry(topic).or_insert(self.virtual_time);
        *due += bytes.max(1);
        *due
    }

    /// Lets an append pass the line if its topic has had less than all topics in it.
    fn pass(&mut self, topic: Uuid, bytes: u64, passed_max: u64) -> bool {
        let had = self.last_due.get(&topic).unwrap_or(&self.virtual_time);
        let has_had_less = self.waiting.keys().next().is_some_and(|place| *had < place.due);
        let passes = has_had_less && self.passed_bytes + bytes <= passed_max;
        if passes {
            self.passed_bytes += bytes;
            self.charge(topic, bytes);
        }
        passes
    }

    fn join(&mut self, topic: Uuid, bytes: u64) -> Place {
        self.places += 1;
        let place = Place {
            due: self.charge(topic, bytes),
            number: self.places,
        };
        self.waiting.insert(place, None);
        self.first.get_or_insert(place);
        place
    }

    fn poll_first(&mut self, place: Place, waker: &Waker) -> Poll<()> {
        if self.first == Some(place) {
            return Poll::Ready(());
        }
        self.waiting.insert(place, Some(waker.clone()));
        Poll::Pending
    }

    /// Returns the task of the append that has become the first.
    fn leave(&mut self, place: Place) -> Option<Waker> {
        self.waiting.remove(&place);
        if self.first != Some(place) {
            return None;
        }
        self.first = self.waiting.keys().next().copied();
        self.passed_bytes = 0;
        // Appends that have joined since this one became the first may be due before it.
        let now = self.first.map_or(place.due, |next| place.due.min(next.due - 1));
        self.virtual_time = self.virtual_time.max(now);
        self.last_due
            .retain(|_, due| self.first.is_some() && *due > self.virtual_time);
        self.waiting.values_mut().next()?.take()
    }
}

/// An append's place, which it leaves on drop.
struct InLine<'a> {
    line: &'a RefCell<AppendLine>,
    place: Place,
}

impl Drop for InLine<'_> {
    fn drop(&mut self) {
        let next = self.line.borrow_mut().leave(self.place);
        next.into_iter().for_each(Waker::wake);
    }
}

impl<H: Host> Shard<H> {
    /// As [`admit`](Self::admit), but topics get equal shares, and one that uses less does not wait for the others.
    #[doc(hidden)]
    pub async fn admit_for(&self, topic: Uuid, bytes: usize) -> Permit {
        let line = &self.0.append_line;
        let queue = &self.0.queue;
        let bytes = bytes as u64;
        let limit = self.0.config.queue_bytes;
        let overdraft = limit / OVERDRAFT_SHARE;
        let fits = line.borrow().first.is_none() && !queue.is_waited_for() && bytes <= queue.free();
        if fits
            || (queue.used() + bytes).saturating_sub(limit) <= overdraft
                && line.borrow_mut().pass(topic, bytes, overdraft)
        {
            let mut permit = queue.nothing();
            permit.resize(bytes);
            return permit;
        }
        let place = line.borrow_mut().join(topic, bytes);
        let _in_line = InLine { line, place };
        poll_fn(|cx| line.borrow_mut().poll_first(place, cx.waker())).await;
        queue.acquire(bytes).await
    }
}
