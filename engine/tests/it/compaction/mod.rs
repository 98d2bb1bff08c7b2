//! Log compaction. [`model`] says what a cleaned log may hold; [`histories`] checks that over random
//! histories with a cut at every write, and [`rules`] has one case for each rule. [`repairs`] has the
//! repair of damaged segments, which are swapped in as cleaned ones are,
//! [`repaired_aborts`] that of abort markers, and [`damaged_truncations`] their truncation. These
//! three use [`replicas`]. [`mirrored`] has copies of another cluster's compacted log.

mod damaged_truncations;
mod expired_producers;
mod formats;
mod histories;
mod mirrored;
mod model;
mod repaired_aborts;
mod repairs;
mod replicas;
mod rules;

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use millrace_engine::{
    BatchError, LeaderEpoch, Offset,
    compaction::{CleanError, Codecs, CompactionConfig, Packer, Pass, PassReport, TakePiece},
    disk::sim::SimHost,
    kafka_batch::{self, BATCH_HEADER_LEN, BatchWriter, Marker, Outcome},
    log::{LogConfig, LogState},
    recovery,
    shard::{Partition, Sender, Shard},
};

use self::model::{ModelRecord, Stored};
use crate::common::{LOG, config, key, open_shards};

const SMALL: LogConfig = LogConfig {
    segment_bytes: 16 << 10,
    ..LOG
};
const CONFIG: CompactionConfig = CompactionConfig {
    min_dirty_ratio: 0.5,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
    delete_retention_ms: 1_000_000,
};

/// Codec 1 reverses the bytes. So does codec 2 while `opens_all`; else it fails. Codec 3 is codec 1
/// with 9 MiB of padding when the cleaner compresses.
struct Reversing {
    opens_all: bool,
}

fn reversed(bytes: &[u8]) -> Bytes {
    bytes.iter().rev().copied().collect()
}

impl Codecs for Reversing {
    fn decompress(&self, codec: i16, packed: &[u8], take: &mut TakePiece<'_>) -> Result<(), BatchError> {
        if codec == 2 && !self.opens_all {
            let reason = "over the limit".to_owned();
            return Err(BatchError::Decompress { reason });
        }
        reversed(packed).chunks(1_000).try_for_each(take)
    }

    fn compress(&self, codec: i16, plain: &[u8]) -> Result<Bytes, BatchError> {
        Ok(if codec == 3 {
            vec![0; 9 << 20].into()
        } else {
            reversed(plain)
        })
    }

    fn packer(&self, _: i16, _: usize) -> Result<Box<dyn Packer>, BatchError> {
        unreachable!("no batch here is that large")
    }
}

fn pass() -> Pass<'static> {
    Pass {
        config: CONFIG,
        removable_below: Offset::MAX,
        map_bytes: 1 << 20,
        bytes_per_second: u64::MAX,
        codecs: Arc::new(Reversing { opens_all: false }),
        is_wanted: &|| true,
    }
}

/// The value of a step that must succeed. After a cut, where a rename fails at once, the task stops.
async fn unless_cut<T>(host: &SimHost, result: Result<T, impl std::fmt::Debug>) -> T {
    if host.is_cut() {
        std::future::pending::<()>().await;
    }
    result.expect("the disk is sound")
}

/// Who writes a batch.
#[derive(Clone, Copy, Default)]
struct Writer {
    codec: i16,
    /// Id and first sequence number.
    producer: Option<(i64, i32)>,
    is_transactional: bool,
}

/// Partition 0 on a shard.
#[derive(Clone)]
struct Log {
    shard: Shard<SimHost>,
    partition: Rc<Partition>,
    epoch: LeaderEpoch,
}

impl Log {
    /// Recovers a disk. Returns the log on the first of so many shards, and all of them.
    async fn open_on(host: &SimHost, shards: u32) -> (Self, Vec<Shard<SimHost>>) {
        let mut recovered = unless_cut(host, recovery::recover(host, &config(0, 0), shards).await).await;
        let shards = open_shards(host, recovered.incarnation, shards).await.expect("opens");
        let state = recovered.partitions.pop().unwrap_or_else(|| LogState::new(key(0)));
        (Self::add(&shards[0], state), shards)
    }

    async fn open(host: &SimHost) -> Self {
        Self::open_on(host, 1).await.0
    }

    fn add(shard: &Shard<SimHost>, state: LogState) -> Self {
        let (key, epoch) = (state.key, state.epochs.latest().unwrap_or(LeaderEpoch(1)));
        shard.add_partition(state, SMALL);
        Self {
            shard: shard.clone(),
            partition: shard.partition(&key).expect("added"),
            epoch,
        }
    }

    /// Appends a batch, and waits until it is durable.
    async fn write(&self, entries: &[ModelRecord], by: Writer) {
        let mut batch = BatchWriter::new(entries[0].timestamp, 0);
        for entry in entries {
            let value = entry.value.as_deref().map(|value| [value]);
            batch.push(entry.timestamp, entry.key.as_deref(), value, &[]);
        }
        let batch = if by.is_transactional {
            batch.transactional()
        } else {
            batch
        };
        let producer = by.producer.map_or((-1, -1, -1), |(id, sequence)| (id, 0, sequence));
        let mut bytes = batch.finish(producer);
        if by.codec != 0 {
            bytes = kafka_batch::with_records(&bytes, by.codec, &reversed(&bytes[BATCH_HEADER_LEN..])).expect("small");
        }
        let permit = self.shard.admit(bytes.len()).await;
        let batches = kafka_batch::split(bytes).expect("built");
        let appended = (self
            .shard
            .append(Sender::default(), self.partition.key, self.epoch, batches, permit))
        .expect("appended");
        self.partition.wait_durable(appended.end_offset).await.expect("durable");
    }

    async fn end_transaction(&self, producer_id: i64, outcome: Outcome) {
        let marker = Marker {
            producer_id,
            producer_epoch: 0,
            coordinator_epoch: 0,
            outcome,
            bumps_epoch: false,
        };
        let permit = self.shard.admit(0).await;
        let appended = (self.shard.append_marker(self.partition.key, self.epoch, marker, permit)).expect("appended");
        self.partition.wait_durable(appended.end_offset).await.expect("durable");
    }

    /// Closes the active segment, and runs a pass.
    async fn clean(&self, pass: Pass<'_>) -> Result<PassReport, CleanError> {
        let config = CompactionConfig {
            max_lag_ms: 0,
            ..CONFIG
        };
        let _ = self.shard.cleaning_need(&self.partition, &config, Offset::MAX);
        self.shard.clean(&self.partition, pass).await
    }

    /// All that a `read_committed` consumer gets, in small fetches.
    async fn consume(&self) -> Stored {
        let (mut stored, mut offset) = (Stored::default(), self.partition.status().log_start);
        while offset < self.partition.last_stable_offset() {
            let read = self.shard.read_committed(self.partition.key, offset, 3_000, true);
            let (records, aborted) = read.await.expect("readable");
            let next = stored.take_fetch(records.bytes.into(), &aborted, offset);
            assert!(next > offset, "a fetch at {offset} makes no progress");
            offset = next;
        }
        stored
    }

    /// Sends another log what it lacks, a few batches at a time, up to `until`.
    async fn replicate_to(&self, follower: &Self, until: Offset) {
        while follower.partition.status().log_end < until {
            let from = follower.partition.status().log_end;
            let mut batches = self
                .shard
                .batches_from(self.partition.key, from, 1_000)
                .await
                .expect("readable");
            batches.retain(|batch| batch.header.base_offset < until);
            batches
                .iter_mut()
                .for_each(|batch| batch.header.key = follower.partition.key);
            let permit = follower.shard.admit(0).await;
            let end = (follower
                .shard
                .append_replicated(follower.partition.key, batches, permit))
            .expect("follows");
            follower.partition.wait_durable(end).await.expect("durable");
        }
    }
}

/// Names of the files in the folder of partition 0.
fn files(host: &SimHost) -> Vec<String> {
    let dir = millrace_engine::segment::partition_dir(&config(0, 0).logs_dir(), &key(0));
    let files = host.files().into_iter().filter(|path| path.parent() == Some(&dir));
    files
        .map(|path| path.file_name().expect("a file").to_string_lossy().into_owned())
        .collect()
}
