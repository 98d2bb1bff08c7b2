//! Reads the records that dead letters copy, from a partition that this shard leads.

use std::{ops::Range, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ReadError,
    host::Host,
    kafka_batch::{self, BATCH_HEADER_LEN, BatchInfo, stored},
};
use millrace_net::kafka::compression;
use millrace_records::fetched;

use crate::{
    error::BrokerError,
    replication::{
        Replication,
        partition_operations::{self, Read},
        services::Platform,
    },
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

/// The rest of a batch, decompressed.
struct Batch {
    offsets: Range<i64>,
    /// Its record count is that of `records`.
    info: BatchInfo,
    base_offset: i64,
    records: Result<Bytes, String>,
}

/// Holds one batch at a time, so rising offsets are cheap.
pub(super) struct Source<'a, P: Platform> {
    replication: &'a Rc<Replication<P>>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    batch: Option<Batch>,
}

impl<'a, P: Platform> Source<'a, P> {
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
        let given = partition_operations::read(self.replication, &[read], 1, true)
            .await
            .pop();
        Ok(match given.expect("a result for each read") {
            Ok(given) if given.bytes.is_empty() => {
                let slot = self.replication.slot(&self.key).ok_or(Outage::NotLeader)?;
                if Offset(offset) < slot.partition.status().log_end {
                    // The high watermark of a new leader is behind until enough followers have
                    // responded.
                    return Err(Outage::Passing);
                }
                Err("the log has lost it".to_owned())
            }
            Ok(given) => self.open(offset, given.bytes).await,
            Err(error) if error.is_elsewhere() => return Err(Outage::NotLeader),
            Err(error @ BrokerError::Read(ReadError::OffsetOutOfRange { .. })) => Err(error.to_string()),
            Err(error) => return Err(Outage::Unreadable(error)),
        })
    }

    async fn open(&self, offset: i64, bytes: Bytes) -> Result<Batch, String> {
        let context = &self.replication.context;
        let (info, len) = stored::parse(&bytes).map_err(|error| error.to_string())?;
        let base_offset = kafka_batch::base_offset(&bytes).map_err(|error| error.to_string())?.0;
        let (packed, bytes_max) = (
            bytes.slice(BATCH_HEADER_LEN..len),
            context.settings().decompress_max_bytes,
        );
        let records = match info.compression() {
            _ if info.is_control() => Err("it is the marker of a transaction".to_owned()),
            0 => Ok(packed),
            codec => {
                let decompress = move || compression::decompress(codec, &packed, bytes_max.as_usize());
                (context.host.spawn_blocking(decompress).await).map_err(|error| error.to_string())
            }
        };
        Ok(Batch {
            offsets: offset..base_offset + i64::from(info.last_offset_delta) + 1,
            info,
            base_offset,
            records,
        })
    }
}

impl Batch {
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
