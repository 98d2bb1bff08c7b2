//! Holds appends back while an in-sync follower has no room for them.
//! [`backlog`](millrace_cluster::replica::backlog) decides.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use futures_lite::future;
use millrace_cluster::{
    metadata::NodeId,
    replica::{
        Replica,
        backlog::{FollowerBacklogs, PartitionBacklog},
    },
};
use millrace_engine::{
    Offset,
    sync::{Budget, WaitList},
};

use super::{Replication, after, services::Platform, slot::Slot};
use crate::{error::BrokerError, log_rate_limiter::LogRateLimiter};

/// An append that waits for longer is logged. It then also looks whether its followers have stopped.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// A shard's followers, and the appends that wait for them.
pub(super) struct Backpressure {
    backlogs: RefCell<FollowerBacklogs>,
    /// The numbers of the waiting appends, of which each partition has at most one here.
    waiting: RefCell<BTreeSet<u64>>,
    next_number: Cell<u64>,
    has_shrunk: WaitList,
    warnings: LogRateLimiter,
}

impl Backpressure {
    /// `lag` is `replica.lag.time.max.ms`.
    pub(super) fn new(lag: Duration) -> Self {
        Self {
            backlogs: RefCell::new(FollowerBacklogs::new(lag.as_millis() as i64)),
            waiting: RefCell::default(),
            next_number: Cell::new(0),
            has_shrunk: WaitList::default(),
            warnings: LogRateLimiter::default(),
        }
    }
}

/// One partition's part of the [`Backpressure`].
#[derive(Default)]
pub(super) struct PartitionBackpressure {
    backlog: RefCell<PartitionBacklog>,
    /// Keeps the appends in order while one of them waits.
    turn: OnceCell<Rc<Budget>>,
}

fn awaited(replica: &Replica) -> impl Iterator<Item = (NodeId, Offset)> + Clone {
    replica.leader().into_iter().flat_map(|leader| leader.awaited_offsets())
}

/// Call it when a follower has responded or the replica's role or ISR has changed, and now and then while records wait.
pub(super) fn recount<P: Platform>(replication: &Replication<P>, slot: &Slot) {
    let backpressure = &replication.backpressure;
    let has_shrunk = slot.backpressure.backlog.borrow_mut().count(
        awaited(&slot.replica()),
        &mut backpressure.backlogs.borrow_mut(),
        replication.context.turn_ms(),
    );
    if has_shrunk {
        backpressure.has_shrunk.wake_all();
    }
}

/// Whether a follower is late with a partition's records because of this shard's load, and so is no straggler.
pub(super) fn explains_delay<P: Platform>(replication: &Replication<P>, slot: &Slot, follower: NodeId) -> bool {
    let backlog = slot.backpressure.backlog.borrow();
    (replication.backpressure.backlogs.borrow()).explains_delay(follower, &backlog, replication.context.turn_ms())
}

/// The bytes of a partition that a follower has yet to store, if that follower is in sync.
pub(super) fn outstanding_bytes(slot: &Slot, follower: NodeId) -> u64 {
    slot.backpressure.backlog.borrow().counted_for(follower)
}

/// An append's room in the windows of its followers. It is given back unless the append adds records.
pub(crate) struct Reservation<'a, P: Platform> {
    replication: &'a Replication<P>,
    slot: Rc<Slot>,
    bytes: u64,
}

impl<P: Platform> Reservation<'_, P> {
    /// Notes that the append ends at `end`.
    pub(crate) fn fill(mut self, end: Offset) {
        if self.slot.backpressure.backlog.borrow_mut().note_append(self.bytes, end) {
            self.bytes = 0;
        }
    }
}

impl<P: Platform> Drop for Reservation<'_, P> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.slot.backpressure.backlog.borrow_mut().cancel(self.bytes);
            recount(self.replication, &self.slot);
        }
    }
}

/// Waits until the in-sync followers have room for an append of `bytes`, behind the partition's earlier appends. If it
/// has to wait, it calls `held_back`, and drops the result afterwards.
///
/// # Errors
/// [`BrokerError::AcknowledgementTimeout`] after a wait of `patience`.
pub(crate) async fn reserve<'a, P: Platform, G>(
    replication: &'a Replication<P>,
    slot: Rc<Slot>,
    bytes: u64,
    patience: Option<Duration>,
    held_back: impl FnOnce() -> G,
) -> Result<Reservation<'a, P>, BrokerError> {
    let has_queue = slot
        .backpressure
        .turn
        .get()
        .is_some_and(|turn| turn.used() > 0 || turn.is_waited_for());
    if has_queue || !awaited(&slot.replica()).all(|(node, _)| has_room(replication, &slot, node, bytes)) {
        let _held_back = held_back();
        // In a box, so that the task of an append stays small.
        Box::pin(wait_at_most(replication, &slot, bytes, patience)).await?;
    }
    slot.backpressure.backlog.borrow_mut().reserve(bytes);
    recount(replication, &slot);
    Ok(Reservation {
        replication,
        slot,
        bytes,
    })
}

fn has_room<P: Platform>(replication: &Replication<P>, slot: &Slot, follower: NodeId, bytes: u64) -> bool {
    let backlog = slot.backpressure.backlog.borrow();
    (replication.backpressure.backlogs.borrow()).has_room(follower, &backlog, bytes, replication.context.turn_ms())
}

/// An entry of [`Backpressure::waiting`].
struct WaitingAppend<'a> {
    backpressure: &'a Backpressure,
    number: u64,
}

impl Drop for WaitingAppend<'_> {
    fn drop(&mut self) {
        self.backpressure.waiting.borrow_mut().remove(&self.number);
    }
}

async fn wait_at_most<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    bytes: u64,
    patience: Option<Duration>,
) -> Result<(), BrokerError> {
    let context = &replication.context;
    let has_room = async {
        wait(replication, slot, bytes).await;
        Ok(())
    };
    let late = async {
        match patience {
            Some(patience) => context.sleep(patience).await,
            None => future::pending().await,
        }
        // The producer's next batch must not be mistaken for a gap in its sequence.
        slot.refused(context.monotonic_ms());
        Err(BrokerError::AcknowledgementTimeout)
    };
    future::or(has_room, late).await
}

async fn wait<P: Platform>(replication: &Replication<P>, slot: &Slot, bytes: u64) {
    let backpressure = &replication.backpressure;
    let _turn = slot.backpressure.turn.get_or_init(|| Budget::new(1)).acquire(1).await;
    let number = backpressure.next_number.replace(backpressure.next_number.get() + 1);
    backpressure.waiting.borrow_mut().insert(number);
    let _waiting = WaitingAppend { backpressure, number };
    // The oldest append needs room at each follower only once. Others could keep its followers full by turns.
    let passed = RefCell::new(Vec::new());
    let full_follower = || {
        let mut passed = passed.borrow_mut();
        let is_oldest = backpressure.waiting.borrow().first() == Some(&number);
        let mut full = None;
        for (node, _) in awaited(&slot.replica()) {
            if passed.contains(&node) {
                continue;
            }
            if !has_room(replication, slot, node, bytes) {
                full = Some(node);
            } else if is_oldest {
                passed.push(node);
            }
        }
        full
    };
    loop {
        after(&replication.context, LONG_WAIT, &backpressure.has_shrunk, || {
            full_follower().is_none()
        })
        .await;
        recount(replication, slot);
        let Some(follower) = full_follower() else { return };
        if let Some(left_out) = backpressure.warnings.note() {
            tracing::warn!(
                %follower, partition = %slot.key, left_out,
                "producers wait for an in-sync follower, which stores records more slowly than they arrive: check the \
                 bandwidth of the link to it, and its disk"
            );
        }
    }
}
