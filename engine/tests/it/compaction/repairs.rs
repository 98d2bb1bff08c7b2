//! Verification and repair.

use std::{cell::Cell, collections::BTreeMap, path::PathBuf, rc::Rc, time::Duration};

use futures_lite::future::zip;
use millrace_engine::{
    LeaderEpoch, Offset,
    compaction::{CompactionConfig, Pass},
    disk::sim::{Fault, SimHost, SimRng},
    host::Host,
    log::LogState,
    scrub::{ScrubError, SoundBatches},
    segment::index_path,
};

use super::{
    CONFIG, Log, Writer, pass,
    replicas::{Others, batches, damage, entry, files, filled, open, others, repair, repair_all, scrub, table, unsure},
};
use crate::common::{after_cut, config, key, seeds};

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
