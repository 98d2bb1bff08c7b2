//! The record batches in fetched bytes, and the headers of a record, read in place.

use millrace_records::{
    BatchError,
    kafka_batch::{self, BATCH_HEADER_LEN, BatchInfo},
    stored::{self, StoredRecord},
};

use super::position::TopicPartition;
use crate::error::{ConsumeError, Error};
use crate::typed::RecordHeaders;

/// Bytes of a record batch before those that its length counts.
const LENGTH_PREFIX: usize = 12;

/// One record batch. It is called a frame here, because a [`Batch`](super::Batch) holds many.
#[derive(Clone, Copy)]
pub(super) struct Frame {
    pub(super) info: BatchInfo,
    pub(super) base_offset: i64,
    /// The offset after it. Compaction may have removed the records before that.
    pub(super) next_offset: i64,
    pub(super) leader_epoch: i32,
    /// Its bytes, with the header.
    pub(super) len: usize,
}

impl Frame {
    /// The frame at the start of `bytes`; `None` if there is no whole one.
    #[inline]
    pub(super) fn first(bytes: &[u8], checks_crc: bool) -> Result<Option<Self>, BatchError> {
        let invalid = |reason| BatchError::Invalid { reason };
        let Some(&[_, _, _, _, _, _, _, _, l0, l1, l2, l3, e0, e1, e2, e3, magic]) = bytes.first_chunk() else {
            return Ok(None);
        };
        if magic != 2 {
            let magic = magic.cast_signed();
            return Err(BatchError::UnsupportedMagic { magic });
        }
        let len = usize::try_from(i32::from_be_bytes([l0, l1, l2, l3])).map_or(0, |len| LENGTH_PREFIX + len);
        if len < BATCH_HEADER_LEN {
            return Err(invalid("batch length is below the header's"));
        }
        let Some(batch) = bytes.get(..len) else { return Ok(None) };
        let info = if checks_crc {
            stored::parse(batch)?.0
        } else {
            kafka_batch::header(batch)?
        };
        let base_offset = kafka_batch::base_offset(batch)?;
        let next_offset = base_offset.checked_add(i64::from(info.last_offset_delta) + 1);
        let next_offset = next_offset.filter(|next| (0..*next).contains(&base_offset) && info.record_count >= 0);
        Ok(Some(Self {
            info,
            base_offset,
            next_offset: next_offset.ok_or(invalid("its offsets or its record count are impossible"))?,
            leader_epoch: i32::from_be_bytes([e0, e1, e2, e3]),
            len,
        }))
    }

    /// Takes the next of its uncompressed records from `unread`, and returns it with its offset.
    #[inline]
    pub(super) fn take_record<'a>(&self, unread: &mut &'a [u8]) -> Result<(i64, StoredRecord<'a>), BatchError> {
        let record = stored::records(unread, &self.info).next();
        let record = record.expect("only frames with records are read")?;
        *unread = &unread[record.bytes.len()..];
        Ok((self.base_offset + i64::from(record.offset_delta), record))
    }
}

/// The complete and valid frames at the start of fetched bytes.
pub(super) struct Sound {
    /// Their bytes.
    pub(super) len: usize,
    /// The offset after them, and no earlier than the one that was asked for.
    pub(super) end: i64,
    /// What is wrong with the next frame.
    pub(super) error: Option<Error>,
}

/// Checks fetched frames. `note` gets the leader epoch and first offset of each, from `start` on.
pub(super) fn scan(
    key: &TopicPartition,
    bytes: &[u8],
    start: i64,
    checks_crcs: bool,
    mut note: impl FnMut(i32, i64),
) -> Sound {
    let (mut len, mut end) = (0, start);
    let error = loop {
        let frame = match Frame::first(&bytes[len..], checks_crcs) {
            Ok(Some(frame)) => frame,
            // Kafka cuts the last batch at the size limit.
            Ok(None) => break None,
            Err(error) => {
                break Some(Error::Consume(ConsumeError::Damaged {
                    topic: key.topic.to_string(),
                    partition: key.partition,
                    offset: end,
                    reason: error.to_string(),
                }));
            }
        };
        if let Some(feature) = missing_codec(frame.info.compression()).filter(|_| frame.info.record_count > 0) {
            let needed_for = "reading batches that are compressed with it";
            break Some(Error::MissingFeature { feature, needed_for });
        }
        len += frame.len;
        if frame.next_offset > end {
            note(frame.leader_epoch, frame.base_offset.max(end));
            end = frame.next_offset;
        }
    };
    Sound { len, end, error }
}

/// The feature that this build lacks for a codec. Skipping such batches would lose sound records.
fn missing_codec(codec: i16) -> Option<&'static str> {
    let (feature, is_built) = match codec {
        1 => ("gzip", cfg!(feature = "gzip")),
        2 => ("snappy", cfg!(feature = "snappy")),
        3 => ("lz4", cfg!(feature = "lz4")),
        4 => ("zstd", cfg!(feature = "zstd")),
        _ => return None,
    };
    (!is_built).then_some(feature)
}

/// The names and values of a record's headers.
#[derive(Clone, Debug)]
#[must_use]
pub struct Headers<'a> {
    rest: &'a [u8],
}

impl<'a> Headers<'a> {
    #[inline]
    pub(super) fn of(record: &StoredRecord<'a>) -> Self {
        let mut headers = Self::of_encoded(record.fields);
        match record.value {
            Some(value) => {
                headers.rest = &record.fields[value.as_ptr_range().end.addr() - record.fields.as_ptr().addr()..]
            }
            None => _ = (headers.nullable(), headers.nullable()),
        }
        // Their number is not needed, since they end with the record.
        headers.number();
        headers
    }

    /// From [`RecordHeaders::encoded`].
    #[inline]
    pub(super) fn of_encoded(rest: &'a [u8]) -> Self {
        Self { rest }
    }

    /// A zigzag number. The record was checked, so this fails only at its end.
    #[inline]
    fn number(&mut self) -> Option<i64> {
        let len = self.rest.iter().position(|byte| byte & 0x80 == 0)? + 1;
        let zigzag = (self.rest.split_off(..len)?.iter().rev()).fold(0, |sum, byte| sum << 7 | i64::from(byte & 0x7f));
        Some(zigzag >> 1 ^ -(zigzag & 1))
    }

    #[inline]
    fn nullable(&mut self) -> Option<Option<&'a [u8]>> {
        let len = usize::try_from(self.number()?);
        Some(len.ok().and_then(|len| self.rest.split_off(..len)))
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.nullable()??, self.nullable()?))
    }
}

impl<'a> RecordHeaders<'a> for Headers<'a> {
    #[inline]
    fn encoded(&self) -> &'a [u8] {
        self.rest
    }
}
