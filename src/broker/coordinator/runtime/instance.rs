//! The lifecycle of an instance, and how requests use its state.

use std::{
    cell::{Cell, RefCell},
    collections::HashSet,
    rc::Rc,
    time::Duration,
};

use futures_lite::future;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    host::Host,
    sync::{Budget, WaitList},
};

use super::{
    PATIENCE, ReplyId, StateMachine, Unavailable,
    replies::Replies,
    snapshot::{SNAPSHOT_BYTES, SnapshotDue},
};
use crate::{
    hangups::Hangup,
    log_rate_limiter::LogRateLimiter,
    replication::{Replication, services::Platform},
    shard::context::Context,
};

/// Pause before a log that could not be read is loaded again.
const LOAD_RETRY: Duration = Duration::from_secs(1);
/// Interval of the checks whether a partition that the view assigns to this shard has become
/// leader.
const ROLE_POLL: Duration = Duration::from_millis(2);
/// Longest sleep of the clock, ms.
const TICK_MS_MAX: i64 = 60_000;

/// An instance goes through these phases in order, and never back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Phase {
    Loading,
    Active,
    Unloaded,
}

/// The state machine of one partition under one leader epoch.
///
/// Invariant: the state changes in the order of the log, since the next instance has only the log.
/// So records are appended only under `turn`, and commits are applied in the order in which they
/// take `applying`. A task that needs both takes `turn` first.
pub struct Instance<M: StateMachine, P: Platform> {
    pub(super) replication: Rc<Replication<P>>,
    pub(super) key: PartitionKey,
    pub(super) epoch: LeaderEpoch,
    pub(super) state: RefCell<M>,
    phase: Cell<Phase>,
    /// Woken when `phase` changes. All instances of the runtime share it.
    phase_changed: Rc<WaitList>,
    pub(super) turn: Rc<Budget>,
    pub(super) applying: Rc<Budget>,
    /// The state has an [exclusive change](Self::change_exclusively) whose records are in flight.
    pub(super) is_ahead: Cell<bool>,
    pub(super) caught_up: WaitList,
    /// Entries with an exclusive change that the log has refused, until a snapshot writes them.
    pub(super) unwritten: RefCell<HashSet<String>>,
    /// While the log refuses records, each retry of each client is refused.
    pub(super) refusals: LogRateLimiter,
    /// End offset of records that were not committed in time. Until the high watermark reaches it,
    /// the log accepts no more records.
    pub(super) stuck_at: Cell<Option<Offset>>,
    pub(super) snapshot_due: Cell<SnapshotDue>,
    /// Calls of [`commit_transactional`](Self::commit_transactional) in progress.
    pub(super) transactional_commits: Cell<usize>,
    /// Woken when the state has applied a marker.
    pub(super) marked: WaitList,
    pub(super) replies: Replies<M::Response>,
    /// The last time at which this instance could not serve, if the state has yet to learn of it.
    refused_ms: Cell<Option<i64>>,
    is_tick_due: Signal,
    are_outputs_due: Signal,
}

/// Tells one task that it has work.
#[derive(Default)]
struct Signal {
    is_set: Cell<bool>,
    waiting: WaitList,
}

impl Signal {
    fn set(&self) {
        self.is_set.set(true);
        self.waiting.wake_all();
    }

    async fn wait(&self) {
        self.waiting.wait(|| self.is_set.take().then_some(())).await;
    }
}

/// The epoch under which this shard leads a partition, according to its view.
pub(super) fn led_epoch<H: Host>(context: &Context<H>, key: &PartitionKey) -> Option<LeaderEpoch> {
    let view = context.view();
    let partition = view.image.partition(&key.topic, key.partition)?;
    let is_here = view.placement.get(key)?.index() == context.shard;
    (is_here && partition.leader == Some(view.me)).then_some(partition.leader_epoch)
}

impl<M: StateMachine, P: Platform> Instance<M, P> {
    pub(super) fn new(
        replication: &Rc<Replication<P>>,
        key: PartitionKey,
        epoch: LeaderEpoch,
        state: M,
        phase_changed: &Rc<WaitList>,
    ) -> Rc<Self> {
        Rc::new(Self {
            replication: Rc::clone(replication),
            key,
            epoch,
            state: RefCell::new(state),
            phase: Cell::new(Phase::Loading),
            phase_changed: Rc::clone(phase_changed),
            turn: Budget::new(1),
            applying: Budget::new(1),
            is_ahead: Cell::new(false),
            caught_up: WaitList::default(),
            unwritten: RefCell::default(),
            refusals: LogRateLimiter::default(),
            stuck_at: Cell::new(None),
            snapshot_due: Cell::new(SnapshotDue::AtBytes(SNAPSHOT_BYTES)),
            transactional_commits: Cell::new(0),
            marked: WaitList::default(),
            replies: Replies::default(),
            refused_ms: Cell::new(None),
            is_tick_due: Signal::default(),
            are_outputs_due: Signal::default(),
        })
    }

    /// Its partition.
    pub fn key(&self) -> PartitionKey {
        self.key
    }

    /// The leader epoch that it serves.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub(super) fn context(&self) -> &Context<P::Host> {
        &self.replication.context
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase.get()
    }

    fn enter(&self, phase: Phase) {
        let before = self.phase.replace(phase);
        assert!(before < phase, "{} goes from {before:?} to {phase:?}", self.key);
        self.phase_changed.wake_all();
    }

    /// Whether the shard's view still has this leadership.
    pub(super) fn is_in_view(&self) -> bool {
        led_epoch(self.context(), &self.key) == Some(self.epoch)
    }

    /// Fails unless the state is loaded and this shard still leads the partition in this epoch.
    ///
    /// # Errors
    /// [`Unavailable::Loading`] during the load, and [`Unavailable::NotCoordinator`] once the
    /// leadership has ended.
    pub fn check_active(&self) -> Result<(), Unavailable> {
        match self.phase() {
            _ if !self.is_in_view() => Err(Unavailable::NotCoordinator),
            Phase::Loading => Err(Unavailable::Loading),
            Phase::Active => Ok(()),
            Phase::Unloaded => Err(Unavailable::NotCoordinator),
        }
    }

    /// Fails if another node may have taken over without this one's knowledge.
    ///
    /// # Errors
    /// [`Unavailable::NotCoordinator`] if this node cannot be sure that it still leads the
    /// partition.
    pub(crate) fn check_not_deposed(&self) -> Result<(), Unavailable> {
        let slot = self.replication.slot(&self.key).ok_or(Unavailable::NotCoordinator)?;
        (slot.check_not_deposed(&self.replication)).map_err(|_| Unavailable::NotCoordinator)
    }

    /// As [`check_not_deposed`](Self::check_not_deposed). After a failure the timeouts of clients begin again.
    pub(super) fn check_serves(&self) -> Result<(), Unavailable> {
        self.check_not_deposed()
            .inspect_err(|_| self.refused_ms.set(Some(self.context().monotonic_ms())))
    }

    pub(super) fn unload(&self) {
        self.enter(Phase::Unloaded);
        self.state.borrow_mut().unload();
        self.is_tick_due.set();
        self.are_outputs_due.set();
    }

    /// Whether the leadership has ended or the broker is stopping.
    pub(crate) fn is_over(&self) -> bool {
        self.check_active() == Err(Unavailable::NotCoordinator) || self.context().is_stopping()
    }

    /// Waits until the replica is leader in this epoch, which happens after the view has changed.
    /// Returns false if the leadership ends first.
    pub(crate) async fn wait_for_role(&self) -> bool {
        let leads = || (self.replication.slot(&self.key)).is_some_and(|slot| slot.check_leads(self.epoch).is_ok());
        while !leads() {
            if self.is_over() {
                return false;
            }
            self.context().sleep(ROLE_POLL).await;
        }
        true
    }

    /// Loads the log, then runs the state machine's timers and outputs until the instance is
    /// unloaded. `prepare` sees the loaded state before any request does, and returns a last change
    /// to it.
    pub async fn run<F: FnOnce(&mut M)>(&self, prepare: impl AsyncFnOnce(&Self) -> F) {
        let is_wanted = || self.phase() == Phase::Loading && !self.context().is_stopping();
        while let Err(error) = self.load().await {
            if !is_wanted() {
                return;
            }
            let partition = self.key.partition;
            tracing::warn!(topic = M::TOPIC, partition, %error, "cannot load a coordinator's log; trying again");
            self.with(|state, _| state.load_again());
            self.context().sleep(LOAD_RETRY).await;
        }
        let last_change = prepare(self).await;
        if !is_wanted() {
            return;
        }
        self.with(|state, now| {
            state.loaded(now);
            last_change(state);
        });
        self.enter(Phase::Active);
        // Timers also run while records wait for a slow replica.
        future::zip(self.run_clock(), self.run_outputs()).await;
    }

    async fn run_clock(&self) {
        while self.phase() == Phase::Active && !self.context().is_stopping() {
            // Heartbeats may still be waiting for the lease, or in their sockets after a pause.
            let _ = self.check_serves();
            let wait_ms = self.with(|state, now| {
                if let Some(refused_ms) = self.refused_ms.take() {
                    state.excuse_clients(refused_ms);
                }
                state.tick(now);
                state.next_deadline().map_or(TICK_MS_MAX, |due| due - now)
            });
            self.are_outputs_due.set();
            let wait = Duration::from_millis(wait_ms.clamp(1, TICK_MS_MAX).unsigned_abs());
            future::or(self.is_tick_due.wait(), self.context().sleep(wait)).await;
        }
    }

    async fn run_outputs(&self) {
        while self.phase() == Phase::Active {
            self.are_outputs_due.wait().await;
            self.drain().await;
        }
        self.drain().await;
    }

    /// Calls `act` with the current state and time. `act` must not cause outputs or move a deadline
    /// earlier.
    pub fn with<T>(&self, act: impl FnOnce(&mut M, i64) -> T) -> T {
        act(&mut self.state.borrow_mut(), self.context().monotonic_ms())
    }

    /// Reads the state as it is, for metrics.
    pub fn look<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        look(&self.state.borrow())
    }

    /// Reads an entry for a client, which sees no [commit](Self::commit) and no
    /// [exclusive change](Self::change_exclusively) before its records are committed.
    ///
    /// # Errors
    /// The instance is not active, or an exclusive change is not committed in time.
    pub async fn read<T>(&self, entry: &str, look: impl FnOnce(&M) -> T) -> Result<T, Unavailable> {
        let caught_up = async {
            if self.unwritten.borrow().contains(entry) {
                self.repair().await;
            }
            self.caught_up.wait(|| (!self.is_ahead.get()).then_some(Ok(()))).await
        };
        let late = async {
            self.context().sleep(PATIENCE).await;
            Err(Unavailable::Loading)
        };
        future::or(caught_up, late).await?;
        self.check_active()?;
        if self.unwritten.borrow().contains(entry) {
            return Err(Unavailable::Loading);
        }
        Ok(self.look(look))
    }

    /// Changes the state, and carries out the outputs that follow.
    pub async fn change<T>(&self, act: impl FnOnce(&mut M, i64) -> T) -> T {
        let result = self.with(act);
        self.wake_clock();
        self.drain().await;
        result
    }

    /// Hands the state a request, and waits for the response with its id. If the client hangs up
    /// first, `hung_up` tells the state and there is no response.
    pub async fn request(
        &self,
        hangup: &Hangup,
        act: impl FnOnce(&mut M, ReplyId, i64),
        hung_up: impl FnOnce(&mut M, ReplyId, i64),
    ) -> Option<M::Response> {
        let awaited = self.replies.expect();
        self.with(|state, now| act(state, awaited.id, now));
        self.wake_clock();
        // The instance's own task appends. If the request queued for `turn`, it would wait for the
        // flushes of later requests even though its response is ready.
        self.are_outputs_due.set();
        if self.phase() == Phase::Active
            && let Some(response) = awaited.response(hangup).await
        {
            return Some(response);
        }
        // A client that has closed only its sending side still gets a response that is ready.
        self.drain().await;
        let response = awaited.response(hangup).await;
        if response.is_none() {
            self.with(|state, now| hung_up(state, awaited.id, now));
            self.wake_clock();
        }
        response
    }

    pub(super) fn wake_clock(&self) {
        self.is_tick_due.set();
    }
}
