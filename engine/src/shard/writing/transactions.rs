//! The appends of transactions: markers, the coordinators' own batches, and the limit of open
//! transactions.

use std::rc::Rc;

use bytes::Bytes;

use crate::{
    error::{AppendError, BatchError},
    format::batch::{Batch, BatchHeader},
    host::Host,
    kafka_batch::{BatchInfo, Marker},
    log::{LogState, OPEN_TRANSACTIONS_MAX},
    shard::{
        Partition, Shard,
        writing::append::{AppendSource, Appended, kafka_batches},
    },
    sync::{Permit, Usage},
    types::{LeaderEpoch, PartitionKey},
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
        let batches = vec![Batch::of_marker(key, epoch, &marker, self.timestamp_ms())];
        self.check_appendable(&partition, &batches)?;
        // Producers that abort empty transactions leave half of the reserve to the others.
        let is_empty = partition.with_state(|s| s.transactions.open_of(marker.producer_id).is_none());
        if is_empty && self.0.disk_space.for_cleaner() == 0 {
            let reason = "the rest of the disk's reserve is for transactions that have records".into();
            return Err(AppendError::DiskFull { reason });
        }
        partition.with_state(|s| s.transactions.check_marker(&marker, &s.producers))?;
        Ok(self.append_to_log(&partition, batches, permit, AppendSource::Producer(None)))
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
