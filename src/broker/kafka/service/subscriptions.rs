//! The subscriptions of a shard's connections: their memory, and counts of what they push.

use std::{cell::Cell, rc::Rc};

use millrace_engine::{
    pool::{Allowance, Pool},
    sync::{Budget, Permit},
};

/// Memory of a subscription without partitions, bytes: its future, on up to a few shards.
const SUBSCRIPTION_BYTES: u64 = 8 << 10;
/// Memory for each of its partitions, bytes: the position, and the registration of a wait.
const PARTITION_BYTES: u64 = 256;
/// Subscriptions hold their memory for long, so they get at most the memory for Fetch responses
/// divided by this.
const SHARE: u64 = 4;

/// What the subscriptions of a shard hold, and have pushed since it started.
#[derive(Clone, Copy, Default, Debug)]
pub struct SubscriptionCounts {
    /// Subscriptions that have partitions.
    pub open: usize,
    /// Their memory, without pushes in flight.
    pub memory_bytes: u64,
    /// Responses that were pushed.
    pub pushes: u64,
    /// Bytes of records in those responses.
    pub pushed_bytes: u64,
}

/// The subscriptions of one shard.
pub struct Subscriptions {
    counts: Cell<SubscriptionCounts>,
    memory_max: Allowance,
}

/// A subscription's memory and its entry in the shard's counts. Both are released on drop.
pub(crate) struct Admitted {
    all: Rc<Subscriptions>,
    memory: Permit,
}

impl Subscriptions {
    /// A shard without subscriptions, on a node with `response_bytes` for Fetch responses.
    pub(crate) fn new(pool: &Pool, response_bytes: u64) -> Rc<Self> {
        Rc::new(Self {
            counts: Cell::default(),
            memory_max: pool.allowance(response_bytes / SHARE),
        })
    }

    /// Takes memory for a subscription of `partitions` partitions from `responses`. `None` if that
    /// would exceed the subscriptions' share.
    pub(crate) fn admit(self: &Rc<Self>, responses: &Rc<Budget>, partitions: usize) -> Option<Admitted> {
        let bytes = SUBSCRIPTION_BYTES + PARTITION_BYTES * partitions as u64;
        if self.counts().memory_bytes + bytes > self.memory_max.limit() {
            return None;
        }
        self.change(|counts| {
            counts.open += 1;
            counts.memory_bytes += bytes;
        });
        let mut memory = responses.nothing();
        memory.resize(bytes);
        Some(Admitted {
            all: Rc::clone(self),
            memory,
        })
    }

    /// Counts a push with `bytes` bytes of records.
    pub(crate) fn note_push(&self, bytes: usize) {
        self.change(|counts| {
            counts.pushes += 1;
            counts.pushed_bytes += bytes as u64;
        });
    }

    pub fn counts(&self) -> SubscriptionCounts {
        self.counts.get()
    }

    fn change(&self, change: impl FnOnce(&mut SubscriptionCounts)) {
        let mut counts = self.counts();
        change(&mut counts);
        self.counts.set(counts);
        self.memory_max.set_used(counts.memory_bytes);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.all.change(|counts| {
            counts.open -= 1;
            counts.memory_bytes -= self.memory.bytes();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_get_a_quarter_of_the_response_memory_and_give_it_back() {
        let (all, responses) = (Subscriptions::new(&Pool::new(63), 4 << 20), Budget::new(4 << 20));
        assert!(all.admit(&responses, 5_000).is_none());
        let large = all.admit(&responses, 3_000).expect("it fits");
        assert!(all.admit(&responses, 1_100).is_none());
        let small = all.admit(&responses, 1_000).expect("it fits beside the other");
        assert_eq!((all.counts().open, responses.used()), (2, all.counts().memory_bytes));
        drop((large, small));
        assert_eq!(
            (all.counts().open, all.counts().memory_bytes, responses.used()),
            (0, 0, 0)
        );
    }
}
