//! Decides what a replica must do before it drops records. `src/broker/replication/cuts.rs` carries that out.
//!
//! Invariant: a record is dropped only with proof that it was neither committed nor acknowledged with `acks=1`, that
//! its deletion was committed, or that the leader has had it. Any other is set aside first, unless the topic's
//! settings accept a loss of records.

use std::ops::Range;

use millrace_engine::{LeaderEpoch, Offset, log::EpochCache};

use crate::metadata::{Facts, tier::Catalog};

/// Leader epochs in their order, each with the offset after its last record.
pub type EpochEnds = Vec<(i32, i64)>;

/// Why records are to go.
#[derive(Clone, Copy, Debug)]
pub enum Cut<'a> {
    /// The leader has other records from this offset on.
    Truncate(Offset),
    /// The log is emptied, and continues at `at`.
    Restart { at: Offset, leader_start: Offset },
    /// A failed log is emptied without a comparison.
    Rebuild,
    /// An elected replica's log is emptied for the records of this catalog.
    Refill(&'a Catalog),
    /// The log is emptied although the store's copy is damaged from this offset on.
    Release(Offset),
    /// A reassignment deletes the log, and it may have missed an election.
    Remove,
}

/// What a replica knows. It is exhaustive so that no caller can leave a part out.
#[derive(Clone, Debug)]
pub struct Evidence<'a> {
    pub offsets: Range<Offset>,
    pub epochs: &'a EpochCache,
    /// The records below this offset are known to be committed.
    pub committed_end: Offset,
    /// The last leader epoch in which the log was found to be a prefix of the leader's.
    pub checked_in: LeaderEpoch,
    /// The partition's present leader epoch.
    pub leader_epoch: LeaderEpoch,
    pub facts: Facts,
    /// The records whose deletion was committed.
    pub purged: EpochEnds,
    /// The records that have outlasted the last election without proof.
    pub confirmed: EpochEnds,
    /// The last unproven or unclean election, which lower feature levels know too.
    pub unproven: Option<LeaderEpoch>,
    pub catalog: Option<&'a Catalog>,
    pub is_in_sync: bool,
    /// Nothing but retention and DeleteRecords moves the log start.
    pub has_only_retention: bool,
    /// The topic's settings accept a loss of records.
    pub may_lose: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    Drop,
    /// Drop committed records, as the topic's settings allow.
    Lose(Range<Offset>),
    SetAside {
        offsets: Range<Offset>,
        is_committed: bool,
    },
    /// These records may be missing from the leader's log, and were not committed if so. Set them aside from the first
    /// batch that was acknowledged with `acks=1`, if there is one.
    SetAsideIfAcked(Range<Offset>),
    /// Keep the log until the replica has left the ISR.
    Refuse,
}

#[must_use]
pub fn decide(cut: Cut<'_>, log: &Evidence<'_>) -> Action {
    let action = choose(cut, log);
    assert!(is_allowed(cut, log, &action), "{action:?} at {cut:?} of {log:?}");
    action
}

/// Checks the invariant for the records that the cut itself shows to be missing elsewhere.
fn is_allowed(cut: Cut<'_>, log: &Evidence<'_>, action: &Action) -> bool {
    let end = log.offsets.end;
    let missing_from = match cut {
        Cut::Truncate(at) | Cut::Restart { at, .. } | Cut::Release(at) => at,
        Cut::Remove => log.committed_end.max(shared_end(&log.confirmed, log.epochs, end)),
        Cut::Rebuild | Cut::Refill(_) => end,
    };
    let deleted_end = log.offsets.start.max(shared_end(&log.purged, log.epochs, end));
    let missing = missing_from.max(deleted_end)..end;
    let has_committed = missing.start < log.committed_end.min(end);
    let has_all = |kept: &Range<Offset>| !kept.is_empty() && kept.start <= missing.start && kept.end == end;
    match action {
        Action::Drop => missing.is_empty() || log.may_lose,
        Action::Lose(offsets) => log.may_lose && has_all(offsets),
        Action::SetAside { offsets, .. } => has_all(offsets),
        Action::SetAsideIfAcked(offsets) => has_all(offsets) && !has_committed,
        Action::Refuse => log.is_in_sync,
    }
}

fn choose(cut: Cut<'_>, log: &Evidence<'_>) -> Action {
    let end = log.offsets.end;
    let start = log.offsets.start.max(shared_end(&log.purged, log.epochs, end));
    let confirmed_end = shared_end(&log.confirmed, log.epochs, end);
    let mut is_committed = false;
    let from = match cut {
        // The leader's log starts too late to show which of these records it has ever had.
        Cut::Restart { at, leader_start }
            if log.is_unchecked() && !log.is_uploaded() && !log.has_expired(leader_start) =>
        {
            confirmed_end.min(at).max(start)
        }
        Cut::Truncate(at) | Cut::Restart { at, .. } => {
            let from = at.max(start);
            let is_unproven = log.unproven.max(log.facts.presumed) > log.epochs.epoch_of(from);
            is_committed = from < log.committed_end.min(end);
            // The leader only suspects that this log is stale. Its next order will drop nothing that it lacks.
            if matches!(cut, Cut::Restart { .. }) && is_committed && !is_unproven && log.is_in_sync && !log.may_lose {
                return Action::Refuse;
            }
            if is_committed || is_unproven { from } else { end }
        }
        Cut::Rebuild if log.is_unchecked() => confirmed_end.max(start),
        Cut::Refill(catalog) if log.differs_from(catalog) => start,
        Cut::Rebuild | Cut::Refill(_) | Cut::Remove => end,
        Cut::Release(from) => {
            is_committed = true;
            from
        }
    };
    let offsets = from..end;
    let unreplicated = log.unreplicated_from(cut, confirmed_end).max(start)..end;
    if offsets.is_empty() && !unreplicated.is_empty() && !log.may_lose {
        Action::SetAsideIfAcked(unreplicated)
    } else if offsets.is_empty() || log.may_lose && !is_committed {
        Action::Drop
    } else if log.may_lose {
        Action::Lose(offsets)
    } else {
        Action::SetAside { offsets, is_committed }
    }
}

/// Whether a replica that a reassignment removes in `removed_in` may have missed an election. It last led, or agreed
/// with its leader, in `known`. The removal itself begins one epoch.
#[must_use]
pub fn has_missed_election(known: LeaderEpoch, removed_in: LeaderEpoch) -> bool {
    known.next() < removed_in
}

/// The offset below which a log has the records that these ends describe.
#[must_use]
pub fn shared_end(ends: &[(i32, i64)], epochs: &EpochCache, log_end: Offset) -> Offset {
    let shared = ends.iter().filter_map(|&(epoch, end)| {
        let (_, own_end) = epochs.end_offset(LeaderEpoch(epoch), log_end)?;
        Some(own_end.min(Offset(end))).filter(|end| end.0 > 0 && epochs.epoch_of(*end - 1) == Some(LeaderEpoch(epoch)))
    });
    shared.max().unwrap_or_default()
}

impl Evidence<'_> {
    /// The offset from which a leader with all committed records may never have had those that a cut drops.
    fn unreplicated_from(&self, cut: Cut<'_>, confirmed_end: Offset) -> Offset {
        let committed_end = self.committed_end.max(confirmed_end);
        let is_compared = self.epochs.latest().max(Some(self.checked_in)) >= Some(self.leader_epoch);
        match cut {
            Cut::Restart { at, leader_start }
                if !is_compared && !self.is_uploaded() && !self.has_expired(leader_start) =>
            {
                committed_end.min(at)
            }
            Cut::Truncate(at) | Cut::Restart { at, .. } => at,
            Cut::Rebuild if !is_compared => committed_end,
            Cut::Remove => committed_end,
            Cut::Rebuild | Cut::Refill(_) | Cut::Release(_) => self.offsets.end,
        }
    }

    /// Whether the log may have records that a leader without proof lacks.
    fn is_unchecked(&self) -> bool {
        self.facts.doubted() > self.epochs.latest().max(Some(self.checked_in))
    }

    /// Whether the object store has the log's last record, and so all earlier ones.
    fn is_uploaded(&self) -> bool {
        let stored = self.catalog.and_then(|catalog| catalog.epoch_of(self.offsets.end - 1));
        stored.is_some() && stored == self.epochs.latest()
    }

    /// Whether retention has moved the leader's log start past this log. Records that the leader never had are older
    /// than those that it has deleted at their offsets.
    fn has_expired(&self, leader_start: Offset) -> bool {
        leader_start >= self.offsets.end
            && leader_start > self.facts.log_start
            && self.catalog.is_none()
            && self.has_only_retention
    }

    fn differs_from(&self, catalog: &Catalog) -> bool {
        let last_shared = self.offsets.end.min(catalog.end) - 1;
        let both = self.epochs.epoch_of(last_shared).zip(catalog.epoch_of(last_shared));
        last_shared >= self.offsets.start && both.is_some_and(|(own, stored)| own != stored)
    }
}
