//! Compares two batches by their records, whatever their compression and whichever records compaction has removed.

use bytes::Bytes;
use millrace_engine::{
    BatchError, Offset,
    host::Host,
    kafka_batch::{self, BATCH_HEADER_LEN, stored},
};

use super::{
    context::Context,
    decompression::{BatchLimits, Holds},
};

/// What our log has in the place of their batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PairVerdict {
    Agrees,
    Differs(Offset),
    /// Compaction has removed that offset from our batch, and the two have no offset in common.
    Lacks(Offset),
}

/// Whether records that differ only in their timestamps are different records.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timestamps {
    Compared,
    Ignored,
}

impl Timestamps {
    fn agree(self, ours: i64, theirs: i64) -> bool {
        matches!(self, Self::Ignored) || ours == theirs
    }
}

/// A batch of our log, and one that a mirror's source or a producer has for the same offsets.
pub(crate) struct Pair {
    pub(crate) base_offset: Offset,
    pub(crate) ours: Bytes,
    pub(crate) theirs: Bytes,
    pub(crate) timestamps: Timestamps,
}

impl Pair {
    /// Whether the batches agree byte for byte behind their headers. That takes no decompression.
    pub(crate) fn has_equal_bytes(&self) -> Result<bool, BatchError> {
        let ours = kafka_batch::header(&self.ours)?;
        let theirs = kafka_batch::header(&self.theirs)?;
        Ok(self.timestamps.agree(ours.max_timestamp, theirs.max_timestamp)
            && self.ours[BATCH_HEADER_LEN..] == self.theirs[BATCH_HEADER_LEN..])
    }

    /// The most memory that [`verdict`](Self::verdict) takes.
    fn need(&self, limits: BatchLimits) -> u64 {
        let need = |batch: &Bytes| match kafka_batch::header(batch).map_or(0, |info| info.compression()) {
            0 => 0,
            codec => limits.need(codec, &batch[BATCH_HEADER_LEN..], Holds::All),
        };
        need(&self.ours).saturating_add(need(&self.theirs))
    }

    /// The batches agree if they have records at the same offsets, and all of those are equal.
    fn verdict(&self, limits: BatchLimits) -> Result<PairVerdict, BatchError> {
        // Our cleaner clears the transactional attribute even of a batch that is too large to decompress.
        if self.has_equal_bytes()? {
            return Ok(PairVerdict::Agrees);
        }
        let our_info = kafka_batch::header(&self.ours)?;
        let their_info = kafka_batch::header(&self.theirs)?;
        let [ours, theirs] = [&self.ours, &self.theirs].map(|batch| batch.slice(BATCH_HEADER_LEN..));
        let open = |codec, records: Bytes| match codec {
            0 => Ok(records),
            _ => limits.decompress(codec, &records).map(Bytes::from),
        };
        let ours = open(our_info.compression(), ours)?;
        let theirs = open(their_info.compression(), theirs)?;
        let mut our_records = stored::records(&ours, &our_info);
        let mut our_next = our_records.next().transpose()?;
        let mut verdict = PairVerdict::Lacks(self.base_offset);
        for record in stored::records(&theirs, &their_info) {
            let record = record?;
            let at = self.base_offset + i64::from(record.offset_delta);
            while our_next.is_some_and(|ours| ours.offset_delta < record.offset_delta) {
                our_next = our_records.next().transpose()?;
            }
            verdict = match our_next.filter(|ours| ours.offset_delta == record.offset_delta) {
                Some(ours)
                    if ours.fields != record.fields || !self.timestamps.agree(ours.timestamp, record.timestamp) =>
                {
                    return Ok(PairVerdict::Differs(at));
                }
                None if verdict != PairVerdict::Agrees => PairVerdict::Lacks(at),
                _ => PairVerdict::Agrees,
            };
        }
        Ok(verdict)
    }
}

/// Returns the verdict on each pair, or the offset of one that cannot be read. It runs on a helper thread.
pub(crate) async fn compare(
    context: &Context<impl Host>,
    pairs: Vec<Pair>,
) -> Result<Vec<PairVerdict>, (Offset, BatchError)> {
    if pairs.is_empty() {
        return Ok(Vec::new());
    }
    let mut limits = BatchLimits::of(context);
    // Both batches of a pair are held at once.
    limits.memory_bytes /= 2;
    let need = pairs.iter().map(|pair| pair.need(limits)).max().unwrap_or(0);
    let memory = context.shared.pools.decompression.reserve(need).await;
    let verdict = move |pair: &Pair| pair.verdict(limits).map_err(|error| (pair.base_offset, error));
    let verdicts = context.host.spawn_blocking(move || {
        let _memory = memory;
        Result::from_iter(pairs.iter().map(verdict))
    });
    verdicts.await
}

#[cfg(test)]
mod tests {
    use millrace_engine::kafka_batch::{
        NewRecord,
        rewrite::{self, Rewriter},
    };
    use millrace_net::kafka::compression::{self, Level};

    use super::*;

    /// Each character is the value of a record, and a dot is a record that compaction has removed.
    fn cleaned(values: &str, timestamp: i64, codec: i16, horizon_ms: Option<i64>) -> Bytes {
        let record = |value| NewRecord {
            key: None,
            value: Some(vec![value].into()),
            timestamp,
        };
        let whole = kafka_batch::build(&Vec::from_iter(values.bytes().map(record)), (-1, -1, -1));
        let info = kafka_batch::header(&whole).expect("a batch");
        let mut rewriter = Rewriter::new(&info, horizon_ms, 0);
        let records = stored::records(&whole[BATCH_HEADER_LEN..], &info).map(|record| record.expect("a record"));
        (records.filter(|record| record.value != Some(b"."))).for_each(|record| rewriter.push(&record));
        let (mut info, plain) = rewriter.finish();
        info.attributes |= codec;
        let records = match codec {
            0 => plain.into(),
            _ => compression::compress(codec, Level::DEFAULT, &plain).expect("a known codec"),
        };
        rewrite::assemble(&info, &records).expect("a small batch")
    }

    fn verdict(ours: Bytes, theirs: Bytes, limit: usize) -> Option<PairVerdict> {
        let base_offset = Offset(10);
        Pair {
            base_offset,
            ours,
            theirs,
            timestamps: Timestamps::Compared,
        }
        .verdict(BatchLimits {
            decompressed_bytes: limit,
            memory_bytes: u64::MAX,
        })
        .ok()
    }

    #[test]
    fn the_records_that_both_have_kept_decide() {
        for (ours, theirs, expected) in [
            ("abc", "abc", PairVerdict::Agrees),
            ("abc", "..c", PairVerdict::Agrees),
            (".b.", "abc", PairVerdict::Agrees),
            ("ab.", ".bc", PairVerdict::Agrees),
            ("abc", ".x.", PairVerdict::Differs(Offset(11))),
            ("a.c", "abx", PairVerdict::Differs(Offset(12))),
            ("a.c", ".b.", PairVerdict::Lacks(Offset(11))),
        ] {
            for codec in 0..=4 {
                let found = verdict(
                    cleaned(ours, 5, codec, None),
                    cleaned(theirs, 5, codec, Some(900)),
                    1 << 20,
                );
                assert_eq!(found, Some(expected), "{ours} and {theirs} with codec {codec}");
            }
        }
    }

    #[test]
    fn a_record_with_another_timestamp_is_another_record() {
        let found = verdict(cleaned("a.", 5, 0, None), cleaned("a.", 4, 0, None), 0);
        assert_eq!(found, Some(PairVerdict::Differs(Offset(10))));
    }

    #[test]
    fn batches_beyond_the_limit_agree_only_if_their_compressed_records_are_equal() {
        let batch = |values| cleaned(values, 5, 1, None);
        assert_eq!(verdict(batch("ab"), batch("ab"), 1), Some(PairVerdict::Agrees));
        assert_eq!(verdict(batch("ab"), batch("a."), 1), None);
    }
}
