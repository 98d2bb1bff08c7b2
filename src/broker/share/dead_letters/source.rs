//! Reads the records that dead letters copy, from a partition that this shard leads.

use std::{ops::Range, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    BatchError, LeaderEpoch, Offset, PartitionKey, ReadError,
    host::Host,
    kafka_batch::{
        self, BATCH_HEADER_LEN, BatchInfo,
        stored::{self, RecordsInPieces},
    },
};
use millrace_net::kafka::compression::Unpacker;
use millrace_records::fetched;

use crate::{
    error::BrokerError,
    partitions::{self, Given, Isolation, Read, Sharing},
    replication::{Replication, services::Platform},
    shard::decompression::{self, BatchLimits, DecompressionError, Holds, Reservation},
    tiering::reads::reader::StoreReader,
};

/// What a dead letter copies of a record.
#[derive(Default)]
pub(super) struct Copied {
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    pub(super) headers: Vec<(Bytes, Option<Bytes>)>,
}

/// A record that a letter is about.
pub(super) struct SourceRecord {
    /// As its batch has it.
    pub(super) encoded: Bytes,
    /// `None` if it has more than [`HEADERS_MAX`] headers.
    pub(super) copied: Option<Copied>,
}

/// A record, or why it can never be read.
type Content = Result<SourceRecord, String>;

/// Most headers of a record that is copied. They take 64 bytes each in memory.
const HEADERS_MAX: usize = 10_000;

/// Why the content of a record is not known yet.
pub(super) enum Outage {
    /// This shard does not serve the partition.
    NotLeader,
    /// A transient failure, which says nothing about the dead-letter topic.
    Passing,
    /// The disk or the object store fails. It may recover, and the scrubber may repair a segment.
    Unreadable(BrokerError),
}

/// Records that are skipped before other tasks run.
const SKIPPED_AT_ONCE: usize = 4096;

/// Bytes of a compressed batch after which no further record is kept. Later ones are decompressed again.
const HELD_BYTES: usize = 2 << 20;

/// The next records of a batch, decompressed.
struct Batch {
    offsets: Range<i64>,
    /// Its record count is that of `records`.
    info: BatchInfo,
    base_offset: i64,
    records: Result<Bytes, String>,
    /// Only for a large record. It is held while letters are stored, and producers may wait for it.
    _memory: Option<Reservation>,
}

/// Holds one batch at a time, so rising offsets are cheap.
pub(super) struct JobReader<'a, P: Platform> {
    replication: &'a Rc<Replication<P>>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    batch: Option<Batch>,
}

impl<'a, P: Platform> JobReader<'a, P> {
    pub(super) fn new(replication: &'a Rc<Replication<P>>, key: PartitionKey, epoch: LeaderEpoch) -> Self {
        Self {
            replication,
            key,
            epoch,
            batch: None,
        }
    }

    /// The content of the record at an offset.
    pub(super) async fn content(&mut self, offset: i64) -> Result<Content, Outage> {
        let held = self.batch.take().filter(|batch| batch.offsets.contains(&offset));
        let batch = match held {
            Some(batch) => batch,
            None => match self.read(offset).await? {
                Ok(batch) => batch,
                Err(reason) => return Ok(Err(reason)),
            },
        };
        Ok(self
            .batch
            .insert(batch)
            .take(offset, &self.replication.context.host)
            .await)
    }

    async fn read(&self, offset: i64) -> Result<Result<Batch, String>, Outage> {
        let read = Read {
            key: self.key,
            epoch: self.epoch,
            followers: false,
            rack: None,
            offset: Offset(offset),
            // Only the first batch.
            max_bytes: 1,
            last_fetched_epoch: LeaderEpoch::NONE,
        };
        let given = partitions::read(
            self.replication,
            &StoreReader::Broker,
            &[read],
            Isolation::Uncommitted,
            Sharing::InOrder,
            1,
            true,
        )
        .await
        .pop();
        Ok(match given.expect("a result for each read").map(Given::joined) {
            Ok(given) if given.bytes.is_empty() => {
                let slot = self.replication.slot(&self.key).ok_or(Outage::NotLeader)?;
                if Offset(offset) < slot.partition.status().log_end {
                    // The high watermark of a new leader is behind until enough followers have
                    // responded.
                    return Err(Outage::Passing);
                }
                Err("the log has lost it".to_owned())
            }
            Ok(given) => return self.open(offset, given.bytes).await,
            Err(error) if error.is_elsewhere() => return Err(Outage::NotLeader),
            Err(error @ BrokerError::Read(ReadError::OffsetOutOfRange { .. })) => Err(error.to_string()),
            Err(error) => return Err(Outage::Unreadable(error)),
        })
    }

    async fn open(&self, offset: i64, bytes: Bytes) -> Result<Result<Batch, String>, Outage> {
        let mut batch = match Batch::stored(offset, &bytes) {
            Ok(batch) => batch,
            Err(error) => return Ok(Err(error.to_string())),
        };
        let (info, context) = (batch.info, &self.replication.context);
        let Some(packed) = batch.records.clone().ok().filter(|_| info.compression() != 0) else {
            return Ok(Ok(batch));
        };
        let limits = BatchLimits::of(context);
        let need = limits.need(info.compression(), &packed, Holds::Record);
        let memory = context.shared.pools.decompression.reserve(need).await;
        let from_delta = offset - batch.base_offset;
        let work = move || (Excerpt::of(&info, &packed, from_delta, limits), memory);
        let (excerpt, mut memory) = context.host.spawn_blocking(work).await;
        match excerpt {
            Ok(excerpt) => {
                decompression::shrink(&mut memory, excerpt.records.len());
                batch._memory = (excerpt.records.len() > 2 * HELD_BYTES).then_some(memory);
                batch.offsets.end =
                    (excerpt.cut_after).map_or(batch.offsets.end, |delta| batch.base_offset + delta + 1);
                batch.info.record_count = excerpt.count;
                batch.records = Ok(excerpt.records.into());
            }
            // More memory makes the job readable, so it waits.
            Err(ExcerptError::Decompression(error @ DecompressionError::Memory { .. })) => {
                return Err(Outage::Unreadable(BrokerError::Read(ReadError::Batch(error.into()))));
            }
            Err(error) => batch.records = Err(error.to_string()),
        }
        Ok(Ok(batch))
    }
}

/// Consecutive records of a compressed batch.
#[derive(Default)]
struct Excerpt {
    records: Vec<u8>,
    count: i32,
    /// The offset delta of the last one, if it has filled the excerpt.
    cut_after: Option<i64>,
}

#[derive(Debug, thiserror::Error)]
enum ExcerptError {
    #[error(transparent)]
    Decompression(#[from] DecompressionError),
    #[error(transparent)]
    Records(#[from] BatchError),
}

impl Excerpt {
    /// The records from an offset delta on, until they have [`HELD_BYTES`].
    fn of(info: &BatchInfo, packed: &[u8], from_delta: i64, limits: BatchLimits) -> Result<Self, ExcerptError> {
        let mut unpacker = Unpacker::default();
        let mut pieces = limits.begin(&mut unpacker, info.compression(), packed, Holds::Record)?;
        let mut records = RecordsInPieces::new(info);
        let mut excerpt = Self::default();
        while excerpt.cut_after.is_none() {
            let Some(piece) = pieces.next_piece()? else {
                records.finish()?;
                break;
            };
            records.push(piece, |record| {
                let delta = i64::from(record.offset_delta);
                if delta >= from_delta && excerpt.cut_after.is_none() {
                    excerpt.records.extend_from_slice(record.bytes);
                    excerpt.count += 1;
                    excerpt.cut_after = (excerpt.records.len() >= HELD_BYTES).then_some(delta);
                }
                Ok(())
            })?;
        }
        Ok(excerpt)
    }
}

impl Batch {
    /// The first batch of `bytes`, with its records as they are stored.
    fn stored(offset: i64, bytes: &Bytes) -> Result<Self, BatchError> {
        let (info, len) = stored::parse(bytes)?;
        let base_offset = kafka_batch::base_offset(bytes)?.0;
        let records = match info.is_control() {
            true => Err("it is the marker of a transaction".to_owned()),
            false => Ok(bytes.slice(BATCH_HEADER_LEN..len)),
        };
        Ok(Self {
            offsets: offset..base_offset + i64::from(info.last_offset_delta) + 1,
            info,
            base_offset,
            records,
            _memory: None,
        })
    }

    /// Drops the records before an offset, and returns the one that has it.
    async fn take(&mut self, offset: i64, host: &impl Host) -> Content {
        self.offsets.start = offset;
        let all = self.records.clone()?;
        let mut rest = all.clone();
        for (skipped, record) in stored::records(&all, &self.info).enumerate() {
            let record = record.map_err(|error| error.to_string())?;
            let found = self.base_offset + i64::from(record.offset_delta);
            if found == offset {
                let encoded = all.slice_ref(record.bytes);
                let read = fetched::read_record(&mut encoded.clone(), HEADERS_MAX);
                let (_, record, header_count) = read.map_err(|error| error.to_string())?;
                let copied = (header_count <= HEADERS_MAX).then_some(Copied {
                    headers: record.headers,
                    key: record.key,
                    value: record.value,
                });
                return Ok(SourceRecord { encoded, copied });
            } else if found > offset {
                break;
            }
            rest = rest.slice(record.bytes.len()..);
            (self.records, self.info.record_count) = (Ok(rest.clone()), self.info.record_count - 1);
            if skipped % SKIPPED_AT_ONCE == SKIPPED_AT_ONCE - 1 {
                host.yield_now().await;
            }
        }
        Err("compaction has removed it".to_owned())
    }
}
