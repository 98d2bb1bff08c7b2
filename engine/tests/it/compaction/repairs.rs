//! Verification and repair. The replicas of one log are partitions of one shard, with segments of
//! different sizes.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::zip;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    compaction::{CompactionConfig, Pass},
    disk::sim::{Fault, SimHost, SimRng},
    format::batch::{BatchHeader, PayloadFormat},
    host::Host,
    kafka_batch::Outcome,
    log::{Aborted, LogConfig, LogState},
    recovery,
    scrub::{Replicas, ScrubError, SoundBatches},
    segment::{index_path, partition_dir},
};

use super::{CONFIG, Log, SMALL, Writer, model::Entry, pass};
use crate::common::{after_cut, config, key, open_shards, seeds};

/// The other replicas of `of`. `forge` may change what they send.
pub(super) struct Others<'a> {
    of: PartitionKey,
    logs: Vec<&'a Log>,
    forge: fn(&mut SoundBatches),
    are_in_sync: bool,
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

pub(super) fn entry(key: u64, value: Option<String>) -> Entry {
    Entry {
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
fn filled(seed: u64, count: u32, then: impl AsyncFnOnce(&[Log])) -> SimHost {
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
fn damage(host: &SimHost, replica: u32, rng: &mut SimRng) {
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
        _ => host.flip_bit(
            path,
            headers[rng.below(headers.len() as u64) as usize] as u64 + rng.below(160),
        ),
    }
}

/// Verifies a log. Returns its damaged offsets.
async fn scrub(log: &Log) -> BTreeSet<i64> {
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
async fn repair_all(logs: &[Log]) {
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

#[test]
fn damage_anywhere_is_repaired_unless_all_replicas_have_it_and_no_copy_is_lost() {
    let (mut repaired, mut hopeless) = (0, 0);
    for seed in seeds(60) {
        let (count, mut written) = (2 + seed as u32 % 2, None);
        let host = filled(seed, count, async |logs| {
            written = Some((batches(&logs[0]).await, logs[0].consume().await));
        });
        let (mut expected, consumed) = written.expect("filled");
        let mut rng = SimRng::new(seed);
        for n in 0..count * 4 {
            damage(&host, n % count, &mut rng);
        }
        let run = host.run(async {
            let logs = open(&host, count).await;
            let mut lost = scrub(&logs[0]).await;
            for log in &logs[1..] {
                lost = &lost & &scrub(log).await;
            }
            repair_all(&logs).await;
            if lost.is_empty() {
                for log in &logs {
                    assert!(
                        scrub(log).await.is_empty() && !log.partition.is_damaged(),
                        "seed {seed}"
                    );
                    assert!(batches(log).await == expected, "seed {seed}");
                    assert!(log.consume().await == consumed, "seed {seed}");
                    assert!(!log.partition.is_damaged(), "seed {seed}: a reader has found more");
                }
                return repaired += 1;
            }
            let mut left = BTreeMap::new();
            for log in &logs {
                assert!(scrub(log).await.is_superset(&lost), "seed {seed}");
                left.extend(batches(log).await);
            }
            expected.retain(|offset, _| !lost.contains(offset));
            assert!(left == expected, "seed {seed}");
            hopeless += 1;
        });
        run.expect("ends");
    }
    assert!(
        seeds(60).len() == 1 || repaired > 20 && hopeless > 2,
        "{repaired} {hopeless}"
    );
}

#[test]
fn a_crash_at_any_step_of_a_repair_loses_nothing() {
    for seed in seeds(6) {
        let mut expected = BTreeMap::new();
        let disk = filled(seed, 2, async |logs| expected = batches(&logs[0]).await);
        // Each has the only copy of a batch.
        disk.flip_bit(&files(&disk, 0, "segment")[0], 4096 + 20);
        disk.flip_bit(files(&disk, 1, "segment").last().expect("some"), 4096 + 130);
        for cut in 0.. {
            let (host, mut damaged) = (disk.after_kill(), Vec::new());
            let ended = host.run(async {
                let logs = open(&host, 2).await;
                host.sleep(Duration::from_millis(50)).await;
                damaged = vec![scrub(&logs[0]).await, scrub(&logs[1]).await];
                host.inject(Fault::CutAfter(cut));
                repair_all(&logs).await;
            });
            let (after, _) = after_cut(&host, seed, cut);
            let run = after.run(async {
                let logs = open(&after, 2).await;
                for (log, before) in logs.iter().zip(&damaged) {
                    assert!(
                        scrub(log).await.is_subset(before),
                        "seed {seed} cut {cut}: more is damaged"
                    );
                }
                for log in logs.iter().filter(|_| ended.is_some() && !host.is_cut()) {
                    assert!(scrub(log).await.is_empty(), "seed {seed}: a repair has not lasted");
                }
                repair_all(&logs).await;
                for (n, log) in (0..).zip(&logs) {
                    assert!(batches(log).await == expected, "seed {seed} cut {cut}");
                    let named = |s: &LogState| s.segments().iter().filter(|meta| meta.base < s.log_end()).count();
                    assert_eq!(files(&after, n, "segment").len(), log.partition.with_state(named));
                    assert_eq!(files(&after, n, "cleaning"), [] as [PathBuf; 0]);
                }
            });
            run.expect("ends");
            if !host.is_cut() {
                assert!(cut > 20, "two repairs take more steps than {cut}");
                break;
            }
        }
    }
}

/// The last value of each key.
async fn table(log: &Log) -> BTreeMap<Option<Bytes>, Option<Bytes>> {
    let records = log.consume().await.records.into_values();
    let is_aborted = |entry: &Entry| entry.value.as_ref().is_some_and(|value| value.starts_with(b"aborted"));
    let records = records.inspect(|entry| assert!(!is_aborted(entry), "an aborted record is visible"));
    let mut table: BTreeMap<_, _> = records.map(|entry| (entry.key, entry.value)).collect();
    table.retain(|_, value| value.is_some());
    table
}

#[test]
fn replicas_that_are_cleaned_differently_repair_each_other_and_keep_their_values() {
    let expiring = |removable_below| Pass {
        config: CompactionConfig {
            delete_retention_ms: 0,
            ..CONFIG
        },
        removable_below,
        ..pass()
    };
    let mut at_once = 0;
    for seed in seeds(150) {
        let mut expected = BTreeMap::new();
        let host = filled(seed, 2, async |logs| {
            expected = table(&logs[0]).await;
            logs[0].clean(expiring(Offset(0))).await.expect("cleaned");
        });
        let (damaged, mut rng) = (seed as usize % 2, SimRng::new(seed));
        for _ in 0..2 {
            damage(&host, damaged as u32, &mut rng);
        }
        if rng.below(2) == 0 {
            for index in files(&host, damaged as u32, "index") {
                host.flip_bit(&index, 4096 + 20);
            }
        }
        let run = host.run(async {
            let logs = open(&host, 2).await;
            let log = &logs[damaged];
            repair_all(&logs).await;
            at_once += usize::from(!log.partition.is_damaged());
            if log.partition.is_damaged() && damaged == 0 {
                // The other replica has an aborted batch until it is cleaned.
                logs[1].clean(expiring(Offset(0))).await.expect("cleaned");
                repair_all(&logs).await;
                assert!(!log.partition.is_damaged(), "seed {seed}");
            }
            if !log.partition.is_damaged() {
                assert!(table(log).await == expected, "seed {seed}");
                for _ in 0..3 {
                    log.clean(expiring(log.partition.cleaned_to())).await.expect("cleaned");
                    assert!(table(log).await == expected, "seed {seed}: after a pass");
                }
            }
        });
        run.expect("ends");
    }
    assert!(seeds(150).len() == 1 || at_once > 75, "{at_once}");
}

/// A replica that copied its leader during a pass of the cleaner may never have had the first batches
/// of an aborted transaction.
#[test]
fn a_repaired_abort_marker_covers_all_that_the_index_lists_for_it() {
    let mut expected = BTreeMap::new();
    let host = filled(1, 2, async |logs| expected = table(&logs[0]).await);
    let first_abort = |path: PathBuf| {
        let bytes = host.contents(&path);
        let mut headers = (0..bytes.len()).filter_map(|at| BatchHeader::decode(bytes[at..].first_chunk()?).ok());
        Some((headers.find(|header| Aborted::by(header).is_some())?, path))
    };
    let (marker, path) = (files(&host, 0, "segment").into_iter().find_map(first_abort)).expect("an abort");
    host.flip_bit(&path, marker.segment_position + 20);
    let run = host.run(async {
        let logs = open(&host, 2).await;
        assert_eq!(scrub(&logs[0]).await, BTreeSet::from([marker.base_offset.0]));
        let begun_later = Others {
            forge: |copy| {
                if let PayloadFormat::Marker { first_offset, .. } = &mut copy.batches[0].header.format {
                    *first_offset += 1;
                }
            },
            ..others(&logs[0], &logs)
        };
        assert!(repair(&logs[0], &begun_later).await.is_empty());
        assert!(table(&logs[0]).await == expected);
    });
    run.expect("ends");
}

/// Two replicas in which producer 7 commits a transaction, and aborts one whose two batches have so
/// many others between them. Producer 8 aborts one around both. The first replica has no index files,
/// and has lost the header of producer 7's abort marker. Also returns the last value of each key.
fn with_lost_abort_marker(between: u64) -> (SimHost, BTreeMap<Option<Bytes>, Option<Bytes>>) {
    let host = SimHost::new();
    let run = host.run(async {
        let logs = open(&host, 2).await;
        let log = &logs[0];
        let write = async |key, value: &str, producer| {
            let by = Writer {
                producer: Some(producer),
                is_transactional: true,
                ..Writer::default()
            };
            log.write(&[entry(key, Some(value.into()))], by).await;
        };
        write(0, "aborted", (8, 0)).await;
        write(1, "committed", (7, 0)).await;
        log.end_transaction(7, Outcome::Commit).await;
        write(2, "aborted", (7, 1)).await;
        for n in 0..between {
            (log.write(&[entry(10 + n, Some("x".repeat(5_000)))], Writer::default())).await;
        }
        write(3, "aborted", (7, 2)).await;
        log.end_transaction(7, Outcome::Abort).await;
        log.end_transaction(8, Outcome::Abort).await;
        log.replicate_to(&logs[1], log.partition.status().log_end).await;
        let expected = table(log).await;
        log.shard.close().await.expect("closes");
        for path in files(&host, 0, "index") {
            host.remove_file(&path).await.expect("removed");
        }
        expected
    });
    let expected = run.expect("ends");
    let host = host.after_kill();
    flip_batch(&host, 5 + between as i64, 20);
    (host, expected)
}

/// Flips a bit of the first replica, so many bytes into the batch at `offset`.
fn flip_batch(host: &SimHost, offset: i64, byte: u64) {
    let find = |path: PathBuf| {
        let bytes = host.contents(&path);
        let mut headers = (0..bytes.len()).filter_map(|at| BatchHeader::decode(bytes[at..].first_chunk()?).ok());
        Some((headers.find(|header| header.base_offset.0 == offset)?, path))
    };
    let (header, path) = (files(host, 0, "segment").into_iter().find_map(find)).expect("a batch");
    host.flip_bit(&path, header.segment_position + byte);
}

/// Has abort markers say that their transactions began so many offsets before them.
fn begin_before<const OFFSETS: i64>(copy: &mut SoundBatches) {
    copy.is_compacted = true;
    for header in copy.batches.iter_mut().map(|batch| &mut batch.header) {
        if let PayloadFormat::Marker { first_offset, .. } = &mut header.format {
            *first_offset = header.base_offset - OFFSETS;
        }
    }
}

#[test]
fn an_abort_marker_that_no_index_lists_gets_its_start_from_the_log() {
    // The other replica lacks the first batch, or is cleaned.
    for forge in [begin_before::<1>, begin_before::<0>] {
        // The first batch is in the marker's segment or in an earlier one, and may be lost, too.
        for (between, is_lost) in [(0, false), (7, false), (0, true), (7, true)] {
            let (host, expected) = with_lost_abort_marker(between);
            if is_lost {
                flip_batch(&host, 3, 20);
            }
            let run = host.run(async {
                let logs = open(&host, 2).await;
                assert_eq!(scrub(&logs[0]).await.len(), 1 + usize::from(is_lost));
                let from = Others {
                    forge,
                    ..others(&logs[0], &logs)
                };
                let errors = repair(&logs[0], &from).await;
                assert!(errors.is_empty(), "{between} {is_lost}: {errors:?}");
                assert!(table(&logs[0]).await == expected, "{between} {is_lost}");
            });
            run.expect("ends");
        }
    }
}

/// The log start may be within a batch, and consumers may compare the start with its first offset.
#[test]
fn a_repaired_abort_marker_keeps_a_start_below_the_log_start() {
    let (host, _) = with_lost_abort_marker(0);
    let run = host.run(async {
        let logs = open(&host, 2).await;
        let log = &logs[0];
        (log.shard.delete_records(&log.partition, Offset(4)).await).expect("deleted");
        scrub(log).await;
        let from = Others {
            forge: begin_before::<1>,
            ..others(log, &logs)
        };
        assert!(repair(log, &from).await.is_empty());
        let aborted = (log.shard.aborted(&log.partition, Offset(4), Offset(5)).await).expect("listed");
        assert_eq!((aborted[0].producer_id, aborted[0].first_offset), (7, Offset(3)));
    });
    run.expect("ends");
}

#[test]
fn an_abort_marker_waits_only_for_lost_headers_that_may_hide_its_start() {
    // A header before the producer's previous marker, that marker, the first batch, and its payload.
    for (offset, byte, waits) in [(1, 20, false), (2, 20, true), (3, 20, true), (3, 130, false)] {
        let (host, expected) = with_lost_abort_marker(7);
        flip_batch(&host, offset, byte);
        let run = host.run(async {
            let logs = open(&host, 2).await;
            let (log, base) = (
                &logs[0],
                logs[0]
                    .partition
                    .with_state(|s| s.segments().last().expect("some").base),
            );
            log.shard
                .verify(&log.partition, base, async |_| true)
                .await
                .expect("verified");
            let from = Others {
                forge: begin_before::<1>,
                ..others(log, &logs)
            };
            let repaired = log.shard.repair(&log.partition, base, &from, &|| true).await;
            assert_eq!(repaired.is_err(), waits, "{offset} {byte}: {repaired:?}");
            if waits {
                host.sleep(Duration::from_millis(50)).await;
                let operations = host.operations();
                (log.shard.repair(&log.partition, base, &from, &|| true).await).expect_err("it still waits");
                assert_eq!(host.operations(), operations, "it was written again in vain");
            }
            // The repair has marked the earlier segment.
            assert!(repair(log, &from).await.is_empty() && scrub(log).await.is_empty());
            assert!(table(log).await == expected, "{offset} {byte}");
        });
        run.expect("ends");
    }
}

#[test]
fn retention_compaction_truncation_and_removal_do_not_look_like_damage() {
    let (mut verified, mut interrupted) = (0, 0);
    for seed in seeds(40) {
        let host = filled(seed, 1, async |_| ());
        let run = host.run(async {
            let (log, is_over) = (&open(&host, 1).await[0], Cell::new(false));
            let (shard, partition, mut rng) = (&log.shard, &log.partition, SimRng::new(seed));
            shard.set_replicated(partition, true);
            let change = async {
                for _ in 0..12 {
                    let before = partition.status();
                    for n in 0..rng.below(12) {
                        let entries = [entry(n, Some("x".repeat(rng.below(7_000) as usize)))];
                        log.write(&entries, Writer::default()).await;
                    }
                    if rng.below(3) > 0 {
                        shard.flush_all().await.expect("flushed");
                    }
                    host.sleep(Duration::from_millis(rng.below(30))).await;
                    let start = before.log_start + rng.below((before.log_end - before.log_start + 1) as u64) as i64;
                    match rng.below(8) {
                        0..3 => shard.truncate(partition, before.log_end).await.expect("truncated"),
                        3 | 4 => _ = shard.delete_records(partition, start).await.expect("deleted"),
                        5 => shard.restart_at(partition, start).await.expect("emptied"),
                        _ => _ = log.clean(pass()).await.expect("cleaned"),
                    }
                    shard.advance_high_watermark(partition, partition.status().log_end);
                }
                shard.remove_partition(&partition.key, seed % 2 == 0);
                host.sleep(Duration::from_millis(50)).await;
                is_over.set(true);
            };
            let verify = async {
                let mut offset = Offset(0);
                let slowly = async |_| {
                    host.sleep(Duration::from_millis(1 + seed % 5)).await;
                    true
                };
                while !is_over.get() {
                    offset = match shard.verify(partition, offset, &slowly).await {
                        Ok(Some(found)) => {
                            assert_eq!(found.rebuilt_index, None, "seed {seed}");
                            verified += 1;
                            found.until
                        }
                        Ok(None) => Offset(0),
                        Err(error) => {
                            assert!(matches!(error, ScrubError::Interrupted), "seed {seed}: {error}");
                            interrupted += 1;
                            offset
                        }
                    };
                    assert_eq!(shard.damage_count(), 0, "seed {seed}: {:?}", partition.damage());
                    if offset == Offset(0) || partition.is_removed() {
                        host.sleep(Duration::from_millis(1)).await;
                    }
                }
            };
            zip(change, verify).await;
        });
        run.expect("ends");
    }
    assert!(verified > 0 && interrupted > 0);
}

/// Runs a test on two replicas of which the first has a flipped bit in its first payload.
fn with_damage(test: impl AsyncFnOnce(&SimHost, &Log, &[Log])) {
    let host = filled(1, 2, async |_| ());
    host.flip_bit(&files(&host, 0, "segment")[0], 4096 + 130);
    let run = host.run(async {
        let logs = open(&host, 2).await;
        test(&host, &logs[0], &logs).await;
    });
    run.expect("ends");
}

#[test]
fn a_copy_of_another_epoch_or_offset_or_with_a_wrong_checksum_is_refused_and_nothing_changes() {
    with_damage(async |host, log, logs| {
        let forgeries: [fn(&mut SoundBatches); 4] = [
            |copy| copy.batches[0].header.leader_epoch = LeaderEpoch(2),
            |copy| copy.batches[0].header.last_offset += 1,
            |copy| copy.batches[0].payload = vec![0; copy.batches[0].payload.len()].into(),
            |copy| copy.batches.clear(),
        ];
        assert_eq!(scrub(log).await.first(), Some(&0));
        host.sleep(Duration::from_millis(50)).await;
        let operations = host.operations();
        for forge in forgeries {
            let errors = repair(
                log,
                &Others {
                    forge,
                    ..others(log, logs)
                },
            )
            .await;
            assert!(
                matches!(errors[..], [ScrubError::NoSoundCopy { offset } | ScrubError::NoFittingCopy { offset }] if offset == Offset(0)),
                "{errors:?}"
            );
        }
        assert_eq!(host.operations(), operations);
        // Only a reader takes a partition offline.
        log.partition.check_healthy().expect("online");
        log.shard
            .hold(&log.partition)
            .expect_err("a transfer would lose the mark");
    });
}

#[test]
fn damage_that_a_reader_finds_is_repaired_while_the_partition_stays_online() {
    with_damage(async |_, log, logs| {
        log.shard.set_replicated(&log.partition, true);
        (log.shard.read(key(0), Offset(0), 1, true).await).expect_err("damaged");
        log.partition.check_healthy().expect("online");
        assert!(Rc::ptr_eq(&log.shard.damaged_partitions()[0], &log.partition));
        assert!(repair(log, &others(log, logs)).await.is_empty());
        assert!(log.shard.damaged_partitions().is_empty());
        assert!(log.consume().await == logs[1].consume().await);
    });
}

#[test]
fn a_suspected_segment_counts_as_damaged_until_it_is_verified() {
    with_damage(async |_, log, _| {
        let (shard, partition) = (&log.shard, &log.partition);
        let sound = partition.with_state(|s| s.segments()[1].base);
        for base in [Offset(0), sound, sound + 1, Offset::MAX] {
            shard.suspect_damage(partition, base);
        }
        (shard.verify(partition, Offset(0), async |_| false).await).expect_err("interrupted");
        let suspected: Vec<_> = partition.damage().iter().map(|d| (d.base, d.is_suspected)).collect();
        assert_eq!(suspected, [(Offset(0), true), (sound, true)]);
        assert!(partition.is_damaged_below(Offset(1)));
        scrub(log).await;
        let [damaged] = &partition.damage()[..] else {
            panic!("one mark stays")
        };
        assert!(
            !damaged.is_suspected && damaged.reason.contains("checksum"),
            "{damaged:?}"
        );
    });
}

#[test]
fn damage_below_the_log_start_needs_no_copy() {
    with_damage(async |_, log, logs| {
        let end = Offset(scrub(log).await.last().expect("damaged") + 1);
        log.shard.delete_records(&log.partition, end).await.expect("deleted");
        assert!(log.partition.is_damaged() && repair(log, &others(log, &[])).await.is_empty());
        assert!(scrub(log).await.is_empty());
        let expected = logs[1].consume().await.records.split_off(&end.0);
        assert!(log.consume().await.records == expected);
    });
}

#[test]
fn a_missing_segment_and_a_damaged_index_are_written_anew() {
    with_damage(async |host, log, logs| {
        let (gone, base) = (
            &files(host, 0, "segment")[0],
            log.partition.with_state(|s| s.segments()[1].base),
        );
        host.remove_file(gone).await.expect("removed");
        let index = index_path(&config(0, 0).logs_dir(), &key(0), base);
        let sound = host.contents(&index);
        host.flip_bit(&index, 4096 + 20);
        let verified = log.shard.verify(&log.partition, base, async |_| true).await;
        assert_eq!(
            verified.expect("read").expect("there").rebuilt_index,
            Some(index.clone())
        );
        assert_eq!(host.contents(&index), sound);
        assert_eq!(scrub(log).await, (0..base.0).collect());
        assert!(repair(log, &others(log, logs)).await.is_empty());
        assert!(log.consume().await == logs[1].consume().await);
    });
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

#[test]
fn only_a_committed_segment_is_repaired() {
    let host = filled(1, 2, async |_| ());
    host.flip_bit(&files(&host, 0, "segment")[0], 4096 + 130);
    let run = host.run(async {
        let logs = open(&host, 2).await;
        let log = unsure(&logs[0]).await;
        let damaged_end = Offset(scrub(&log).await.last().expect("damaged") + 1);
        for high_watermark in [Offset(0), damaged_end] {
            log.shard.advance_high_watermark(&log.partition, high_watermark);
            let errors = repair(&log, &others(&log, &logs)).await;
            assert!(matches!(errors[..], [ScrubError::Uncommitted]), "{errors:?}");
        }
        log.shard.advance_high_watermark(&log.partition, Offset::MAX);
        assert!(repair(&log, &others(&log, &logs)).await.is_empty());
        assert!(scrub(&log).await.is_empty());
    });
    run.expect("ends");
}

#[test]
fn a_repaired_segment_is_not_truncated_after_a_restart() {
    let host = SimHost::new();
    let run = host.run(async {
        let log = &open(&host, 1).await[0];
        for n in 0..3 {
            log.write(&[entry(n, None)], Writer::default()).await;
        }
        log.shard.flush_all().await.expect("flushed");
        // The file header of the active segment.
        host.flip_bit(&files(&host, 0, "segment")[0], 20);
        assert!(scrub(log).await.is_empty() && log.partition.is_damaged());
        assert!(repair(log, &others(log, &[])).await.is_empty());
        let log = &unsure(log).await;
        log.shard.truncate(&log.partition, Offset(3)).await.expect("its end");
        log.shard
            .truncate(&log.partition, Offset(2))
            .await
            .expect_err("committed");
    });
    run.expect("ends");
}

#[test]
fn a_damaged_segment_is_truncated_without_going_offline_and_then_repaired() {
    for damaged in 0..5 {
        let host = SimHost::new();
        let run = host.run(async {
            let logs = open(&host, 2).await;
            let (log, to) = (&logs[0], Offset(3));
            log.shard.set_replicated(&log.partition, true);
            for n in 0..5 {
                log.write(&[entry(n, None)], Writer::default()).await;
            }
            log.replicate_to(&logs[1], to).await;
            log.shard.flush_all().await.expect("flushed");
            let path = &files(&host, 0, "segment")[0];
            let bytes = host.contents(path);
            let mut headers = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"MRB1"));
            host.flip_bit(path, headers.nth(damaged).expect("five") as u64 + 20);
            let log = &unsure(log).await;
            log.shard.truncate(&log.partition, to).await.expect("truncated");
            log.shard.advance_high_watermark(&log.partition, to);
            log.partition.check_healthy().expect("online");
            log.shard.flush_all().await.expect("flushed");
            assert_eq!(batches(log).await.len(), if damaged < 3 { 2 } else { 3 });
            assert!(repair(log, &others(log, &logs)).await.is_empty());
            assert!(log.consume().await == logs[1].consume().await, "{damaged}");
        });
        run.expect("ends");
    }
}

#[test]
fn a_new_segment_does_not_inherit_the_mark_of_a_truncated_one() {
    with_damage(async |_, log, _| {
        scrub(log).await;
        log.shard.restart_at(&log.partition, Offset(0)).await.expect("emptied");
        log.write(&[entry(0, None)], Writer::default()).await;
        assert!(!log.partition.is_damaged());
    });
}

#[test]
fn a_read_for_a_repair_or_the_console_does_not_count_as_a_failed_reader() {
    with_damage(async |_, log, _| {
        log.shard.set_replicated(&log.partition, true);
        log.shard.sound_batches(&log.partition, Offset(0)..Offset(1), 1).await;
        (log.shard.inspect(key(0), Offset(0), 1, false).await).expect_err("damaged");
        assert!(log.partition.is_damaged() && log.partition.read_failed_at().is_none());
        (log.shard.read(key(0), Offset(0), 1, true).await).expect_err("damaged");
        assert!(log.partition.read_failed_at().is_some());
    });
}

#[test]
fn a_compacted_replica_outside_the_isr_gives_untouched_batches() {
    let host = filled(1, 2, async |logs| {
        let leader = Log {
            epoch: LeaderEpoch(3),
            ..logs[0].clone()
        };
        leader.write(&[entry(100, None)], Writer::default()).await;
        logs[0].replicate_to(&logs[1], logs[0].partition.status().log_end).await;
    });
    let path = files(&host, 0, "segment").pop().expect("some");
    let last = host.contents(&path).windows(4).rposition(|bytes| bytes == b"MRB1");
    host.flip_bit(&path, last.expect("a header") as u64 + 20);
    let run = host.run(async {
        let logs = open(&host, 2).await;
        assert_eq!(scrub(&logs[0]).await.len(), 1);
        let outside = Others {
            are_in_sync: false,
            forge: |copy| copy.is_compacted = true,
            ..others(&logs[0], &logs)
        };
        assert!(repair(&logs[0], &outside).await.is_empty());
        assert!(logs[0].consume().await == logs[1].consume().await);
    });
    run.expect("ends");
}

#[test]
fn a_cleaned_log_holds_back_tombstones_while_it_is_damaged_and_takes_gaps_only_from_the_isr() {
    let host = filled(1, 2, async |logs| {
        for log in logs {
            log.clean(pass()).await.expect("cleaned");
        }
    });
    let run = host.run(async {
        let logs = open(&host, 2).await;
        let (log, expected) = (&logs[0], table(&logs[1]).await);
        // The second time the log counts as dirty, and its cleaned abort markers are among the holes.
        for _ in 0..2 {
            for path in files(&host, 0, "segment") {
                host.remove_file(&path).await.expect("removed");
            }
            scrub(log).await;
            assert_eq!(log.partition.cleaned_to(), Offset(0));
            assert_eq!(log.partition.wholly_cleaned_to(), Offset(0));
            let segments = log.partition.damage().len();
            let outside = Others {
                are_in_sync: false,
                ..others(log, &logs)
            };
            assert_eq!(repair(log, &outside).await.len(), segments);
            let errors = repair(log, &others(log, &logs)).await;
            assert!(errors.is_empty(), "{errors:?}");
            assert!(table(log).await == expected);
        }
    });
    run.expect("ends");
}
