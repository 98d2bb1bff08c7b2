//! Walks the records of fetched batches, and decompresses within a limit. It never runs on a shard.

use std::ops::Range;

use bytes::Bytes;
use millrace_engine::log::Aborted;
use millrace_net::kafka::compression::{self, CompressionError, Unpacker};
use millrace_records::{BatchError, fetched::take_batch, kafka_batch::BatchInfo, stored};

use super::{
    messages::{Place, RecordOrGap},
    record::Record,
};

/// Most bytes of one batch after decompression.
pub(crate) const DECOMPRESSED_MAX: usize = 16 << 20;
/// A size that nearly all batches stay below, since clients send up to 1 MiB by default. A walk
/// ends after the batch that brings it to this many bytes.
pub const DECOMPRESSED_USUAL: usize = 2 << 20;

/// Whole batches of one partition.
#[derive(Clone, Debug)]
pub struct Batches {
    /// The partition.
    pub partition: u32,
    /// As a consumer gets them.
    pub bytes: Bytes,
    /// The aborted transactions in these batches, whose records are left out.
    pub aborted: Vec<Aborted>,
}

/// An [`RecordOrGap`] before it is converted to text.
#[derive(Debug)]
pub struct Item {
    /// Where it is.
    pub place: Place,
    /// The encoded key, value and headers, which keep their whole batch in memory; or why they
    /// cannot be read.
    pub fields: Result<Bytes, String>,
}

impl From<Item> for RecordOrGap {
    fn from(item: Item) -> Self {
        Self {
            place: item.place,
            content: item.fields.map(|fields| Record::of(&fields)),
        }
    }
}

/// Receives the items of a walk.
pub trait Sink {
    /// Takes the next item, or refuses it and thereby ends the walk.
    fn take(&mut self, item: Item) -> bool;

    /// Drops all references to the batches at the end of a walk.
    fn finish(&mut self) {}
}

/// Why a walk has ended early.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The sink has refused an item.
    Refused,
    /// The next batch needs a limit of [`DECOMPRESSED_MAX`].
    Large {
        /// Additional memory that the batch's decompressor needs, bytes.
        codec_memory: u64,
    },
}

/// What a walk has covered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Walked {
    /// Base offset of the first batch; `None` if there was none.
    pub base_offset: Option<i64>,
    /// The first offset that the walk has not covered.
    pub next: i64,
    /// Bytes of the batches, counted after decompression.
    pub bytes: u64,
    /// `None` if the next walk may resume at `next`.
    pub stop: Option<Stop>,
}

impl Batches {
    /// Gives `sink` the records within `offsets`, without markers. Records of a batch that is
    /// malformed, or above a `limit` of [`DECOMPRESSED_MAX`], become one item that says so.
    ///
    /// # Errors
    /// A batch's header or checksum is wrong, so its offsets are unknown.
    pub fn walk(mut self, offsets: Range<i64>, limit: usize, sink: &mut impl Sink) -> Result<Walked, BatchError> {
        let mut walked = Walked {
            base_offset: None,
            next: offsets.start,
            bytes: 0,
            stop: None,
        };
        let mut unpacker = Unpacker::default();
        while walked.stop.is_none() && walked.next < offsets.end && walked.bytes < DECOMPRESSED_USUAL as u64 {
            let (base_offset, info, packed) = match take_batch(&mut self.bytes) {
                Ok(Some(batch)) => batch,
                Err(error) if walked.base_offset.is_none() => return Err(error),
                // The walk that begins at a damaged batch reports it.
                Ok(None) | Err(_) => break,
            };
            walked.base_offset.get_or_insert(base_offset);
            let end = base_offset.saturating_add(i64::from(info.last_offset_delta) + 1);
            let batch = Batch {
                partition: self.partition,
                base_offset,
                info,
                offsets: walked.next.max(base_offset)..end.min(offsets.end),
            };
            // A batch that compaction has emptied may still name a codec.
            let is_hidden = self.is_aborted(&info, base_offset) || info.is_control() || info.record_count <= 0;
            let (bytes, refused) = match is_hidden || batch.offsets.is_empty() {
                true => (packed.len(), None),
                false => match decompress(&mut unpacker, &info, &packed, limit) {
                    Ok(records) => (records.len(), batch.give(&records, sink)),
                    Err(CompressionError::TooLarge { .. }) if limit < DECOMPRESSED_MAX => {
                        let codec_memory = compression::memory(info.compression(), &packed, DECOMPRESSED_MAX);
                        walked.stop = Some(Stop::Large { codec_memory });
                        break;
                    }
                    Err(error) => (limit, batch.give_error(batch.offsets.start, &error, sink)),
                },
            };
            walked.bytes += bytes as u64;
            walked.next = refused.unwrap_or(batch.offsets.end).max(walked.next);
            walked.stop = refused.map(|_| Stop::Refused);
        }
        sink.finish();
        Ok(walked)
    }

    fn is_aborted(&self, info: &BatchInfo, base_offset: i64) -> bool {
        let has_it = |aborted: &Aborted| {
            aborted.producer_id == info.producer_id && (aborted.first_offset.0..aborted.marker.0).contains(&base_offset)
        };
        info.is_transactional() && self.aborted.iter().any(has_it)
    }
}

fn decompress(
    unpacker: &mut Unpacker,
    info: &BatchInfo,
    packed: &Bytes,
    limit: usize,
) -> Result<Bytes, CompressionError> {
    if info.compression() == 0 {
        return Ok(packed.clone());
    }
    let mut pieces = unpacker.begin(info.compression(), packed, limit)?;
    let mut records = Vec::new();
    while let Some(piece) = pieces.next_piece()? {
        records.extend_from_slice(piece);
    }
    Ok(records.into())
}

struct Batch {
    partition: u32,
    base_offset: i64,
    info: BatchInfo,
    /// The batch's offsets that are wanted.
    offsets: Range<i64>,
}

impl Batch {
    /// Returns the offset of the item that `sink` has refused, if any.
    fn give(&self, records: &Bytes, sink: &mut impl Sink) -> Option<i64> {
        let mut next = self.offsets.start;
        for record in stored::records(records, &self.info) {
            if next >= self.offsets.end {
                break;
            }
            let record = match record {
                Ok(record) => record,
                Err(error) => return self.give_error(next, &error, sink),
            };
            let offset = self.base_offset.saturating_add(record.offset_delta.into());
            if self.offsets.contains(&offset) {
                let item = Item {
                    place: self.place(offset, offset, record.timestamp),
                    fields: Ok(records.slice_ref(record.fields)),
                };
                if !sink.take(item) {
                    return Some(offset);
                }
            }
            next = next.max(offset.saturating_add(1));
        }
        None
    }

    /// As [`give`](Self::give), for the offsets from `first_offset` on, which cannot be read.
    fn give_error(&self, first_offset: i64, error: &impl ToString, sink: &mut impl Sink) -> Option<i64> {
        let item = Item {
            place: self.place(first_offset, self.offsets.end - 1, self.info.max_timestamp),
            fields: Err(error.to_string()),
        };
        (!sink.take(item)).then_some(first_offset)
    }

    fn place(&self, first_offset: i64, last_offset: i64, timestamp: i64) -> Place {
        Place {
            partition: self.partition,
            first_offset,
            last_offset,
            timestamp,
        }
    }
}
