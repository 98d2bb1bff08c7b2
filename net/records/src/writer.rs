//! Builds batches.

use bytes::{BufMut, Bytes, BytesMut};

use crate::{
    error::BatchError,
    kafka_batch::{ATTR_TRANSACTIONAL, BATCH_HEADER_LEN, BatchInfo, LENGTH_PREFIX, seal},
    record::Record,
    stored,
};

/// Producer id, epoch and first sequence of a batch without idempotence.
pub const NO_PRODUCER: (i64, i16, i32) = (-1, -1, -1);

/// A batch that is being built. Each byte of a record is copied once.
#[derive(Debug)]
pub struct BatchWriter {
    /// Room for the header, then the records.
    out: Vec<u8>,
    count: i32,
    attributes: i16,
    base_timestamp: i64,
    max_timestamp: i64,
}

impl BatchWriter {
    /// Begins a batch whose first record has this timestamp, with room for so many bytes of records.
    #[must_use]
    #[inline]
    pub fn new(base_timestamp: i64, capacity: usize) -> Self {
        let mut out = Vec::with_capacity(BATCH_HEADER_LEN + capacity);
        out.resize(BATCH_HEADER_LEN, 0);
        Self {
            out,
            count: 0,
            attributes: 0,
            base_timestamp,
            max_timestamp: base_timestamp,
        }
    }

    /// Makes it a batch of a transaction. It must be finished with a producer id and epoch.
    #[must_use]
    pub fn transactional(self) -> Self {
        self.with_attributes(ATTR_TRANSACTIONAL)
    }

    pub(crate) fn with_attributes(mut self, attributes: i16) -> Self {
        self.attributes |= attributes;
        self
    }

    /// Adds a record whose value is the concatenation of `value`'s parts.
    #[inline]
    pub fn push<const PARTS: usize>(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<[&[u8]; PARTS]>,
        headers: &[(Bytes, Option<Bytes>)],
    ) {
        let key = key.map(|key| [key]);
        let header_fields = || {
            let pairs = headers.iter().map(|(name, value)| [Some(&name[..]), value.as_deref()]);
            pairs.flatten().map(|field| field.map(|field| [field]))
        };
        let (timestamp_delta, offset_delta) = (timestamp - self.base_timestamp, i64::from(self.count));
        let len = 1
            + varint_len(timestamp_delta)
            + varint_len(offset_delta)
            + field_len(key)
            + field_len(value)
            + varint_len(headers.len() as i64)
            + header_fields().map(field_len).sum::<usize>();
        let out = &mut self.out;
        put_varint(out, len as i64);
        // Attributes, of which none are defined.
        out.push(0);
        put_varint(out, timestamp_delta);
        put_varint(out, offset_delta);
        put_field(out, key);
        put_field(out, value);
        put_varint(out, headers.len() as i64);
        header_fields().for_each(|field| put_field(out, field));
        self.count += 1;
        self.max_timestamp = self.max_timestamp.max(timestamp);
    }

    /// The encoded records so far.
    #[must_use]
    pub fn records(&self) -> &[u8] {
        &self.out[BATCH_HEADER_LEN..]
    }

    /// Ends the batch; `producer` is id, epoch and first sequence.
    ///
    /// # Panics
    /// If the batch is longer than 2 GiB.
    #[must_use]
    pub fn finish(mut self, producer: (i64, i16, i32)) -> Bytes {
        let info = BatchInfo {
            attributes: self.attributes,
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp,
            min_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: producer.0,
            producer_epoch: producer.1,
            base_sequence: producer.2,
            record_count: self.count,
        };
        put_header(&mut self.out, &info);
        self.out.into()
    }

    /// As [`finish`](Self::finish), with what the codec of this number made of
    /// [`records`](Self::records) in their place.
    #[must_use]
    pub fn finish_compressed(mut self, producer: (i64, i16, i32), codec: i16, compressed: &[u8]) -> Bytes {
        self.out.truncate(BATCH_HEADER_LEN);
        self.out.extend_from_slice(compressed);
        self.attributes |= codec;
        self.finish(producer)
    }
}

/// All of a record but its value, for [`append_in_place`].
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a, H> {
    /// Its timestamp less the batch's base timestamp, ms.
    pub timestamp_delta: i64,
    /// Number of records before it in the batch.
    pub offset_delta: i32,
    /// The key, or `None` for a null one.
    pub key: Option<&'a [u8]>,
    /// An iterator over the names and values of its headers.
    pub headers: H,
}

/// Appends a record whose value `write_value` appends to the same buffer, so that a serializer
/// needs no buffer of its own. Returns the value's length. `encoded_count` further headers follow the
/// record's own, with the bytes `encoded`.
///
/// Two lengths stand before the value. They get the room that `expected_len` needs, and the value
/// is moved if that was wrong. `None` stands for a null value, and `write_value` is not called then.
///
/// # Errors
/// The error of `write_value`. After an error or a panic the caller must truncate `out`.
#[inline]
pub fn append_in_place<'a, H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone, E>(
    out: &mut BytesMut,
    record: &Envelope<'_, H>,
    (encoded_count, encoded): (usize, &[u8]),
    expected_len: Option<usize>,
    write_value: impl FnOnce(&mut BytesMut) -> Result<(), E>,
) -> Result<usize, E> {
    let len_of = |field: Option<&[u8]>| field_len(field.map(|field| [field]));
    let of_encoded = (encoded_count as i64, encoded.len());
    let (header_count, headers_len) = record.headers.clone().fold(of_encoded, |(count, len), (name, value)| {
        (count + 1, len + len_of(Some(name)) + len_of(value))
    });
    let offset_delta = i64::from(record.offset_delta);
    let before_value = 1 + varint_len(record.timestamp_delta) + varint_len(offset_delta) + len_of(record.key);
    let after_value = varint_len(header_count) + headers_len;
    // The two lengths as they are stated, and the bytes up to the value.
    let layout = |value_len: Option<usize>| {
        let stated = value_len.map_or(-1, |len| len as i64);
        let record_len = (before_value + varint_len(stated) + value_len.unwrap_or(0) + after_value) as i64;
        (
            record_len,
            stated,
            varint_len(record_len) + before_value + varint_len(stated),
        )
    };

    let start = out.len();
    let written_at = start + layout(expected_len).2;
    out.resize(written_at, 0);
    if expected_len.is_some() {
        write_value(out)?;
    }
    let value_len = out.len() - written_at;
    let (record_len, stated_len, head_len) = layout(expected_len.map(|_| value_len));
    let (value_at, value_end) = (start + head_len, start + head_len + value_len);
    if value_at != written_at {
        out.resize(out.len().max(value_end), 0);
        out.copy_within(written_at..written_at + value_len, value_at);
    }
    out.resize(value_end + after_value, 0);

    let mut head = Room(&mut out[start..value_at]);
    head.varint(record_len);
    // Attributes, of which none are defined.
    head.varint(0);
    head.varint(record.timestamp_delta);
    head.varint(offset_delta);
    head.field(record.key);
    head.varint(stated_len);
    let mut tail = Room(&mut out[value_end..]);
    tail.varint(header_count);
    for (name, value) in record.headers.clone() {
        tail.field(Some(name));
        tail.field(value);
    }
    tail.0.copy_from_slice(encoded);
    Ok(value_len)
}

/// Bytes that were measured, and are filled from the front.
struct Room<'a>(&'a mut [u8]);

impl Room<'_> {
    #[inline]
    fn take(&mut self, len: usize) -> &mut [u8] {
        self.0.split_off_mut(..len).expect("the room was measured")
    }

    #[inline]
    fn varint(&mut self, value: i64) {
        for_each_varint_byte(value, |byte| self.take(1)[0] = byte);
    }

    #[inline]
    fn field(&mut self, field: Option<&[u8]>) {
        self.varint(field.map_or(-1, |bytes| bytes.len() as i64));
        if let Some(bytes) = field {
            self.take(bytes.len()).copy_from_slice(bytes);
        }
    }
}

/// Appends some of the uncompressed `records` of the batch `info` to `out`, with offset deltas from
/// 0. They keep the base timestamp. Returns their largest timestamp.
///
/// # Errors
/// [`BatchError::Invalid`] if a record is malformed.
pub fn copy_records(
    out: &mut BytesMut,
    records: &[u8],
    info: &BatchInfo,
    range: std::ops::Range<i32>,
) -> Result<i64, BatchError> {
    let mut max_timestamp = i64::MIN;
    for record in stored::records(records, info) {
        let record = record?;
        if !range.contains(&record.offset_delta) {
            continue;
        }
        let deltas = [
            record.timestamp - info.base_timestamp,
            i64::from(record.offset_delta - range.start),
        ];
        let len = 1 + deltas.map(varint_len).iter().sum::<usize>() + record.fields.len();
        // The 0 is the attributes.
        for number in [len as i64, 0, deltas[0], deltas[1]] {
            for_each_varint_byte(number, |byte| out.put_u8(byte));
        }
        out.extend_from_slice(record.fields);
        max_timestamp = max_timestamp.max(record.timestamp);
    }
    Ok(max_timestamp)
}

/// Writes the header in front of a batch's records, with its length and CRC.
///
/// # Panics
/// If `batch` is shorter than a header, or longer than 2 GiB.
pub fn put_header(batch: &mut [u8], info: &BatchInfo) {
    let length = i32::try_from(batch.len() - LENGTH_PREFIX).expect("a batch is below 2 GiB");
    let mut header = &mut batch[..BATCH_HEADER_LEN];
    // Base offset, length, leader epoch, magic and CRC.
    header.put_i64(0);
    header.put_i32(length);
    header.put_i32(-1);
    header.put_i8(2);
    header.put_u32(0);
    header.put_i16(info.attributes);
    header.put_i32(info.last_offset_delta);
    header.put_i64(info.base_timestamp);
    header.put_i64(info.max_timestamp);
    header.put_i64(info.producer_id);
    header.put_i16(info.producer_epoch);
    header.put_i32(info.base_sequence);
    header.put_i32(info.record_count);
    seal(batch);
}

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

#[inline]
pub(crate) fn varint_len(value: i64) -> usize {
    (64 - (zigzag(value) | 1).leading_zeros() as usize).div_ceil(7)
}

#[inline]
pub(crate) fn put_varint(out: &mut Vec<u8>, value: i64) {
    for_each_varint_byte(value, |byte| out.push(byte));
}

#[inline]
fn for_each_varint_byte(value: i64, mut put: impl FnMut(u8)) {
    let mut n = zigzag(value);
    while n >= 0x80 {
        put((n & 0x7f) as u8 | 0x80);
        n >>= 7;
    }
    put((n & 0x7f) as u8);
}

#[inline]
fn total_len(parts: &[&[u8]]) -> usize {
    parts.iter().map(|part| part.len()).sum()
}

/// Bytes that [`put_field`] writes.
#[inline]
fn field_len<const PARTS: usize>(field: Option<[&[u8]; PARTS]>) -> usize {
    let len = field.map(|parts| total_len(&parts));
    len.map_or(varint_len(-1), |len| varint_len(len as i64) + len)
}

/// Writes bytes after their length, or -1 for null.
#[inline]
fn put_field<const PARTS: usize>(out: &mut Vec<u8>, field: Option<[&[u8]; PARTS]>) {
    let Some(parts) = field else {
        return put_varint(out, -1);
    };
    put_varint(out, total_len(&parts) as i64);
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// A record of a batch that the broker writes.
#[derive(Clone, Debug, Default)]
pub struct NewRecord {
    /// Key, or `None` for a null one.
    pub key: Option<Bytes>,
    /// Value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// Timestamp, ms since 1970.
    pub timestamp: i64,
}

/// Builds an uncompressed batch; `producer` is id, epoch and first sequence (-1 each for none).
#[must_use]
pub fn build(records: &[NewRecord], producer: (i64, i16, i32)) -> Bytes {
    writer_of(records).finish(producer)
}

/// As [`build`], for a transaction. A coordinator's batches have the first sequence 0, as in Kafka.
#[must_use]
pub fn build_transactional(records: &[NewRecord], producer: (i64, i16, i32)) -> Bytes {
    writer_of(records).transactional().finish(producer)
}

fn writer_of(records: &[NewRecord]) -> BatchWriter {
    let mut batch = BatchWriter::new(records.first().map_or(0, |r| r.timestamp), 0);
    for record in records {
        let value = record.value.as_deref().map(|value| [value]);
        batch.push(record.timestamp, record.key.as_deref(), value, &[]);
    }
    batch
}

/// Builds an uncompressed batch of an idempotent producer (its id and epoch).
#[must_use]
pub fn encode(records: &[Record], producer: (i64, i16), sequence: i32) -> Bytes {
    let capacity = records.iter().map(|r| r.size() + 8).sum();
    let mut batch = BatchWriter::new(records.first().map_or(0, |r| r.timestamp), capacity);
    for record in records {
        let value = record.value.as_deref().map(|value| [value]);
        batch.push(record.timestamp, record.key.as_deref(), value, &record.headers);
    }
    batch.finish((producer.0, producer.1, sequence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_batch;

    #[test]
    fn records_have_the_bytes_of_the_protocol() {
        let mut batch = BatchWriter::new(1000, 0);
        batch.push(1000, None, Some([&b"a"[..], b"bc"]), &[]);
        batch.push::<1>(935, Some(b"k"), None, &[(Bytes::from("h"), None)]);
        let first = [18, 0, 0, 0, 1, 6, b'a', b'b', b'c', 0];
        let second = [22, 0, 0x81, 1, 2, 2, b'k', 1, 2, 2, b'h', 1];
        assert_eq!(batch.records(), [&first[..], &second].concat());
        let (info, len) = kafka_batch::parse(&batch.finish((7, 1, 40))).expect("sound");
        assert_eq!((len, info.record_count), (BATCH_HEADER_LEN + 22, 2));
        assert_eq!((info.min_timestamp, info.max_timestamp), (935, 1000));
        assert_eq!((info.producer_id, info.producer_epoch, info.base_sequence), (7, 1, 40));
    }

    #[test]
    fn a_value_written_in_place_gives_the_same_bytes_whatever_length_was_expected() {
        // Around the lengths at which either of the two varints gets wider.
        let lens = || (0..4).chain(45..70).chain(8170..8200);
        let headers = [(Bytes::from("h"), Some(Bytes::from("v"))), (Bytes::from("null"), None)];
        let envelope = Envelope {
            timestamp_delta: -70,
            offset_delta: 0,
            key: Some(b"key"),
            headers: headers.iter().map(|(name, value)| (&name[..], value.as_deref())),
        };
        for len in lens().map(Some).chain([None]) {
            let value: Option<Vec<u8>> = len.map(|len| (1..=251).cycle().take(len).collect());
            let mut plain = BatchWriter::new(100, 0);
            plain.push(30, Some(b"key"), value.as_deref().map(|value| [value]), &headers);
            for expected in lens() {
                let mut out = BytesMut::from(&b"before"[..]);
                let written = append_in_place(&mut out, &envelope, (0, &[]), len.map(|_| expected), |out| {
                    out.extend_from_slice(value.as_deref().ok_or("no value")?);
                    Ok::<_, &str>(())
                });
                assert_eq!(written, Ok(len.unwrap_or(0)));
                assert_eq!(
                    out,
                    [b"before", plain.records()].concat(),
                    "{len:?}, expected {expected}"
                );
            }
        }
    }

    #[test]
    fn copied_records_are_numbered_from_zero() {
        let write = |range: std::ops::Range<i32>| {
            let mut batch = BatchWriter::new(1000, 0);
            for n in range {
                batch.push(1000 + i64::from(n), None, Some([&n.to_be_bytes()[..]]), &[]);
            }
            batch
        };
        let whole = write(0..200).finish(NO_PRODUCER);
        let (info, mut out) = (kafka_batch::header(&whole).expect("sound"), BytesMut::new());
        let max_timestamp = copy_records(&mut out, &whole[BATCH_HEADER_LEN..], &info, 70..150);
        assert_eq!((max_timestamp.ok(), &out[..]), (Some(1149), write(70..150).records()));
    }

    #[test]
    fn compressed_records_replace_the_plain_ones() {
        let mut batch = BatchWriter::new(5, 0);
        batch.push(5, None, Some([&b"value"[..]]), &[]);
        let batch = batch.finish_compressed(NO_PRODUCER, 4, b"zstd");
        let (info, len) = kafka_batch::parse(&batch).expect("sound");
        assert_eq!((info.compression(), info.record_count), (4, 1));
        assert_eq!(&batch[BATCH_HEADER_LEN..len], b"zstd");
    }
}
