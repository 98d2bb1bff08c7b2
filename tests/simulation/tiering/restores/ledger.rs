//! What the clients have written, and the checks of what a restore makes of it.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::Offset;

use super::{INPUTS, OUTPUT, Outcome, Place, STATE};
use crate::exactly_once::ConsumedRecord;

/// A record outside of transactions counts as one.
#[derive(Default, Debug)]
pub(super) struct Transaction {
    /// Its producer has asked for a commit.
    pub(super) may_commit: bool,
    /// The time at which its producer was told of the commit, ms.
    pub(super) committed_ms: Option<i64>,
}

#[derive(Debug)]
pub(super) struct WrittenRecord {
    pub(super) transaction: usize,
    pub(super) place: Place,
    pub(super) key: u64,
    /// `None` unless it was acknowledged.
    pub(super) offset: Option<Offset>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) transactions: Vec<Transaction>,
    /// The value of each begins with its index.
    pub(super) records: Vec<WrittenRecord>,
    /// For each `backup now` that has completed, the time at which it began and the version of its point.
    pub(super) backups: Vec<(i64, u64)>,
    /// The inputs whose deleted records the next check gives up, if the job had no offset there at the point.
    pub(super) unprotected: Vec<Place>,
    /// The offsets below which records are given up so.
    given_up: BTreeMap<Place, Offset>,
}

/// A partition as a `read_committed` consumer finds it.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct ConsumedLog {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) records: Vec<ConsumedRecord>,
}

#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Contents {
    pub(super) logs: BTreeMap<Place, ConsumedLog>,
    /// The job's offsets.
    pub(super) offsets: BTreeMap<Place, Offset>,
}

impl Contents {
    /// The records that the consumer does not skip, each with its number.
    pub(super) fn visible(&self, place: Place) -> impl Iterator<Item = (usize, &ConsumedRecord)> {
        let records = self.logs[&place].records.iter().filter(|found| !found.is_aborted);
        records.map(|found| (found.value.expect("nobody writes tombstones"), found))
    }
}

impl Ledger {
    pub(super) fn begin(&mut self) -> usize {
        self.transactions.push(Transaction::default());
        self.transactions.len() - 1
    }

    /// Checks what is restored from the point of this version. Returns the number of transactions that it has.
    pub(super) fn check(&mut self, contents: &Contents, version: u64) -> Outcome<usize> {
        let (mut visible, mut present) = (BTreeSet::new(), BTreeSet::new());
        for &place in contents.logs.keys() {
            for (number, found) in contents.visible(place) {
                let written = &self.records[number];
                if !self.transactions[written.transaction].may_commit {
                    return Err(format!("{found:?} of {place:?} is visible, and was never committed"));
                }
                let is_placed = written.place == place && written.offset.is_none_or(|offset| offset == found.offset);
                if !is_placed || !visible.insert(number) {
                    return Err(format!("{written:?} is found as {found:?} of {place:?}"));
                }
                present.insert(written.transaction);
            }
        }
        let last = BTreeMap::from_iter(contents.visible(STATE).map(|(_, found)| (found.key, found.offset)));
        let backups = self.backups.iter().filter(|(_, taken)| *taken <= version);
        let promised_ms = backups.map(|(began_ms, _)| *began_ms).max();
        for (number, written) in self.records.iter().enumerate() {
            let is_deleted = written.offset.is_some_and(|offset| match written.place {
                STATE => last.get(&written.key).is_some_and(|last| *last > offset),
                OUTPUT => false,
                input => offset < contents.logs[&input].start,
            });
            let committed_ms = self.transactions[written.transaction].committed_ms;
            if visible.contains(&number) || is_deleted {
                continue;
            } else if present.contains(&written.transaction) {
                return Err(format!("a transaction is there in part: it lacks {written:?}"));
            } else if committed_ms.is_some() && committed_ms < promised_ms {
                return Err(format!(
                    "{written:?} is missing: it was committed at {committed_ms:?}, before the backup of {promised_ms:?}"
                ));
            }
        }
        self.check_job(contents, &visible)?;
        Ok(present.len())
    }

    fn check_job(&mut self, contents: &Contents, visible: &BTreeSet<usize>) -> Outcome {
        let (mut copies, mut offsets) = (vec![0; self.records.len()], BTreeMap::new());
        (contents.visible(OUTPUT)).for_each(|(_, found)| copies[found.key as usize] += 1);
        for place in std::mem::take(&mut self.unprotected) {
            let (start, mut written) = (contents.logs[&place].start, self.records.iter().zip(&copies));
            let has_copy = written.any(|(written, copies)| written.place == place && *copies > 0);
            if !has_copy && contents.offsets.get(&place).is_none_or(|offset| *offset == start) {
                self.given_up.insert(place, start);
            }
        }
        let first_of = |place| self.given_up.get(&place).copied().unwrap_or_default();
        let offset_of = |place| contents.offsets.get(&place).copied().unwrap_or(first_of(place));
        for place in INPUTS {
            let (ConsumedLog { start, end, .. }, offset) = (&contents.logs[&place], offset_of(place));
            if !(*start..=*end).contains(&offset) {
                return Err(format!("the job is at {offset} of {place:?}, which has {start}..{end}"));
            }
            offsets.extend(contents.visible(place).map(|(number, found)| (number, found.offset)));
        }
        let inputs = (self.records.iter().enumerate()).filter(|(_, written)| INPUTS.contains(&written.place));
        for (number, written) in inputs {
            let (transaction, at) = (&self.transactions[written.transaction], offset_of(written.place));
            let start = contents.logs[&written.place].start;
            let expected = if visible.contains(&number) {
                let is_read = usize::from(offsets[&number] < at);
                is_read..=is_read
            } else if start > first_of(written.place) && written.offset.is_none_or(|offset| offset < start) {
                // The job has deleted it, if it was stored.
                usize::from(transaction.committed_ms.is_some())..=usize::from(transaction.may_commit)
            } else {
                0..=0
            };
            if !expected.contains(&copies[number]) {
                let copies = copies[number];
                return Err(format!(
                    "the job is at {at}, and has {copies} copies of {written:?}, not {expected:?}"
                ));
            }
        }
        Ok(())
    }
}
