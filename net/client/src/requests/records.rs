//! Records in Kafka's batches (format v2), as clients write and read them.

use bytes::Bytes;
use millrace_records::{
    BatchError,
    fetched::{read_record, take_batch},
};
pub use millrace_records::{Record, writer::encode};
use millrace_wire::kafka::compression::{self, CompressionError};
use thiserror::Error;

use super::isolation::Aborted;

/// Maximum size of a batch after decompression, bytes: the default of the broker's
/// `decompress.max.bytes`.
const UNPACKED_MAX: usize = 128 << 20;

/// Why fetched records cannot be read.
#[derive(Debug, Error)]
pub enum RecordsError {
    /// A batch that is not sound.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A batch that does not unpack.
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

/// A fetched batch.
#[derive(Debug)]
pub struct Batch {
    /// The offset after it. Compaction may have removed records before it.
    pub next_offset: i64,
    /// Its records with their offsets; none if it is a marker of a transaction, or was left out as aborted.
    pub records: Vec<(i64, Record)>,
    /// Bytes of the records after decompression.
    pub unpacked: usize,
}

/// What is read of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes that it may have after decompression.
    pub unpacked: usize,
    /// Headers of each record; further ones are left out.
    pub headers: usize,
}

impl Limits {
    /// For a process that reads for one user.
    pub const ALL: Self = Self {
        unpacked: UNPACKED_MAX,
        headers: usize::MAX,
    };
}

/// Takes the first batch from fetched bytes; `None` if there is no whole one.
///
/// # Errors
/// [`RecordsError`].
pub fn next_batch(bytes: &mut Bytes, limits: Limits) -> Result<Option<Batch>, RecordsError> {
    read_batch(bytes, &mut Aborted::default(), limits, |_| {})
}

/// As [`next_batch`]; also returns how many headers each record has, those beyond the limit included.
///
/// # Errors
/// [`RecordsError`].
pub fn next_batch_with_header_counts(
    bytes: &mut Bytes,
    limits: Limits,
) -> Result<Option<(Batch, Vec<usize>)>, RecordsError> {
    read_counted(bytes, &mut Aborted::default(), limits)
}

/// The batches of one partition in a fetch, and the aborted transactions among them.
#[derive(Debug)]
pub struct Fetched {
    bytes: Bytes,
    aborted: Aborted,
}

impl Fetched {
    /// From the fields of a response.
    #[must_use]
    pub fn new(bytes: Bytes, aborted: Aborted) -> Self {
        Self { bytes, aborted }
    }

    /// As [`next_batch`]. A batch of an aborted transaction has no records, and is not decompressed.
    ///
    /// # Errors
    /// [`RecordsError`].
    pub fn next_batch(&mut self, limits: Limits) -> Result<Option<Batch>, RecordsError> {
        read_batch(&mut self.bytes, &mut self.aborted, limits, |_| {})
    }

    /// As [`Self::next_batch`], with the numbers of [`next_batch_with_header_counts`].
    ///
    /// # Errors
    /// [`RecordsError`].
    pub fn next_batch_with_header_counts(
        &mut self,
        limits: Limits,
    ) -> Result<Option<(Batch, Vec<usize>)>, RecordsError> {
        read_counted(&mut self.bytes, &mut self.aborted, limits)
    }
}

fn read_counted(
    bytes: &mut Bytes,
    aborted: &mut Aborted,
    limits: Limits,
) -> Result<Option<(Batch, Vec<usize>)>, RecordsError> {
    let mut counts = Vec::new();
    let batch = read_batch(bytes, aborted, limits, |count| counts.push(count))?;
    Ok(batch.map(|batch| (batch, counts)))
}

fn read_batch(
    bytes: &mut Bytes,
    aborted: &mut Aborted,
    limits: Limits,
    mut note_headers: impl FnMut(usize),
) -> Result<Option<Batch>, RecordsError> {
    let Some((base_offset, info, batch)) = take_batch(bytes)? else {
        return Ok(None);
    };
    let next_offset = base_offset + i64::from(info.last_offset_delta) + 1;
    let (mut records, mut unpacked) = (Vec::new(), 0);
    // A batch that compaction has emptied may still name a codec.
    if !aborted.has_batch(&info, next_offset) && !info.is_control() && info.record_count > 0 {
        let mut plain = match info.compression() {
            0 => batch,
            codec => compression::decompress(codec, &batch, limits.unpacked)?,
        };
        unpacked = plain.len();
        for _ in 0..info.record_count {
            let (delta, mut record, header_count) = read_record(&mut plain, limits.headers)?;
            note_headers(header_count);
            record.timestamp = if info.is_log_append_time() {
                info.max_timestamp
            } else {
                info.base_timestamp.wrapping_add(record.timestamp)
            };
            records.push((base_offset.wrapping_add(delta), record));
        }
    }
    Ok(Some(Batch {
        next_offset,
        records,
        unpacked,
    }))
}

#[cfg(test)]
mod tests {
    use millrace_records::{
        Marker, Outcome,
        kafka_batch::{self, BATCH_HEADER_LEN},
        writer::{NewRecord, build_transactional},
    };

    use super::*;

    fn records() -> Vec<Record> {
        let text = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
        let record = |timestamp, key, value, headers| Record {
            timestamp,
            key,
            value,
            headers,
        };
        vec![
            record(1_700_000_000_000, text("key"), text("value"), Vec::new()),
            record(
                1_699_999_999_990,
                None,
                text(""),
                vec![(Bytes::from("a"), text("1")), (Bytes::from("b"), None)],
            ),
            record(1_700_000_000_300, text(""), None, Vec::new()),
        ]
    }

    #[test]
    fn a_batch_is_read_as_it_was_written_and_the_broker_takes_it() {
        let batch = encode(&records(), (7, 1), 40);
        let (info, len) = kafka_batch::parse(&batch).expect("sound");
        assert_eq!((len, info.producer_id, info.base_sequence), (batch.len(), 7, 40));
        assert_eq!(info.max_timestamp, 1_700_000_000_300);
        // Two batches, and a third one that is cut.
        let mut bytes = Bytes::from([&batch[..], &batch, &batch[..batch.len() - 1]].concat());
        for _ in 0..2 {
            let read = next_batch(&mut bytes, Limits::ALL).expect("sound").expect("whole");
            assert_eq!(read.next_offset, 3);
            assert_eq!(read.records, (0..).zip(records()).collect::<Vec<_>>());
        }
        assert!(next_batch(&mut bytes, Limits::ALL).expect("no error").is_none());
    }

    /// The header alone, as compaction leaves it, with the codec zstd.
    fn emptied(batch: &[u8]) -> Bytes {
        let mut batch = batch[..BATCH_HEADER_LEN].to_vec();
        batch[8..12].copy_from_slice(&49_i32.to_be_bytes());
        batch[22] |= 4;
        batch[57..].fill(0);
        let Err(BatchError::Crc { actual, .. }) = take_batch(&mut batch.clone().into()) else {
            panic!("the checksum is that of other bytes");
        };
        batch[17..21].copy_from_slice(&actual.to_be_bytes());
        batch.into()
    }

    #[test]
    fn only_records_of_aborted_transactions_are_left_out() {
        let record = NewRecord {
            key: None,
            value: None,
            timestamp: 1,
        };
        let written_by = |producer_id| build_transactional(std::slice::from_ref(&record), (producer_id, 0, 0));
        let marker = |producer_id, outcome| {
            let marker = Marker {
                producer_id,
                producer_epoch: 0,
                coordinator_epoch: 0,
                outcome,
                bumps_epoch: false,
            };
            marker.to_batch(1)
        };
        let log = [
            (10, written_by(7)),
            (11, written_by(8)),
            (12, marker(7, Outcome::Commit)),
            (13, written_by(7)),
            (14, encode(&records()[..1], (-1, -1), -1)),
            (15, marker(8, Outcome::Abort)),
            (16, written_by(8)),
            (20, emptied(&marker(7, Outcome::Abort))),
            (21, written_by(7)),
            (30, emptied(&written_by(7))),
        ];
        let at = |(offset, batch): &(i64, Bytes)| [&offset.to_be_bytes()[..], &batch[8..]].concat();
        let bytes = Bytes::from(log.iter().flat_map(at).collect::<Vec<u8>>());
        let read = |aborted| {
            let mut fetched = Fetched::new(bytes.clone(), aborted);
            let batches: Vec<Batch> = std::iter::from_fn(|| fetched.next_batch(Limits::ALL).expect("sound")).collect();
            assert_eq!(batches.last().map(|batch| batch.next_offset), Some(31));
            let records = batches.iter().flat_map(|batch| &batch.records);
            records.map(|(offset, _)| *offset).collect::<Vec<_>>()
        };
        assert_eq!(read(Aborted::default()), [10, 11, 13, 14, 16, 21]);
        // The transaction of 8 began before the fetch.
        assert_eq!(read(Aborted::new([(7, 13), (8, 2)])), [10, 14, 16, 21]);
    }

    #[test]
    fn a_damaged_batch_is_an_error() {
        let batch = encode(&records(), (7, 1), 40);
        // From the CRC on.
        for at in 17..batch.len() {
            let mut damaged = batch.to_vec();
            damaged[at] ^= 1;
            assert!(next_batch(&mut damaged.into(), Limits::ALL).is_err(), "byte {at}");
        }
    }
}
