//! Rewrites a stored batch with fewer records, or with a delete horizon (KIP-534).
//!
//! Offsets, producer and sequence numbers of the batch stay as they are. Keys, values and headers
//! are copied without being decoded.

use bytes::Bytes;

use crate::{
    error::{BatchError, invalid},
    kafka_batch::{ATTR_COMPRESSION, ATTR_TRANSACTIONAL, BATCH_HEADER_LEN, BatchInfo, NO_TIMESTAMP},
    stored::StoredRecord,
    writer::{put_header, put_varint, varint_len},
};

/// The attribute of a batch whose base timestamp is its delete horizon.
const ATTR_DELETE_HORIZON: i16 = 0x40;

/// The time from which on a batch's tombstones, or its marker, may be removed; ms since 1970.
#[must_use]
pub fn delete_horizon(info: &BatchInfo) -> Option<i64> {
    (info.attributes & ATTR_DELETE_HORIZON != 0).then_some(info.base_timestamp)
}

/// The header of a batch that belongs to no transaction any more.
#[must_use]
pub fn without_transaction(info: BatchInfo) -> BatchInfo {
    BatchInfo {
        attributes: info.attributes & !ATTR_TRANSACTIONAL,
        ..info
    }
}

/// A batch of this header and these records, which are compressed as the header says.
///
/// # Errors
/// [`BatchError::Invalid`] if it would be longer than 2 GiB.
pub fn assemble(info: &BatchInfo, records: &[u8]) -> Result<Bytes, BatchError> {
    let len = BATCH_HEADER_LEN + records.len();
    if i32::try_from(len).is_err() {
        return Err(invalid("a batch has at most 2 GiB"));
    }
    let mut out = Vec::with_capacity(len);
    out.resize(BATCH_HEADER_LEN, 0);
    out.extend_from_slice(records);
    put_header(&mut out, info);
    Ok(out.into())
}

/// A batch that is being made from some records of another.
#[derive(Debug)]
pub struct Rewriter {
    info: BatchInfo,
    records: Vec<u8>,
}

impl Rewriter {
    /// Begins a batch with the header of `original`, and with a new delete horizon if one is given.
    /// `capacity` is room for records, in bytes.
    #[must_use]
    pub fn new(original: &BatchInfo, horizon_ms: Option<i64>, capacity: usize) -> Self {
        let info = BatchInfo {
            attributes: original.attributes | horizon_ms.map_or(0, |_| ATTR_DELETE_HORIZON),
            base_timestamp: horizon_ms.unwrap_or(original.base_timestamp),
            max_timestamp: i64::MIN,
            record_count: 0,
            ..*original
        };
        let records = Vec::with_capacity(capacity);
        Self { info, records }
    }

    /// Adds the next record of the original that stays. Its offset and timestamp do not change.
    pub fn push(&mut self, record: &StoredRecord<'_>) {
        self.push_head(record);
        self.records.extend_from_slice(record.fields);
    }

    /// As [`push`](Self::push), without the copy of the record's [`fields`](StoredRecord::fields). The caller puts them
    /// behind what it [takes](Self::take_pending) next.
    pub fn push_head(&mut self, record: &StoredRecord<'_>) {
        let deltas = [
            record.timestamp.wrapping_sub(self.info.base_timestamp),
            i64::from(record.offset_delta),
        ];
        let len = 1 + deltas.map(varint_len).iter().sum::<usize>() + record.fields.len();
        put_varint(&mut self.records, len as i64);
        // Attributes, of which none are defined.
        self.records.push(0);
        deltas
            .into_iter()
            .for_each(|delta| put_varint(&mut self.records, delta));
        self.info.record_count += 1;
        self.info.max_timestamp = self.info.max_timestamp.max(record.timestamp);
    }

    /// The length of what [`take_pending`](Self::take_pending) would return.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.records.len()
    }

    /// Takes the uncompressed bytes so far, for a batch that is compressed in pieces.
    pub fn take_pending(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.records)
    }

    /// The header and the uncompressed records that were not taken, for [`assemble`].
    #[must_use]
    pub fn finish(self) -> (BatchInfo, Vec<u8>) {
        (self.info, self.records)
    }
}

/// The header of a batch without records in the place of `original`: readers pass over its offsets,
/// and replicas learn its producer's sequence numbers from it.
#[must_use]
pub fn emptied(original: BatchInfo) -> BatchInfo {
    BatchInfo {
        attributes: original.attributes & !(ATTR_COMPRESSION | ATTR_DELETE_HORIZON),
        base_timestamp: NO_TIMESTAMP,
        max_timestamp: NO_TIMESTAMP,
        record_count: 0,
        ..original
    }
}

/// A batch of no producer and without records, over `last_offset_delta + 1` offsets.
#[must_use]
pub fn filler(last_offset_delta: i32) -> Bytes {
    let info = BatchInfo {
        attributes: 0,
        last_offset_delta,
        base_timestamp: NO_TIMESTAMP,
        min_timestamp: NO_TIMESTAMP,
        max_timestamp: NO_TIMESTAMP,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 0,
    };
    assemble(&info, &[]).expect("a header is below 2 GiB")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Record, fetched, kafka_batch, stored, writer};

    fn record() -> impl Strategy<Value = Record> {
        let field = || proptest::option::of(proptest::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from));
        let headers = proptest::collection::vec((Just(Bytes::from_static(b"name")), field()), 0..3);
        (-1..2_000_000_000_000_i64, field(), field(), headers).prop_map(|(timestamp, key, value, headers)| Record {
            timestamp,
            key,
            value,
            headers,
        })
    }

    proptest! {
        #[test]
        fn a_consumer_reads_the_kept_records_unchanged(
            all in proptest::collection::vec((record(), any::<bool>()), 1..20),
            horizon in proptest::option::of(0..4_000_000_000_000_i64),
        ) {
            let records: Vec<Record> = all.iter().map(|(record, _)| record.clone()).collect();
            let batch = writer::encode(&records, (7, 2), 40);
            let original = kafka_batch::header(&batch).expect("built");
            let mut rewriter = Rewriter::new(&original, horizon, 0);
            for (record, (_, stays)) in stored::records(&batch[BATCH_HEADER_LEN..], &original).zip(&all) {
                if *stays {
                    rewriter.push(&record.expect("built"));
                }
            }
            let (info, plain) = rewriter.finish();
            let mut bytes = assemble(&info, &plain).expect("small");

            let (_, info, mut rest) = fetched::take_batch(&mut bytes).expect("sound").expect("whole");
            prop_assert_eq!(delete_horizon(&info), horizon);
            prop_assert_eq!((info.producer_id, info.producer_epoch, info.base_sequence), (7, 2, 40));
            prop_assert_eq!(info.last_offset_delta, original.last_offset_delta);
            let kept: Vec<_> = (0..).zip(all).filter(|(_, (_, stays))| *stays).map(|(n, (r, _))| (n, r)).collect();
            prop_assert_eq!(info.max_timestamp, kept.iter().map(|(_, r)| r.timestamp).max().unwrap_or(i64::MIN));
            let read = (0..info.record_count).map(|_| {
                let (offset, record, _) = fetched::read_record(&mut rest, usize::MAX).expect("sound");
                (offset, Record { timestamp: info.base_timestamp + record.timestamp, ..record })
            });
            prop_assert_eq!(read.collect::<Vec<_>>(), kept);
            prop_assert!(rest.is_empty());
        }
    }
}
