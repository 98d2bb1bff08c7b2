//! The transactions of one partition (KIP-98, KIP-890): which are open, the last stable offset, and
//! where the log has abort markers. All of it follows from batch headers. Does no I/O.
//!
//! A transaction is *open* from its first batch to its marker. It is then *closed*, and a truncation
//! can still reopen it. Once the high watermark has passed the marker it is *settled* and forgotten.
//! Replay never settles anything, because it does not know the high watermark.
//!
//! # Invariants
//!
//! - The state that a marker replaced is kept, also in checkpoints, until the high watermark has passed the marker. So
//!   a truncation can reopen the transaction.
//! - `undecided` has exactly the first offsets of the open and closed transactions, and the last stable offset waits
//!   for the lowest.
//! - `closed` and `aborts` are in the order of their markers.
//! - Only the producers of open transactions are [held](ProducerStates::held).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rkyv::{Archive, Deserialize, Serialize};

use crate::{
    error::AppendError,
    format::batch::{BatchHeader, PayloadFormat},
    kafka_batch::{Marker, Outcome},
    log::producer_state::{LastMarker, ProducerEntry, ProducerStates},
    types::{Offset, ProducerEpoch, ProducerId},
};

/// Open transactions per partition; another one is refused.
pub const OPEN_TRANSACTIONS_MAX: usize = 10_000;
/// A segment is closed once it has this many aborted transactions. Its index lists them, at 24 bytes
/// each, and so grows by 192 KiB at most.
pub const ABORTS_PER_SEGMENT: u32 = 8_192;
/// Debug builds check the transactions as a whole up to this number, so that an append beside many keeps its cost.
const CHECKED_MAX: usize = 64;

/// A transaction with batches in the log and no marker yet.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its epoch in the transaction's batches.
    pub producer_epoch: ProducerEpoch,
    /// Offset of the first batch in this log.
    pub first_offset: Offset,
    /// When that batch was appended or replayed here, ms since 1970 by the broker's clock.
    pub first_timestamp: i64,
}

/// An aborted transaction: consumers skip the producer's records from `first_offset` to `marker`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Aborted {
    /// The producer.
    pub producer_id: ProducerId,
    /// Offset of the transaction's first batch.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub marker: Offset,
}

impl Aborted {
    /// The transaction that a batch aborts, if it is an abort marker and the transaction has records.
    #[must_use]
    pub fn by(header: &BatchHeader) -> Option<Self> {
        match header.format {
            PayloadFormat::Marker {
                outcome: Outcome::Abort,
                first_offset,
            } if first_offset < header.base_offset => Some(Self {
                producer_id: header.producer_id,
                first_offset,
                marker: header.base_offset,
            }),
            _ => None,
        }
    }
}

/// A marker that a truncation may still remove, with what it replaced.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
struct Closed {
    marker: Offset,
    producer_id: ProducerId,
    /// `None` if the transaction has no batch here.
    transaction: Option<OpenTransaction>,
    producer: Option<(ProducerEntry, Option<LastMarker>)>,
}

/// The abort markers that were appended to one segment. After a truncation the bounds may be wider
/// than necessary.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
struct Aborts {
    first_marker: Offset,
    last_marker: Offset,
    /// The lowest first offset of their transactions.
    first_offset: Offset,
    count: u32,
}

/// [`Transactions`] as a checkpoint stores them. The layout is part of checkpoint format 2.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(crate) struct StoredTransactions {
    open: Vec<OpenTransaction>,
    closed: Vec<Closed>,
    settled_end: Offset,
    aborts: Vec<Aborts>,
}

impl StoredTransactions {
    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.open.len() + self.closed.len() + self.aborts.len()
    }

    /// Whether it keeps the invariants of [`Transactions`], within a log that ends at `log_end`.
    pub(crate) fn fits(&self, log_end: Offset) -> bool {
        let closed = self.closed.iter().filter_map(|c| c.transaction.as_ref());
        let markers = self.closed.iter().map(|c| c.marker);
        let aborts = self.aborts.iter().flat_map(|a| [a.first_marker, a.last_marker]);
        let firsts = self.open.iter().chain(closed).map(|t| t.first_offset);
        let is_ended_by = |c: &Closed, t: OpenTransaction| t.producer_id == c.producer_id && t.first_offset < c.marker;
        self.open.is_sorted_by(|a, b| a.producer_id < b.producer_id)
            && (self.closed.iter()).all(|c| c.transaction.is_none_or(|t| is_ended_by(c, t)))
            && BTreeSet::from_iter(firsts.clone()).len() == firsts.clone().count()
            && markers.clone().is_sorted()
            && aborts.clone().is_sorted()
            && (firsts.chain(markers).chain(aborts)).all(|offset| (Offset(0)..log_end).contains(&offset))
    }
}

/// The transactions of one partition.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Transactions {
    /// The log has, or had, a transactional batch or a marker.
    is_used: bool,
    open: BTreeMap<ProducerId, OpenTransaction>,
    closed: VecDeque<Closed>,
    undecided: BTreeSet<Offset>,
    settled_end: Offset,
    aborts: VecDeque<Aborts>,
}

impl Transactions {
    fn assert_invariants(&self, producers: &ProducerStates) {
        assert!(
            producers.held() <= self.open.len(),
            "{} producers are held for {} open transactions",
            producers.held(),
            self.open.len()
        );
        debug_assert!(self.is_indexed(), "transactions are out of order: {self:?}");
    }

    /// Whether `undecided`, `closed` and `aborts` keep their invariants, or are too long to check.
    fn is_indexed(&self) -> bool {
        let closed = self.closed.iter().filter_map(|c| c.transaction.as_ref());
        let mut all = self.open.values().chain(closed);
        self.open.len() + self.closed.len() + self.aborts.len() > CHECKED_MAX
            || all.clone().count() == self.undecided.len()
                && all.all(|t| self.undecided.contains(&t.first_offset))
                && self.closed.iter().is_sorted_by_key(|c| c.marker)
                && self.aborts.iter().is_sorted_by_key(|a| a.first_marker)
    }

    /// A producer's open transaction.
    #[must_use]
    pub fn open_of(&self, producer_id: ProducerId) -> Option<OpenTransaction> {
        self.open.get(&producer_id).copied()
    }

    /// All open transactions, by producer id.
    pub fn open(&self) -> impl ExactSizeIterator<Item = OpenTransaction> {
        self.open.values().copied()
    }

    /// The offset after the last settled marker. The log cannot be truncated below it, because what
    /// that marker replaced is forgotten.
    #[must_use]
    pub(crate) fn settled_end(&self) -> Offset {
        self.settled_end
    }

    /// The lowest first offset of the transactions that are not settled.
    pub(crate) fn first_undecided(&self) -> Option<Offset> {
        self.undecided.first().copied()
    }

    /// Checks a producer's new batch of data against its open transaction. Returns whether the batch
    /// opens one.
    pub(crate) fn check_batch(&self, header: &BatchHeader) -> Result<bool, AppendError> {
        match self.open.get(&header.producer_id) {
            None => Ok(header.is_transactional()),
            Some(open) if header.is_transactional() && header.producer_epoch == open.producer_epoch => Ok(false),
            // With a later epoch the next marker would decide two transactions at once.
            Some(open) => Err(AppendError::TransactionOpen {
                producer_id: open.producer_id,
                epoch: open.producer_epoch,
                first_offset: open.first_offset,
            }),
        }
    }

    /// Checks the epochs of a marker.
    pub(crate) fn check_marker(&self, marker: &Marker, producers: &ProducerStates) -> Result<(), AppendError> {
        let (producer_id, got) = (marker.producer_id, marker.producer_epoch);
        // Under protocol version 2 a marker with the epoch of the open transaction belongs to the
        // transaction before it (KIP-1228). Without an open one it is a retry (KAFKA-19999), and the
        // last epoch cannot be bumped (KAFKA-20090).
        let is_late = marker.bumps_epoch && got < ProducerEpoch::MAX && self.open.contains_key(&producer_id);
        if let Some(current) = producers.epoch_of(producer_id)
            && (got < current || got == current && is_late)
        {
            return Err(AppendError::ProducerFenced {
                producer_id,
                current,
                got,
            });
        }
        match producers.coordinator_epoch_of(producer_id) {
            Some(current) if marker.coordinator_epoch < current => Err(AppendError::CoordinatorFenced {
                producer_id,
                current,
                got: marker.coordinator_epoch,
            }),
            _ => Ok(()),
        }
    }

    /// Notes an appended transactional batch or marker, also in `producers`.
    pub(crate) fn note(&mut self, header: &BatchHeader, producers: &mut ProducerStates, now_ms: i64) {
        self.is_used = true;
        let producer_id = header.producer_id;
        if header.is_marker() {
            self.closed.push_back(Closed {
                marker: header.base_offset,
                producer_id,
                transaction: self.open.remove(&producer_id),
                producer: producers.saved(producer_id),
            });
            producers.note_marker(header, now_ms);
            producers.release(producer_id);
            if let Some(aborted) = Aborted::by(header) {
                self.note_abort(aborted, header.segment_base);
            }
            return self.assert_invariants(producers);
        }
        producers.note(header, now_ms);
        if !self.open.contains_key(&producer_id) {
            let transaction = OpenTransaction {
                producer_id,
                producer_epoch: header.producer_epoch,
                first_offset: header.base_offset,
                first_timestamp: now_ms,
            };
            self.set_open(transaction, producers);
            self.assert_invariants(producers);
        }
    }

    fn set_open(&mut self, transaction: OpenTransaction, producers: &mut ProducerStates) {
        self.open.insert(transaction.producer_id, transaction);
        self.undecided.insert(transaction.first_offset);
        producers.hold(transaction.producer_id);
    }

    fn forget_open(&mut self, producer_id: ProducerId, producers: &mut ProducerStates) {
        if let Some(transaction) = self.open.remove(&producer_id) {
            self.undecided.remove(&transaction.first_offset);
            producers.release(producer_id);
        }
    }

    /// Forgets the transactions whose markers are below the high watermark.
    pub(crate) fn settle(&mut self, high_watermark: Offset) {
        while let Some(closed) = self.closed.pop_front_if(|c| c.marker < high_watermark) {
            if let Some(transaction) = closed.transaction {
                self.undecided.remove(&transaction.first_offset);
            }
            let end = closed.marker + 1;
            assert!(end <= high_watermark, "a truncation could still reopen {closed:?}");
            self.settled_end = self.settled_end.max(end);
            debug_assert!(self.is_indexed(), "transactions are out of order: {self:?}");
        }
    }

    /// Undoes the markers from `log_end` on, and forgets the transactions that began there. To be
    /// called before [`ProducerStates::truncate`].
    pub(crate) fn truncate(&mut self, log_end: Offset, producers: &mut ProducerStates) {
        while let Some(closed) = self.closed.pop_back_if(|c| c.marker >= log_end) {
            self.forget_open(closed.producer_id, producers);
            producers.restore(closed.producer_id, closed.producer);
            if let Some(transaction) = closed.transaction {
                self.set_open(transaction, producers);
            }
        }
        let gone: Vec<_> = self.open().filter(|t| t.first_offset >= log_end).collect();
        for transaction in gone {
            self.forget_open(transaction.producer_id, producers);
        }
        self.aborts.retain(|a| a.first_marker < log_end);
        if let Some(last) = self.aborts.back_mut() {
            last.last_marker = last.last_marker.min(log_end - 1);
        }
        self.assert_invariants(producers);
    }

    /// The state for a checkpoint; `None` if the log never had a transaction.
    pub(crate) fn stored(&self) -> Option<StoredTransactions> {
        self.is_used.then(|| StoredTransactions {
            open: self.open().collect(),
            closed: self.closed.iter().cloned().collect(),
            settled_end: self.settled_end,
            aborts: self.aborts.iter().copied().collect(),
        })
    }

    /// The state of a checkpoint.
    pub(crate) fn restore(stored: StoredTransactions, producers: &mut ProducerStates) -> Self {
        let closed = stored.closed.iter().filter_map(|c| c.transaction);
        let mut transactions = Self {
            is_used: true,
            open: BTreeMap::new(),
            undecided: closed.map(|t| t.first_offset).collect(),
            closed: stored.closed.into(),
            settled_end: stored.settled_end,
            aborts: stored.aborts.into(),
        };
        for transaction in stored.open {
            transactions.set_open(transaction, producers);
        }
        transactions.assert_invariants(producers);
        transactions
    }
}

/// The locations of abort markers. Segment indexes list the markers, and these methods say which
/// indexes to read.
impl Transactions {
    fn note_abort(&mut self, aborted: Aborted, segment_base: Offset) {
        match self.aborts.back_mut().filter(|a| a.first_marker >= segment_base) {
            Some(aborts) => {
                aborts.last_marker = aborted.marker;
                aborts.first_offset = aborts.first_offset.min(aborted.first_offset);
                aborts.count = aborts.count.saturating_add(1);
            }
            None => self.aborts.push_back(Aborts {
                first_marker: aborted.marker,
                last_marker: aborted.marker,
                first_offset: aborted.first_offset,
                count: 1,
            }),
        }
    }

    /// Whether the last segment, which begins at `base`, has reached [`ABORTS_PER_SEGMENT`] abort
    /// markers.
    pub(crate) fn fills_segment(&self, base: Offset) -> bool {
        (self.aborts.back()).is_some_and(|a| a.first_marker >= base && a.count >= ABORTS_PER_SEGMENT)
    }

    /// The first offset from `from` on that may hold the abort marker of a transaction that began
    /// below `until`.
    #[must_use]
    pub(crate) fn next_abort(&self, from: Offset, until: Offset) -> Option<Offset> {
        let first = self.aborts.partition_point(|a| a.last_marker < from);
        let aborts = self.aborts.range(first..).find(|a| a.first_offset < until)?;
        Some(aborts.first_marker.max(from))
    }

    /// No transaction that is aborted from `from` to below `until` began before this offset. `None` if
    /// there is none.
    pub(crate) fn earliest_aborted(&self, from: Offset, until: Offset) -> Option<Offset> {
        let first = self.aborts.partition_point(|a| a.last_marker < from);
        let within = self.aborts.range(first..).take_while(|a| a.first_marker < until);
        within.map(|a| a.first_offset).min()
    }

    /// Forgets abort markers below the log start.
    pub(crate) fn trim_start(&mut self, log_start: Offset) {
        while self.aborts.pop_front_if(|a| a.last_marker < log_start).is_some() {}
    }
}
