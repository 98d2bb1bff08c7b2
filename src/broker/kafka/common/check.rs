//! Validation of produced batches against their topic's settings, as Kafka's `LogValidator`: size,
//! timestamps, codec, and readable records.
//!
//! A compressed batch is decompressed once, in pieces that are not kept. Counts, offsets and
//! timestamps are taken from the records; a header that contradicts them is corrected or the batch
//! refused.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_engine::{
    BatchError, Offset,
    host::Host,
    kafka_batch::{self, BATCH_HEADER_LEN, BatchInfo, NO_TIMESTAMP, Times},
    record_walk::RecordWalk,
};
use millrace_net::kafka::{
    compression::{self, CompressionError, LZ4, Level, Packer, Unpacker},
    errors::ResponseError,
};
use millrace_settings::{CleanupPolicy, CompressionType, TimestampType, TopicSettings};

use crate::{
    kafka::{errors::Failure, schemas::batch_ids::BatchIds, service::Service},
    node::services::NodePlatform,
    peers::FRAME_MAX,
    shard::{
        context::Context,
        decompression::{BatchLimits, DecompressionError, Holds, TURN},
    },
};

/// Decompressed bytes up to which a batch is recompressed on the shard; larger ones go to a helper
/// thread. Some 0.1 ms with a fast codec.
const REPACKED_HERE: usize = 64 << 10;
/// The same for gzip and the high levels of others, which take up to a hundred times as long.
const REPACKED_HERE_SLOWLY: usize = 4 << 10;
/// Most invalid records of a batch that are named: librdkafka's default `batch.num.messages`.
/// Clients report the records that are not named as valid.
pub(in crate::kafka) const NAMED_MAX: usize = 10_000;
/// Largest batch, bytes. Any partition may get followers, so it must fit one frame between nodes, also
/// after the cleaner has compressed it less well.
const REPLICATED_MAX: usize = FRAME_MAX - (16 << 20);

/// Why a batch is refused, and for which of its records.
#[derive(Debug)]
pub struct Refused {
    /// The error.
    pub failure: Failure,
    /// Indexes of the invalid records, with what is wrong (KIP-467). Empty if the batch as a whole
    /// is refused.
    pub records: Vec<(i32, String)>,
}

impl<E: Into<Failure>> From<E> for Refused {
    fn from(error: E) -> Self {
        Self {
            failure: error.into(),
            records: Vec::new(),
        }
    }
}

/// Kafka's number of the codec that the topic's batches are stored with, and its level; `None` to
/// keep the producer's.
fn codec(topic: &TopicSettings) -> Option<(i16, Level)> {
    match topic.compression_type {
        CompressionType::Producer => None,
        CompressionType::Uncompressed => Some((0, Level::DEFAULT)),
        CompressionType::Gzip => Some((1, Level(topic.compression_gzip_level))),
        CompressionType::Snappy => Some((2, Level::DEFAULT)),
        CompressionType::Lz4 => Some((LZ4, Level(topic.compression_lz4_level))),
        CompressionType::Zstd => Some((4, Level(topic.compression_zstd_level))),
    }
}

/// Decompressed bytes up to which a batch is recompressed on the shard.
const fn repacked_here(codec: i16, level: Level) -> usize {
    match (codec, level.0) {
        // Kafka's default for LZ4 is its fast compressor, and so are the lowest levels.
        (0 | 2, _) | (LZ4, ..=2 | 9) | (4, ..=3) => REPACKED_HERE,
        _ => REPACKED_HERE_SLOWLY,
    }
}

/// The limits of a batch that is produced to this topic.
fn limits(context: &Context<impl Host>, topic: &TopicSettings) -> BatchLimits {
    let mut limits = BatchLimits::of(context);
    limits.decompressed_bytes = (limits.decompressed_bytes).min(topic.max_decompressed_message_bytes.as_usize());
    limits
}

fn sets_append_time(topic: &TopicSettings) -> bool {
    topic.message_timestamp_type == TimestampType::LogAppendTime
}

/// Checks a batch and adapts it to the topic's settings. Returns the batch to append, and collects the schema ids of
/// its records in `ids`.
///
/// # Errors
/// [`Refused`].
pub(in crate::kafka) async fn batch(
    service: &Rc<Service<impl NodePlatform>>,
    info: BatchInfo,
    batch: Bytes,
    topic: &TopicSettings,
    now: i64,
    ids: Option<&mut BatchIds>,
) -> Result<(BatchInfo, Bytes), Refused> {
    check_header(&info, &batch, topic)?;
    let mut invalid = InvalidRecords::new(topic, now, ids);
    let (times, unpacked) = if info.compression() == 0 {
        let times = info.times();
        if invalid.may_be_among(times) {
            let mut walk = RecordWalk::new(&info);
            for (n, piece) in batch[BATCH_HEADER_LEN..].chunks(TURN).enumerate() {
                if n > 0 {
                    service.context.host.yield_now().await;
                }
                invalid.walk(&mut walk, piece)?;
            }
            walk.finish()?;
        }
        (times, batch.len() - BATCH_HEADER_LEN)
    } else {
        let packed = batch.slice(BATCH_HEADER_LEN..);
        let limits = limits(&service.context, topic);
        let mut unpacker = service
            .unpacking
            .take(info.compression(), &packed, limits.decompressed_bytes)
            .await;
        let (walk, unpacked) = open(&service.context, limits, &mut unpacker, &info, &batch, &mut invalid).await?;
        (walk.finish()?, unpacked)
    };
    invalid.refuse()?;
    let batch = match codec(topic).filter(|(codec, _)| *codec != info.compression()) {
        Some(to) => repack(service, info.compression(), batch, to, unpacked, topic).await?,
        None => batch,
    };
    let (times, batch) = if sets_append_time(topic) {
        (Times { min: now, max: now }, kafka_batch::with_append_time(&batch, now))
    } else {
        (times, kafka_batch::with_max_timestamp(batch, times.max)?)
    };
    let info = kafka_batch::header(&batch)?;
    Ok((info.with_times(times), batch))
}

fn check_header(info: &BatchInfo, batch: &Bytes, topic: &TopicSettings) -> Result<(), Failure> {
    check_size(batch.len(), topic)?;
    if kafka_batch::base_offset(batch)? != Offset(0) {
        return Err(Failure::from(BatchError::Invalid {
            reason: "the base offset of a produced batch must be 0",
        }));
    }
    if info.is_transactional() && info.producer_id < 0 {
        return Err(Failure::from(BatchError::Invalid {
            reason: "a transactional batch must have a producer id",
        }));
    }
    if info.is_control() {
        return Err(Failure::from(BatchError::Invalid {
            reason: "clients may not write control batches",
        }));
    }
    if info.is_log_append_time() {
        return Err(Failure::new(
            ResponseError::InvalidTimestamp,
            "a producer may not set the timestamp type LogAppendTime",
        ));
    }
    Ok(())
}

fn check_size(len: usize, topic: &TopicSettings) -> Result<(), Failure> {
    let max = topic.max_message_bytes.as_usize();
    if len <= max {
        return Ok(());
    }
    Err(Failure::new(
        ResponseError::MessageTooLarge,
        format!("a batch of {len} bytes is over max.message.bytes ({max})"),
    ))
}

/// Refuses a batch of `len` bytes that could not be replicated.
///
/// # Errors
/// MESSAGE_TOO_LARGE if the batch is too large to send to a follower.
pub(crate) fn fits_followers(len: usize) -> Result<(), Failure> {
    if len <= REPLICATED_MAX {
        return Ok(());
    }
    Err(Failure::new(
        ResponseError::MessageTooLarge,
        format!(
            "a batch of {len} bytes is over the {REPLICATED_MAX} that can be replicated, whatever \
             max.message.bytes says: send smaller ones"
        ),
    ))
}

/// Why a topic does not allow a record.
#[derive(Clone, Copy)]
enum Flaw {
    NoKey,
    Timestamp(i64),
}

/// The records of a batch that the topic does not allow.
struct InvalidRecords<'a> {
    /// Only the registry can tell which of these are invalid.
    ids: Option<&'a mut BatchIds>,
    needs_keys: bool,
    now: i64,
    /// What the topic allows, ms. Every record of a compressed batch is compared with it.
    before_max_ms: i64,
    after_max_ms: i64,
    /// In the order of the batch, which librdkafka relies on.
    named: Vec<(i32, Flaw)>,
    count: usize,
    has_bad_timestamp: bool,
}

impl<'a> InvalidRecords<'a> {
    fn new(topic: &TopicSettings, now: i64, ids: Option<&'a mut BatchIds>) -> Self {
        // The broker's time, which replaces the records', is always allowed.
        let max_ms = |max: Duration| match sets_append_time(topic) {
            true => i64::MAX,
            false => i64::try_from(max.as_millis()).unwrap_or(i64::MAX),
        };
        Self {
            ids,
            needs_keys: topic.cleanup_policy.contains(&CleanupPolicy::Compact),
            now,
            before_max_ms: max_ms(topic.message_timestamp_before_max),
            after_max_ms: max_ms(topic.message_timestamp_after_max),
            named: Vec::new(),
            count: 0,
            has_bad_timestamp: false,
        }
    }

    fn is_out(&self, timestamp: i64) -> bool {
        timestamp != NO_TIMESTAMP
            && (self.now.saturating_sub(timestamp) > self.before_max_ms
                || timestamp.saturating_sub(self.now) > self.after_max_ms)
    }

    /// Whether a batch with this smallest and largest timestamp may have an invalid record.
    fn may_be_among(&self, times: Times) -> bool {
        self.needs_keys
            || self.ids.is_some()
            || (times.min != i64::MAX && self.is_out(times.min))
            || self.is_out(times.max)
    }

    /// Looks at the next piece of the records.
    fn walk(&mut self, walk: &mut RecordWalk, piece: &[u8]) -> Result<(), BatchError> {
        let mut ids = self.ids.take();
        let mut note = |index, time, has_key| self.note(index, time, has_key);
        let walked = match ids.as_deref_mut() {
            Some(ids) => walk.push(piece, &mut note, ids),
            None => walk.push(piece, &mut note, &mut ()),
        };
        self.ids = ids;
        walked
    }

    fn note(&mut self, index: i32, timestamp: i64, has_key: bool) {
        let flaw = if self.needs_keys && !has_key {
            Flaw::NoKey
        } else if self.is_out(timestamp) {
            self.has_bad_timestamp = true;
            Flaw::Timestamp(timestamp)
        } else {
            return;
        };
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push((index, flaw));
        }
    }

    fn refuse(self) -> Result<(), Refused> {
        if self.count == 0 {
            return Ok(());
        }
        // As in Kafka, one bad timestamp decides the error of the whole batch.
        let (error, reason) = match self.has_bad_timestamp {
            true => (
                ResponseError::InvalidTimestamp,
                "One or more records have been rejected due to invalid timestamp",
            ),
            false => (
                ResponseError::InvalidRecord,
                "a compacted topic takes no records without a key",
            ),
        };
        let now = self.now;
        let explain = |(index, flaw)| match flaw {
            Flaw::NoKey => (index, "a record of a compacted topic needs a key".to_owned()),
            Flaw::Timestamp(time) => (
                index,
                format!("timestamp {time} is outside the range that the topic allows around {now}"),
            ),
        };
        Err(Refused {
            failure: Failure::new(error, format!("{reason} (invalid records: {})", self.count)),
            records: self.named.into_iter().map(explain).collect(),
        })
    }
}

fn unpack_failure(error: DecompressionError) -> Failure {
    match error {
        // As Kafka 4.4. After CORRUPT_MESSAGE clients would send the batch again.
        DecompressionError::Codec(CompressionError::TooLarge { .. }) | DecompressionError::Memory { .. } => {
            Failure::new(ResponseError::InvalidRecord, error.to_string())
        }
        DecompressionError::Codec(CompressionError::Codec { .. }) => Failure::from(BatchError::from(error)),
    }
}

/// Reads the records of a compressed batch. Returns the walk over them, at its end, and their size.
async fn open(
    context: &Context<impl Host>,
    limits: BatchLimits,
    unpacker: &mut Unpacker,
    info: &BatchInfo,
    batch: &Bytes,
    invalid: &mut InvalidRecords<'_>,
) -> Result<(RecordWalk, usize), Refused> {
    let packed = &batch[BATCH_HEADER_LEN..];
    if info.compression() == LZ4 && compression::has_dependent_lz4_blocks(packed) {
        return Err(Refused::from(BatchError::Invalid {
            reason: "LZ4 blocks must be independent of each other: Java's consumers cannot read others",
        }));
    }
    // The check holds no record, but the cleaner and dead letters must be able to.
    let mut pieces = limits
        .begin(unpacker, info.compression(), packed, Holds::Record)
        .map_err(unpack_failure)?;
    let mut walk = RecordWalk::new(info);
    let (mut bytes, mut turn) = (0, 0);
    while let Some(piece) = pieces.next_piece().map_err(unpack_failure)? {
        bytes += piece.len();
        turn += piece.len();
        invalid.walk(&mut walk, piece).map_err(|error| Refused {
            records: vec![(walk.records(), error.to_string())],
            failure: error.into(),
        })?;
        if turn >= TURN {
            turn = 0;
            context.host.yield_now().await;
        }
    }
    Ok((walk, bytes))
}

/// Recompresses the records of a batch with the topic's codec.
async fn repack(
    service: &Service<impl NodePlatform>,
    from: i16,
    batch: Bytes,
    (to, level): (i16, Level),
    unpacked: usize,
    topic: &TopicSettings,
) -> Result<Bytes, Refused> {
    if to == 0 {
        check_size(BATCH_HEADER_LEN + unpacked, topic)?;
    }
    let repacking = Repacking {
        from,
        to,
        level,
        records: batch.slice(BATCH_HEADER_LEN..),
        unpacked,
        packed_max: topic.max_message_bytes.as_usize(),
        limits: limits(&service.context, topic),
    };
    let packed = if unpacked > repacked_here(to, level) {
        // Memory comes first: a dead letter may hold some while it waits for the turn.
        let (_first, memory) = service.unpacking.reserve_for_repacking(repacking.need()).await.unzip();
        let _turn = service.repacking.acquire(1).await;
        let work = move || {
            let _memory = memory;
            repacking.run()
        };
        service.context.host.spawn_blocking(work).await
    } else {
        let packed = repacking.run();
        // A request may have thousands of small batches.
        service.context.host.yield_now().await;
        packed
    };
    let Some(packed) = packed.map_err(unpack_failure)? else {
        let max = topic.max_message_bytes.as_usize();
        let message = format!("in the topic's codec the batch is over max.message.bytes ({max})");
        return Err(Failure::new(ResponseError::MessageTooLarge, message).into());
    };
    check_size(BATCH_HEADER_LEN + packed.len(), topic)?;
    Ok(kafka_batch::with_records(&batch, to, &packed)?)
}

/// Records that change their codec.
struct Repacking {
    from: i16,
    to: i16,
    level: Level,
    records: Bytes,
    /// Their length without compression.
    unpacked: usize,
    /// A longer result is refused, so it need not be complete.
    packed_max: usize,
    limits: BatchLimits,
}

impl Repacking {
    /// The memory to decompress the records whole, and for the result.
    fn need(&self) -> u64 {
        match self.from {
            0 => 0,
            codec => self.limits.need(codec, &self.records, Holds::Nothing) + 2 * self.unpacked as u64,
        }
    }

    /// `None` if the result has been given up for its length.
    fn run(self) -> Result<Option<Bytes>, DecompressionError> {
        if self.from == 0 {
            return Ok(Some(compression::compress(self.to, self.level, &self.records)?));
        }
        let limits = BatchLimits {
            decompressed_bytes: self.unpacked,
            ..self.limits
        };
        if self.to == 0 {
            return Ok(Some(limits.decompress(self.from, &self.records)?.into()));
        }
        if self.need() <= limits.memory_bytes {
            let plain = limits.decompress(self.from, &self.records)?;
            return Ok(Some(compression::compress(self.to, self.level, &plain)?));
        }
        let mut unpacker = Unpacker::default();
        let mut pieces = limits.begin(&mut unpacker, self.from, &self.records, Holds::Nothing)?;
        let mut packer = Packer::new(self.to, self.level, self.unpacked)?;
        while let Some(piece) = pieces.next_piece()? {
            if packer.push(piece)? > self.packed_max {
                return Ok(None);
            }
        }
        Ok(Some(packer.finish()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_fits_no_frame_is_refused() {
        assert!(fits_followers(240 << 20).is_ok());
        let refused = fits_followers((240 << 20) + 1).expect_err("too large");
        assert_eq!(refused.code(), ResponseError::MessageTooLarge.code());
    }
}
