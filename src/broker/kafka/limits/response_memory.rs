//! Response memory: the part of `memory` for fetch responses that clients have not read yet, on
//! each shard. Slow readers hold theirs for long. As it gets scarce, responses become smaller and
//! wait for it a little, but each has at least one batch.

use std::{cell::Cell, rc::Rc, time::Duration};

use futures_lite::future;
use millrace_engine::{
    pool::Allowance,
    sync::{Budget, Permit, Usage, WaitList},
};
use millrace_net::traffic::Traffic;

/// Bytes that a response waits for when the memory is used up.
const LEAST: u64 = 64 << 10;
/// Longest wait. Clients that read at all have taken their responses by then.
const PATIENCE: Duration = Duration::from_millis(200);

/// From so many times the limit of unread responses on, long ones wait until clients have read
/// some.
const CROWDED: u64 = 3;

/// Takes memory for a response of up to `wanted` bytes. `pause` sleeps.
pub(crate) async fn take<F: Future<Output = ()>>(
    room: &Rc<Budget>,
    wanted: usize,
    pause: impl FnOnce(Duration) -> F,
) -> Permit {
    let granted = async { room.acquire(room.free().max(LEAST).min(wanted as u64)).await };
    let late = async {
        pause(PATIENCE).await;
        room.nothing()
    };
    future::or(granted, late).await
}

/// Memory of all responses but those to fetches, until clients have read them. When it is exceeded,
/// clients that do not read are disconnected ([`idle`](crate::kafka::service::idle)). Only long
/// responses wait for that ([`long_responses`](super::long_responses)).
pub struct UnreadResponses {
    bytes: Cell<usize>,
    bytes_max: Allowance,
    changed: WaitList,
}

impl UnreadResponses {
    /// A limit of `bytes_max` bytes.
    #[cfg(test)]
    pub(crate) fn new(bytes_max: usize) -> Rc<Self> {
        Self::of(Allowance::fixed(bytes_max as u64))
    }

    /// A limit that may be shared with other shards.
    pub(crate) fn of(bytes_max: Allowance) -> Rc<Self> {
        Rc::new(Self {
            bytes: Cell::new(0),
            bytes_max,
            changed: WaitList::default(),
        })
    }

    /// Bytes that clients have yet to read.
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage {
            used: self.bytes.get() as u64,
            limit: self.bytes_max.limit(),
        }
    }

    /// Bytes beyond the limit.
    #[must_use]
    pub(crate) fn excess(&self) -> usize {
        self.bytes.get().saturating_sub(self.bytes_max.limit() as usize)
    }

    /// Waits until the limit is exceeded.
    pub(crate) async fn wait_exceeded(&self) {
        self.changed.wait(|| (self.excess() > 0).then_some(())).await;
    }

    /// Waits while clients would have to read [`CROWDED`] times the limit.
    pub(crate) async fn wait_uncrowded(&self) {
        self.changed.wait(|| (!self.is_crowded()).then_some(())).await;
    }

    fn is_crowded(&self) -> bool {
        self.bytes.get() as u64 > self.bytes_max.scaled_limit(|limit| CROWDED * limit)
    }

    fn set(&self, bytes: usize) {
        let state = || (self.excess() > 0, self.is_crowded());
        let before = state();
        self.bytes.set(bytes);
        self.bytes_max.set_used(bytes as u64);
        if before != state() {
            self.changed.wake_all();
        }
    }
}

/// Unread responses of one connection.
pub(crate) struct ConnectionUnread {
    room: Rc<UnreadResponses>,
    traffic: Rc<Traffic>,
}

impl ConnectionUnread {
    /// A connection without any.
    #[must_use]
    pub(crate) fn new(room: &Rc<UnreadResponses>, traffic: &Rc<Traffic>) -> Self {
        Self {
            room: Rc::clone(room),
            traffic: Rc::clone(traffic),
        }
    }

    /// Adds a response of so many bytes.
    pub(crate) fn add(&self, bytes: usize) {
        self.traffic.set_unread(self.traffic.unread() + bytes);
        self.room.set(self.room.bytes.get() + bytes);
    }

    /// Removes so many bytes that were sent.
    pub(crate) fn remove(&self, bytes: usize) {
        self.traffic.set_unread(self.traffic.unread() - bytes);
        self.room.set(self.room.bytes.get() - bytes);
    }
}

impl Drop for ConnectionUnread {
    fn drop(&mut self) {
        self.remove(self.traffic.unread());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_get_what_is_there_and_never_wait_for_ever() {
        let room = Budget::new(1_000_000);
        let never = |_| std::future::pending();
        let late = |_| std::future::ready(());
        future::block_on(async {
            let mut first = take(&room, 900_000, never).await;
            assert_eq!(first.bytes(), 900_000);
            let second = take(&room, 900_000, never).await;
            assert_eq!(second.bytes(), 100_000);
            let third = take(&room, 900_000, late).await;
            assert_eq!(third.bytes(), 0);
            // One batch may exceed the granted memory.
            first.resize(1_200_000);
            drop(second);
            assert_eq!(take(&room, 900_000, late).await.bytes(), 0);
            first.resize(10_000);
            assert_eq!(take(&room, 2_000_000, never).await.bytes(), 990_000);
            // Returned memory wakes those who wait.
            first.resize(1_000_000);
            let (fourth, ()) = future::zip(take(&room, 900_000, never), async { drop(first) }).await;
            assert_eq!(fourth.bytes(), LEAST);
        });
    }
}
