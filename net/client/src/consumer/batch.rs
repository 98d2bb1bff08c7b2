//! The fetched records of one partition, and how they are lent one by one.

use std::{
    fmt,
    marker::PhantomData,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use millrace_records::{kafka_batch::BATCH_HEADER_LEN, stored::StoredRecord};
use millrace_wire::kafka::compression::CompressionError;

use super::{
    frames::{Frame, Headers},
    position::{Position, TopicPartition},
    record::Record,
    shared::{ConsumerShared, Decompressor},
};
use crate::{
    error::{ConsumeError, Error, RefusedRecord},
    isolation::Aborted,
    typed::{AlignedBuffer, Checks, LayoutId, Raw, Readable, Refusal, Refused},
};

/// Consecutive records of one partition. It owns its bytes and can be sent to another thread.
///
/// It keeps the whole response that it came in alive. It has no records if its offsets hold only
/// transaction markers or aborted records.
pub struct Batch<T = Raw> {
    reader: BatchReader,
    checks: Checks,
    value: PhantomData<fn() -> T>,
}

/// What a batch is made of.
#[derive(Clone)]
pub(super) struct Contents {
    pub(super) partition: TopicPartition,
    /// Whole record batches whose headers were checked.
    pub(super) bytes: Bytes,
    pub(super) aborted: Aborted,
    /// The first offset to lend. The first record batch may begin before it.
    pub(super) start: i64,
    pub(super) end: Position,
    pub(super) high_watermark: i64,
    pub(super) decompressed_max_bytes: usize,
}

struct BatchReader {
    contents: Contents,
    /// Everything before this offset was lent or skipped.
    next_offset: i64,
    /// Nothing is lent once `next_offset` has reached this.
    cut: i64,
    /// Where the next record batch begins in the bytes.
    next_frame: usize,
    /// The record batch that is being read.
    frame: Option<Frame>,
    /// Its unread records, in the bytes or in the decompressor's output, and their number.
    unread: Range<usize>,
    unread_count: i32,
    /// Why the record batch cannot be read. This error is reported in place of its records.
    fault: Option<String>,
    decompressor: Option<Box<Decompressor>>,
    aligned: Option<AlignedBuffer>,
    shared: Arc<ConsumerShared>,
}

impl Batch {
    pub(super) fn new(contents: Contents, checks: Checks, shared: Arc<ConsumerShared>) -> Self {
        let reader = BatchReader {
            next_offset: contents.start,
            cut: i64::MAX,
            contents,
            next_frame: 0,
            frame: None,
            unread: 0..0,
            unread_count: 0,
            fault: None,
            decompressor: None,
            aligned: None,
            shared,
        };
        Self {
            reader,
            checks,
            value: PhantomData,
        }
    }
}

impl<T> Batch<T> {
    /// The partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.reader.contents.partition
    }

    /// The position after the batch, to commit once all its records are processed.
    #[must_use]
    pub fn end(&self) -> Position {
        self.reader.contents.end
    }

    /// The partition's high watermark when the batch was fetched.
    #[must_use]
    pub fn high_watermark(&self) -> i64 {
        self.reader.contents.high_watermark
    }

    /// The same batch, with its remaining values validated and lent as another type. A record of another
    /// layout is then only an error: it does not stop the partition.
    #[must_use]
    pub fn typed<U>(self) -> Batch<U> {
        Batch {
            reader: self.reader,
            checks: self.checks.with_validation(),
            value: PhantomData,
        }
    }

    /// # Safety
    /// As for `Consumer::skip_validation`.
    pub(super) unsafe fn skip_validation(&mut self) {
        // SAFETY: as the caller's.
        self.checks = unsafe { self.checks.without_validation() };
    }

    pub(super) fn next_offset(&self) -> i64 {
        self.reader.next_offset
    }

    pub(super) fn fetched_bytes(&self) -> usize {
        self.reader.contents.bytes.len()
    }

    /// Whether a record, or an error in place of records, is left. This may decompress.
    #[inline]
    pub fn has_next(&mut self) -> bool {
        self.reader.next_offset < self.reader.cut && (self.reader.unread_count > 0 || self.reader.open_next())
    }

    /// Skips the records before `offset`, and returns the offset of the next one. For records that
    /// cannot be read, that is the first offset that they may have.
    #[inline]
    pub(super) fn find_from(&mut self, offset: i64) -> Option<i64> {
        let reader = &mut self.reader;
        if offset > reader.next_offset {
            reader.next_offset = offset;
            match reader.frame {
                Some(frame) if offset < frame.next_offset => reader.skip_earlier(&frame),
                _ => (reader.unread_count, reader.fault) = (0, None),
            }
        }
        if !self.has_next() {
            return None;
        }
        let frame = self.reader.frame.as_ref()?;
        let found = frame.take_record(&mut self.reader.unread_bytes(frame));
        Some(
            found
                .map_or(frame.base_offset, |(offset, _)| offset)
                .max(self.reader.next_offset),
        )
    }
}

impl<T: Readable> Batch<T> {
    /// Lends the next record; `None` after the last.
    ///
    /// An error stands in for the records that it names, and the next call continues after them.
    #[inline]
    pub fn next_record(&mut self) -> Option<Result<Record<'_, T>, Error>> {
        self.has_next().then(|| self.take(|_, _| {}))
    }

    /// Ends the batch before its first record that would be refused for its layout, and returns that
    /// record's offset. If that is the first record, the result is its error.
    pub(super) fn cut_before_other_layout(&mut self) -> Option<(i64, Result<(), Error>)> {
        let reader = &self.reader;
        let mut ahead = Batch::new(reader.contents.clone(), self.checks, Arc::clone(&reader.shared));
        let begun_len = reader.frame.filter(|_| reader.unread_count > 0).map_or(0, |it| it.len);
        (ahead.reader.next_frame, ahead.reader.next_offset) = (reader.next_frame - begun_len, reader.next_offset);
        let (mut last, start) = (self.end(), reader.next_offset);
        loop {
            let before = ahead.next_offset();
            let Ok(record) = ahead.next_record()? else { continue };
            if record.value().is_none() || T::is_stated(record.headers()) {
                last = record.position();
                continue;
            }
            let offset = record.offset();
            if before == start {
                return Some((offset, self.next_record()?.map(drop)));
            }
            self.reader.cut = before;
            self.reader.contents.end = Position { offset, ..last };
            return Some((offset, Ok(())));
        }
    }

    /// Lends the record that [`Self::has_next`] found, and tells `note` the offset after it, and
    /// whether it is refused for its layout.
    #[inline]
    pub(super) fn take(&mut self, note: impl FnOnce(i64, bool)) -> Result<Record<'_, T>, Error> {
        let reader = &mut self.reader;
        let frame = reader.frame.as_ref().expect("has_next has opened a record batch");
        let partition = &reader.contents.partition;
        let mut unread = match &reader.decompressor {
            Some(decompressor) if frame.info.compression() != 0 => &decompressor.output[reader.unread.clone()],
            _ => &reader.contents.bytes[reader.unread.clone()],
        };
        let parsed = match reader.fault.take() {
            Some(reason) => Err(reason),
            None => match frame.take_record(&mut unread) {
                Ok((offset, _)) if offset < reader.next_offset => Err("its offsets are out of order".to_owned()),
                parsed => parsed.map_err(|error| error.to_string()),
            },
        };
        let (offset, fields) = match parsed {
            Ok(parsed) => parsed,
            Err(reason) => {
                let offset = reader.next_offset.max(frame.base_offset).min(frame.next_offset - 1);
                (reader.unread_count, reader.next_offset) = (0, frame.next_offset);
                note(reader.next_offset, false);
                return Err(malformed(partition, offset..frame.next_offset, reason));
            }
        };
        reader.unread.start = reader.unread.end - unread.len();
        reader.unread_count -= 1;
        reader.next_offset = offset + 1;
        let (aligned, shared) = (&mut reader.aligned, &*reader.shared);
        let value = fields.value.map(|bytes| {
            T::lend(bytes, Headers::of(&fields), self.checks, move |bytes| {
                copy_aligned(bytes, aligned, shared)
            })
        });
        let is_other_layout = |refusal: &Refusal| matches!(refusal.why, Refused::OtherLayout);
        note(
            reader.next_offset,
            matches!(&value, Some(Err(refusal)) if is_other_layout(refusal)),
        );
        Ok(Record {
            partition,
            after: Position {
                offset: reader.next_offset,
                leader_epoch: frame.leader_epoch,
                topic_id: reader.contents.end.topic_id,
            },
            high_watermark: reader.contents.high_watermark,
            value: (value.transpose()).map_err(|refusal| refused(partition, offset, &fields, refusal))?,
            fields,
        })
    }
}

impl BatchReader {
    /// Opens the next record batch that has something to lend.
    fn open_next(&mut self) -> bool {
        loop {
            let rest = &self.contents.bytes[self.next_frame..];
            let Some(frame) = Frame::first(rest, false).expect("its header was checked") else {
                self.next_offset = self.contents.end.offset;
                return false;
            };
            self.unread = self.next_frame + BATCH_HEADER_LEN..self.next_frame + frame.len;
            self.next_frame += frame.len;
            self.frame = Some(frame);
            let is_hidden = self.contents.aborted.has_batch(&frame.info, frame.next_offset) || frame.info.is_control();
            // A batch that compaction has emptied may still name a codec.
            if is_hidden || frame.info.record_count == 0 || frame.next_offset <= self.next_offset {
                continue;
            }
            self.unread_count = frame.info.record_count;
            if frame.info.compression() != 0
                && let Err(error) = self.decompress(frame.info.compression())
            {
                (self.unread, self.fault) = (0..0, Some(error.to_string()));
                return true;
            }
            if frame.base_offset < self.next_offset {
                self.skip_earlier(&frame);
            }
            if self.unread_count > 0 {
                return true;
            }
        }
    }

    fn decompress(&mut self, codec: i16) -> Result<(), CompressionError> {
        let decompressor = self
            .decompressor
            .get_or_insert_with(|| self.shared.decompressors.take());
        let Decompressor { unpacker, output } = &mut **decompressor;
        output.clear();
        let compressed = &self.contents.bytes[self.unread.clone()];
        let mut pieces = unpacker.begin(codec, compressed, self.contents.decompressed_max_bytes)?;
        while let Some(piece) = pieces.next_piece()? {
            output.extend_from_slice(piece);
        }
        self.unread = 0..output.len();
        Ok(())
    }

    #[inline]
    fn unread_bytes(&self, frame: &Frame) -> &[u8] {
        match &self.decompressor {
            Some(decompressor) if frame.info.compression() != 0 => &decompressor.output[self.unread.clone()],
            _ => &self.contents.bytes[self.unread.clone()],
        }
    }

    /// Skips the records before the offset that was asked for. A malformed one is left for `take`.
    fn skip_earlier(&mut self, frame: &Frame) {
        while self.unread_count > 0 {
            let mut unread = self.unread_bytes(frame);
            if !(frame.take_record(&mut unread)).is_ok_and(|(offset, _)| offset < self.next_offset) {
                return;
            }
            self.unread.start = self.unread.end - unread.len();
            self.unread_count -= 1;
        }
    }
}

impl Drop for BatchReader {
    fn drop(&mut self) {
        if let Some(buffer) = self.aligned.take() {
            self.shared.aligned.put(buffer.capacity(), buffer);
        }
        if let Some(decompressor) = self.decompressor.take() {
            (self.shared.decompressors).put(decompressor.output.capacity(), decompressor);
        }
    }
}

impl<T> fmt::Debug for Batch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Batch({} at {}..{})",
            self.partition(),
            self.next_offset(),
            self.end().offset
        )
    }
}

fn copy_aligned<'a>(bytes: &[u8], buffer: &'a mut Option<AlignedBuffer>, shared: &ConsumerShared) -> &'a AlignedBuffer {
    shared.copied_values.fetch_add(1, Relaxed);
    let buffer = buffer.get_or_insert_with(|| shared.aligned.take());
    buffer.clear();
    buffer.extend_from_slice(bytes);
    buffer
}

#[cold]
fn malformed(partition: &TopicPartition, offsets: Range<i64>, reason: String) -> Error {
    Error::Consume(ConsumeError::Malformed {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        offset: offsets.start,
        last_offset: offsets.end - 1,
        reason,
    })
}

#[cold]
fn refused(partition: &TopicPartition, offset: i64, fields: &StoredRecord<'_>, refusal: Refusal) -> Error {
    let (topic, partition, expected) = (partition.topic.to_string(), partition.partition, refusal.expected);
    Error::Consume(match refusal.why {
        Refused::OtherType(mismatch) => ConsumeError::WrongType {
            topic,
            partition,
            offset,
            expected,
            reason: mismatch.to_string(),
        },
        Refused::Invalid(fault) => ConsumeError::InvalidValue {
            topic,
            partition,
            offset,
            expected,
            reason: fault.to_string(),
        },
        Refused::OtherLayout => ConsumeError::OtherLayout(Box::new(RefusedRecord {
            topic,
            partition,
            offset,
            timestamp: fields.timestamp,
            key: fields.key.map(Vec::from),
            value: fields.value.unwrap_or_default().into(),
            headers: (Headers::of(fields).map(|(name, value)| (name.into(), value.map(Vec::from)))).collect(),
            expected,
            reason: match LayoutId::of_record(Headers::of(fields)) {
                Some(id) => format!("it has the layout {id}"),
                None => "it states no layout, so its producer's type does not derive Value".to_owned(),
            },
        })),
    })
}
