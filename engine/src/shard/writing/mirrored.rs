//! Appends of batches that another cluster's log holds, at the offsets that they have there.
//!
//! The log's offsets are contiguous, so every hole becomes a gap. Sequence numbers and epochs of
//! producers are not checked: the other cluster has accepted them. Leader epochs are this log's own.

use bytes::Bytes;

use crate::{
    error::{AppendError, BatchError},
    format::batch::{Batch, BatchHeader, RecordKind},
    host::{COPIED_PAYLOAD_BYTES_MAX, Host},
    kafka_batch::{self, BatchInfo, Marker, stored},
    log::producer_state::PRODUCERS_MAX,
    shard::{
        Shard,
        partition::RecentBatches,
        writing::append::{AppendSource, Appended},
    },
    sync::Permit,
    types::{LeaderEpoch, Offset, PartitionKey},
};

/// Offsets of one gap. Followers refuse a header that spans more than a Kafka batch can.
const GAP_OFFSETS_MAX: i64 = 1 << 31;
/// Offsets that one append may advance the log by. Their gaps take 8 MiB.
const ADVANCE_MAX: i64 = 1 << 47;

/// A batch of a Fetch response, whose CRC is checked.
#[derive(Clone, Debug)]
pub struct FetchedBatch {
    base_offset: Offset,
    info: BatchInfo,
    marker: Option<Marker>,
    payload: Bytes,
}

fn invalid(reason: &'static str) -> BatchError {
    BatchError::Invalid { reason }
}

impl FetchedBatch {
    /// Takes the first batch from the records of a response. `None` if they hold no whole batch.
    ///
    /// # Errors
    /// The batch has an old format, is damaged, or contradicts itself. `records` is unchanged then.
    pub fn take(records: &mut Bytes) -> Result<Option<Self>, BatchError> {
        let (info, len) = match stored::parse(records) {
            Err(BatchError::Truncated { .. }) => return Ok(None),
            parsed => parsed?,
        };
        let base_offset = kafka_batch::base_offset(records)?;
        if !(0..i64::MAX / 2).contains(&base_offset.0) {
            return Err(invalid("a batch has an impossible offset"));
        }
        if info.is_transactional() && (info.producer_id < 0 || info.producer_epoch < 0) {
            return Err(invalid("a transactional batch has no producer"));
        }
        let marker = Marker::from_batch(&records[..len])?;
        if marker.is_some() && (!info.is_transactional() || info.last_offset_delta != 0) {
            return Err(invalid("a control batch is not one transaction's marker"));
        }
        Ok(Some(Self {
            base_offset,
            info,
            marker,
            payload: records.split_to(len),
        }))
    }

    /// Memory that a batch of `len` bytes takes once it is appended, with a gap before it.
    #[must_use]
    pub fn memory_for(len: usize) -> usize {
        RecentBatches::size_for(len) + RecentBatches::size_for(0)
    }

    /// Its first offset.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        self.base_offset
    }

    /// The offset after its last one.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.base_offset + i64::from(self.info.last_offset_delta) + 1
    }

    /// Its header.
    #[must_use]
    pub fn info(&self) -> &BatchInfo {
        &self.info
    }

    /// All its bytes.
    #[must_use]
    pub fn payload(&self) -> &Bytes {
        &self.payload
    }

    fn into_stored(self, key: PartitionKey, leader_epoch: LeaderEpoch) -> Batch {
        let mut header = match &self.marker {
            Some(marker) => BatchHeader::for_marker(key, marker, &self.payload),
            None => BatchHeader::for_kafka(key, &self.info, &self.payload),
        };
        header.leader_epoch = leader_epoch;
        // A mirror fetches truncated batches again, so a thinned one need not prevent a truncation.
        if header.is_thinned() {
            header.set_replaced_below(Offset(0));
        }
        let payload = self.payload;
        Batch { header, payload }
    }
}

/// The gaps for the offsets from `from` to below `to`.
fn gaps(key: PartitionKey, leader_epoch: LeaderEpoch, from: Offset, to: Offset) -> impl Iterator<Item = Batch> {
    (from.0..to.0).step_by(GAP_OFFSETS_MAX as usize).map(move |base| {
        let removed = BatchHeader {
            last_offset: Offset(to.0.min(base + GAP_OFFSETS_MAX) - 1),
            leader_epoch,
            ..BatchHeader::marker(RecordKind::Batch, key, Offset(base))
        };
        Batch {
            header: removed.gap(),
            payload: Bytes::new(),
        }
    })
}

impl<H: Host> Shard<H> {
    /// Extends a log that ends at `offsets.start` to `offsets.end`, with these batches at their own
    /// offsets and gaps between them. A batch without records becomes a gap, too.
    ///
    /// # Errors
    /// [`BatchError::Invalid`] if the log ends elsewhere, or the batches are out of order or beyond
    /// `offsets`. Otherwise as [`append`](Self::append); nothing is appended then.
    pub fn append_mirrored(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        offsets: std::ops::Range<Offset>,
        fetched: Vec<FetchedBatch>,
        permit: Permit,
    ) -> Result<Appended, AppendError> {
        let partition = self.partition(&key).ok_or(AppendError::UnknownPartition(key))?;
        let (mut next, open) = partition.with_state(|s| (s.log_end(), s.transactions.open().len()));
        if next != offsets.start || offsets.is_empty() || offsets.end - next > ADVANCE_MAX {
            return Err(invalid("the offsets of mirrored batches do not follow the end of this log").into());
        }
        // The producers of open transactions are never forgotten.
        if open >= PRODUCERS_MAX {
            let (max, scope) = (PRODUCERS_MAX, "mirrored partition");
            return Err(AppendError::TooManyTransactions { max, scope });
        }
        let mut batches = Vec::with_capacity(fetched.len());
        for batch in fetched.into_iter().filter(|batch| batch.info.record_count > 0) {
            if batch.base_offset < next || batch.end_offset() > offsets.end {
                return Err(invalid("mirrored batches are out of order").into());
            }
            batches.extend(gaps(key, epoch, next, batch.base_offset));
            next = batch.end_offset();
            batches.push(batch.into_stored(key, epoch));
        }
        batches.extend(gaps(key, epoch, next, offsets.end));
        self.check_appendable(&partition, &batches)?;
        // A large batch would keep its whole response or object, which may be thousands of times as long.
        for batch in (batches.iter_mut()).filter(|batch| batch.payload.len() > COPIED_PAYLOAD_BYTES_MAX) {
            batch.payload = self.0.host.copy_payload(&batch.payload);
        }
        Ok(self.append_to_log(&partition, batches, permit, AppendSource::Producer(None)))
    }
}
