//! What a pass of the cleaner and a repair share while they rewrite a partition's segments: the
//! check that the log is unchanged, the rate limit, and the wait until replay no longer touches the
//! segments.

use std::{cell::Cell, rc::Rc, time::Duration};

use crate::{
    compaction::{CleanError, PassReport},
    host::Host,
    pacer::Pacer,
    shard::{Shard, partition::Partition},
    types::Offset,
};

/// The longest sleep of a throttled pass before it checks whether it must end.
const THROTTLE_STEP: Duration = Duration::from_millis(100);

/// A pass or a repair that is running.
pub(super) struct RewriteJob<'a, H: Host> {
    pub shard: &'a Shard<H>,
    pub partition: &'a Rc<Partition>,
    bytes_per_second: u64,
    is_wanted: &'a dyn Fn() -> bool,
    /// [`Partition::truncations`] after the job's last swap.
    pub truncations: Cell<u64>,
    /// Base offset of the first segment that the job's current step needs.
    pub front: Cell<Option<Offset>>,
    pub report: Cell<PassReport>,
    pacer: Pacer,
}

impl<'a, H: Host> RewriteJob<'a, H> {
    pub(super) fn new(
        shard: &'a Shard<H>,
        partition: &'a Rc<Partition>,
        bytes_per_second: u64,
        is_wanted: &'a dyn Fn() -> bool,
    ) -> Self {
        Self {
            shard,
            partition,
            bytes_per_second,
            is_wanted,
            truncations: Cell::new(partition.truncations()),
            front: Cell::new(None),
            report: Cell::default(),
            pacer: Pacer::new(&shard.0.cleaner.rate.borrow(), &shard.0.host, THROTTLE_STEP),
        }
    }

    pub(super) fn host(&self) -> &H {
        &self.shard.0.host
    }

    /// Fails unless the job may continue.
    pub(super) fn check(&self) -> Result<(), CleanError> {
        let partition = self.partition;
        partition.check_writable()?;
        let goes_on = partition.may_be_cleaned()
            && partition.truncations() == self.truncations.get()
            && self.front.get().is_none_or(|base| partition.segment(base).is_some())
            && !self.shard.0.cleaner.is_stopped.get()
            && (self.is_wanted)();
        goes_on.then_some(()).ok_or(CleanError::Interrupted)
    }

    /// The result of a step. Files may be gone if the job must end, which is no failure.
    pub(super) fn checked<T>(&self, result: Result<T, impl Into<CleanError>>) -> Result<T, CleanError> {
        self.check()?;
        result.map_err(Into::into)
    }

    pub(super) fn note(&self, change: impl FnOnce(&mut PassReport)) {
        let mut report = self.report.get();
        change(&mut report);
        self.report.set(report);
    }

    /// Waits until the limit allows bytes that were just read or written.
    pub(super) async fn throttle(&self, bytes: u64) -> Result<(), CleanError> {
        let rate = self.bytes_per_second;
        if rate == u64::MAX {
            // A repair has no limit, and must not lift that of other shards' passes.
            return self.check();
        }
        self.pacer.charge(self.host().uptime(), bytes, rate);
        loop {
            self.check()?;
            match self.pacer.wait(self.host().uptime(), rate) {
                None => return Ok(()),
                Some(left) => self.host().sleep(left.min(THROTTLE_STEP)).await,
            }
        }
    }

    /// Writes the whole log to its segments, and stores a checkpoint that marks the log as cleaned.
    /// Replay then begins after the log's journal records.
    pub(super) async fn leave_journal(&self) -> Result<(), CleanError> {
        let inner = &self.shard.0;
        self.partition.state.borrow_mut().cleaning.begin();
        inner.write_back.add(self.partition);
        let end = inner.journal.written();
        loop {
            self.checked(self.shard.run_pass(false).await)?;
            if inner.write_back.replay_from() >= end {
                return Ok(());
            }
        }
    }
}
