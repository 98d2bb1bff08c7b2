//! How far a share partition may grow. The records that wait for a retry have a memory of their own, so that no number
//! of them causes another group to be refused, not even after a failover has loaded more than fits.

use std::rc::Rc;

use millrace_cluster::share::{
    partition::{LARGE_RUNS_MAX, RUNS_MAX},
    state::large_calls::used_percent,
};
use millrace_engine::sync::{Budget, Permit};

/// Memory of an instance without its runs and its group id. Most of it is its task.
pub(super) const INSTANCE_BYTES: u64 = 4 << 10;
/// Bytes of runs that count as an ordinary partition's if its group has a backoff.
const ORDINARY_BYTES_WITH_BACKOFF: u64 = 4 << 10;
/// The same without a backoff. A partition has more only if the backoff was removed while records waited.
const ORDINARY_BYTES_MAX: u64 = 512 << 10;
/// Runs of a partition while memory is used up, and the waiting records that it may have meanwhile without stopping.
const RUNS_WHEN_FULL: usize = 100;
/// The least number of runs while memory is scarce. It leaves room for the finished runs that are not joined.
const RUNS_WHEN_SCARCE_MIN: usize = 4_096;
/// Use of the memory for waiting records, or of the coordinator's, from which a large partition is warned of.
const WARNING_PERCENT: u8 = 60;
/// The use from which large partitions stop.
const SCARCE_PERCENT: u8 = 70;
/// The use from which all partitions with many waiting records stop.
const FULL_PERCENT: u8 = 90;

/// The memory of one shard's share partitions.
pub(super) struct Memory {
    pub(super) ordinary: Rc<Budget>,
    pub(super) waiting: Rc<Budget>,
}

/// One share partition's part of it.
pub(super) struct Room {
    memory: Rc<Memory>,
    ordinary: Permit,
    waiting: Permit,
    fixed_bytes: u64,
    in_backoff: usize,
    /// The use of the coordinator's memory at the last write.
    pub(super) store_percent: u8,
}

fn runs_when_scarce(locks_max: usize) -> usize {
    (4 * locks_max).clamp(RUNS_WHEN_SCARCE_MIN, RUNS_MAX)
}

impl Room {
    pub(super) fn new(memory: &Rc<Memory>, group: &str) -> Self {
        let mut room = Self {
            memory: Rc::clone(memory),
            ordinary: memory.ordinary.nothing(),
            waiting: memory.waiting.nothing(),
            fixed_bytes: INSTANCE_BYTES + group.len() as u64,
            in_backoff: 0,
            store_percent: 0,
        };
        room.resize(0, 0, false);
        room
    }

    pub(super) fn resize(&mut self, run_bytes: u64, in_backoff: usize, has_backoff: bool) {
        let is_of_waiting = has_backoff || run_bytes > ORDINARY_BYTES_MAX;
        let ordinary_bytes = match is_of_waiting {
            true => run_bytes.min(ORDINARY_BYTES_WITH_BACKOFF),
            false => run_bytes,
        };
        self.ordinary.resize(self.fixed_bytes + ordinary_bytes);
        self.waiting.resize(run_bytes - ordinary_bytes);
        self.in_backoff = in_backoff;
    }

    fn used_percent(&self) -> u8 {
        used_percent(self.memory.waiting.usage()).max(self.store_percent)
    }

    /// The partition's `ShareLimits::runs_max`.
    pub(super) fn runs_max(&self, locks_max: usize) -> usize {
        match self.used_percent() {
            _ if self.memory.ordinary.free() == 0 => RUNS_WHEN_FULL,
            FULL_PERCENT.. if self.in_backoff >= RUNS_WHEN_FULL => RUNS_WHEN_FULL,
            SCARCE_PERCENT.. => runs_when_scarce(locks_max),
            _ => LARGE_RUNS_MAX,
        }
    }

    /// Whether the coordinator's memory limits this partition.
    pub(super) fn is_store_scarce(&self) -> bool {
        self.store_percent >= SCARCE_PERCENT
    }

    /// Whether memory is about to stop this partition, whatever its present limit.
    pub(super) fn is_nearly_scarce(&self) -> bool {
        self.used_percent() >= WARNING_PERCENT && self.in_backoff >= RUNS_WHEN_SCARCE_MIN
    }
}
