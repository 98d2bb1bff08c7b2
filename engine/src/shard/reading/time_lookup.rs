//! Looks up records by timestamp, for ListOffsets.

use std::rc::Rc;

use bytes::Bytes;

use super::read::Room;
use crate::{
    error::{BatchError, ReadError},
    format::batch::Batch,
    host::Host,
    kafka_batch::{BATCH_HEADER_LEN, BatchInfo, stored},
    log::{LogState, SegmentMeta},
    shard::{Shard, partition::Partition},
    types::{LeaderEpoch, Offset, PartitionKey},
};

/// A record that a look-up by time found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundTime {
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp, ms.
    pub timestamp: i64,
    /// The leader epoch it was written under.
    pub leader_epoch: LeaderEpoch,
}

/// Reads the timestamps of a compressed batch's records: the engine does not decompress anything
/// itself.
pub trait RecordTimes {
    /// Shows the offset (less the base offset) and the timestamp of each record in `packed`, in
    /// order, until `visit` returns false. It may take long, and lets other tasks run meanwhile.
    ///
    /// # Errors
    /// The batch cannot be read.
    fn each(
        &self,
        info: &BatchInfo,
        packed: Bytes,
        visit: &mut dyn FnMut(i32, i64) -> bool,
    ) -> impl Future<Output = Result<(), BatchError>>;
}

impl<H: Host> Shard<H> {
    /// The first record whose timestamp is at least `timestamp` (KIP-79), below the high watermark.
    ///
    /// # Errors
    /// As [`read`](Self::read); [`ReadError::Batch`] if a compressed batch has to be opened and
    /// does not decompress.
    pub async fn find_time(
        &self,
        key: PartitionKey,
        timestamp: i64,
        times: &impl RecordTimes,
    ) -> Result<Option<FoundTime>, ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let limit = LogState::high_watermark;
        let find = async || self.find_time_below(key, Offset::MIN, timestamp, limit, times).await;
        partition.undisturbed(find).await
    }

    /// The first of the records with the largest timestamp (KIP-734); `None` if no record has a
    /// timestamp. As in Kafka it may be above the high watermark.
    ///
    /// # Errors
    /// As [`find_time`](Self::find_time).
    pub async fn find_max_timestamp(
        &self,
        key: PartitionKey,
        times: &impl RecordTimes,
    ) -> Result<Option<FoundTime>, ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let find = async || self.find_max_once(&partition, times).await;
        partition.undisturbed(find).await
    }

    async fn find_max_once(
        &self,
        partition: &Rc<Partition>,
        times: &impl RecordTimes,
    ) -> Result<Option<FoundTime>, ReadError> {
        let key = partition.key;
        let (log_start, first, second, later_max) = {
            let state = partition.state.borrow();
            let Some((first, later)) = state.segments().split_first() else {
                return Ok(None);
            };
            let second = later.first().map_or(Offset::MAX, |s| s.base);
            let later_max = later.iter().map(|s| s.max_timestamp).fold(-1, i64::max);
            (state.log_start(), *first, second, later_max)
        };
        // Only the first segment can lack records, and with them the one with its largest timestamp.
        if first.max_timestamp >= later_max.max(0) {
            let limit = |state: &LogState| state.log_end().min(second);
            let mut found = None;
            if first.max_timestamp_offset >= log_start {
                found = (self.find_in_segment(partition, first, log_start, first.max_timestamp, limit, times)).await?;
            }
            if found.is_none() {
                found = self.find_latest(key, log_start, limit, times).await?;
            }
            if let Some(found) = found.filter(|found| found.timestamp >= later_max.max(0)) {
                return Ok(Some(found));
            }
        }
        if later_max < 0 {
            return Ok(None);
        }
        self.find_time_below(key, second, later_max, LogState::log_end, times)
            .await
    }

    /// The first of the records with the largest timestamp from `from` to the offset that `limit`
    /// gives. Reads each batch once, and opens two at most.
    async fn find_latest(
        &self,
        key: PartitionKey,
        from: Offset,
        limit: impl Fn(&LogState) -> Offset,
        times: &impl RecordTimes,
    ) -> Result<Option<FoundTime>, ReadError> {
        // The header of a batch that begins before `from` may have the timestamp of a deleted record.
        let (mut partial, mut best) = (None, None::<Batch>);
        let mut look = |batch: &Batch| {
            if batch.header.base_offset < from {
                partial = Some(batch.clone());
            } else if (best.as_ref()).is_none_or(|best| batch.header.max_timestamp > best.header.max_timestamp) {
                best = Some(batch.clone());
            }
            true
        };
        self.visit_below(key, from, limit, &Room::unlimited(), &mut look)
            .await?;
        let mut latest = None::<FoundTime>;
        for batch in [partial, best].into_iter().flatten() {
            let look = |record: FoundTime| {
                latest = latest.filter(|l| l.timestamp >= record.timestamp).or(Some(record));
                true
            };
            each_record(&batch, from, times, look).await?;
        }
        Ok(latest)
    }

    /// As [`find_time`](Self::find_time), in the segments from base offset `from` on, and below the
    /// offset that `limit` gives.
    async fn find_time_below(
        &self,
        key: PartitionKey,
        from: Offset,
        timestamp: i64,
        limit: impl Fn(&LogState) -> Offset + Copy,
        times: &impl RecordTimes,
    ) -> Result<Option<FoundTime>, ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        // A limit that grew during the search would find a later record than one that it had hidden before.
        let (mut end, first_limit) = (from, limit(&partition.state.borrow()));
        loop {
            // The records that a segment's largest timestamp is of may have been deleted.
            let (log_start, segment) = {
                let state = partition.state.borrow();
                let rest = &state.segments()[state.segments().partition_point(|s| s.base < end)..];
                let mut rest = rest.iter().skip_while(|s| s.max_timestamp < timestamp);
                let segment = rest.next().copied();
                end = rest.next().map_or(Offset::MAX, |next| next.base);
                (state.log_start(), segment)
            };
            let Some(segment) = segment else {
                return Ok(None);
            };
            let limit = |state: &LogState| limit(state).min(first_limit).min(end);
            let found = (self.find_in_segment(&partition, segment, log_start, timestamp, limit, times)).await?;
            if found.is_some() || end == Offset::MAX {
                return Ok(found);
            }
        }
    }

    /// The first record at or after a time in one segment, whose end `limit` gives.
    async fn find_in_segment(
        &self,
        partition: &Rc<Partition>,
        segment: SegmentMeta,
        log_start: Offset,
        timestamp: i64,
        limit: impl Fn(&LogState) -> Offset + Copy,
        times: &impl RecordTimes,
    ) -> Result<Option<FoundTime>, ReadError> {
        let key = partition.key;
        // Batches in memory may not be in the segment yet, so the index is asked for an offset and
        // not for a position.
        let mut from = segment.base.max(log_start);
        if !partition.is_in_memory(from) {
            let snapshot = partition.snapshot(segment);
            let begin = self
                .with_index(partition, &snapshot, |index| index.offset_of_time(timestamp))
                .await?;
            from = from.max(begin.unwrap_or(segment.base));
        }
        loop {
            let is_candidate = |batch: &Batch| batch.header.max_timestamp >= timestamp;
            let Some(batch) = self.first_batch(key, from, limit, is_candidate).await? else {
                return Ok(None);
            };
            let mut found = None;
            let look = |record: FoundTime| {
                found = (record.timestamp >= timestamp).then_some(record);
                found.is_none()
            };
            each_record(&batch, log_start, times, look)
                .await
                .map_err(ReadError::Batch)?;
            if found.is_some() {
                return Ok(found);
            }
            // The log start stands inside this batch, and the matching records before it.
            from = batch.header.last_offset + 1;
        }
    }

    /// The first batch from an offset on that is `wanted`.
    async fn first_batch(
        &self,
        key: PartitionKey,
        from: Offset,
        limit: impl Fn(&LogState) -> Offset,
        wanted: impl Fn(&Batch) -> bool,
    ) -> Result<Option<Batch>, ReadError> {
        let mut found = None;
        let mut look = |batch: &Batch| {
            found = wanted(batch).then(|| batch.clone());
            found.is_none()
        };
        self.visit_below(key, from, limit, &Room::unlimited(), &mut look)
            .await?;
        Ok(found)
    }
}

/// Shows the records of a batch from offset `from` on, until `visit` returns false. A batch that is
/// not Kafka's counts as one record.
async fn each_record(
    batch: &Batch,
    from: Offset,
    times: &impl RecordTimes,
    mut visit: impl FnMut(FoundTime) -> bool,
) -> Result<(), BatchError> {
    let header = &batch.header;
    let whole = FoundTime {
        offset: header.base_offset.max(from),
        timestamp: header.max_timestamp,
        leader_epoch: header.leader_epoch,
    };
    if header.is_gap() {
        return Ok(());
    }
    if !header.is_kafka() {
        visit(whole);
        return Ok(());
    }
    let (info, len) = stored::parse(&batch.payload)?;
    let mut visit = |delta: i32, timestamp: i64| {
        let offset = header.base_offset + i64::from(delta);
        offset < from
            || visit(FoundTime {
                offset,
                timestamp,
                ..whole
            })
    };
    let records = batch.payload.slice(BATCH_HEADER_LEN..len);
    if info.compression() == 0 || info.record_count == 0 {
        return stored::for_each_record(&records, &info, |r| visit(r.offset_delta, r.timestamp));
    }
    times.each(&info, records, &mut visit).await
}
