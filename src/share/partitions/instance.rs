//! One share partition in one leader epoch: its state, and the line of fetches that want its records.
//!
//! Only the first fetch in the line reads, and only it is woken. When it leaves, it wakes the next if
//! records are left. So an append wakes as many workers as it has records for, longest waiting first.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use millrace_cluster::{
    group::settings::IsolationLevel,
    share::partition::{Limits, RUNS_MAX, SharePartition, Version},
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    sync::{Budget, Permit, ThresholdList, WaitList},
};

use super::batches::Sizes;
use crate::{
    error::BrokerError,
    replication::{Replication, partition_operations::Isolation, services::Platform, slot::Slot},
};

/// Memory of an instance without its runs and its group id. Most of it is its task.
pub(super) const INSTANCE_BYTES: u64 = 4 << 10;
/// [`Limits::runs_max`] while the shard's memory for share partitions is used up.
const RUNS_WHEN_FULL: usize = 100;

/// Why an instance serves no more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The leader epoch is over, the state was reset, or it was idle. Whoever leads loads it again.
    Superseded,
    /// There is no stored state.
    NotInitialized,
}

pub(super) struct Instance<P: Platform> {
    replication: Rc<Replication<P>>,
    pub(super) group: Arc<str>,
    pub(super) slot: Rc<Slot>,
    pub(super) epoch: LeaderEpoch,
    /// `None` until it is loaded, and after the end.
    state: RefCell<Option<SharePartition>>,
    ended: Cell<Option<End>>,
    pub(super) isolation: Cell<Isolation>,
    /// What wakes each fetch, by its number.
    line: RefCell<BTreeMap<u64, Rc<WaitList>>>,
    /// Fetches whose time is over, and that stay in the line only while there are records.
    pub(super) hurried: WaitList,
    /// Wakes the instance's task.
    pub(super) upkeep: WaitList,
    /// The task is woken by every move of the high watermark.
    pub(super) is_watching_log: Cell<bool>,
    /// The state's committed version. It stays known after the end.
    pub(super) committed: Cell<Version>,
    pub(super) commits: ThresholdList<Version>,
    /// When a fetch last left the line.
    pub(super) used_ms: Cell<i64>,
    pub(super) sizes: Cell<Sizes>,
    all_memory: Rc<Budget>,
    memory: RefCell<Permit>,
}

/// The replica and leader epoch of a partition that this shard leads.
pub(super) fn leadership<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
) -> Result<(Rc<Slot>, LeaderEpoch), BrokerError> {
    let view = replication.context.view();
    let image = view.image.partition(&key.topic, key.partition);
    let epoch = image.ok_or(BrokerError::UnknownPartition)?.leader_epoch;
    let slot = replication.slot(&key).filter(|slot| !slot.partition.is_removed());
    let slot = slot.ok_or(BrokerError::NotLeader)?;
    slot.check_leads(epoch)?;
    Ok((slot, epoch))
}

impl<P: Platform> Instance<P> {
    pub(super) fn new(
        replication: &Rc<Replication<P>>,
        group: &Arc<str>,
        slot: Rc<Slot>,
        epoch: LeaderEpoch,
        all_memory: &Rc<Budget>,
    ) -> Self {
        let mut memory = all_memory.nothing();
        memory.resize(INSTANCE_BYTES + group.len() as u64);
        Self {
            replication: Rc::clone(replication),
            group: Arc::clone(group),
            slot,
            epoch,
            state: RefCell::default(),
            ended: Cell::new(None),
            isolation: Cell::new(Isolation::Committed),
            line: RefCell::default(),
            hurried: WaitList::default(),
            upkeep: WaitList::default(),
            is_watching_log: Cell::new(false),
            committed: Cell::default(),
            commits: ThresholdList::default(),
            used_ms: Cell::new(replication.context.monotonic_ms()),
            sizes: Cell::default(),
            all_memory: Rc::clone(all_memory),
            memory: RefCell::new(memory),
        }
    }

    /// Fails once it has ended, and ends it if its leader epoch is over.
    pub(super) fn check_alive(&self) -> Result<(), End> {
        if self.slot.partition.is_removed() || self.slot.check_leads(self.epoch).is_err() {
            self.end(End::Superseded);
        }
        self.ended.get().map_or(Ok(()), Err)
    }

    /// Drops the state with its locks, and fails everything that waits.
    pub(super) fn end(&self, end: End) {
        if self.ended.get().is_some() {
            return;
        }
        self.ended.set(Some(end));
        self.state.take();
        self.line.borrow().values().for_each(|bell| bell.wake_all());
        self.commits.wake_all();
        self.upkeep.wake_all();
    }

    /// Takes up the group's present settings.
    pub(super) fn refresh_limits(&self) -> Limits {
        let settings = self.replication.context.group_settings(&self.group);
        let share = &settings.share;
        self.isolation.set(match share.isolation_level {
            IsolationLevel::ReadUncommitted => Isolation::Uncommitted,
            IsolationLevel::ReadCommitted => Isolation::Committed,
        });
        Limits {
            lock_ms: share.record_lock_duration_ms.into(),
            deliveries_max: share.delivery_count_limit,
            locks_max: share.partition_max_record_locks,
            runs_max: if self.all_memory.free() > 0 {
                RUNS_MAX
            } else {
                RUNS_WHEN_FULL
            },
            may_renew: share.renew_acknowledge_enable,
            has_dead_letters: share.dead_letters.is_some(),
        }
    }

    /// Begins to serve with this state, unless it has ended meanwhile.
    pub(super) fn activate(&self, state: SharePartition) {
        if self.check_alive().is_ok() {
            self.state.replace(Some(state));
            self.refresh();
        }
    }

    /// Reads the state; `None` without one.
    pub(super) fn look<T>(&self, look: impl FnOnce(&SharePartition) -> T) -> Option<T> {
        self.state.borrow().as_ref().map(look)
    }

    /// Changes the state under the present settings and log start, and wakes whom that concerns.
    /// `None` without a state.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut SharePartition) -> T) -> Option<T> {
        let mut borrowed = self.state.borrow_mut();
        let state = borrowed.as_mut()?;
        let expiry_before = state.next_expiry_ms();
        state.set_limits(self.refresh_limits());
        let result = change(state);
        state.skip_below(self.slot.partition.status().log_start);
        let bytes = INSTANCE_BYTES + (self.group.len() + state.memory_bytes()) as u64;
        let committed = state.committed();
        let needs_upkeep = state.has_write() || state.next_expiry_ms() != expiry_before;
        drop(borrowed);
        self.memory.borrow_mut().resize(bytes);
        let has_advanced = self.committed.replace(committed) < committed;
        if has_advanced {
            self.commits.reach(committed);
        }
        if needs_upkeep || has_advanced {
            self.upkeep.wake_all();
        }
        self.call_next();
        Some(result)
    }

    /// Applies the present settings and log start.
    pub(super) fn refresh(&self) {
        self.change(|_| ());
    }

    /// As [`SharePartition::acquirable`], if the log has something at that offset that the group may
    /// see.
    pub(super) fn acquirable(&self) -> Option<(Offset, usize)> {
        let limit = self.slot.partition.with_state(|log| self.isolation.get().limit(log));
        self.look(SharePartition::acquirable)?.filter(|(next, _)| *next < limit)
    }

    /// Whether its state is loaded, and can be stored.
    pub(super) fn is_ready(&self) -> bool {
        self.look(SharePartition::is_stalled) == Some(false)
    }

    pub(super) fn line_len(&self) -> usize {
        self.line.borrow().len()
    }

    pub(super) fn is_first(&self, number: u64) -> bool {
        (self.line.borrow().first_key_value()).is_some_and(|(first, _)| *first == number)
    }

    pub(super) fn join_line(&self, number: u64, bell: &Rc<WaitList>) {
        self.line.borrow_mut().insert(number, Rc::clone(bell));
        self.refresh();
    }

    pub(super) fn leave_line(&self, number: u64) {
        self.line.borrow_mut().remove(&number);
        self.used_ms.set(self.replication.context.monotonic_ms());
        self.call_next();
    }

    /// A fetch is about to wait: the task must now follow the high watermark, if it does not yet.
    pub(super) fn watch_log(&self) {
        if !self.is_watching_log.replace(true) {
            self.upkeep.wake_all();
        }
    }

    /// Wakes the first in the line if there are records, and else those that do not wait for more.
    pub(super) fn call_next(&self) {
        let Some(first) = self.line.borrow().values().next().cloned() else {
            return;
        };
        match self.acquirable() {
            Some(_) => first.wake_all(),
            None => self.hurried.wake_all(),
        }
    }
}
