//! Kafka's record batch, magic 2: its header, its checks, and the records of an uncompressed one.
//!
//! ```text
//! baseOffset 8 │ batchLength 4 │ partitionLeaderEpoch 4 │ magic 1 │ crc 4 │ attributes 2 │ lastOffsetDelta 4
//! │ baseTimestamp 8 │ maxTimestamp 8 │ producerId 8 │ producerEpoch 2 │ baseSequence 4 │ recordCount 4 │ records …
//! ```
//! Big-endian; the CRC-32C covers everything from `attributes` on. Source: Kafka protocol guide,
//! "Record Batch".

use bytes::{Buf, Bytes};

use crate::{checksum, error::BatchError};

/// Bytes before the first record.
pub const BATCH_HEADER_LEN: usize = 61;
/// Timestamp of a record that has none.
pub const NO_TIMESTAMP: i64 = -1;
/// Byte of the largest timestamp.
const MAX_TIMESTAMP_AT: usize = 35;
/// Byte of the CRC.
const CRC_AT: usize = 17;
/// First byte that the CRC covers.
pub(crate) const CRC_FROM: usize = CRC_AT + 4;
/// First byte that `batchLength` counts.
pub(crate) const LENGTH_PREFIX: usize = 12;

pub(crate) const ATTR_COMPRESSION: i16 = 0x07;
const ATTR_TIMESTAMP_TYPE: i16 = 0x08;
/// The attribute bit of the batches of a transaction, markers included.
pub const ATTR_TRANSACTIONAL: i16 = 0x10;
pub(crate) const ATTR_CONTROL: i16 = 0x20;

/// The fields of a batch header that the log acts on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchInfo {
    /// Attributes as sent.
    pub attributes: i16,
    /// Last offset less the first.
    pub last_offset_delta: i32,
    /// Timestamp that record deltas count from, ms.
    pub base_timestamp: i64,
    /// Smallest timestamp of the records, ms; `i64::MAX` if none has one. Of a compressed batch:
    /// the base timestamp, until its records were read.
    pub min_timestamp: i64,
    /// Largest timestamp of the records, ms; negative if none has one. Of a compressed batch: as
    /// stated, until its records were read.
    pub max_timestamp: i64,
    /// Producer id; -1 without idempotence.
    pub producer_id: i64,
    /// Producer epoch; -1 without idempotence.
    pub producer_epoch: i16,
    /// First sequence number; -1 without idempotence.
    pub base_sequence: i32,
    /// Number of records.
    pub record_count: i32,
}

/// Smallest and largest timestamp of a batch's records, ms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Times {
    /// Smallest timestamp, [`NO_TIMESTAMP`] aside; `i64::MAX` if there is none.
    pub min: i64,
    /// Largest timestamp.
    pub max: i64,
}

impl Default for Times {
    /// Those of no records.
    #[inline]
    fn default() -> Self {
        Self {
            min: i64::MAX,
            max: i64::MIN,
        }
    }
}

impl Times {
    /// Takes in the timestamp of a record.
    #[inline]
    pub fn note(&mut self, timestamp: i64) {
        if timestamp != NO_TIMESTAMP {
            self.min = self.min.min(timestamp);
        }
        self.max = self.max.max(timestamp);
    }
}

impl BatchInfo {
    /// Smallest and largest timestamp.
    #[must_use]
    #[inline]
    pub fn times(&self) -> Times {
        Times {
            min: self.min_timestamp,
            max: self.max_timestamp,
        }
    }

    /// The same batch with the timestamps of its records.
    #[must_use]
    #[inline]
    pub fn with_times(self, times: Times) -> Self {
        Self {
            min_timestamp: times.min,
            max_timestamp: times.max,
            ..self
        }
    }

    /// Codec number: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    #[must_use]
    #[inline]
    pub fn compression(&self) -> i16 {
        self.attributes & ATTR_COMPRESSION
    }

    /// Whether timestamps are the broker's (LogAppendTime).
    #[must_use]
    #[inline]
    pub fn is_log_append_time(&self) -> bool {
        self.attributes & ATTR_TIMESTAMP_TYPE != 0
    }

    /// Whether the batch belongs to a transaction.
    #[must_use]
    #[inline]
    pub fn is_transactional(&self) -> bool {
        self.attributes & ATTR_TRANSACTIONAL != 0
    }

    /// Whether the batch is a control batch, which only brokers write.
    #[must_use]
    #[inline]
    pub fn is_control(&self) -> bool {
        self.attributes & ATTR_CONTROL != 0
    }
}

#[inline]
fn be<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], BatchError> {
    bytes
        .get(at..at + N)
        .and_then(|s| s.try_into().ok())
        .ok_or(BatchError::Truncated {
            have: bytes.len(),
            need: at + N,
        })
}

#[inline]
pub(crate) fn stated_crc(batch: &[u8]) -> Result<u32, BatchError> {
    be(batch, CRC_AT).map(u32::from_be_bytes)
}

/// CRC-32C of a whole batch whose own CRC was checked by [`parse`]. The bytes that one covers are
/// not read again.
///
/// # Errors
/// [`BatchError::Truncated`] if it is shorter than a header.
#[inline]
pub fn crc_of_checked(batch: &[u8]) -> Result<u32, BatchError> {
    let stated = stated_crc(batch)?;
    let (first, rest) = batch.split_at(CRC_FROM);
    Ok(checksum::append(crc32c::crc32c(first), rest, stated))
}

/// The header of a batch that was checked before.
///
/// # Errors
/// [`BatchError::Truncated`] if it is shorter than a header.
#[inline]
pub fn header(batch: &[u8]) -> Result<BatchInfo, BatchError> {
    Ok(BatchInfo {
        attributes: i16::from_be_bytes(be(batch, 21)?),
        last_offset_delta: i32::from_be_bytes(be(batch, 23)?),
        base_timestamp: i64::from_be_bytes(be(batch, 27)?),
        min_timestamp: i64::from_be_bytes(be(batch, 27)?),
        max_timestamp: i64::from_be_bytes(be(batch, MAX_TIMESTAMP_AT)?),
        producer_id: i64::from_be_bytes(be(batch, 43)?),
        producer_epoch: i16::from_be_bytes(be(batch, 51)?),
        base_sequence: i32::from_be_bytes(be(batch, 53)?),
        record_count: i32::from_be_bytes(be(batch, 57)?),
    })
}

/// The batch at the start of `bytes`, with its magic, length and CRC checked.
#[inline]
pub(crate) fn frame(bytes: &[u8]) -> Result<&[u8], BatchError> {
    // The magic comes first: older formats have it at the same byte, and other lengths.
    let magic = be::<1>(bytes, 16)?[0] as i8;
    if magic != 2 {
        return Err(BatchError::UnsupportedMagic { magic });
    }
    let stated = i32::from_be_bytes(be(bytes, 8)?);
    let total = usize::try_from(stated)
        .ok()
        .and_then(|n| n.checked_add(LENGTH_PREFIX))
        .filter(|n| *n >= BATCH_HEADER_LEN)
        .ok_or(BatchError::Invalid {
            reason: "batch length is below the header's",
        })?;
    let batch = bytes.get(..total).ok_or(BatchError::Truncated {
        have: bytes.len(),
        need: total,
    })?;
    let crc = stated_crc(batch)?;
    let actual = crc32c::crc32c(&batch[CRC_FROM..]);
    if crc != actual {
        return Err(BatchError::Crc { stated: crc, actual });
    }
    Ok(batch)
}

/// Checks one batch at the start of `bytes` and returns it with its length.
///
/// # Errors
/// Any [`BatchError`]: length, magic, CRC, or counts that contradict each other.
pub fn parse(bytes: &[u8]) -> Result<(BatchInfo, usize), BatchError> {
    let batch = frame(bytes)?;
    let (info, total) = (header(batch)?, batch.len());
    if info.record_count < 1 {
        return Err(BatchError::Invalid {
            reason: "a batch must hold at least one record",
        });
    }
    if info.last_offset_delta != info.record_count - 1 {
        return Err(BatchError::Invalid {
            reason: "last offset delta is not the record count less one",
        });
    }
    if info.compression() > 4 {
        return Err(BatchError::Invalid {
            reason: "unknown compression codec",
        });
    }
    if info.producer_id >= 0 && (info.producer_epoch < 0 || info.base_sequence < 0) {
        return Err(BatchError::Invalid {
            reason: "a producer id without epoch or sequence",
        });
    }
    if info.compression() == 0 {
        // As in Kafka the largest timestamp is that of the records: some producers state another
        // one.
        let mut times = Times::default();
        for_each_record(&batch[BATCH_HEADER_LEN..], &info, |r| {
            times.note(r.timestamp);
            true
        })?;
        return Ok((info.with_times(times), total));
    }
    Ok((info, total))
}

/// One record of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordRef<'a> {
    /// Offset less the batch's base offset.
    pub offset_delta: i32,
    /// Timestamp, ms.
    pub timestamp: i64,
    /// Key, or `None` for a null one.
    pub key: Option<&'a [u8]>,
    /// Value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
}

/// A zigzag number of at most `width` bits.
#[inline]
fn number(buf: &mut &[u8], width: u32) -> Result<i64, BatchError> {
    let mut value = 0_u64;
    for shift in (0..width).step_by(7) {
        let (&byte, rest) = buf.split_first().ok_or(BatchError::Invalid {
            reason: "a record ends inside a number",
        })?;
        *buf = rest;
        let bits = u64::from(byte & 0x7f);
        if shift + 7 > width && bits >> (width - shift) != 0 {
            break;
        }
        value |= bits << shift;
        if byte & 0x80 == 0 {
            return Ok((value >> 1).cast_signed() ^ -((value & 1).cast_signed()));
        }
    }
    Err(BatchError::Invalid {
        reason: "a number in a record is too large",
    })
}

#[inline]
pub(crate) fn varint(buf: &mut &[u8]) -> Result<i64, BatchError> {
    number(buf, 32)
}

#[inline]
fn varlong(buf: &mut &[u8]) -> Result<i64, BatchError> {
    number(buf, 64)
}

#[inline]
fn take<'a>(buf: &mut &'a [u8], len: i64) -> Result<&'a [u8], BatchError> {
    let len = usize::try_from(len)
        .ok()
        .filter(|n| *n <= buf.len())
        .ok_or(BatchError::Invalid {
            reason: "a record's field is longer than the record",
        })?;
    let (head, rest) = buf.split_at(len);
    *buf = rest;
    Ok(head)
}

#[inline]
fn take_nullable<'a>(buf: &mut &'a [u8]) -> Result<Option<&'a [u8]>, BatchError> {
    match varint(buf)? {
        -1 => Ok(None),
        n => take(buf, n).map(Some),
    }
}

/// Takes the next record. Returns its timestamp, its offset delta, and the bytes of its key, value
/// and headers.
#[inline]
pub(crate) fn record_head<'a>(records: &mut &'a [u8], info: &BatchInfo) -> Result<(i64, i64, &'a [u8]), BatchError> {
    let len = varint(records)?;
    let mut body = take(records, len)?;
    take(&mut body, 1)?;
    let timestamp_delta = varlong(&mut body)?;
    let offset_delta = varint(&mut body)?;
    let timestamp = if info.is_log_append_time() {
        info.max_timestamp
    } else {
        info.base_timestamp.wrapping_add(timestamp_delta)
    };
    Ok((timestamp, offset_delta, body))
}

/// A part of a record that has bytes of the producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FieldKind {
    /// The record's key.
    Key,
    /// The record's value.
    Value,
    /// The name of a header.
    HeaderName,
    /// The value of the header that was named last.
    HeaderValue,
}

/// Checks a record's key, value and headers, and returns the first two.
#[inline]
pub(crate) fn record_fields(body: &[u8]) -> Result<[Option<&[u8]>; 2], BatchError> {
    visit_fields(body, |_, _| {})
}

/// As [`record_fields`], and shows each field that precedes an error.
#[inline]
pub(crate) fn visit_fields(
    mut body: &[u8],
    mut visit: impl FnMut(FieldKind, Option<&[u8]>),
) -> Result<[Option<&[u8]>; 2], BatchError> {
    let key = take_nullable(&mut body)?;
    visit(FieldKind::Key, key);
    let value = take_nullable(&mut body)?;
    visit(FieldKind::Value, value);
    let headers = varint(&mut body)?;
    if headers < 0 || headers > body.len() as i64 {
        return Err(BatchError::Invalid {
            reason: "a record's header count is impossible",
        });
    }
    for _ in 0..headers {
        let name = varint(&mut body)?;
        visit(FieldKind::HeaderName, Some(take(&mut body, name)?));
        visit(FieldKind::HeaderValue, take_nullable(&mut body)?);
    }
    if !body.is_empty() {
        return Err(BatchError::Invalid {
            reason: "a record is longer than its fields",
        });
    }
    Ok([key, value])
}

/// Shows the records of an uncompressed batch, given the bytes after its header, until `visit`
/// returns false.
///
/// # Errors
/// [`BatchError::Invalid`] at the first malformed record.
pub fn for_each_record<'a>(
    mut records: &'a [u8],
    info: &BatchInfo,
    mut visit: impl FnMut(RecordRef<'a>) -> bool,
) -> Result<(), BatchError> {
    for expected in 0..info.record_count {
        let (timestamp, offset_delta, fields) = record_head(&mut records, info)?;
        if offset_delta != i64::from(expected) {
            return Err(BatchError::Invalid {
                reason: "record offsets are not consecutive",
            });
        }
        let [key, value] = record_fields(fields)?;
        if !visit(RecordRef {
            offset_delta: expected,
            timestamp,
            key,
            value,
        }) {
            return Ok(());
        }
    }
    if !records.is_empty() {
        return Err(BatchError::Invalid {
            reason: "bytes follow the last record",
        });
    }
    Ok(())
}

/// Splits the records of a Produce request into checked batches.
///
/// # Errors
/// The error of the first batch that fails.
pub fn split(mut records: Bytes) -> Result<Vec<(BatchInfo, Bytes)>, BatchError> {
    let mut batches = Vec::with_capacity(1);
    while records.has_remaining() {
        let (info, len) = parse(&records)?;
        batches.push((info, records.split_to(len)));
    }
    Ok(batches)
}

pub(crate) fn seal(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[CRC_FROM..]);
    batch[CRC_AT..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
}

/// The base offset that a batch states.
///
/// # Errors
/// [`BatchError::Truncated`].
#[inline]
pub fn base_offset(batch: &[u8]) -> Result<i64, BatchError> {
    be(batch, 0).map(i64::from_be_bytes)
}

/// Sets the largest timestamp in a batch's header to that of its records: some producers state
/// another one, or none.
///
/// # Errors
/// [`BatchError::Truncated`] if it is shorter than a header.
pub fn with_max_timestamp(batch: Bytes, max: i64) -> Result<Bytes, BatchError> {
    let stated = i64::from_be_bytes(be(&batch, MAX_TIMESTAMP_AT)?);
    if stated == max {
        return Ok(batch);
    }
    let mut out = batch.to_vec();
    out[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&max.to_be_bytes());
    seal(&mut out);
    Ok(out.into())
}

/// Sets a batch's timestamps to the time of the append (`message.timestamp.type=LogAppendTime`):
/// the attribute and the largest timestamp together give every record that timestamp (KIP-32).
#[must_use]
pub fn with_append_time(batch: &[u8], now_ms: i64) -> Bytes {
    let mut out = batch.to_vec();
    let attributes = i16::from_be_bytes([out[21], out[22]]) | ATTR_TIMESTAMP_TYPE;
    out[21..23].copy_from_slice(&attributes.to_be_bytes());
    out[35..43].copy_from_slice(&now_ms.to_be_bytes());
    seal(&mut out);
    out.into()
}

/// Replaces the records of a batch by the same ones, compressed with another codec.
///
/// # Errors
/// [`BatchError::Invalid`] if the batch would be longer than 2 GiB.
pub fn with_records(batch: &[u8], codec: i16, records: &[u8]) -> Result<Bytes, BatchError> {
    let mut out = batch[..BATCH_HEADER_LEN].to_vec();
    out.extend_from_slice(records);
    let attributes = (i16::from_be_bytes([out[21], out[22]]) & !ATTR_COMPRESSION) | codec;
    out[21..23].copy_from_slice(&attributes.to_be_bytes());
    let length = i32::try_from(out.len() - LENGTH_PREFIX).map_err(|_| BatchError::Invalid {
        reason: "a batch has at most 2 GiB",
    })?;
    out[8..12].copy_from_slice(&length.to_be_bytes());
    seal(&mut out);
    Ok(out.into())
}
