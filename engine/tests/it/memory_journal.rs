//! Batches that are acknowledged before they are written. A kill loses none of them. Whatever else
//! loses some leaves a prefix of each log, and is reported at the next start.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it memory_journal`.

use std::{cell::RefCell, path::Path, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ShardId, StorageError,
    disk::sim::{Fault, SimHost, SimRng},
    format::{
        batch::{BatchHeader, RecordKind},
        layout::{Features, FileHeader, FileKind},
    },
    host::Host,
    kafka_batch::{Marker, Outcome},
    log::{LogConfig, LogState},
    memory_journal::{
        Lost,
        format::{self, Identity, MutableHeader},
    },
    recovery::{self, salvage::Salvage},
    shard::Shard,
};
use uuid::Uuid;

use crate::{
    common::{
        LOG, append, append_one, append_some, config,
        history::{Model, verify},
        key, open_shards, recover, seeds, stage_all,
    },
    golden::golden,
    lives::live,
};

const UNFLUSHED: LogConfig = LogConfig {
    flush_messages: i64::MAX,
    ..LOG
};

/// Bytes of the entry of a record with one digit.
const ENTRY: usize = 240;

/// A shard whose partition 0 stages its batches, and has none yet.
async fn staging_shard(host: &SimHost) -> Shard<SimHost> {
    let shard = append_some(host, 0).await;
    shard.partition(&key(0)).expect("added").set_config(UNFLUSHED);
    stage_all(&shard);
    turns(host, 300).await;
    shard
}

/// Lets other tasks and the disk work while the clock stands still.
async fn turns(host: &SimHost, count: u32) {
    for _ in 0..count {
        host.spawn(async {});
        host.yield_now().await;
    }
}

/// Appends so many records, each of which must be acknowledged without a wait.
async fn append_at_once(shard: &Shard<SimHost>, count: u64) {
    for n in 0..count {
        let appended = future::poll_once(append_one(shard, n)).await;
        appended.expect("it does not wait").expect("healthy");
    }
}

#[test]
fn appends_go_on_when_the_feature_is_stored_as_the_journal_changes_files() {
    // Each append is one block, and a file has 15.
    for (before, delay) in (10..18).flat_map(|before| (0..4).map(move |delay| (before, delay))) {
        let host = SimHost::new();
        let run = host.run(async {
            let shard = append_some(&host, 0).await;
            shard.partition(&key(0)).expect("added").set_config(UNFLUSHED);
            for n in 0..before {
                append_one(&shard, n).await.expect("healthy");
            }
            stage_all(&shard);
            turns(&host, delay).await;
            for n in 0..4 {
                future::poll_once(append_one(&shard, n)).await;
                turns(&host, 1).await;
            }
            append_one(&shard, 4).await.expect("healthy");
        });
        assert!(
            run.is_some(),
            "the journal stands still after {before} appends and {delay} turns"
        );
    }
}

/// A machine whose process has acknowledged 5 records, and written none.
fn with_five_staged() -> SimHost {
    let host = SimHost::new();
    host.run(async {
        let shard = staging_shard(&host).await;
        append_at_once(&shard, 5).await;
    })
    .expect("ends");
    host
}

/// Starts on a disk, and returns the end of partition 0 and what is reported as lost.
fn start(disk: &SimHost, context: &str) -> (i64, Option<Lost>) {
    let recovered = recover(disk, 1, context);
    let log = recovered.partitions.iter().find(|log| log.key == key(0));
    let lost = disk.run(async {
        let shards = open_shards(disk, recovered.incarnation, 1).await.expect("opens");
        shards[0].lost_memory().await.expect("readable")
    });
    (log.map_or(0, |log| log.log_end().0), lost.expect("ends"))
}

fn lost_topic() -> Option<Lost> {
    Some(Lost {
        topics: [key(0).topic].into(),
        is_incomplete: false,
    })
}

#[test]
fn acknowledged_records_survive_every_kill_and_other_losses_are_reported() {
    let (mut staged, mut losses) = (0, 0);
    for seed in seeds(60) {
        let (mut rng, mut host) = (SimRng::new(seed), SimHost::new());
        let model = Rc::new(RefCell::new(Model::default()));
        for life in 0..4 {
            let fault = match rng.below(6) {
                0 => Fault::WriteError(rng.below(100)),
                1 => Fault::FlushError(rng.below(60)),
                2 => Fault::Full(host.used() + rng.below(400_000)),
                _ => Fault::CutAfter(rng.below(250)),
            };
            host.inject(fault);
            // The simulated disk reports a failed flush of the whole file system to one shard only.
            let is_flush_error = matches!(fault, Fault::FlushError(_));
            let count = if is_flush_error { 1 } else { 1 + rng.below(2) as u32 };
            let flush_messages = [7, i64::MAX][rng.below(2) as usize];
            let shards = RefCell::new(Vec::new());
            let prepare = async |shard: &Shard<SimHost>| {
                shard.forget_lost_memory().await.ok()?;
                stage_all(shard);
                shards.borrow_mut().push(shard.clone());
                turns(&host, 100).await;
                Some(())
            };
            let log = (LogConfig { flush_messages, ..LOG }, prepare);
            let lived = live(
                host.clone(),
                Rc::clone(&model),
                SimRng::new(rng.next_u64()),
                (life, count),
                log,
            );
            host.run(future::or(lived, async {
                host.sleep(Duration::from_secs(60)).await;
                None
            }));
            let staged_by = |shard: &Shard<SimHost>| shard.counters().staged_batches.get();
            let staged_now: u64 = shards.borrow().iter().map(staged_by).sum();
            staged += staged_now;
            let ending = rng.below(6);
            let context = format!("seed {seed}, life {life}, {fault:?}, ending {ending}");
            host = match ending {
                0 => host.after_power_cut(&mut rng),
                1 => host.after_kill_with_late_writes(Duration::from_millis(20)),
                _ => host.after_kill(),
            };
            if ending == 2 {
                host.clear_tmpfs();
            }
            let copy = host.after_kill();
            let recovered = recover(&copy, count, &context);
            let end_of = |p: u32| {
                let log = recovered.partitions.iter().find(|log| log.key == key(p));
                log.map_or(Offset(0), |log| log.log_end())
            };
            if model.borrow().acked_end.iter().any(|(p, acked)| end_of(*p) < *acked) {
                assert!(
                    ending == 0 || ending == 2 || is_flush_error,
                    "{context}: records are lost"
                );
                // Without a memory journal the records were written, and the broker's boot id tells.
                let is_reported = start(&host.after_kill(), &context).1.is_some();
                assert!(is_reported || staged_now == 0, "{context}: the loss is not reported");
                losses += 1;
                let acked_ends = &mut model.borrow_mut().acked_end;
                acked_ends
                    .iter_mut()
                    .for_each(|(p, acked)| *acked = end_of(*p).min(*acked));
                acked_ends.retain(|_, acked| *acked > Offset(0));
            }
            assert_eq!(copy.memory_files().len(), 0, "{context}: a file is left behind");
            copy.run(verify(copy.clone(), recovered, &model.borrow(), count, &context))
                .unwrap_or_else(|| panic!("{context}: stuck"));
            // What this start has found is all that later ones must find.
            recover(&host, count, &context);
            host = host.after_kill();
        }
    }
    println!("{staged} batches staged, {losses} losses");
    assert!(seeds(60).len() == 1 || staged > 2_000 && losses > 10);
}

#[test]
fn records_are_acknowledged_at_once_and_written_together_within_ten_milliseconds() {
    let host = SimHost::new();
    host.run(async {
        let shard = staging_shard(&host).await;
        let operations = host.operations();
        for _ in 0..20 {
            append_at_once(&shard, 1).await;
            turns(&host, 1).await;
        }
        let read = shard.read(key(0), Offset(0), 1 << 20, true).await.expect("readable");
        assert_eq!((read.next_offset, host.operations()), (Offset(20), operations));
        for _ in 0..10 {
            host.advance(Duration::from_millis(1));
            turns(&host, 25).await;
        }
        assert_eq!((shard.counters().groups.get(), host.operations()), (1, operations + 1));
    })
    .expect("ends");
    let disk = host.after_kill();
    disk.clear_tmpfs();
    assert_eq!(start(&disk, "written").0, 20);
}

#[test]
fn a_kill_loses_nothing_even_during_recovery_and_salvage_finds_the_records() {
    let host = with_five_staged();
    let disk = host.after_kill();
    let salvaged = disk.run(async {
        let (salvage, mut batches) = (Salvage::open(disk.clone(), Path::new("/data")).await?, 0);
        let count = |_: &_| {
            batches += 1;
            Ok::<_, StorageError>(())
        };
        let damage = salvage.visit(key(0), count).await?;
        Ok::<_, StorageError>((batches, damage.len()))
    });
    assert_eq!(salvaged.expect("ends").expect("sound"), (5, 0));
    assert_eq!(start(&disk, "killed"), (5, None));
    assert!(disk.memory_files().is_empty());
    for cut in 0..20 {
        let disk = host.after_kill();
        disk.inject(Fault::CutAfter(cut));
        disk.run(recovery::recover(&disk, &config(0, 0), 1));
        assert_eq!(start(&disk.after_kill(), "killed twice").0, 5, "cut {cut}");
    }
}

#[test]
fn a_missing_foreign_or_damaged_file_is_reported_until_the_cluster_was_told() {
    let host = with_five_staged();
    let path = host.memory_files().pop().expect("one file");
    type Damage = fn(&mut [u8]);
    let cases: [(&str, Damage, i64); 5] = [
        ("another's", |file| file.copy_from_slice(&other_file(file.len())), 0),
        ("state", |file| file[64] ^= 1, 0),
        ("id", |file| file[4096 + 2 * ENTRY] ^= 1, 2),
        ("header", |file| file[4096 + 3 * ENTRY + 60] ^= 1, 3),
        ("payload", |file| file[4096 + ENTRY + 200] ^= 1, 1),
    ];
    for (what, damage, end) in cases {
        let disk = host.after_kill();
        disk.change_memory_file(&path, damage);
        assert_eq!(start(&disk, what), (end, lost_topic()), "{what}");
    }
    let disk = host.after_kill();
    disk.change_memory_file(&path, |file| file[4096 + 4 * ENTRY + 200] ^= 1);
    assert_eq!(start(&disk, "torn"), (4, None), "the kill interrupted the last copy");

    let disk = host.after_kill();
    let note = disk
        .files()
        .into_iter()
        .find(|p| p.extension().is_some_and(|e| e == "memory"));
    disk.flip_bit(&note.expect("a note"), 4096 + 20);
    assert!(start(&disk, "note").1.is_some_and(|lost| lost.is_incomplete));

    let disk = host.after_kill();
    disk.clear_tmpfs();
    assert_eq!(start(&disk, "missing"), (0, lost_topic()));
    let disk = disk.after_kill();
    assert_eq!(start(&disk, "again"), (0, lost_topic()));
    let disk = disk.after_kill();
    disk.run(async { append_some(&disk, 0).await.forget_lost_memory().await.expect("healthy") });
    assert_eq!(start(&disk.after_kill(), "told"), (0, None));
}

#[test]
fn the_data_folder_does_not_tell_the_id_with_which_entries_could_be_forged() {
    let disk = with_five_staged().after_kill();
    let file = disk.read_memory_file(&disk.memory_files()[0], 0).expect("there");
    let note = disk.contents(Path::new("/data/journal/0000-0000000001.memory"));
    assert!(!note.is_empty() && note.windows(16).all(|bytes| *bytes != file[16..32]));
}

fn other_file(len: usize) -> Vec<u8> {
    let mut file = format::header(IDENTITY, STATE);
    file.resize(len, 0);
    file
}

#[test]
fn a_clean_stop_flushes_everything_and_leaves_no_file() {
    let host = SimHost::new();
    host.run(async {
        let shard = staging_shard(&host).await;
        append_at_once(&shard, 5).await;
        shard.close().await.expect("closes");
    })
    .expect("ends");
    assert!(host.memory_files().is_empty());
    assert_eq!(start(&host.after_power_cut(&mut SimRng::new(1)), "stopped"), (5, None));
}

#[test]
fn a_kill_during_a_clean_stop_leaves_no_file_and_reports_no_loss() {
    for cut in 0.. {
        let host = SimHost::new();
        let closed = host.run(async {
            let shard = staging_shard(&host).await;
            append_at_once(&shard, 5).await;
            host.inject(Fault::CutAfter(cut));
            future::or(async { shard.close().await.is_ok() }, async {
                host.sleep(Duration::from_secs(60)).await;
                false
            })
            .await
        });
        let disk = host.after_kill();
        assert_eq!(start(&disk, "killed"), (5, None), "cut {cut}");
        assert!(disk.memory_files().is_empty(), "cut {cut}");
        if closed == Some(true) {
            assert!(cut > 3, "the stop has steps to interrupt");
            break;
        }
    }
}

#[test]
fn a_journal_that_fails_during_a_clean_stop_leaves_no_file_and_hides_no_loss() {
    let mut late_failures = 0;
    let faults = (0..12).flat_map(|at| [Fault::WriteError(at), Fault::FlushError(at)]);
    for fault in faults {
        for delay in (0..120).step_by(4) {
            let host = SimHost::new();
            host.run(async {
                let shard = staging_shard(&host).await;
                append_at_once(&shard, 5).await;
                host.inject(fault);
                let late_append = async {
                    turns(&host, delay).await;
                    future::poll_once(append_one(&shard, 5)).await;
                };
                let (closed, ()) = future::zip(shard.close(), late_append).await;
                late_failures += u32::from(closed.is_ok() && shard.offline_cause().is_some());
            })
            .expect("ends");
            let context = format!("{fault:?}, an append after {delay} turns");
            for disk in [host.after_kill(), host.after_power_cut(&mut SimRng::new(1))] {
                let (end, lost) = start(&disk, &context);
                assert!(end >= 5 || lost == lost_topic(), "{context}: the loss is not reported");
                assert!(disk.memory_files().is_empty(), "{context}: a file is left behind");
            }
        }
    }
    assert!(late_failures > 0, "no journal has failed after the last flush");
}

#[test]
fn builds_that_would_not_replay_the_file_refuse_the_folder() {
    let disk = with_five_staged().after_kill();
    let path = Path::new("/data/journal/0000-0000.journal");
    let (_, format) = FileHeader::decode_with_format(&disk.contents(path), FileKind::Journal, path).expect("sound");
    assert!(format.features.contains(Features::MEMORY_JOURNAL));
}

#[test]
fn without_a_usable_file_records_wait_for_their_writes_until_there_is_one_again() {
    let host = SimHost::new();
    host.set_tmpfs_full(true);
    host.run(async {
        let shard = staging_shard(&host).await;
        append_one(&shard, 0).await.expect("healthy");
        assert_eq!(
            (shard.counters().staged_batches.get(), shard.counters().groups.get()),
            (0, 1)
        );
        assert_eq!(start(&host.after_kill(), "full"), (1, None));
        host.set_tmpfs_full(false);
        host.advance(Duration::from_secs(10));
        turns(&host, 300).await;
        append_at_once(&shard, 1).await;
        host.clear_tmpfs();
        for _ in 0..5 {
            host.advance(Duration::from_secs(1));
            turns(&host, 300).await;
        }
        append_at_once(&shard, 1).await;
    })
    .expect("ends");
    assert_eq!(start(&host.after_kill(), "made again"), (3, None));
}

#[test]
fn a_disk_that_stands_still_holds_producers_back_once_the_ring_is_full() {
    let host = SimHost::new();
    let acknowledged = host.run(async {
        let shard = staging_shard(&host).await;
        // No other task has a turn, so nothing is written.
        let mut acknowledged = 0;
        while future::poll_once(append(&shard, 0, &[7; 1_000])).await.is_some() {
            acknowledged += 1;
        }
        acknowledged
    });
    assert_eq!(acknowledged, Some((24 << 10) / 1_240));
    assert_eq!(start(&host.after_kill(), "full ring"), (19, None));
}

#[test]
fn a_marker_is_flushed_with_the_records_before_it_and_holds_back_those_behind_it() {
    let host = SimHost::new();
    host.run(async {
        let shard = staging_shard(&host).await;
        let partition = shard.partition(&key(0)).expect("added");
        append_at_once(&shard, 3).await;
        let marker = Marker {
            producer_id: 1,
            producer_epoch: 0,
            coordinator_epoch: 0,
            outcome: Outcome::Commit,
            bumps_epoch: false,
        };
        (shard.append_marker(key(0), LeaderEpoch(1), marker, shard.admit(100).await)).expect("healthy");
        // The marker's group is on its way before the next record comes.
        turns(&host, 1).await;
        assert!(future::poll_once(append_one(&shard, 4)).await.is_none());
        assert_eq!(partition.status().high_watermark, Offset(3));
        partition.wait_high_watermark(Offset(4)).await.expect("healthy");
        assert_eq!(
            (partition.status().high_watermark, shard.counters().groups.get()),
            (Offset(5), 1)
        );
    })
    .expect("ends");
    assert_eq!(start(&host.after_kill(), "killed"), (5, None));
    let disk = host.after_power_cut(&mut SimRng::new(1));
    assert_eq!(start(&disk, "power cut"), (4, lost_topic()));
}

#[test]
fn replay_does_not_undo_a_truncation() {
    let host = SimHost::new();
    host.run(async {
        let shard = staging_shard(&host).await;
        let partition = shard.partition(&key(0)).expect("added");
        shard.set_replicated(&partition, true);
        assert!(future::poll_once(append_one(&shard, 0)).await.is_none());
        assert_eq!(partition.status().durable_end, Offset(1));
        host.inject(Fault::CutAfter(0));
        shard.truncate(&partition, Offset(0)).await
    });
    assert_eq!(
        start(&host.after_kill_with_late_writes(Duration::ZERO), "truncated"),
        (0, None)
    );
}

#[test]
fn a_topic_that_leaves_the_level_waits_again_and_stays_in_the_note() {
    let host = SimHost::new();
    host.run(async {
        let shard = staging_shard(&host).await;
        append_at_once(&shard, 2).await;
        shard.set_staging(&shard.partition(&key(0)).expect("added"), false);
        assert!(future::poll_once(append_one(&shard, 2)).await.is_none());
        // Another topic has the note stored again.
        let other = PartitionKey {
            topic: Uuid::from_u128(8),
            partition: 0,
        };
        shard.add_partition(LogState::new(other), UNFLUSHED);
        shard.set_staging(&shard.partition(&other).expect("added"), true);
        turns(&host, 300).await;
    })
    .expect("ends");
    let lost = start(&host.after_power_cut(&mut SimRng::new(1)), "power cut").1;
    assert_eq!(lost.expect("reported").topics, [7, 8].map(Uuid::from_u128).into());
}

const IDENTITY: Identity = Identity {
    id: Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff),
    shard: ShardId(3),
    incarnation: 9,
};
const STATE: MutableHeader = MutableHeader {
    released: 41,
    has_journal_failed: false,
};

#[test]
fn golden_memory_journal_1() {
    let mut file = format::header(IDENTITY, STATE);
    // The ring has wrapped, and entry 40 is released.
    for number in [42, 40, 41] {
        let payload = [number as u8; 8];
        let header = BatchHeader {
            payload_len: 8,
            payload_crc: crc32c::crc32c(&payload),
            ..BatchHeader::marker(RecordKind::Batch, key(1), Offset(number as i64))
        };
        file.extend(format::entry_front(IDENTITY.id, number, 5, &header));
        file.extend(payload);
    }
    let stored = Bytes::from(golden("memory-journal-1", &file));
    let contents = format::decode(&stored, IDENTITY, Path::new("golden"));
    let found = (contents.staged.iter()).map(|s| (s.batch.header.base_offset.0, s.batch.payload[0], s.truncations));
    assert_eq!((found.collect(), contents.loss), (vec![(41, 41, 5), (42, 42, 5)], None));
}
