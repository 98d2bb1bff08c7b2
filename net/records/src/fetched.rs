//! Reads fetched batches. Unlike in what a producer sends, offsets may have gaps, and the last batch
//! may be cut.

use bytes::{Buf, Bytes};

use crate::{
    error::{BatchError, invalid},
    kafka_batch::{self, BATCH_HEADER_LEN, BatchInfo, CRC_FROM, LENGTH_PREFIX},
    record::Record,
};

/// Takes the first batch from fetched bytes: its base offset, its header, and its records, which may
/// be compressed. `None` if there is no whole one.
///
/// # Errors
/// A wrong magic, length or CRC.
pub fn take_batch(bytes: &mut Bytes) -> Result<Option<(i64, BatchInfo, Bytes)>, BatchError> {
    if bytes.len() < BATCH_HEADER_LEN {
        return Ok(None);
    }
    let magic = bytes[16].cast_signed();
    if magic != 2 {
        return Err(BatchError::UnsupportedMagic { magic });
    }
    let base_offset = kafka_batch::base_offset(bytes)?;
    let length = LENGTH_PREFIX + bytes.slice(8..LENGTH_PREFIX).get_u32() as usize;
    if length < BATCH_HEADER_LEN {
        return Err(invalid("batch length is below the header's"));
    }
    if bytes.len() < length {
        return Ok(None);
    }
    let mut batch = bytes.split_to(length);
    let stated = kafka_batch::stated_crc(&batch)?;
    let actual = crc32c::crc32c(&batch[CRC_FROM..]);
    if stated != actual {
        return Err(BatchError::Crc { stated, actual });
    }
    let info = kafka_batch::header(&batch)?;
    batch.advance(BATCH_HEADER_LEN);
    Ok(Some((base_offset, info, batch)))
}

/// A record with its offset and timestamp less those of the batch, and the number of all its headers.
///
/// # Errors
/// [`BatchError::Invalid`] if it is malformed.
pub fn read_record(from: &mut Bytes, headers_max: usize) -> Result<(i64, Record, usize), BatchError> {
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

#[inline]
fn varint(from: &mut impl Buf) -> Result<i64, BatchError> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        if !from.has_remaining() {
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

/// The offset after the last whole batch of fetched bytes.
#[must_use]
pub fn next_offset(mut bytes: &[u8]) -> Option<i64> {
    let mut next = None;
    while bytes.len() >= BATCH_HEADER_LEN {
        let length = LENGTH_PREFIX + u32::from_be_bytes(*bytes[8..].first_chunk()?) as usize;
        let base = i64::from_be_bytes(*bytes.first_chunk()?);
        let last_delta = i32::from_be_bytes(*bytes[23..].first_chunk()?);
        let Some(rest) = bytes.get(length..) else { break };
        next = Some(base + i64::from(last_delta) + 1);
        bytes = rest;
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writer::encode;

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
            let (base_offset, info, mut rest) = take_batch(&mut bytes).expect("sound").expect("whole");
            assert_eq!(base_offset + i64::from(info.last_offset_delta) + 1, 3);
            for (offset, written) in (0..).zip(records()) {
                let (delta, mut read, _) = read_record(&mut rest, usize::MAX).expect("sound");
                read.timestamp += info.base_timestamp;
                assert_eq!((delta, read), (offset, written));
            }
            assert!(rest.is_empty());
        }
        assert!(take_batch(&mut bytes).expect("no error").is_none());
    }

    #[test]
    fn a_damaged_batch_is_an_error() {
        let batch = encode(&records(), (7, 1), 40);
        // From the CRC on.
        for at in 17..batch.len() {
            let mut damaged = batch.to_vec();
            damaged[at] ^= 1;
            assert!(take_batch(&mut damaged.into()).is_err(), "byte {at}");
        }
    }
}
