//! The appends that wait for room in a shard's queue. Topics share the queue by bytes, and light topics overdraw it.
//!
//! Invariant: the appends to one topic are admitted in the order of the calls.

use std::{
    cell::RefCell,
    future::poll_fn,
    task::{Poll, Waker},
};

use millrace_load::{FairQueue, QueueKey};
use uuid::Uuid;

use crate::{host::Host, shard::Shard, sync::Permit};

/// Light topics may overdraw the queue by this fraction of it.
const OVERDRAFT_DIVISOR: u64 = 8;

#[derive(Default)]
pub(in crate::shard) struct AppendLine {
    /// The append that gets the next room in the queue.
    first: Option<QueueKey<Uuid>>,
    others: FairQueue<Uuid, Option<Waker>>,
    /// The bytes that have passed `first`. Their limit keeps that append from starving.
    passed_bytes: u64,
}

impl AppendLine {
    pub(in crate::shard) fn is_in_use(&self) -> bool {
        self.first.is_some()
    }

    /// Lets an append of a light topic pass the line, unless an earlier one of that topic is in it.
    fn pass(&mut self, topic: Uuid, bytes: u64, passed_max: u64) -> bool {
        let is_next_of_topic = self.first.is_some_and(|first| first.flow() != topic) && !self.others.has(topic);
        let passes = is_next_of_topic && self.passed_bytes + bytes <= passed_max;
        if passes {
            self.passed_bytes += bytes;
        }
        passes
    }

    fn join(&mut self, topic: Uuid, bytes: u64) -> QueueKey<Uuid> {
        let key = self.others.push(topic, bytes, None);
        if self.first.is_none() {
            self.advance();
        }
        key
    }

    fn poll_first(&mut self, key: QueueKey<Uuid>, waker: &Waker) -> Poll<()> {
        let Some(waiting) = self.others.get_mut(key) else {
            assert_eq!(self.first, Some(key), "an append has left the line unawares");
            return Poll::Ready(());
        };
        *waiting = Some(waker.clone());
        Poll::Pending
    }

    /// Returns the task of the append that has become the first.
    fn leave(&mut self, key: QueueKey<Uuid>) -> Option<Waker> {
        if self.first == Some(key) {
            return self.advance();
        }
        self.others.withdraw(key);
        None
    }

    fn advance(&mut self) -> Option<Waker> {
        let next = self.others.pop();
        self.first = next.as_ref().map(|next| next.key);
        self.passed_bytes = 0;
        next?.item
    }
}

/// An append in the line, which it leaves on drop.
struct LinedUpAppend<'a> {
    line: &'a RefCell<AppendLine>,
    key: QueueKey<Uuid>,
}

impl Drop for LinedUpAppend<'_> {
    fn drop(&mut self) {
        let next = self.line.borrow_mut().leave(self.key);
        next.into_iter().for_each(Waker::wake);
    }
}

impl<H: Host> Shard<H> {
    /// As [`admit`](Self::admit), but topics get equal shares, and a light one does not wait for the others.
    #[doc(hidden)]
    pub async fn admit_for(&self, topic: Uuid, bytes: usize) -> Permit {
        let line = &self.0.append_line;
        let queue = &self.0.queue;
        let bytes = bytes as u64;
        let limit = self.0.config.queue_bytes;
        let overdraft = limit / OVERDRAFT_DIVISOR;
        let fits = !line.borrow().is_in_use() && !queue.is_waited_for() && bytes <= queue.free();
        let passes = || {
            (self.0.outstanding).is_light(&topic, bytes, self.0.host.turn_uptime())
                && (queue.used() + bytes).saturating_sub(limit) <= overdraft
                && line.borrow_mut().pass(topic, bytes, overdraft)
        };
        if fits || passes() {
            let mut permit = queue.nothing();
            permit.resize(bytes);
            return permit;
        }
        let key = line.borrow_mut().join(topic, bytes);
        let _lined_up = LinedUpAppend { line, key };
        poll_fn(|cx| line.borrow_mut().poll_first(key, cx.waker())).await;
        queue.acquire(bytes).await
    }
}
