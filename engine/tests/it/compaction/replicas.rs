//! Replicas for the tests of repairs. Those of one log are partitions of one shard, with segments of
//! different sizes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    path::PathBuf,
};

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    disk::sim::{SimHost, SimRng},
    kafka_batch::Outcome,
    log::{LogConfig, LogState},
    recovery,
    scrub::{Replicas, ScrubError, SoundBatches},
    segment::partition_dir,
};

use super::{Log, SMALL, Writer, model::ModelRecord};
use crate::common::{config, key, open_shards};

/// The other replicas of `of`. `forge` may change what they send.
pub(super) struct Others<'a> {
    pub of: PartitionKey,
    pub logs: Vec<&'a Log>,
    pub forge: fn(&mut SoundBatches),
    pub are_in_sync: bool,
}

impl Replicas for Others<'_> {
    fn count(&self) -> usize {
        self.logs.len()
    }

    fn is_in_sync(&self, _: usize) -> bool {
        self.are_in_sync
    }

    async fn read(&self, replica: usize, offsets: Range<Offset>) -> SoundBatches {
        let log = self.logs[replica];
        let mut copy = log.shard.sound_batches(&log.partition, offsets, 2_000).await;
        copy.batches.iter_mut().for_each(|batch| batch.header.key = self.of);
        (self.forge)(&mut copy);
        copy
    }
}

pub(super) fn others<'a>(log: &Log, all: &'a [Log]) -> Others<'a> {
    let of = log.partition.key;
    Others {
        of,
        logs: all.iter().filter(|other| other.partition.key != of).collect(),
        forge: |_| (),
        are_in_sync: true,
    }
}

/// Recovers so many replicas, with all their records committed.
pub(super) async fn open(host: &SimHost, count: u32) -> Vec<Log> {
    let recovered = recovery::recover(host, &config(0, 0), 1).await.expect("recovers");
    let shard = open_shards(host, recovered.incarnation, 1)
        .await
        .expect("opens")
        .remove(0);
    shard.set_repairing(true);
    let mut states: BTreeMap<_, _> = recovered.partitions.into_iter().map(|s| (s.key, s)).collect();
    let open = |n: u32| {
        let log = Log::add(&shard, states.remove(&key(n)).unwrap_or_else(|| LogState::new(key(n))));
        log.partition.set_config(LogConfig {
            segment_bytes: SMALL.segment_bytes + u64::from(n) * 9_000,
            ..SMALL
        });
        log
    };
    (0..count).map(open).collect()
}

pub(super) fn entry(key: u64, value: Option<String>) -> ModelRecord {
    ModelRecord {
        key: Some(format!("k{key}").into()),
        value: value.map(Bytes::from),
        timestamp: 1,
    }
}

/// Writes values, tombstones and transactions in several epochs to the first log, and copies them.
async fn fill(logs: &[Log], rng: &mut SimRng) {
    let mut leader = logs[0].clone();
    for n in 0..50 {
        leader.epoch = LeaderEpoch(1 + n / 20);
        let len = if rng.below(10) == 0 { 7_000 } else { rng.below(900) };
        let value = |name: &str| Some(format!("{name} {n} {}", "x".repeat(len as usize)));
        let (kind, key) = (rng.below(6), rng.below(12));
        let in_transaction = Writer {
            producer: Some((n.into(), 0)),
            is_transactional: true,
            ..Writer::default()
        };
        match kind {
            0 => leader.write(&[entry(key, None)], Writer::default()).await,
            1 | 2 => {
                let (name, outcome) = [("aborted", Outcome::Abort), ("committed", Outcome::Commit)][kind as usize - 1];
                leader.write(&[entry(key, value(name))], in_transaction).await;
                leader.end_transaction(n.into(), outcome).await;
            }
            _ => {
                let entries = [entry(key, value("first")), entry(rng.below(12), value("second"))];
                leader.write(&entries, Writer::default()).await;
            }
        }
    }
    for follower in &logs[1..] {
        leader.replicate_to(follower, leader.partition.status().log_end).await;
    }
    leader.shard.flush_all().await.expect("flushed");
}

/// A disk with filled replicas, of which no batch is in memory after a start.
pub(super) fn filled(seed: u64, count: u32, then: impl AsyncFnOnce(&[Log])) -> SimHost {
    let host = SimHost::new();
    let run = host.run(async {
        let logs = open(&host, count).await;
        fill(&logs, &mut SimRng::new(seed)).await;
        then(&logs).await;
        logs[0].shard.close().await.expect("closes");
    });
    run.expect("ends");
    host.after_kill()
}

pub(super) fn files(host: &SimHost, replica: u32, extension: &str) -> Vec<PathBuf> {
    let dir = partition_dir(&config(0, 0).logs_dir(), &key(replica));
    let is_it = |path: &PathBuf| path.parent() == Some(&dir) && path.extension().is_some_and(|e| e == extension);
    host.files().into_iter().filter(is_it).collect()
}

/// Flips a bit of a replica's segments, every other time in a header; or spoils a block.
pub(super) fn damage(host: &SimHost, replica: u32, rng: &mut SimRng) {
    let segments = files(host, replica, "segment");
    let path = &segments[rng.below(segments.len() as u64) as usize];
    let bytes = host.contents(path);
    let headers: Vec<usize> = (0..bytes.len())
        .filter(|at| bytes[*at..].starts_with(b"MRB1"))
        .collect();
    let anywhere = rng.below(bytes.len() as u64);
    match rng.below(8) {
        0 => host.spoil_block(path, anywhere),
        1..4 => host.flip_bit(path, anywhere),
        // Earlier damage may have hit the only header.
        _ if headers.is_empty() => host.flip_bit(path, anywhere),
        _ => host.flip_bit(
            path,
            headers[rng.below(headers.len() as u64) as usize] as u64 + rng.below(160),
        ),
    }
}

/// Verifies a log. Returns its damaged offsets.
pub(super) async fn scrub(log: &Log) -> BTreeSet<i64> {
    let mut offset = Offset(0);
    while let Some(verified) = (log.shard.verify(&log.partition, offset, async |_| true).await).expect("verified") {
        offset = verified.until;
    }
    let ranges = log
        .partition
        .damage()
        .into_iter()
        .flat_map(|d| d.offsets.expect("verified"));
    ranges.flat_map(|range| range.start.0..range.end.0).collect()
}

/// Tries each damaged segment once.
pub(super) async fn repair(log: &Log, from: &Others<'_>) -> Vec<ScrubError> {
    let mut errors = Vec::new();
    for damaged in log.partition.damage() {
        errors.extend(
            log.shard
                .repair(&log.partition, damaged.base, from, &|| true)
                .await
                .err(),
        );
    }
    errors
}

/// All replicas verify and repair at the same time, three times over.
pub(super) async fn repair_all(logs: &[Log]) {
    for log in logs {
        log.shard.set_replicated(&log.partition, true);
    }
    for _ in 0..3 {
        let each = logs.iter().map(|log| async move {
            scrub(log).await;
            repair(log, &others(log, logs)).await
        });
        millrace_engine::sync::concurrently(logs.len(), each).await;
    }
}

/// Offsets, epoch and payload of each batch that can be read.
pub(super) async fn batches(log: &Log) -> BTreeMap<i64, (Offset, LeaderEpoch, Bytes)> {
    let (mut all, end) = (BTreeMap::new(), log.partition.status().log_end);
    for offset in 0..end.0 {
        for batch in log
            .shard
            .sound_batches(&log.partition, Offset(offset)..end, 1)
            .await
            .batches
        {
            let header = batch.header;
            all.insert(
                header.base_offset.0,
                (header.last_offset, header.leader_epoch, batch.payload),
            );
        }
    }
    all
}

/// The last value of each key.
pub(super) async fn table(log: &Log) -> BTreeMap<Option<Bytes>, Option<Bytes>> {
    let records = log.consume().await.records.into_values();
    let is_aborted = |entry: &ModelRecord| entry.value.as_ref().is_some_and(|value| value.starts_with(b"aborted"));
    let records = records.inspect(|entry| assert!(!is_aborted(entry), "an aborted record is visible"));
    let mut table: BTreeMap<_, _> = records.map(|entry| (entry.key, entry.value)).collect();
    table.retain(|_, value| value.is_some());
    table
}

/// The log as a replica has it after a restart: without a high watermark.
pub(super) async fn unsure(log: &Log) -> Log {
    let mut state = log.partition.with_state(LogState::clone);
    log.shard.release(&state.key).await.expect("released");
    state.forget_high_watermark();
    let log = Log::add(&log.shard, state);
    log.shard.set_replicated(&log.partition, true);
    log
}
