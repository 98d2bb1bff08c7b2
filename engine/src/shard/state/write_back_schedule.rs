//! When passes of write-back run, and which partitions have something for the next one.

use std::{
    cell::{Cell, RefCell},
    future::Future,
    rc::Rc,
};

use crate::{
    journal::Position,
    shard::partition::Partition,
    sync::{Budget, WaitList},
};

/// Bytes of large batches after which a pass is due, though the journal has only their headers. The
/// pass stores their indexes, and a checkpoint that proves them written.
const LARGE_BYTES: u64 = 1 << 30;

pub(in crate::shard) struct WriteBack {
    /// Partitions with something that no checkpoint says yet.
    unpersisted: RefCell<Vec<Rc<Partition>>>,
    is_wanted: Cell<bool>,
    /// Bytes of large batches that went straight to their segments since the last pass began.
    large_bytes: Cell<u64>,
    /// The same when [`want_for_large`](Self::want_for_large) was last called.
    large_bytes_before: Cell<u64>,
    wanted: WaitList,
    /// Held by a pass. Whoever waits for one to end has its turn before the next.
    turn: Rc<Budget>,
    /// A pass has begun to write, and none has released the journal since.
    pub(in crate::shard) is_writing: Cell<bool>,
    /// Where replay would begin, by the last checkpoint.
    replay_from: Cell<Position>,
    /// What is in the journal again since then.
    pub(in crate::shard) carried: Carried,
}

impl Default for WriteBack {
    fn default() -> Self {
        Self {
            unpersisted: RefCell::default(),
            is_wanted: Cell::new(false),
            is_writing: Cell::new(false),
            large_bytes: Cell::new(0),
            large_bytes_before: Cell::new(0),
            wanted: WaitList::default(),
            turn: Budget::new(1),
            replay_from: Cell::default(),
            carried: Carried::default(),
        }
    }
}

impl WriteBack {
    /// Notes that a partition has something that no checkpoint says yet.
    pub(in crate::shard) fn add(&self, partition: &Rc<Partition>) {
        if partition.unpersisted.borrow_mut().list() {
            self.unpersisted.borrow_mut().push(Rc::clone(partition));
        }
    }

    /// Partitions with something to write.
    pub(in crate::shard) fn len(&self) -> usize {
        self.unpersisted.borrow().len()
    }

    /// Counts bytes of large batches that went straight to their segments.
    pub(in crate::shard) fn add_large(&self, bytes: u64) {
        self.large_bytes.set(self.large_bytes.get() + bytes);
        if self.large_bytes.get() >= LARGE_BYTES {
            self.want();
        }
    }

    /// Asks for a pass if there were large batches, and none since the last call. No later record may
    /// say that the last ones were written, and after a crash damage of them would look like an
    /// unfinished write.
    ///
    /// A journal that `is_apart` gets a pass after any large batch, because only a checkpoint shows that
    /// an older snapshot of the journal lacks the batch.
    pub(in crate::shard) fn want_for_large(&self, is_apart: bool) {
        let bytes = self.large_bytes.get();
        if bytes > 0 && (is_apart || self.large_bytes_before.replace(bytes) == bytes) {
            self.want();
        }
    }

    /// Takes the partitions for a pass.
    pub(in crate::shard) fn take(&self) -> Vec<Rc<Partition>> {
        self.large_bytes.set(0);
        self.unpersisted.take()
    }

    /// Asks for a pass; it runs in the background.
    pub(in crate::shard) fn want(&self) {
        if !self.is_wanted.replace(true) {
            self.wanted.wake_all();
        }
    }

    pub(in crate::shard) fn is_wanted(&self) -> bool {
        self.is_wanted.get()
    }

    pub(in crate::shard) fn set_wanted(&self, is_wanted: bool) {
        self.is_wanted.set(is_wanted);
    }

    /// Waits until a pass is wanted, or `is_over`; [`wake`](Self::wake) has that looked at again.
    pub(in crate::shard) async fn wait_wanted(&self, is_over: impl Fn() -> bool) {
        (self.wanted.wait(|| (self.is_wanted.get() || is_over()).then_some(()))).await;
    }

    /// Has all tasks that wait here look again whether the shard closes or is offline.
    pub(in crate::shard) fn wake(&self) {
        self.wanted.wake_all();
        self.carried.changed.wake_all();
    }

    /// Does work that must not run beside a pass.
    pub(in crate::shard) async fn alone<T>(&self, work: impl Future<Output = T>) -> T {
        let _turn = self.turn.acquire(1).await;
        work.await
    }

    /// Whether a task waits for the end of a pass.
    pub(in crate::shard) fn is_waited_for(&self) -> bool {
        self.turn.is_waited_for()
    }

    /// Waits until a pass that may be running has ended.
    pub(in crate::shard) async fn wait_pass(&self) {
        self.turn.acquire(1).await;
    }

    /// Where replay would begin, by the last checkpoint.
    pub(in crate::shard) fn replay_from(&self) -> Position {
        self.replay_from.get()
    }

    pub(in crate::shard) fn set_replay_from(&self, position: Position) {
        let before = self.replay_from.replace(position);
        assert!(
            before <= position,
            "no checkpoint needs journal files that an earlier one released"
        );
    }
}

/// What was carried forward since the last pass that succeeded.
#[derive(Default)]
pub(in crate::shard) struct Carried {
    /// Where the first pass began that did so: all of it is in the journal behind that.
    pub(in crate::shard) from: Cell<Option<Position>>,
    /// Entries that are still to be completed.
    pub(in crate::shard) left: Cell<usize>,
    /// What the batches take in the journal.
    pub(in crate::shard) bytes: Cell<u64>,
    pub(in crate::shard) changed: WaitList,
}

impl Carried {
    /// Notes that the journal holds one of the entries.
    pub(in crate::shard) fn complete_one(&self) {
        self.left.set(self.left.get() - 1);
        self.changed.wake_all();
    }
}
