//! One share partition in one leader epoch: its state, and the queue of fetches that want its
//! records.
//!
//! Only the first fetch in the queue reads, and only that fetch is woken. When it leaves, it wakes
//! the next if records are left. So an append wakes as many workers as it has records for, longest
//! waiting first.
//!
//! A worker that has found nothing waits on its connection's shard, and has a mark here. Records that
//! no fetch in the queue takes *call* the waiting worker with the oldest mark, which then joins it.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use millrace_cluster::{
    group::settings::IsolationLevel,
    position::Progress,
    share::{
        dead_letters::DeadLetterError,
        partition::{ShareLimits, SharePartition, Version, Waits},
    },
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    sync::{ThresholdList, WaitList},
    watch::{Mark, Marks},
};

use super::{
    batches::Sizes,
    failed_jobs::{FailedJobs, FailureContext},
    room::{Memory, Room},
};
use crate::{
    error::BrokerError,
    partitions::Isolation,
    replication::{Replication, services::Platform, slot::Slot},
};

/// Why an instance has stopped serving.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The leader epoch is over, the state was reset, or the instance was idle. The current leader
    /// loads the state again.
    Superseded,
    /// There is no stored state.
    NotInitialized,
}

pub(super) struct Instance<P: Platform> {
    replication: Rc<Replication<P>>,
    pub(super) group: Arc<str>,
    pub(super) slot: Rc<Slot>,
    pub(super) epoch: LeaderEpoch,
    /// `None` until the state is loaded, and after the instance has ended.
    state: RefCell<Option<SharePartition>>,
    ended: Cell<Option<End>>,
    pub(super) isolation: Cell<Isolation>,
    pub(super) waits: Cell<Waits>,
    names_letter_topic: Cell<bool>,
    /// Why the last attempt to store dead letters has failed.
    pub(super) letters_obstacle: RefCell<Option<DeadLetterError>>,
    /// The wait list of each queued fetch, by the fetch's number.
    queue: RefCell<BTreeMap<u64, Rc<WaitList>>>,
    /// Of the workers that have found nothing to acquire.
    marks: Marks,
    /// A worker was called, and no fetch has come since.
    is_calling: Cell<bool>,
    /// Fetches that are past their deadline, and stay in the queue only while there are records.
    pub(super) hurried: WaitList,
    /// Wakes the instance's task.
    pub(super) upkeep: WaitList,
    /// The task is woken by every move of the high watermark.
    pub(super) is_watching_log: Cell<bool>,
    /// The state's committed version. It stays known after the instance has ended.
    pub(super) committed: Cell<Version>,
    pub(super) commits: ThresholdList<Version>,
    /// When a fetch last left the queue.
    pub(super) used_ms: Cell<i64>,
    /// Of the start offset.
    pub(super) progress: Cell<Progress>,
    pub(super) sizes: Cell<Sizes>,
    pub(super) room: RefCell<Room>,
    failed_jobs: Rc<FailedJobs>,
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
        memory: &Rc<Memory>,
        failed_jobs: &Rc<FailedJobs>,
    ) -> Self {
        Self {
            replication: Rc::clone(replication),
            group: Arc::clone(group),
            slot,
            epoch,
            state: RefCell::default(),
            ended: Cell::new(None),
            isolation: Cell::new(Isolation::Committed),
            waits: Cell::default(),
            names_letter_topic: Cell::new(false),
            letters_obstacle: RefCell::default(),
            queue: RefCell::default(),
            marks: Marks::default(),
            is_calling: Cell::new(false),
            hurried: WaitList::default(),
            upkeep: WaitList::default(),
            is_watching_log: Cell::new(false),
            committed: Cell::default(),
            commits: ThresholdList::default(),
            used_ms: Cell::new(replication.context.monotonic_ms()),
            progress: Cell::new(Progress::new(replication.context.monotonic_ms())),
            sizes: Cell::default(),
            room: RefCell::new(Room::new(memory, group)),
            failed_jobs: Rc::clone(failed_jobs),
        }
    }

    /// Fails once the instance has ended. Ends the instance if its leader epoch is over.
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
        self.queue.borrow().values().for_each(|wait_list| wait_list.wake_all());
        self.marks.trigger_all();
        self.commits.wake_all();
        self.upkeep.wake_all();
    }

    /// Applies the group's current settings.
    pub(super) fn refresh_limits(&self) -> ShareLimits {
        let settings = self.replication.context.group_settings(&self.group);
        let share = &settings.share;
        self.waits.set(settings.waits);
        self.names_letter_topic.set(share.dead_letters.is_some());
        self.isolation.set(match share.isolation_level {
            IsolationLevel::ReadUncommitted => Isolation::Uncommitted,
            IsolationLevel::ReadCommitted => Isolation::Committed,
        });
        ShareLimits {
            lock_ms: share.record_lock_duration_ms.into(),
            deliveries_max: share.delivery_count_limit,
            locks_max: share.partition_max_record_locks,
            runs_max: self.room.borrow().runs_max(share.partition_max_record_locks),
            may_renew: share.renew_acknowledge_enable,
        }
    }

    /// Begins to serve with this state, unless the instance has ended meanwhile.
    pub(super) fn activate(&self, state: SharePartition) {
        if self.check_alive().is_ok() {
            self.state.replace(Some(state));
            let now_ms = self.replication.context.monotonic_ms();
            self.change(|state| state.resume_backoffs(now_ms, self.slot.led_since_ms.get()));
        }
    }

    /// Whether it can be dropped, because loading it again would change nothing.
    pub(super) fn is_at_rest(&self, now_ms: i64) -> bool {
        let led_since_ms = self.slot.led_since_ms.get();
        let is_at_rest = |state: &SharePartition| state.is_at_rest() && !state.has_resumable(now_ms, led_since_ms);
        self.queue_len() == 0 && self.with_state(is_at_rest) == Some(true)
    }

    /// Reads the state; `None` without one.
    pub(super) fn with_state<T>(&self, read: impl FnOnce(&SharePartition) -> T) -> Option<T> {
        self.state.borrow().as_ref().map(read)
    }

    /// Changes the state under the current settings and log start, and wakes the affected tasks.
    /// `None` if no state is loaded.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut SharePartition) -> T) -> Option<T> {
        let mut borrowed = self.state.borrow_mut();
        let state = borrowed.as_mut()?;
        let expiry_before = state.next_expiry_ms();
        state.set_limits(self.refresh_limits());
        state.set_waits(self.waits.get());
        let start_before = state.start_offset();
        let result = change(state);
        if state.start_offset() > start_before {
            let mut progress = self.progress.get();
            progress.on_move(state.start_offset() - start_before, self.replication.context.turn_ms());
            self.progress.set(progress);
        }
        let log_start = self.slot.log_start();
        state.skip_below(log_start);
        let change = FailureContext {
            group: &self.group,
            key: self.slot.key,
            expired: state.take_deleted(),
            log_start,
            names_letter_topic: self.names_letter_topic.get(),
        };
        let has_backoff = self.waits.get().backoff_ms > 0;
        (self.room.borrow_mut()).resize(state.memory_bytes() as u64, state.in_backoff(), has_backoff);
        let committed = state.committed();
        let needs_upkeep = state.has_write() || state.next_expiry_ms() != expiry_before;
        drop(borrowed);
        self.failed_jobs
            .attribute(&change, || self.replication.context.monotonic_ms());
        let has_advanced = self.committed.replace(committed) < committed;
        if has_advanced {
            self.commits.reach(committed);
        }
        if needs_upkeep || has_advanced {
            self.upkeep.wake_all();
        }
        self.wake_next();
        Some(result)
    }

    /// Applies the present settings and log start.
    pub(super) fn refresh(&self) {
        self.change(|_| ());
    }

    /// As [`SharePartition::next_read`], for the records that the group may see.
    pub(super) fn acquirable(&self) -> Option<(Offset, usize)> {
        let limit = self.visible_end();
        self.with_state(|state| state.next_read(limit))?
    }

    /// The end of the records that the group may see.
    pub(super) fn visible_end(&self) -> Offset {
        self.slot.partition.with_state(|log| self.isolation.get().limit(log))
    }

    /// Whether its state is loaded, and can be stored.
    pub(super) fn is_ready(&self) -> bool {
        self.with_state(SharePartition::is_stalled) == Some(false)
    }

    /// The number of records whose dead letters have met an obstacle.
    pub(super) fn overdue_letters(&self) -> u64 {
        let due = self.with_state(SharePartition::letters_due);
        due.filter(|_| self.letters_obstacle.borrow().is_some()).unwrap_or(0) as u64
    }

    pub(super) fn queue_len(&self) -> usize {
        self.queue.borrow().len()
    }

    pub(super) fn is_first(&self, number: u64) -> bool {
        (self.queue.borrow().first_key_value()).is_some_and(|(first, _)| *first == number)
    }

    pub(super) fn join_queue(&self, number: u64, wait_list: &Rc<WaitList>) {
        self.queue.borrow_mut().insert(number, Rc::clone(wait_list));
        self.is_calling.set(false);
        self.refresh();
    }

    pub(super) fn leave_queue(&self, number: u64) {
        self.queue.borrow_mut().remove(&number);
        self.used_ms.set(self.replication.context.monotonic_ms());
        self.wake_next();
        // Busy workers may never leave the queue empty.
        self.call_worker();
    }

    /// Has a mark triggered once its worker should come here.
    pub(super) fn add_mark(&self, mark: Mark) {
        if self.check_alive().is_ok() && self.is_ready() && self.acquirable().is_none() {
            self.marks.add(mark);
            self.watch_log();
        } else {
            mark.trigger();
        }
    }

    /// Whether new records concern a fetch or a worker.
    pub(super) fn is_awaited(&self) -> bool {
        self.queue_len() > 0 || !self.marks.is_empty()
    }

    pub(super) fn is_calling(&self) -> bool {
        self.is_calling.get()
    }

    fn call_worker(&self) {
        if !self.is_calling() && self.acquirable().is_some() && self.marks.trigger_until_woken() {
            self.is_calling.set(true);
            self.upkeep.wake_all();
        }
    }

    /// Gives up on the worker that was called, and calls the next.
    pub(super) fn call_another(&self) {
        self.is_calling.set(false);
        self.wake_next();
    }

    /// A fetch is about to wait: the task must now follow the high watermark, if it does not yet.
    pub(super) fn watch_log(&self) {
        if !self.is_watching_log.replace(true) {
            self.upkeep.wake_all();
        }
    }

    /// Wakes the first fetch in the queue if there are records, and otherwise the fetches that are
    /// past their deadline. Without a queue it calls a worker.
    pub(super) fn wake_next(&self) {
        if !self.marks.is_empty() && !self.is_ready() {
            self.marks.trigger_all();
        }
        let Some(first) = self.queue.borrow().values().next().cloned() else {
            return self.call_worker();
        };
        match self.acquirable() {
            Some(_) => first.wake_all(),
            None => self.hurried.wake_all(),
        }
    }
}
