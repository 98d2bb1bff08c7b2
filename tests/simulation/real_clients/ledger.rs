//! What producers wrote and were told, and the checks of what consumers read. It shares no code with
//! the client.

use std::collections::BTreeMap;

use crate::node::PARTITIONS;

/// A record's number, which is also the beginning of its value.
pub(super) type Id = usize;

/// The two topics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Topic {
    Input,
    Copies,
}

/// What the producer of a transaction knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// It has not asked for a commit, or was told that the transaction is aborted.
    NotCommitted,
    /// It has asked for a commit.
    Unknown,
    Committed,
}

struct WrittenRecord {
    /// The process that wrote it.
    producer: usize,
    transaction: Option<usize>,
    partition: usize,
    acknowledged_at: Option<i64>,
    read_at: Option<i64>,
}

#[derive(Default)]
pub(super) struct Ledger {
    records: Vec<WrittenRecord>,
    pub(super) transactions: Vec<Verdict>,
    /// For each topic and partition, the records that any consumer has read, by offset.
    logs: [[BTreeMap<i64, Id>; PARTITIONS as usize]; 2],
    /// The last record that was read of each producer and partition.
    latest: BTreeMap<(usize, usize), Id>,
}

impl Ledger {
    pub(super) fn next_id(&self) -> Id {
        self.records.len()
    }

    /// A producer has taken the record [`next_id`](Self::next_id).
    pub(super) fn write(&mut self, producer: usize, transaction: Option<usize>, partition: usize) {
        self.records.push(WrittenRecord {
            producer,
            transaction,
            partition,
            acknowledged_at: None,
            read_at: None,
        });
    }

    pub(super) fn acknowledge(&mut self, id: Id, offset: i64) {
        self.records[id].acknowledged_at = Some(offset);
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.records.iter().filter(|r| r.acknowledged_at.is_some()).count()
    }

    pub(super) fn count(&self, verdict: Verdict) -> usize {
        self.transactions.iter().filter(|known| **known == verdict).count()
    }

    pub(super) fn copies(&self) -> usize {
        self.logs[Topic::Copies as usize].iter().map(BTreeMap::len).sum()
    }

    /// A consumer at the position `from` was handed this record.
    pub(super) fn read(
        &mut self,
        topic: Topic,
        partition: usize,
        from: i64,
        offset: i64,
        id: Id,
    ) -> Result<(), String> {
        let place = format!("record {id} at offset {offset} of {topic:?}-{partition}");
        let log = &self.logs[topic as usize][partition];
        match log.range(from..).next() {
            _ if offset < from => return Err(format!("{place} is handed out at position {from}")),
            Some(known) if known == (&offset, &id) => return Ok(()),
            Some(known) => return Err(format!("{place} is read from {from} on, where others read {known:?}")),
            None => {}
        }
        if topic == Topic::Copies {
            let input = &self.logs[Topic::Input as usize][partition];
            let last_copied = log.last_key_value().and_then(|(_, id)| self.records[*id].read_at);
            let original = input.range(last_copied.map_or(0, |at| at + 1)..).next();
            if original.map(|(_, id)| *id) != Some(id) {
                return Err(format!("{place} is not a copy of the next input, {original:?}"));
            }
        } else {
            let record = &mut self.records[id];
            if let Some(first) = record.read_at.replace(offset) {
                return Err(format!("{place} is a duplicate of offset {first}"));
            }
            if record
                .transaction
                .is_some_and(|t| self.transactions[t] == Verdict::NotCommitted)
            {
                return Err(format!("{place} is read, and its transaction is not committed"));
            }
            let before = self.latest.insert((record.producer, partition), id);
            if record.partition != partition || before > Some(id) {
                return Err(format!("{place} is out of order, after {before:?}"));
            }
        }
        self.logs[topic as usize][partition].insert(offset, id);
        Ok(())
    }

    /// The offset after the last record that any consumer has read.
    pub(super) fn end(&self, topic: Topic, partition: usize) -> i64 {
        (self.logs[topic as usize][partition].last_key_value()).map_or(0, |(offset, _)| offset + 1)
    }

    /// Whether all input that was read has been copied.
    pub(super) fn is_copied(&self) -> bool {
        let [input, copies] = &self.logs;
        input
            .iter()
            .zip(copies)
            .all(|(input, copies)| input.len() == copies.len())
    }

    /// To be called when the input has been read to its end.
    pub(super) fn check_end(&self) -> Result<(), String> {
        let mut are_read: BTreeMap<usize, bool> = BTreeMap::new();
        for (id, record) in self.records.iter().enumerate() {
            let (acknowledged, read) = (record.acknowledged_at, record.read_at);
            let is_due = match record.transaction.map(|t| (t, self.transactions[t])) {
                None => acknowledged.is_some() || read.is_some(),
                Some((_, Verdict::Committed)) => true,
                Some((_, Verdict::NotCommitted)) => false,
                Some((t, Verdict::Unknown)) => *are_read.entry(t).or_insert(read.is_some()),
            };
            if is_due != read.is_some() || is_due && acknowledged.is_some() && acknowledged != read {
                let verdict = record.transaction.map(|t| (t, self.transactions[t]));
                return Err(format!(
                    "record {id} of transaction {verdict:?} was acknowledged at {acknowledged:?}, and is read at {read:?}"
                ));
            }
        }
        Ok(())
    }
}
