//! Looks up uploaded records by timestamp, for ListOffsets.

use std::ops::Range;

use millrace_cluster::metadata::tier::{Catalog, TierPart};
use millrace_engine::{
    Offset, PartitionKey,
    host::Host,
    kafka_batch::{BATCH_HEADER_LEN, stored},
    shard::{FoundTime, RecordTimes},
};

use super::{
    Remote,
    format::{self, Chunk},
    reader::StoreReader,
};
use crate::error::BrokerError;

/// A search among some offsets of a partition.
pub(crate) struct Search<'a, H: Host, T> {
    remote: &'a Remote<H>,
    key: PartitionKey,
    catalog: &'a Catalog,
    offsets: Range<Offset>,
    times: &'a T,
}

impl<H: Host> Remote<H> {
    /// `times` reads the timestamps in compressed batches.
    pub(crate) fn search<'a, T>(
        &'a self,
        (key, catalog): (PartitionKey, &'a Catalog),
        offsets: Range<Offset>,
        times: &'a T,
    ) -> Search<'a, H, T> {
        Search {
            remote: self,
            key,
            catalog,
            offsets,
            times,
        }
    }
}

impl<H: Host, T: RecordTimes> Search<'_, H, T> {
    /// The first record whose timestamp is at least `time`.
    pub(crate) async fn first_at(&self, time: i64) -> Result<Option<FoundTime>, BrokerError> {
        let is_candidate = |base, end, newest| newest >= time && end > self.offsets.start && base < self.offsets.end;
        let may_have = |part: &&TierPart| is_candidate(part.base, part.end, part.max_timestamp);
        for part in self.catalog.parts.iter().filter(may_have) {
            for object in self.remote.objects_of(self.key, part).await?.iter().filter(may_have) {
                let chunks = self.remote.index(self.key, object).await?;
                for chunk in chunks.iter().filter(|c| is_candidate(c.base, c.end, c.max_timestamp)) {
                    let mut found = None;
                    let look = |record: FoundTime| {
                        found = (record.timestamp >= time).then_some(record);
                        found.is_none()
                    };
                    self.each_record(object, chunk, time, look).await?;
                    if found.is_some() {
                        return Ok(found.filter(|found| found.offset < self.offsets.end));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp from the first offset to the catalog's end; negative if there is none.
    pub(crate) async fn max_timestamp(&self) -> Result<i64, BrokerError> {
        let (start, mut largest) = (self.offsets.start, -1);
        // A summary that begins before the start may have the timestamp of a deleted record.
        let mut is_cut = |base, end, newest: i64| {
            if base >= start {
                largest = largest.max(newest);
            }
            base < start && end > start
        };
        let mut cut_part = |parts: &[TierPart]| {
            (parts.iter().filter(|p| is_cut(p.base, p.end, p.max_timestamp))).fold(None, |_, p| Some(*p))
        };
        let Some(part) = cut_part(&self.catalog.parts) else {
            return Ok(largest);
        };
        let Some(object) = cut_part(&self.remote.objects_of(self.key, &part).await?) else {
            return Ok(largest);
        };
        let chunks = self.remote.index(self.key, &object).await?;
        let cut: Vec<_> = chunks
            .iter()
            .filter(|c| is_cut(c.base, c.end, c.max_timestamp))
            .collect();
        for chunk in cut {
            let time = largest;
            let look = |record: FoundTime| {
                largest = largest.max(record.timestamp);
                true
            };
            self.each_record(&object, chunk, time, look).await?;
        }
        Ok(largest)
    }

    /// Shows a chunk's records from the first offset on, until `visit` returns false. Batches with only
    /// older records than `time` are skipped.
    async fn each_record(
        &self,
        object: &TierPart,
        chunk: &Chunk,
        time: i64,
        mut visit: impl FnMut(FoundTime) -> bool,
    ) -> Result<(), BrokerError> {
        let (remote, mut goes_on) = (self.remote, true);
        let loaded = remote
            .load((self.key, object, chunk), &StoreReader::Broker, || true)
            .await?;
        let loaded = loaded.expect("the broker neither leaves nor pauses");
        remote.note_use(self.key, chunk, &StoreReader::Broker, true);
        for batch in format::batches(&loaded.1) {
            let batch = batch?;
            if batch.end <= self.offsets.start || batch.info.max_timestamp < time {
                continue;
            }
            let mut visit = |delta: i32, timestamp| {
                let record = FoundTime {
                    offset: batch.base + i64::from(delta),
                    timestamp,
                    leader_epoch: batch.epoch,
                };
                goes_on = record.offset < self.offsets.start || visit(record);
                goes_on
            };
            let records = loaded.1.slice(batch.bytes.start + BATCH_HEADER_LEN..batch.bytes.end);
            match batch.info.compression() == 0 || batch.info.record_count == 0 {
                true => stored::for_each_record(&records, &batch.info, |r| visit(r.offset_delta, r.timestamp))?,
                false => self.times.each(&batch.info, records, &mut visit).await?,
            }
            if !goes_on {
                break;
            }
        }
        Ok(())
    }
}
