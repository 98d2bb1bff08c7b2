//! Writes of the state to the share coordinator. The coordinator merges writes so that no record
//! goes back to an earlier state, so a write may arrive late, twice or out of order.

use std::collections::VecDeque;

use millrace_engine::Offset;

use super::{
    SharePartition,
    runs::{Run, RunState},
};
use crate::share::state::{DeliveryState, StateBatch};

/// Writes in flight, as many as the journal has groups in flight. Changes gather behind them.
const IN_FLIGHT_MAX: usize = 2;

/// Identifies a write, and the state after that write. Later versions are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Version(u64);

/// All changes since the previous write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// For [`SharePartition::written`] or [`SharePartition::write_failed`].
    pub version: Version,
    /// Everything below is finished.
    pub start_offset: Offset,
    /// Ascending, without overlaps. They may be more than one call holds.
    pub batches: Vec<StateBatch>,
}

#[derive(Default, Debug)]
pub(super) struct Writes {
    latest: Version,
    committed: Version,
    /// Oldest first, each with whether it has succeeded.
    in_flight: VecDeque<(Version, bool)>,
    /// A write has failed, and none has succeeded since.
    is_stalled: bool,
}

impl Writes {
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }
}

impl SharePartition {
    /// Whether no new records are acquired until a write succeeds.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.writes.is_stalled()
    }

    /// The version that has all changes so far.
    #[must_use]
    pub fn version(&self) -> Version {
        Version(self.writes.latest.0 + u64::from(self.runs.has_unwritten()))
    }

    /// The latest version that is stored together with all earlier ones.
    #[must_use]
    pub fn committed(&self) -> Version {
        self.writes.committed
    }

    /// Whether there are changes, and few enough writes in flight for another.
    #[must_use]
    pub fn has_write(&self) -> bool {
        self.runs.has_unwritten() && self.writes.in_flight.len() < IN_FLIGHT_MAX
    }

    /// The next write, if it [has one](Self::has_write).
    pub fn take_write(&mut self) -> Option<Write> {
        if !self.has_write() {
            return None;
        }
        let version = self.version();
        self.writes.latest = version;
        self.writes.in_flight.push_back((version, false));
        Some(Write {
            version,
            start_offset: self.runs.start(),
            batches: self.runs.take_unwritten().iter().filter_map(stored).collect(),
        })
    }

    /// A write is committed.
    pub fn written(&mut self, version: Version) {
        let writes = &mut self.writes;
        if let Some((_, has_succeeded)) = writes.in_flight.iter_mut().find(|(sent, _)| *sent == version) {
            *has_succeeded = true;
        }
        while let Some(&(oldest, true)) = writes.in_flight.front() {
            assert!(
                writes.committed < oldest && oldest <= writes.latest,
                "{oldest:?} is committed out of order in {writes:?}"
            );
            writes.in_flight.pop_front();
            writes.committed = oldest;
            writes.is_stalled = false;
        }
    }

    /// A write has failed, or its result is unknown. The next one has the whole state.
    pub fn write_failed(&mut self, version: Version) {
        if self.writes.in_flight.iter().any(|(sent, _)| *sent == version) {
            self.write_all_again();
        }
    }

    pub(super) fn write_all_again(&mut self) {
        self.writes.in_flight.clear();
        self.writes.is_stalled = true;
        self.runs.mark_all_unwritten();
    }
}

/// A run as it is stored; `None` for records that no finished delivery has touched.
fn stored(run: &Run) -> Option<StateBatch> {
    let (state, delivery_count) = match run.state {
        RunState::Available | RunState::Waiting { .. } => (DeliveryState::Available, run.delivery_count),
        RunState::Acquired { .. } => (DeliveryState::Available, run.delivery_count - 1),
        RunState::Archiving(_) => (DeliveryState::Archiving, run.delivery_count),
        RunState::Acknowledged => (DeliveryState::Acknowledged, run.delivery_count),
        RunState::Archived => (DeliveryState::Archived, run.delivery_count),
    };
    (state != DeliveryState::Available || delivery_count > 0).then_some(StateBatch {
        first_offset: run.first.0,
        last_offset: run.end.0 - 1,
        state,
        delivery_count,
    })
}
