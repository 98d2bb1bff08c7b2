//! Reads batches that a log holds. Unlike those that a producer sends ([`kafka_batch`]), they may be
//! markers, and compaction may have removed some or all of their records.

use crate::{
    error::{BatchError, invalid},
    kafka_batch::{self, BatchInfo, RecordRef},
};

/// Checks the header and CRC of the batch at the start of `bytes`, and returns it with its length.
/// The records are not read, so the timestamps are as stated.
///
/// # Errors
/// Any [`BatchError`]: length, magic, CRC, or counts that contradict each other.
pub fn parse(bytes: &[u8]) -> Result<(BatchInfo, usize), BatchError> {
    let batch = kafka_batch::frame(bytes)?;
    let info = kafka_batch::header(batch)?;
    if info.last_offset_delta < 0 || info.record_count < 0 || info.record_count - 1 > info.last_offset_delta {
        return Err(invalid("a batch has more records than offsets"));
    }
    if info.compression() > 4 {
        return Err(invalid("unknown compression codec"));
    }
    Ok((info, batch.len()))
}

/// One record of a stored batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredRecord<'a> {
    /// Offset less the batch's base offset.
    pub offset_delta: i32,
    /// Timestamp, ms.
    pub timestamp: i64,
    /// Key, or `None` for a null one.
    pub key: Option<&'a [u8]>,
    /// Value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The whole encoded record, from its length on.
    pub bytes: &'a [u8],
    /// The encoded key, value and headers, which do not depend on the batch.
    pub fields: &'a [u8],
}

/// The records of a stored batch, given the uncompressed bytes after its header. The iterator ends
/// after the first error.
pub fn records<'a>(records: &'a [u8], info: &BatchInfo) -> Records<'a> {
    Records {
        rest: records,
        info: *info,
        left: info.record_count.max(0),
        previous_delta: -1,
    }
}

/// See [`records`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Records<'a> {
    rest: &'a [u8],
    info: BatchInfo,
    left: i32,
    previous_delta: i32,
}

impl<'a> Records<'a> {
    #[inline]
    fn read(&mut self) -> Result<StoredRecord<'a>, BatchError> {
        if self.left == 0 {
            return Err(invalid("bytes follow the last record"));
        }
        let before = self.rest;
        let (timestamp, offset_delta, fields) = kafka_batch::record_head(&mut self.rest, &self.info)?;
        let offset_delta = next_offset_delta(offset_delta, self.previous_delta, self.info.last_offset_delta)?;
        let [key, value] = kafka_batch::record_fields(fields)?;
        self.previous_delta = offset_delta;
        self.left -= 1;
        Ok(StoredRecord {
            offset_delta,
            timestamp,
            key,
            value,
            bytes: &before[..before.len() - self.rest.len()],
            fields,
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<StoredRecord<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 && self.rest.is_empty() {
            return None;
        }
        let record = self.read();
        if record.is_err() {
            (self.left, self.rest) = (0, &[]);
        }
        Some(record)
    }
}

/// As [`records`], for bytes that come in pieces of any size. It keeps only the record that a piece has cut off.
#[derive(Debug)]
pub struct RecordsInPieces {
    info: BatchInfo,
    left: i32,
    previous_delta: i32,
    cut_off: Vec<u8>,
}

impl RecordsInPieces {
    /// Begins before the first record of a batch with this header.
    #[must_use]
    pub fn new(info: &BatchInfo) -> Self {
        Self {
            info: *info,
            left: info.record_count.max(0),
            previous_delta: -1,
            cut_off: Vec::new(),
        }
    }

    /// Shows the records that end in this piece.
    ///
    /// # Errors
    /// [`BatchError::Invalid`] at the first malformed record, or the first error of `visit`.
    pub fn push(
        &mut self,
        piece: &[u8],
        mut visit: impl FnMut(StoredRecord<'_>) -> Result<(), BatchError>,
    ) -> Result<(), BatchError> {
        let is_continued = !self.cut_off.is_empty();
        if is_continued {
            self.cut_off.extend_from_slice(piece);
        }
        let mut records = Records {
            rest: if is_continued { &self.cut_off } else { piece },
            info: self.info,
            left: self.left,
            previous_delta: self.previous_delta,
        };
        while !is_cut_off(records.rest) {
            visit(records.read()?)?;
        }
        self.left = records.left;
        self.previous_delta = records.previous_delta;
        let rest_len = records.rest.len();
        if is_continued {
            self.cut_off.drain(..self.cut_off.len() - rest_len);
        } else {
            self.cut_off.extend_from_slice(&piece[piece.len() - rest_len..]);
        }
        Ok(())
    }

    /// Ends the batch after its last piece.
    ///
    /// # Errors
    /// [`BatchError::Invalid`] if a record is missing or cut short.
    pub fn finish(self) -> Result<(), BatchError> {
        let is_whole = self.left == 0 && self.cut_off.is_empty();
        is_whole.then_some(()).ok_or(invalid("the last record is cut short"))
    }
}

/// Whether more bytes are needed to read the next record, or to find it malformed.
fn is_cut_off(mut bytes: &[u8]) -> bool {
    /// A length has 32 bits, 7 in each byte.
    const LENGTH_BYTES_MAX: usize = 5;
    let is_short = bytes.len() < LENGTH_BYTES_MAX;
    match kafka_batch::varint(&mut bytes) {
        Ok(len) => usize::try_from(len).is_ok_and(|len| len > bytes.len()),
        Err(_) => is_short,
    }
}

/// Checks that a record's offset is after the previous one and within its batch.
#[inline]
pub(crate) fn next_offset_delta(delta: i64, previous: i32, last: i32) -> Result<i32, BatchError> {
    let delta = i32::try_from(delta).ok().filter(|d| *d > previous && *d <= last);
    delta.ok_or(invalid("record offsets are out of order or beyond the batch"))
}

/// As [`kafka_batch::for_each_record`], for a stored batch.
///
/// # Errors
/// [`BatchError::Invalid`] at the first malformed record.
pub fn for_each_record<'a>(
    bytes: &'a [u8],
    info: &BatchInfo,
    mut visit: impl FnMut(RecordRef<'a>) -> bool,
) -> Result<(), BatchError> {
    for record in records(bytes, info) {
        let record = record?;
        if !visit(RecordRef {
            offset_delta: record.offset_delta,
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
        }) {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        kafka_batch::BATCH_HEADER_LEN,
        record_walk::RecordWalk,
        writer::{NO_PRODUCER, NewRecord, build},
    };

    /// The offsets and timestamps that all readers find in a batch of five records of which these
    /// are left.
    fn read(kept: &[usize]) -> Result<Vec<(i32, i64)>, BatchError> {
        let record = |timestamp| NewRecord {
            timestamp,
            ..NewRecord::default()
        };
        let whole = build(&[10, 11, 12, 13, 14].map(record), NO_PRODUCER);
        let (info, _) = parse(&whole)?;
        let all: Vec<_> = records(&whole[BATCH_HEADER_LEN..], &info).collect::<Result<_, _>>()?;
        let bytes: Vec<u8> = kept.iter().flat_map(|i| all[*i].bytes).copied().collect();
        let mut header = whole[..BATCH_HEADER_LEN].to_vec();
        header[57..].copy_from_slice(&(kept.len() as i32).to_be_bytes());
        let batch = kafka_batch::with_records(&header, 0, &bytes)?;
        assert!(kafka_batch::parse(&batch).is_err(), "no client may send it");
        let (info, _) = parse(&batch)?;

        let found: Result<Vec<_>, _> = (records(&bytes, &info))
            .map(|r| r.map(|r| (r.offset_delta, r.timestamp)))
            .collect();
        let (mut walk, mut walked) = (RecordWalk::stored(&info), Vec::new());
        let pushed = walk.push(&bytes, &mut |offset, time, _| walked.push((offset, time)), &mut ());
        assert_eq!(pushed.and_then(|()| walk.finish()).map(|_| walked), found);
        for piece_bytes in 1..=bytes.len() {
            let mut in_pieces = RecordsInPieces::new(&info);
            let mut seen = Vec::new();
            let pushed = bytes.chunks(piece_bytes).try_for_each(|piece| {
                in_pieces.push(piece, |record| {
                    seen.push((record.offset_delta, record.timestamp));
                    Ok(())
                })
            });
            assert_eq!(pushed.and_then(|()| in_pieces.finish()).map(|()| seen), found);
        }
        found
    }

    #[test]
    fn offsets_may_have_holes_but_must_grow() {
        assert_eq!(read(&[1, 3]), Ok(vec![(1, 11), (3, 13)]));
        assert_eq!(read(&[4]), Ok(vec![(4, 14)]));
        assert_eq!(read(&[]), Ok(vec![]));
        for kept in [&[3, 1][..], &[2, 2], &[0, 1, 2, 3, 4, 4]] {
            assert!(matches!(read(kept), Err(BatchError::Invalid { .. })), "{kept:?}");
        }
    }
}
