//! The registry's records in Kafka's batches.

use bytes::Bytes;
use millrace_broker::registry_topic::client::BATCH_BYTES_MAX;
use millrace_net::kafka::compression::{self, CompressionError};
use millrace_records::{
    BatchError, fetched,
    kafka_batch::BATCH_HEADER_LEN,
    writer::{self, NO_PRODUCER},
};
use millrace_schemas::{HIGHEST_ID_HEADER, Record};
use thiserror::Error;

/// Bytes of the batches of one read after decompression. Only other registries compress.
const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;
/// Headers of a record among which the highest id is looked for.
const HEADERS_MAX: usize = 100;
/// Bytes that a record's lengths and numbers can take beyond [`millrace_records::Record::size`].
const RECORD_OVERHEAD_BYTES: usize = 16;

/// Why a batch cannot be read. It is never skipped, because it may have ids.
#[derive(Debug, Error)]
pub(crate) enum UnreadableBatch {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

/// A batch with the first of some records.
pub(crate) struct Encoded {
    pub(crate) batch: Bytes,
    pub(crate) count: usize,
}

/// `None` if the first record alone exceeds [`BATCH_BYTES_MAX`].
pub(crate) fn encode(records: &[Record], now_ms: i64) -> Option<Encoded> {
    let header = |id: i32| (Bytes::from(HIGHEST_ID_HEADER), Some(Bytes::from(id.to_string())));
    let convert = |record: &Record| millrace_records::Record {
        timestamp: now_ms,
        key: Some(record.key.clone().into()),
        value: record.value.clone().map(Bytes::from),
        headers: record.highest_id.map(header).into_iter().collect(),
    };
    let mut bytes = BATCH_HEADER_LEN;
    let fits = |record: &millrace_records::Record| {
        bytes += record.size() + RECORD_OVERHEAD_BYTES;
        bytes <= BATCH_BYTES_MAX
    };
    let taken: Vec<_> = records.iter().map(convert).take_while(fits).collect();
    let (producer_id, producer_epoch, sequence) = NO_PRODUCER;
    (!taken.is_empty()).then(|| Encoded {
        batch: writer::encode(&taken, (producer_id, producer_epoch), sequence),
        count: taken.len(),
    })
}

/// The records of whole batches, with their offsets.
pub(crate) fn decode(mut batches: Bytes) -> Result<Vec<(i64, Record)>, UnreadableBatch> {
    let mut records = Vec::new();
    let mut bytes_left = DECOMPRESSED_BYTES_MAX;
    while let Some((base_offset, info, packed)) = fetched::take_batch(&mut batches)? {
        // A batch that compaction has emptied may still name a codec.
        if info.is_control() || info.record_count <= 0 {
            continue;
        }
        let mut encoded = match info.compression() {
            0 => packed,
            codec => compression::decompress(codec, &packed, bytes_left)?,
        };
        bytes_left = bytes_left.saturating_sub(encoded.len());
        let mut previous_delta = -1;
        for _ in 0..info.record_count {
            let (delta, record, _) = fetched::read_record(&mut encoded, HEADERS_MAX)?;
            if delta <= previous_delta || delta > i64::from(info.last_offset_delta) {
                let reason = "a record's offset is out of order";
                return Err(BatchError::Invalid { reason }.into());
            }
            previous_delta = delta;
            let header = record.headers.iter().find(|(name, _)| name == HIGHEST_ID_HEADER);
            let highest_id = header.and_then(|(_, digits)| str::from_utf8(digits.as_ref()?).ok()?.parse().ok());
            let key = record.key.unwrap_or_default().into();
            records.push((
                base_offset + delta,
                Record::new(key, record.value.map(Vec::from), highest_id),
            ));
        }
    }
    if !batches.is_empty() {
        let reason = "the last batch is cut short";
        return Err(BatchError::Invalid { reason }.into());
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_takes_the_records_that_fit_and_gives_them_back() {
        let tombstone = Record::new(b"k".to_vec(), None, Some(7));
        let half = Record::new(b"k".to_vec(), Some(vec![b'x'; BATCH_BYTES_MAX / 2]), None);
        let encoded = encode(&[tombstone.clone(), half.clone(), half.clone()], 1).expect("two fit");
        assert_eq!(encoded.count, 2);
        assert_eq!(
            decode(encoded.batch.clone()).expect("valid"),
            [(0, tombstone.clone()), (1, half)]
        );
        assert!(decode(encoded.batch.slice(..encoded.batch.len() - 1)).is_err());

        let many = encode(&vec![tombstone; 100_000], 1).expect("some fit");
        assert!(many.count < 100_000 && many.batch.len() <= BATCH_BYTES_MAX);
        assert!(encode(&[Record::new(Vec::new(), Some(vec![0; BATCH_BYTES_MAX]), None)], 1).is_none());
    }
}
