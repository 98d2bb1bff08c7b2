//! Transactions on a shard: markers, the coordinators' own batches, the limit of open transactions,
//! and `read_committed` reads with their aborted transactions.
//!
//! Invariant: a segment without an index is scanned for abort markers. A missing index never means
//! that no transaction was aborted.

use std::rc::Rc;

use bytes::Bytes;

use crate::{
    error::{AppendError, BatchError, ReadError},
    format::batch::{Batch, BatchHeader},
    host::Host,
    kafka_batch::{BatchInfo, Marker},
    log::{Aborted, LogState, OPEN_TRANSACTIONS_MAX, OpenTransaction},
    segment::index::SegmentIndex,
    shard::{
        Appended, Partition, Records, Shard,
        append::{Source, kafka_batches},
        read::out_of_range,
    },
    sync::{Permit, Usage},
    types::{LeaderEpoch, Offset, PartitionKey, ProducerEpoch, ProducerId},
};

impl<H: Host> Shard<H> {
    /// Appends a transaction's marker, also if the transaction has no records here. It is always
    /// flushed, and may use the disk space that is kept free of clients' records. It counts once the
    /// high watermark has passed it.
    ///
    /// # Errors
    /// [`AppendError::ProducerFenced`] and [`AppendError::CoordinatorFenced`] for a marker that is out
    /// of date, and as [`append`](Self::append).
    pub fn append_marker(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        marker: Marker,
        permit: Permit,
    ) -> Result<Appended, AppendError> {
        if marker.producer_id < 0 || marker.producer_epoch < 0 {
            let reason = "a marker needs a producer id and epoch";
            return Err(BatchError::Invalid { reason }.into());
        }
        let partition = self.partition(&key).ok_or(AppendError::UnknownPartition(key))?;
        let batches = vec![Batch::of_marker(key, epoch, &marker, self.0.host.now_ms())];
        self.check_appendable(&partition, &batches)?;
        partition.with_state(|s| s.transactions.check_marker(&marker, &s.producers))?;
        Ok(self.take_in(&partition, batches, permit, Source::Producer(None)))
    }

    /// As [`append`](Self::append), for a coordinator's batches. Those that it writes in a producer's
    /// transaction have no sequence numbers, so only their epochs are checked.
    ///
    /// # Errors
    /// [`AppendError`]; nothing is appended then.
    pub fn append_own(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        batches: Vec<(BatchInfo, Bytes)>,
        permit: Permit,
    ) -> Result<Appended, AppendError> {
        let partition = self.partition(&key).ok_or(AppendError::UnknownPartition(key))?;
        let batches = kafka_batches(key, epoch, batches)?;
        self.check_appendable(&partition, &batches)?;
        partition.with_state(|s| batches.iter().try_for_each(|b| s.producers.check_epoch(&b.header)))?;
        self.append_checked(&partition, None, batches, permit)
    }

    /// The open transactions of the shard and those of the partition that has most, with their limits.
    #[must_use]
    pub fn open_transactions(&self) -> [Usage; 2] {
        let producers = self.0.producers.borrow();
        let of_partition = |partition: &Rc<Partition>| partition.with_state(|s| s.transactions.open().len());
        let most = (producers.held() > 0).then(|| self.partitions().iter().map(of_partition).max());
        let limits = [
            (producers.held(), producers.held_max()),
            (most.flatten().unwrap_or(0), OPEN_TRANSACTIONS_MAX),
        ];
        limits.map(|(used, limit)| Usage {
            used: used as u64,
            limit: limit as u64,
        })
    }

    /// Fails if a batch does not belong to its producer's open transaction, or opens one too many.
    pub(super) fn check_transactions(&self, state: &LogState, batches: &[Batch]) -> Result<(), AppendError> {
        let mut opened = 0;
        for batch in batches {
            opened += usize::from(state.transactions.check_batch(&batch.header)?);
        }
        if opened == 0 {
            return Ok(());
        }
        // Their producers are never forgotten, so they must fit into the shard's limit of producers.
        let producers = self.0.producers.borrow();
        for (open, max, scope) in [
            (state.transactions.open().len(), OPEN_TRANSACTIONS_MAX, "partition"),
            (producers.held(), producers.held_max(), "core"),
        ] {
            if open + opened > max {
                return Err(AppendError::TooManyTransactions { max, scope });
            }
        }
        Ok(())
    }

    /// As [`read`](Self::read), up to the last stable offset. Also returns the aborted transactions
    /// that overlap the records.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn read_committed(
        &self,
        key: PartitionKey,
        offset: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<(Records, Vec<Aborted>), ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let (records, aborted) = self.read_stable(&partition, offset, max_bytes, at_least_one).await?;
        partition.note_read(records.bytes.len());
        Ok((records, aborted))
    }

    /// As [`read`](Self::read) or [`read_committed`](Self::read_committed) of at least one batch, for
    /// a reader that is no client: it does not count as the partition's traffic, or as a failed reader.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn inspect(
        &self,
        key: PartitionKey,
        offset: Offset,
        max_bytes: usize,
        is_committed: bool,
    ) -> Result<(Records, Vec<Aborted>), ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        if is_committed {
            let read = self.read_stable(&partition, offset, max_bytes, true);
            return partition.read_aside(read).await;
        }
        let read = self.read_below(&partition, offset, LogState::high_watermark, max_bytes, true);
        Ok((partition.read_aside(read).await?, Vec::new()))
    }

    async fn read_stable(
        &self,
        partition: &Rc<Partition>,
        offset: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<(Records, Vec<Aborted>), ReadError> {
        loop {
            let truncations = partition.truncations();
            let limit = LogState::last_stable_offset;
            let records = (self.read_below(partition, offset, limit, max_bytes, at_least_one)).await?;
            let aborted = self.aborted(partition, offset, records.next_offset).await;
            if partition.truncations() == truncations {
                return Ok((records, aborted?));
            }
        }
    }

    /// The aborted transactions that began below `until` and ended at or after `from`, in the order
    /// of their markers. The list is complete if `until` is at most the last stable offset. A
    /// segment without an index is scanned.
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] if the log start has passed `from`, because markers may be gone
    /// then; [`ReadError::UnknownPartition`]; any failure of the disk.
    pub async fn aborted(
        &self,
        partition: &Rc<Partition>,
        from: Offset,
        until: Offset,
    ) -> Result<Vec<Aborted>, ReadError> {
        if from >= until {
            return Ok(Vec::new());
        }
        let (mut found, mut next) = (Vec::new(), from);
        let mut failure = None;
        loop {
            if partition.is_removed() {
                return Err(ReadError::UnknownPartition(partition.key));
            }
            let (segment, end) = {
                let state = partition.state.borrow();
                if from < state.log_start() {
                    return Err(out_of_range(&state, from));
                }
                if let Some(error) = failure {
                    return Err(error);
                }
                let marker = state.transactions.next_abort(next, until);
                let Some(at) = marker.and_then(|marker| state.segment_index(marker)) else {
                    return Ok(found);
                };
                let end = state.segments().get(at + 1).map_or(Offset::MAX, |s| s.base);
                (partition.snapshot(state.segments()[at]), end)
            };
            let ask = |index: &SegmentIndex| {
                let overlapping = index.aborted_from(next).iter().filter(|a| a.first_offset < until);
                overlapping.copied().collect::<Vec<_>>()
            };
            match self.with_index(partition, &segment, ask).await {
                _ if partition.truncations() != segment.truncations => {}
                Ok(aborted) => {
                    found.extend(aborted);
                    next = end;
                }
                // Reported above, unless the segment was removed meanwhile.
                Err(error) => failure = Some(error),
            }
        }
    }
}

impl Batch {
    /// A marker's batch, without offsets yet.
    fn of_marker(key: PartitionKey, epoch: LeaderEpoch, marker: &Marker, now_ms: i64) -> Self {
        let payload = marker.to_batch(now_ms);
        let mut header = BatchHeader::for_marker(key, marker, &payload);
        header.leader_epoch = epoch;
        Self { header, payload }
    }
}

/// Transactions.
impl Partition {
    /// See [`LogState::last_stable_offset`].
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        self.state.borrow().last_stable_offset()
    }

    /// A producer's open transaction. A marker ends it as soon as it is appended.
    #[must_use]
    pub fn open_transaction(&self, producer_id: ProducerId) -> Option<OpenTransaction> {
        self.state.borrow().transactions.open_of(producer_id)
    }

    /// All open transactions, by producer id.
    #[must_use]
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.state.borrow().transactions.open().collect()
    }

    /// The epoch of a producer's last batch or marker, unless the producer is forgotten.
    #[must_use]
    pub fn producer_epoch(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        self.state.borrow().producers.epoch_of(producer_id)
    }
}
