//! `read_committed` reads with their aborted transactions, and what a partition knows of open ones.
//!
//! Invariant: a segment without an index is scanned for abort markers. A missing index never means
//! that no transaction was aborted.

use std::rc::Rc;

use bytes::Bytes;

use crate::{
    error::ReadError,
    host::Host,
    log::{Aborted, LogState, OpenTransaction},
    segment::index::SegmentIndex,
    shard::{
        Partition, Shard,
        reading::{
            read::{Records, out_of_range},
            served::{Served, Uncopied},
        },
    },
    types::{Offset, PartitionKey, ProducerEpoch, ProducerId},
};

/// Least ratio of uncopied to copied bytes in pieces that are held for long.
const SHARED_TO_COPIED_MIN: usize = 8;

impl<H: Host> Shard<H> {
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
        let (records, aborted) = self
            .read_stable(&partition, offset, (max_bytes, at_least_one), None)
            .await?;
        partition.note_read(records.bytes.len());
        Ok((records, aborted))
    }

    /// As [`read`](Self::read) or [`read_committed`](Self::read_committed), without a copy of the long
    /// batches. Also returns the offset at which the next read begins.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn serve(
        &self,
        key: PartitionKey,
        offset: Offset,
        (max_bytes, at_least_one): (usize, bool),
        is_committed: bool,
    ) -> Result<(Served, Offset, Vec<Aborted>), ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let (room, mut uncopied) = ((max_bytes, at_least_one), Uncopied::for_response());
        let read = self.read_isolated(&partition, offset, room, is_committed, Some(&mut uncopied));
        let (records, aborted) = read.await?;
        let served = uncopied.with_copied(records.bytes, records.next_offset);
        partition.note_read(served.len());
        Ok((served, records.next_offset, aborted))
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
        let read = self.read_isolated(&partition, offset, (max_bytes, true), is_committed, None);
        partition.read_untracked(read).await
    }

    /// As [`inspect`](Self::inspect) of committed batches, in pieces that may be held for long. Long batches are not
    /// copied if they are most of the bytes. Short ones between them would be in memory twice.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn inspect_in_pieces(
        &self,
        key: PartitionKey,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<(Vec<Bytes>, Vec<Aborted>), ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let mut uncopied = Uncopied::for_keeping();
        let read = self.read_stable(&partition, offset, (max_bytes, true), Some(&mut uncopied));
        let (records, aborted) = partition.read_untracked(read).await?;
        let is_mostly_shared = uncopied.bytes() >= SHARED_TO_COPIED_MIN * records.bytes.len();
        let served = uncopied.with_copied(records.bytes, records.next_offset);
        if !is_mostly_shared {
            return Ok((vec![served.into()], aborted));
        }
        let (first, mut pieces) = served.into_pieces();
        pieces.insert(0, first);
        Ok((pieces, aborted))
    }

    async fn read_isolated(
        &self,
        partition: &Rc<Partition>,
        offset: Offset,
        room: (usize, bool),
        is_committed: bool,
        uncopied: Option<&mut Uncopied>,
    ) -> Result<(Records, Vec<Aborted>), ReadError> {
        if is_committed {
            return self.read_stable(partition, offset, room, uncopied).await;
        }
        let read = self.read_below(partition, offset, LogState::high_watermark, room, uncopied);
        Ok((read.await?, Vec::new()))
    }

    async fn read_stable(
        &self,
        partition: &Rc<Partition>,
        offset: Offset,
        room: (usize, bool),
        mut uncopied: Option<&mut Uncopied>,
    ) -> Result<(Records, Vec<Aborted>), ReadError> {
        loop {
            let truncations = partition.truncations();
            let limit = LogState::last_stable_offset;
            let records = (self.read_below(partition, offset, limit, room, uncopied.as_deref_mut())).await?;
            let aborted = self.aborted(partition, offset, records.next_offset).await;
            if partition.truncations() == truncations {
                return Ok((records, aborted?));
            }
            if let Some(uncopied) = uncopied.as_deref_mut() {
                uncopied.clear();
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
            let query = |index: &SegmentIndex| {
                let overlapping = index.aborted_from(next).iter().filter(|a| a.first_offset < until);
                overlapping.copied().collect::<Vec<_>>()
            };
            match self.with_index(partition, &segment, query).await {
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
