//! What clients have written and been told, and the checks against it. It uses nothing of the
//! broker.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::{Offset, PartitionKey};

/// Index of a transaction. It is also the offset that the transaction commits for its group.
pub(super) type Number = usize;

#[derive(Default)]
pub(super) struct Transaction {
    /// Index of its transactional id, which has a group of its own.
    pub(super) client: usize,
    /// Its producer has asked for a commit, and did not know of a successor then.
    pub(super) may_commit: bool,
    /// It is of version 1, and an EndTxn, marker or offset of an earlier transaction with the same
    /// epoch was still on its way. That protocol then promises no atomicity.
    pub(super) is_excused: bool,
    pub(super) has_offset: bool,
    /// Whether it is committed, and who has shown that first.
    verdict: Option<(bool, String)>,
}

pub(super) struct WrittenRecord {
    /// `None` for a plain record.
    pub(super) transaction: Option<Number>,
    pub(super) partition: PartitionKey,
    pub(super) key: u64,
    pub(super) is_tombstone: bool,
    /// Where it was acknowledged or read.
    pub(super) offset: Option<Offset>,
}

/// A record as a `read_committed` consumer finds it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ConsumedRecord {
    pub(crate) offset: Offset,
    pub(crate) key: u64,
    /// Its index in [`Ledger::records`]; `None` for a tombstone.
    pub(crate) value: Option<usize>,
    /// The consumer skips it.
    pub(crate) is_aborted: bool,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) transactions: Vec<Transaction>,
    pub(super) records: Vec<WrittenRecord>,
    found: BTreeMap<(PartitionKey, Offset), ConsumedRecord>,
}

impl Ledger {
    pub(super) fn begin(&mut self, client: usize) -> Number {
        self.transactions.push(Transaction {
            client,
            ..Transaction::default()
        });
        self.transactions.len() - 1
    }

    fn is_committed(&self, number: Number) -> bool {
        matches!(self.transactions[number].verdict, Some((true, _)))
    }

    /// Transactions that are known to be committed, or aborted.
    pub(super) fn count(&self, committed: bool) -> usize {
        let verdicts = self.transactions.iter().filter_map(|t| t.verdict.as_ref());
        verdicts.filter(|(verdict, _)| *verdict == committed).count()
    }

    /// Notes what a witness says of a transaction. All must agree.
    pub(super) fn judge(
        &mut self,
        number: Number,
        committed: bool,
        witness: impl Fn() -> String,
    ) -> Result<(), String> {
        let transaction = &mut self.transactions[number];
        if transaction.is_excused {
            return Ok(());
        }
        if committed && !transaction.may_commit {
            return Err(format!(
                "aborted read: transaction {number} must not commit, and has by {}",
                witness()
            ));
        }
        match transaction.verdict.get_or_insert_with(|| (committed, witness())) {
            (before, _) if *before == committed => Ok(()),
            (before, other) => Err(format!(
                "torn transaction {number}: committed is {before} by {other}, and {committed} by {}",
                witness()
            )),
        }
    }

    /// Notes where a record is. It has one place.
    pub(super) fn place(&mut self, value: usize, offset: Offset) -> Result<(), String> {
        let record = &mut self.records[value];
        match *record.offset.get_or_insert(offset) {
            known if known == offset => Ok(()),
            known => Err(format!(
                "record {value} of {} is at {known} and at {offset}",
                record.partition
            )),
        }
    }

    pub(super) fn read(&mut self, node: usize, partition: PartitionKey, found: ConsumedRecord) -> Result<(), String> {
        let witness = || format!("{found:?} of {partition} on node {node}");
        if let Some(value) = found.value {
            self.place(value, found.offset)?;
            match self.records[value].transaction {
                Some(number) => self.judge(number, !found.is_aborted, witness)?,
                None if found.is_aborted => return Err(format!("a plain record is aborted: {}", witness())),
                None => {}
            }
        }
        match *self.found.entry((partition, found.offset)).or_insert(found) {
            before if before == found => Ok(()),
            before => Err(format!("one consumer reads {before:?}, and another {}", witness())),
        }
    }

    /// The latest transaction of a client that is known to have committed an offset.
    pub(super) fn committed_offset(&self, client: usize) -> Option<Number> {
        let has_offset = |n: &Number| self.transactions[*n].client == client && self.transactions[*n].has_offset;
        (0..self.transactions.len()).rfind(|n| has_offset(n) && self.is_committed(*n))
    }

    /// Checks a stable offset; `floor` is the [`committed_offset`](Self::committed_offset) from
    /// before the request.
    pub(super) fn read_offset(
        &mut self,
        client: usize,
        floor: Option<Number>,
        read: Option<Number>,
    ) -> Result<(), String> {
        // A late offset of version 1 takes effect with an excused transaction.
        let since = &self.transactions[floor.unwrap_or(0)..];
        if since.iter().any(|t| t.client == client && t.is_excused) {
            return Ok(());
        }
        match read {
            _ if read < floor => Err(format!("lost offset: group {client} has {read:?} after {floor:?}")),
            Some(number) => self.judge(number, true, || format!("the offset of group {client}")),
            None => Ok(()),
        }
    }

    /// The acknowledged records of a partition that consumers must get, with their indexes.
    fn due(&self, partition: PartitionKey) -> impl Iterator<Item = (usize, &WrittenRecord)> {
        let is_due =
            move |r: &WrittenRecord| r.partition == partition && r.transaction.is_none_or(|n| self.is_committed(n));
        self.records.iter().enumerate().filter(move |(_, r)| is_due(r))
    }

    /// Checks that a whole replica has every committed record.
    pub(super) fn check_log(&self, node: usize, partition: PartitionKey, log: &[ConsumedRecord]) -> Result<(), String> {
        let visible: BTreeSet<usize> = log.iter().filter(|f| !f.is_aborted).filter_map(|f| f.value).collect();
        match self.due(partition).find(|(value, _)| !visible.contains(value)) {
            None => Ok(()),
            Some((value, record)) => Err(format!(
                "lost write: {partition} on node {node} lacks record {value} of transaction {:?} at {:?}",
                record.transaction, record.offset
            )),
        }
    }

    /// Checks the last value of every key in a whole compacted replica. Returns how many keys are
    /// gone without a trace.
    pub(super) fn check_table(
        &self,
        node: usize,
        partition: PartitionKey,
        log: &[ConsumedRecord],
    ) -> Result<usize, String> {
        let mut due: Vec<_> = self.due(partition).collect();
        due.sort_by_key(|(_, record)| record.offset);
        let last = |(value, r): (usize, &WrittenRecord)| (r.key, (!r.is_tombstone).then_some(value));
        let expected: BTreeMap<u64, Option<usize>> = due.into_iter().map(last).collect();
        let table: BTreeMap<_, _> = (log.iter().filter(|f| !f.is_aborted).map(|f| (f.key, f.value))).collect();
        for key in expected.keys().chain(table.keys()) {
            let [expected, found] = [&expected, &table].map(|values| values.get(key).copied().flatten());
            if expected != found {
                return Err(format!(
                    "last value: key {key} has record {found:?} on node {node}, and should have {expected:?}"
                ));
            }
        }
        Ok(expected.keys().filter(|key| !table.contains_key(key)).count())
    }
}
