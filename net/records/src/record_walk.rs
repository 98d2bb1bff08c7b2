//! Checks the records of a compressed batch in pieces of any size, as they come out of a
//! decompressor, and keeps none of them.
//!
//! ```text
//! length varint │ attributes 1 │ timestampDelta varlong │ offsetDelta varint │ keyLength varint │ key
//! │ valueLength varint │ value │ headerCount varint │ (nameLength varint │ name │ valueLength varint │ value) …
//! ```
//! Source: Kafka protocol guide, "Record". The rules are those of
//! [`for_each_record`](crate::kafka_batch::for_each_record).

pub use crate::kafka_batch::FieldKind;
use crate::{
    error::{BatchError, invalid},
    kafka_batch::{BatchInfo, Times, record_head, visit_fields},
    stored,
};

/// The field that comes next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Field {
    Length,
    Attributes,
    TimestampDelta,
    OffsetDelta,
    KeyLength,
    ValueLength,
    HeaderCount,
    HeaderNameLength,
    HeaderValueLength,
}

impl Field {
    fn length_of(self) -> Option<FieldKind> {
        match self {
            Self::KeyLength => Some(FieldKind::Key),
            Self::ValueLength => Some(FieldKind::Value),
            Self::HeaderNameLength => Some(FieldKind::HeaderName),
            Self::HeaderValueLength => Some(FieldKind::HeaderValue),
            Self::Length | Self::Attributes | Self::TimestampDelta | Self::OffsetDelta | Self::HeaderCount => None,
        }
    }
}

/// Receives the fields of a walk's records. After an error of the walk, what it has received means nothing.
pub trait Fields {
    /// The next field begins, and a key begins the next record. `length` is `None` for a null field.
    fn begin(&mut self, kind: FieldKind, length: Option<usize>);

    /// The next bytes of that field.
    fn push(&mut self, bytes: &[u8]);
}

/// Ignores them.
impl Fields for () {
    #[inline]
    fn begin(&mut self, _: FieldKind, _: Option<usize>) {}

    #[inline]
    fn push(&mut self, _: &[u8]) {}
}

/// A pass over the records of one batch.
#[derive(Debug)]
pub struct RecordWalk {
    info: BatchInfo,
    /// Number of complete records so far.
    records: i32,
    /// The last offset delta of a stored batch, whose offsets may have holes.
    stored_last_delta: Option<i32>,
    /// Offset delta and timestamp of the latest record.
    offset_delta: i32,
    timestamp: i64,
    field: Field,
    /// Bytes of a key, value or header to skip before it.
    skip: usize,
    /// Bytes left of the record.
    left: usize,
    /// The number that is being read, and how many bits of it are.
    number: u64,
    bits: u32,
    headers: i64,
    times: Times,
}

impl RecordWalk {
    /// Begins before the first record of a batch with this header.
    #[must_use]
    pub fn new(info: &BatchInfo) -> Self {
        Self {
            info: *info,
            records: 0,
            stored_last_delta: None,
            offset_delta: -1,
            timestamp: 0,
            field: Field::Length,
            skip: 0,
            left: 0,
            number: 0,
            bits: 0,
            headers: 0,
            times: Times::default(),
        }
    }

    /// As [`new`](Self::new), by the rules for [`stored`] batches.
    #[must_use]
    pub fn stored(info: &BatchInfo) -> Self {
        Self {
            stored_last_delta: Some(info.last_offset_delta),
            ..Self::new(info)
        }
    }

    /// Number of complete records so far.
    #[must_use]
    pub fn records(&self) -> i32 {
        self.records
    }

    /// Takes the next bytes. `visit` is given the offset (less the base offset) and the timestamp of
    /// each record, and whether it has a key. `fields` is given the keys, values and headers.
    ///
    /// # Errors
    /// [`BatchError::Invalid`] at the first malformed record.
    pub fn push(
        &mut self,
        mut bytes: &[u8],
        visit: &mut impl FnMut(i32, i64, bool),
        fields: &mut impl Fields,
    ) -> Result<(), BatchError> {
        loop {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            fields.push(&bytes[..skipped]);
            bytes = &bytes[skipped..];
            if self.field == Field::Length && self.bits == 0 {
                while let Some(rest) = self.take_whole(bytes, visit, fields) {
                    bytes = rest;
                }
            }
            let Some((&byte, rest)) = bytes.split_first() else {
                return Ok(());
            };
            bytes = rest;
            if self.field == Field::Length {
                if self.records == self.info.record_count {
                    return Err(invalid("bytes follow the last record"));
                }
            } else {
                self.use_up(1)?;
            }
            if self.field == Field::Attributes {
                self.field = Field::TimestampDelta;
            } else if let Some(number) = self.number(byte)? {
                let kind = self.field.length_of();
                self.take(number, visit)?;
                if let Some(kind) = kind {
                    fields.begin(kind, usize::try_from(number).ok());
                }
            }
        }
    }

    /// Ends the walk after the last byte. Returns the records' timestamps.
    ///
    /// # Errors
    /// [`BatchError::Invalid`] if there are fewer records than stated.
    pub fn finish(self) -> Result<Times, BatchError> {
        let between_records = self.field == Field::Length && self.bits == 0 && self.skip == 0;
        if !between_records {
            return Err(invalid("the last record is cut short"));
        }
        if self.records < self.info.record_count {
            return Err(invalid("there are fewer records than the batch states"));
        }
        Ok(self.times)
    }

    /// Takes a record that `bytes` have whole, and returns the bytes after it. A record that is cut off or malformed is
    /// left to the walk by bytes, so that its error does not depend on the pieces.
    #[inline]
    fn take_whole<'a>(
        &mut self,
        mut bytes: &'a [u8],
        visit: &mut impl FnMut(i32, i64, bool),
        fields: &mut impl Fields,
    ) -> Option<&'a [u8]> {
        if self.records == self.info.record_count {
            return None;
        }
        let (timestamp, offset_delta, body) = record_head(&mut bytes, &self.info).ok()?;
        let give = |kind, field: Option<&[u8]>| {
            fields.begin(kind, field.map(<[u8]>::len));
            fields.push(field.unwrap_or_default());
        };
        let [key, _] = visit_fields(body, give).ok()?;
        self.offset_delta = self.next_offset_delta(offset_delta).ok()?;
        self.timestamp = timestamp;
        self.times.note(timestamp);
        visit(self.offset_delta, self.timestamp, key.is_some());
        self.records += 1;
        Some(bytes)
    }

    #[inline]
    fn next_offset_delta(&self, stated: i64) -> Result<i32, BatchError> {
        match self.stored_last_delta {
            Some(last) => stored::next_offset_delta(stated, self.offset_delta, last),
            None if stated == i64::from(self.records) => Ok(self.records),
            None => Err(invalid("record offsets are not consecutive")),
        }
    }

    /// Counts bytes of the record.
    fn use_up(&mut self, bytes: usize) -> Result<(), BatchError> {
        self.left = (self.left.checked_sub(bytes)).ok_or(invalid("a record's field is longer than the record"))?;
        Ok(())
    }

    /// Takes a byte of a zigzag number: an i64 for timestamps, an i32 for all else.
    fn number(&mut self, byte: u8) -> Result<Option<i64>, BatchError> {
        let width = if self.field == Field::TimestampDelta { 64 } else { 32 };
        let value = u64::from(byte & 0x7f);
        if self.bits >= width || (self.bits + 7 > width && value >> (width - self.bits) != 0) {
            return Err(invalid("a number in a record is too large"));
        }
        self.number |= value << self.bits;
        self.bits += 7;
        if byte & 0x80 != 0 {
            return Ok(None);
        }
        let number = std::mem::take(&mut self.number);
        self.bits = 0;
        Ok(Some((number >> 1).cast_signed() ^ -((number & 1).cast_signed())))
    }

    /// Takes a field's number.
    fn take(&mut self, number: i64, visit: &mut impl FnMut(i32, i64, bool)) -> Result<(), BatchError> {
        self.field = match self.field {
            Field::Length => {
                self.left = usize::try_from(number).map_err(|_| invalid("a record's length is negative"))?;
                Field::Attributes
            }
            // Handled in `push`: it is one byte and not a number.
            Field::Attributes => Field::TimestampDelta,
            Field::TimestampDelta => {
                let stated = self.info.base_timestamp.wrapping_add(number);
                self.timestamp = if self.info.is_log_append_time() {
                    self.info.max_timestamp
                } else {
                    stated
                };
                self.times.note(self.timestamp);
                Field::OffsetDelta
            }
            Field::OffsetDelta => {
                self.offset_delta = self.next_offset_delta(number)?;
                Field::KeyLength
            }
            Field::KeyLength => {
                visit(self.offset_delta, self.timestamp, number != -1);
                self.pass_over_nullable(number)?;
                Field::ValueLength
            }
            Field::ValueLength => {
                self.pass_over_nullable(number)?;
                Field::HeaderCount
            }
            Field::HeaderCount => {
                if number < 0 || number > self.left as i64 {
                    return Err(invalid("a record's header count is impossible"));
                }
                self.headers = number;
                self.next_header()?
            }
            Field::HeaderNameLength => {
                self.pass_over(number)?;
                Field::HeaderValueLength
            }
            Field::HeaderValueLength => {
                self.pass_over_nullable(number)?;
                self.headers -= 1;
                self.next_header()?
            }
        };
        Ok(())
    }

    fn next_header(&mut self) -> Result<Field, BatchError> {
        if self.headers > 0 {
            return Ok(Field::HeaderNameLength);
        }
        if self.left > 0 {
            return Err(invalid("a record is longer than its fields"));
        }
        self.records += 1;
        Ok(Field::Length)
    }

    fn pass_over(&mut self, length: i64) -> Result<(), BatchError> {
        let length = usize::try_from(length).map_err(|_| invalid("a record's field has a negative length"))?;
        self.use_up(length)?;
        self.skip = length;
        Ok(())
    }

    fn pass_over_nullable(&mut self, length: i64) -> Result<(), BatchError> {
        if length == -1 { Ok(()) } else { self.pass_over(length) }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::{
        kafka_batch::{self, BATCH_HEADER_LEN},
        writer::{NewRecord, build},
    };

    /// Walks bytes in pieces.
    fn walk(info: &BatchInfo, records: &[u8], piece: usize) -> Result<Times, BatchError> {
        let mut walk = RecordWalk::new(info);
        let mut next = 0;
        for bytes in records.chunks(piece) {
            walk.push(
                bytes,
                &mut |offset, _, _| {
                    assert_eq!(offset, next);
                    next += 1;
                },
                &mut (),
            )?;
        }
        walk.finish()
    }

    fn record() -> impl Strategy<Value = NewRecord> {
        let bytes = || prop::option::of(prop::collection::vec(any::<u8>(), 0..300).prop_map(Bytes::from));
        (bytes(), bytes(), -1_i64..1 << 45).prop_map(|(key, value, timestamp)| NewRecord { key, value, timestamp })
    }

    proptest! {
        #[test]
        fn pieces_say_what_the_whole_says(
            records in prop::collection::vec(record(), 1..20),
            piece in 1_usize..200,
            broken in prop::option::of((any::<prop::sample::Index>(), 1_u8..)),
            cut in 0_usize..3,
        ) {
            let batch = build(&records, (-1, -1, -1));
            let (info, _) = kafka_batch::parse(&batch).expect("built");
            let mut bytes = batch[BATCH_HEADER_LEN..].to_vec();
            if let Some((at, change)) = broken {
                let at = at.index(bytes.len());
                bytes[at] = bytes[at].wrapping_add(change);
                bytes.truncate(bytes.len() - cut);
            }
            let mut times = Times::default();
            let whole = kafka_batch::for_each_record(&bytes, &info, |record| {
                times.note(record.timestamp);
                true
            });
            for longer in [piece, 5 * piece, usize::MAX] {
                prop_assert_eq!(walk(&info, &bytes, longer), walk(&info, &bytes, 1));
            }
            match walk(&info, &bytes, piece) {
                Ok(found) => {
                    prop_assert_eq!(whole, Ok(()));
                    prop_assert_eq!(found, times);
                }
                Err(_) => prop_assert!(whole.is_err()),
            }
        }
    }
}
