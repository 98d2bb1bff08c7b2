//! Records in Kafka's batches (format v2), as clients write and read them.

use bytes::{Buf, BufMut, Bytes};
use millrace_engine::{
    BatchError,
    kafka_batch::{self, BATCH_HEADER_LEN},
};
use millrace_net::kafka::compression::{self, CompressionError};
use thiserror::Error;

/// Bytes of a batch that `batchLength` does not count.
const LENGTH_PREFIX: usize = 12;
/// Where the CRC of a batch is, and where what it covers begins.
const CRC: std::ops::Range<usize> = 17..21;
/// Maximum size of a batch after decompression, bytes: the default of the broker's
/// `decompress.max.bytes`.
const UNPACKED_MAX: usize = 128 << 20;

/// A record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The key, or `None` for a null one.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// Names and values of the headers.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl Record {
    /// About the bytes that it takes in a batch.
    #[must_use]
    pub fn size(&self) -> usize {
        let len = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + len(value) + 4);
        len(&self.key) + len(&self.value) + headers.sum::<usize>() + 16
    }
}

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

fn invalid(reason: &'static str) -> BatchError {
    BatchError::Invalid { reason }
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut n = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while n >= 0x80 {
        out.push((n & 0x7f) as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

fn put_field(out: &mut Vec<u8>, field: Option<&Bytes>) {
    put_varint(out, field.map_or(-1, |f| f.len() as i64));
    out.extend_from_slice(field.map_or(&[], |f| f));
}

/// Builds an uncompressed batch of an idempotent producer (its id and epoch).
#[must_use]
pub fn encode(records: &[Record], producer: (i64, i16), sequence: i32) -> Bytes {
    let times = || records.iter().map(|r| r.timestamp);
    let first = records.first().map_or(0, |r| r.timestamp);
    let count = i32::try_from(records.len()).expect("a batch is small");
    let mut out = Vec::with_capacity(BATCH_HEADER_LEN + records.iter().map(|r| r.size() + 8).sum::<usize>());
    out.put_i64(0);
    // Its length.
    out.put_i32(0);
    out.put_i32(-1);
    out.put_i8(2);
    // Its CRC.
    out.put_u32(0);
    out.put_i16(0);
    out.put_i32(count - 1);
    out.put_i64(first);
    out.put_i64(times().max().unwrap_or(first));
    out.put_i64(producer.0);
    out.put_i16(producer.1);
    out.put_i32(sequence);
    out.put_i32(count);
    let mut body = Vec::new();
    for (n, record) in records.iter().enumerate() {
        body.clear();
        body.push(0);
        put_varint(&mut body, record.timestamp - first);
        put_varint(&mut body, n as i64);
        put_field(&mut body, record.key.as_ref());
        put_field(&mut body, record.value.as_ref());
        put_varint(&mut body, record.headers.len() as i64);
        for (name, value) in &record.headers {
            put_field(&mut body, Some(name));
            put_field(&mut body, value.as_ref());
        }
        put_varint(&mut out, body.len() as i64);
        out.extend_from_slice(&body);
    }
    let length = i32::try_from(out.len() - LENGTH_PREFIX).expect("a batch is small");
    out[8..LENGTH_PREFIX].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&out[CRC.end..]);
    out[CRC].copy_from_slice(&crc.to_be_bytes());
    out.into()
}

/// A fetched batch.
#[derive(Debug)]
pub struct Batch {
    /// The offset after it. Compaction may have removed records before it.
    pub next_offset: i64,
    /// Its records with their offsets; none if it is a marker of a transaction.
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
    read_batch(bytes, limits, |_| {})
}

/// As [`next_batch`]; also returns how many headers each record has, those beyond the limit included.
///
/// # Errors
/// [`RecordsError`].
pub fn next_batch_with_header_counts(
    bytes: &mut Bytes,
    limits: Limits,
) -> Result<Option<(Batch, Vec<usize>)>, RecordsError> {
    let mut counts = Vec::new();
    let batch = read_batch(bytes, limits, |count| counts.push(count))?;
    Ok(batch.map(|batch| (batch, counts)))
}

fn read_batch(
    bytes: &mut Bytes,
    limits: Limits,
    mut note_headers: impl FnMut(usize),
) -> Result<Option<Batch>, RecordsError> {
    if bytes.len() < BATCH_HEADER_LEN {
        return Ok(None);
    }
    let magic = bytes[16].cast_signed();
    if magic != 2 {
        return Err(BatchError::UnsupportedMagic { magic }.into());
    }
    let base_offset = bytes.slice(..8).get_i64();
    let length = LENGTH_PREFIX + bytes.slice(8..LENGTH_PREFIX).get_u32() as usize;
    if length < BATCH_HEADER_LEN {
        return Err(invalid("batch length is below the header's").into());
    }
    if bytes.len() < length {
        return Ok(None);
    }
    let mut batch = bytes.split_to(length);
    let stated = batch.slice(CRC).get_u32();
    let actual = crc32c::crc32c(&batch[CRC.end..]);
    if stated != actual {
        return Err(BatchError::Crc { stated, actual }.into());
    }
    let info = kafka_batch::header(&batch)?;
    batch.advance(BATCH_HEADER_LEN);
    let next_offset = base_offset + i64::from(info.last_offset_delta) + 1;
    let (mut records, mut unpacked) = (Vec::new(), 0);
    if !info.is_control() {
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

/// A record with its offset and timestamp less those of the batch, and the number of all its headers.
fn read_record(from: &mut Bytes, headers_max: usize) -> Result<(i64, Record, usize), BatchError> {
    let mut body = field(from)?.ok_or(invalid("a record has no length"))?;
    if body.is_empty() {
        return Err(invalid("a record is empty"));
    }
    // Attributes, of which none are defined.
    body.advance(1);
    let timestamp = varint(&mut body)?;
    let offset = varint(&mut body)?;
    let (key, value) = (field(&mut body)?, field(&mut body)?);
    let (mut headers, mut header_count) = (Vec::new(), 0);
    for _ in 0..varint(&mut body)? {
        let name = field(&mut body)?.ok_or(invalid("a header has no name"))?;
        let value = field(&mut body)?;
        header_count += 1;
        if headers.len() < headers_max {
            headers.push((name, value));
        }
    }
    let record = Record {
        timestamp,
        key,
        value,
        headers,
    };
    Ok((offset, record, header_count))
}

fn varint(from: &mut Bytes) -> Result<i64, BatchError> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        if from.is_empty() {
            return Err(invalid("a record ends inside a number"));
        }
        let byte = from.get_u8();
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok((value >> 1).cast_signed() ^ -((value & 1).cast_signed()));
        }
    }
    Err(invalid("a number in a record is too large"))
}

/// Bytes after their length; `None` for null.
fn field(from: &mut Bytes) -> Result<Option<Bytes>, BatchError> {
    let len = varint(from)?;
    if len < 0 {
        return Ok(None);
    }
    let len = usize::try_from(len).ok().filter(|len| *len <= from.len());
    let len = len.ok_or(invalid("a record's field is longer than the record"))?;
    Ok(Some(from.split_to(len)))
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_damaged_batch_is_an_error() {
        let batch = encode(&records(), (7, 1), 40);
        for at in CRC.start..batch.len() {
            let mut damaged = batch.to_vec();
            damaged[at] ^= 1;
            assert!(next_batch(&mut damaged.into(), Limits::ALL).is_err(), "byte {at}");
        }
    }
}
