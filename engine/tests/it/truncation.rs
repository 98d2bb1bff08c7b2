//! A follower's log: appends at a leader's offsets, truncations at any batch, power cuts at every
//! operation. After recovery the log holds what was acknowledged, and no truncated batch.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it truncation`.

use std::{cell::RefCell, rc::Rc, time::Duration};

use crate::common::{LOG, after_cut, append, config, key, open_shards, recover, seeds};
use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    LeaderEpoch, Offset, ReadError, StorageError,
    device::{Device, Runs},
    disk::sim::{Fault, SimHost, SimRng},
    format::batch::{Batch, BatchHeader},
    host::Host,
    kafka_batch::{self, NewRecord},
    log::LogState,
    recovery::{
        self,
        salvage::{Damage, Salvage},
    },
    shard::{Shard, ShardConfig},
};

/// Batches of a log: first offset, leader epoch and bytes.
type History = Vec<(Offset, i32, Bytes)>;

#[derive(Clone, Default)]
struct Model {
    /// Batches that were appended and not truncated.
    history: History,
    /// First offset of the log.
    start: Offset,
    /// Everything below is durable.
    durable: Offset,
    /// While a truncation is under way: the log before it, which a crash may bring back.
    before: Option<(History, Offset, Offset)>,
}

fn end(history: &History, start: Offset) -> Offset {
    history.last().map_or(start, |(base, _, bytes)| {
        *base + i64::from(kafka_batch::parse(bytes).expect("built").0.record_count)
    })
}

fn batch(rng: &mut SimRng, base: Offset, epoch: i32) -> Batch {
    let len = match rng.below(10) {
        0..8 => rng.below(600),
        // Some go straight to the segment.
        _ => 6_000 + rng.below(9_000),
    } as usize;
    let records: Vec<NewRecord> = (0..1 + rng.below(3))
        .map(|_| NewRecord {
            key: None,
            value: Some(vec![rng.below(256) as u8; len].into()),
            timestamp: rng.below(1 << 20) as i64,
        })
        .collect();
    let payload = kafka_batch::build(&records, (-1, -1, -1));
    let (info, _) = kafka_batch::parse(&payload).expect("built");
    let mut header = BatchHeader::for_kafka(key(0), &info, &payload);
    header.last_offset += base - header.base_offset;
    header.base_offset = base;
    header.leader_epoch = LeaderEpoch(epoch);
    Batch { header, payload }
}

async fn open(host: &SimHost) -> Option<Shard<SimHost>> {
    let recovered = recovery::recover(host, &config(0, 0), 1).await.ok()?;
    let shard = (open_shards(host, recovered.incarnation, 1).await.ok()?).remove(0);
    let state = recovered.partitions.into_iter().next();
    shard.add_partition(state.unwrap_or_else(|| LogState::new(key(0))), LOG);
    let partition = shard.partition(&key(0)).expect("added");
    shard.set_replicated(&partition, true);
    Some(shard)
}

#[test]
fn whoever_waits_for_records_that_are_truncated_is_told() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        let shard = open(&h).await.expect("an empty folder");
        let partition = shard.partition(&key(0)).expect("added");
        let batch = batch(&mut SimRng::new(1), Offset(0), 1);
        let permit = shard.admit(batch.payload.len()).await;
        let end = (shard.append_replicated(key(0), vec![batch], permit)).expect("appended");
        let (waited, truncated) = future::zip(partition.wait_durable(end), shard.truncate(&partition, Offset(0))).await;
        truncated.expect("truncated");
        assert!(matches!(waited, Err(StorageError::Truncated)), "{waited:?}");
    })
    .expect("ends");
}

async fn workload(host: SimHost, model: Rc<RefCell<Model>>, seed: u64, operations: u64) -> Option<()> {
    let mut rng = SimRng::new(seed);
    let shard = open(&host).await?;
    if seed.is_multiple_of(3) {
        shard.set_runs(Runs::Always);
    }
    let partition = shard.partition(&key(0)).expect("added");
    let mut epoch = 0;
    for _ in 0..operations {
        match rng.below(24) {
            0 => shard.flush_all().await.ok()?,
            1..4 => {
                let (history, start) = (model.borrow().history.clone(), model.borrow().start);
                let keep = rng.below(history.len() as u64 + 1) as usize;
                let to = history.get(keep).map_or_else(|| end(&history, start), |b| b.0);
                epoch += 1;
                let durable = model.borrow().durable;
                model.borrow_mut().before = Some((history.clone(), start, durable));
                let restart = rng.below(8) == 0;
                {
                    let mut m = model.borrow_mut();
                    m.history.truncate(if restart { 0 } else { keep });
                    m.start = if restart { end(&history, start) + 7 } else { start };
                    m.durable = if restart { m.start } else { durable.min(to) };
                }
                if restart {
                    let at = model.borrow().start;
                    shard.restart_at(&partition, at).await.ok()?;
                } else {
                    shard.truncate(&partition, to).await.ok()?;
                }
                model.borrow_mut().before = None;
            }
            _ => {
                let base = { end(&model.borrow().history, model.borrow().start) };
                let one = batch(&mut rng, base, epoch);
                let permit = shard.admit(one.payload.len()).await;
                let payload = one.payload.clone();
                let log_end = shard.append_replicated(key(0), vec![one], permit).ok()?;
                model.borrow_mut().history.push((base, epoch, payload));
                if rng.below(3) == 0 {
                    partition.wait_durable(log_end).await.ok()?;
                    let mut m = model.borrow_mut();
                    m.durable = m.durable.max(log_end);
                }
            }
        }
    }
    let log_end = partition.status().log_end;
    partition.wait_durable(log_end).await.ok()?;
    model.borrow_mut().durable = log_end;
    let now = model.borrow().clone();
    check(&shard, &now, "while running").await;
    Some(())
}

/// Checks the log against the model, and returns its batches.
async fn check(shard: &Shard<SimHost>, model: &Model, context: &str) -> History {
    let partition = shard.partition(&key(0)).expect("added");
    let (start, log_end) = (partition.status().log_start, partition.status().log_end);
    let mut found: History = Vec::new();
    let mut next = start;
    while next < log_end {
        let batches = shard
            .batches_from(key(0), next, 10_000)
            .await
            .unwrap_or_else(|e| panic!("{context}: offset {next}: {e}"));
        assert!(!batches.is_empty(), "{context}: nothing at {next} of {log_end}");
        for b in batches {
            assert_eq!(b.header.base_offset, next, "{context}");
            next = b.header.last_offset + 1;
            found.push((b.header.base_offset, b.header.leader_epoch.0, b.payload));
        }
    }
    let matches = |history: &History, from: Offset, durable: Offset| {
        from == start && log_end >= durable && found.len() <= history.len() && found[..] == history[..found.len()]
    };
    let after = matches(&model.history, model.start, model.durable);
    let before = (model.before.as_ref()).is_some_and(|(h, start, durable)| matches(h, *start, *durable));
    assert!(
        after || before,
        "{context}: the log is [{start}, {log_end}) with {:?}, expected {} batches from {} durable to {}, or {:?}",
        found.iter().map(|b| (b.0, b.1)).collect::<Vec<_>>(),
        model.history.len(),
        model.start,
        model.durable,
        model.before.as_ref().map(|(h, s, d)| (h.len(), s, d)),
    );
    found
}

/// Appends a follower's batch of so many bytes with one record.
async fn append_sized(shard: &Shard<SimHost>, epoch: i32, len: usize) -> Offset {
    let record = NewRecord {
        value: Some(vec![epoch as u8; len].into()),
        ..NewRecord::default()
    };
    let payload = kafka_batch::build(&[record], (-1, -1, -1));
    let (info, _) = kafka_batch::parse(&payload).expect("built");
    let mut header = BatchHeader::for_kafka(key(0), &info, &payload);
    let base = shard.partition(&key(0)).expect("added").status().log_end;
    (header.base_offset, header.last_offset) = (base, base);
    header.leader_epoch = LeaderEpoch(epoch);
    let permit = shard.admit(payload.len()).await;
    (shard.append_replicated(key(0), vec![Batch { header, payload }], permit)).expect("healthy")
}

#[test]
fn a_truncation_that_is_written_to_the_journal_again_removes_nothing_more() {
    let prepare = async |host: &SimHost| {
        let shard = open(host).await.expect("opens");
        let partition = shard.partition(&key(0)).expect("added");
        // The journal gets its other files meanwhile.
        host.sleep(Duration::from_millis(50)).await;
        for _ in 0..4 {
            append_sized(&shard, 1, 100).await;
        }
        shard.truncate(&partition, Offset(2)).await.expect("truncated");
        let mut log_end = Offset(0);
        for _ in 0..8 {
            log_end = append_sized(&shard, 2, 5_000).await;
        }
        partition.wait_durable(log_end).await.expect("healthy");
        // The partition goes offline, and what the journal has of it is written there again.
        host.inject(Fault::WriteError(0));
        (shard, log_end)
    };
    let host = SimHost::new();
    let operations = host.run(async {
        let (shard, _) = prepare(&host).await;
        let before = host.operations();
        shard.flush_all().await.expect("the pass goes on without it");
        host.operations() - before
    });
    for cut in 0..operations.expect("ends") {
        let (host, acknowledged) = (SimHost::new(), Rc::new(RefCell::new(Offset(0))));
        let (disk, log_end) = (host.clone(), Rc::clone(&acknowledged));
        host.run(async move {
            let (shard, end) = prepare(&disk).await;
            log_end.replace(end);
            disk.inject(Fault::CutAfter(cut));
            let _ = shard.flush_all().await;
        });
        let after = host.after_kill();
        let recovered = recover(&after, 1, format_args!("cut {cut}"));
        assert_eq!(recovered.partitions[0].log_end(), *acknowledged.borrow(), "cut {cut}");
    }
}

#[test]
fn a_deletion_of_all_records_keeps_the_segment_that_a_truncation_has_begun() {
    let host = SimHost::new();
    let appended = host.run(async {
        let shard = open(&host).await.expect("opens");
        let partition = shard.partition(&key(0)).expect("added");
        let to = append_sized(&shard, 1, 100).await;
        let log_end = append_sized(&shard, 1, 100).await;
        partition.wait_durable(log_end).await.expect("healthy");
        shard.truncate(&partition, to).await.expect("truncated");
        shard.advance_high_watermark(&partition, to);
        // Before the log start has moved, the empty segment gets a batch, and write-back runs.
        let meanwhile = async {
            let log_end = append_sized(&shard, 2, 20_000).await;
            let bases = partition.with_state(|state| Vec::from_iter(state.segments().iter().map(|s| s.base)));
            assert_eq!(bases, [Offset(0), to]);
            shard.flush_all().await.expect("written");
            log_end
        };
        let (deleted, log_end) = future::zip(shard.delete_records(&partition, to), meanwhile).await;
        assert_eq!(deleted.expect("deleted"), to);
        partition.wait_durable(log_end).await.expect("healthy");
        let appended = shard.batches_from(key(0), to, 1).await.expect("read").remove(0);
        shard.close().await.expect("written");
        appended
    });
    let (appended, after) = (appended.expect("ends"), host.after_kill());
    let base = appended.header.base_offset;
    let model = Model {
        history: vec![(base, 2, appended.payload)],
        start: base,
        durable: base + 1,
        before: None,
    };
    let checked = after.run(async { check(&open(&after).await.expect("opens"), &model, "after a restart").await });
    checked.expect("ends");
}

#[test]
fn a_restart_at_no_offset_is_refused_and_the_log_stays() {
    for at in [Offset(-1), Offset(i64::MIN), Offset::MAX] {
        let host = SimHost::new();
        let refused = host.run(async {
            let shard = open(&host).await.expect("opens");
            let partition = shard.partition(&key(0)).expect("added");
            let log_end = append_sized(&shard, 1, 100).await;
            partition.wait_durable(log_end).await.expect("healthy");
            let refused = shard.restart_at(&partition, at).await;
            assert!(partition.check_healthy().is_err(), "{at}");
            refused
        });
        assert!(
            matches!(refused, Some(Err(StorageError::Offline { .. }))),
            "{at}: {refused:?}"
        );
        let log = recover(&host.after_kill(), 1, at).partitions.remove(0);
        assert_eq!((log.log_start(), log.log_end()), (Offset(0), Offset(1)));
    }
}

#[test]
fn a_read_that_meets_a_truncation_gives_each_batch_once() {
    let host = SimHost::new();
    host.run(async {
        let shard = open(&host).await.expect("opens");
        let partition = shard.partition(&key(0)).expect("added");
        for delay in 0..40 {
            while partition.status().log_end < Offset(40) {
                append_sized(&shard, 1, 3_000).await;
            }
            // Memory holds only the last of them then.
            shard.flush_all().await.expect("written");
            assert!(!partition.is_in_memory(Offset(20)));
            let reading = async {
                for _ in 0..delay {
                    host.yield_now().await;
                }
                shard.batches_from(key(0), Offset(0), 1 << 20).await
            };
            let (read, truncated) = future::zip(reading, shard.truncate(&partition, Offset(15))).await;
            truncated.expect("above the high watermark");
            let batches = match read {
                Ok(batches) => batches,
                // Batches that it had given already were truncated.
                Err(ReadError::OffsetOutOfRange { .. }) => continue,
                Err(error) => panic!("delay {delay}: {error}"),
            };
            let mut next = Offset(0);
            for batch in batches {
                assert_eq!(batch.header.base_offset, next, "delay {delay}");
                next = batch.header.last_offset + 1;
            }
        }
    })
    .expect("ends");
}

#[test]
fn batches_that_were_truncated_before_the_checkpoint_bring_no_segments_back() {
    for delay in 0..20 {
        let host = SimHost::new();
        let written = host.run(async {
            let recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("a new folder");
            // No pass begins by itself.
            let config = ShardConfig {
                journal_slot_bytes: 1 << 20,
                recent_bytes: 1 << 20,
                ..config(0, recovered.incarnation)
            };
            let shard = Shard::open(host.clone(), config, Device::default())
                .await
                .expect("opened");
            let s = shard.clone();
            host.spawn(async move { s.run_commits().await });
            shard.add_partition(LogState::new(key(0)), LOG);
            // More than are written side by side, so that the pass comes to the follower late.
            for other in 1..40 {
                shard.add_partition(LogState::new(key(other)), LOG);
                append(&shard, other, b"other").await.expect("appended");
            }
            let follower = shard.partition(&key(0)).expect("added");
            shard.set_replicated(&follower, true);
            for _ in 0..6 {
                append_sized(&shard, 1, 5_000).await;
            }
            let change = async {
                for _ in 0..delay {
                    host.yield_now().await;
                }
                for _ in 0..4 {
                    append_sized(&shard, 1, 5_000).await;
                }
                assert!(follower.with_state(|log| log.segments().len()) > 1);
                shard.truncate(&follower, Offset(6)).await.expect("truncated");
                std::future::pending().await
            };
            // The process is killed at the end of the pass.
            future::or(shard.flush_all(), change).await.expect("healthy");
        });
        written.expect("ends");
        let disk = host.after_kill();
        for start in 1..=3 {
            let recovered = recover(&disk, 1, format_args!("delay {delay}, start {start}"));
            let log = (recovered.partitions.iter().find(|log| log.key == key(0))).expect("there");
            assert!(log.log_end() >= Offset(6), "delay {delay}, start {start}");
            assert!(
                log.segments().is_sorted_by(|a, b| a.base < b.base),
                "{:?}",
                log.segments()
            );
        }
    }
}

#[test]
fn copies_of_truncations_count_if_their_originals_are_gone() {
    let host = SimHost::new();
    host.run(async {
        let shard = open(&host).await.expect("opens");
        let (follower, other) = (shard.partition(&key(0)).expect("added"), key(1));
        shard.add_partition(LogState::new(other), LOG);
        append(&shard, 1, b"other").await.expect("appended");
        for _ in 0..4 {
            append_sized(&shard, 1, 100).await;
        }
        host.sleep(Duration::from_millis(50)).await;
        // The other partition goes offline, and is carried forward from here on.
        host.inject(Fault::WriteError(0));
        shard.flush_all().await.expect("the pass goes on without it");
        shard.truncate(&follower, Offset(2)).await.expect("truncated");
        append_sized(&shard, 2, 100).await;
        host.inject(Fault::Full(host.used()));
        shard.flush_all().await.expect_err("no room for the segment");
        host.inject(Fault::Full(u64::MAX));
        shard.restart_at(&follower, Offset(100)).await.expect("restarted");
        let log_end = append_sized(&shard, 3, 100).await;
        follower.wait_durable(log_end).await.expect("healthy");
        host.inject(Fault::WriteError(0));
        shard.flush_all().await.expect("the pass goes on without it");
    })
    .expect("ends");
    let disk = host.after_kill();
    let recovered = recover(&disk, 1, "after a kill");
    let log = recovered
        .partitions
        .iter()
        .find(|log| log.key == key(0))
        .expect("there");
    assert_eq!((log.log_start(), log.log_end()), (Offset(100), Offset(101)));
}

#[test]
fn a_power_cut_at_every_operation_leaves_a_log_without_truncated_batches() {
    for seed in seeds(9) {
        let total = {
            let host = SimHost::new();
            host.run(workload(host.clone(), Rc::default(), seed, 160))
                .expect("an uncut run ends")
                .expect("without errors");
            host.operations()
        };
        println!("seed {seed}: {total} operations to cut at");
        for cut in (0..=total).step_by(2) {
            let host = SimHost::new();
            let model = Rc::new(RefCell::new(Model::default()));
            host.inject(Fault::CutAfter(cut));
            host.run(workload(host.clone(), Rc::clone(&model), seed, 160));
            let context = format!("seed {seed} cut {cut}");
            let (after, mut rng) = after_cut(&host, seed, cut);
            let (saved, damage) = salvaged(&after);
            assert!(damage.is_empty(), "{context}: {damage:?}");
            let model = model.borrow();
            after
                .run(async {
                    let shard = open(&after)
                        .await
                        .unwrap_or_else(|| panic!("{context}: does not recover"));
                    let recovered = check(&shard, &model, &context).await;
                    assert!(
                        saved == recovered,
                        "{context}: salvage finds {:?}, recovery {:?}",
                        offsets(&saved),
                        offsets(&recovered)
                    );
                    // A second recovery, after further appends and truncations, gives the same.
                    let partition = shard.partition(&key(0)).expect("added");
                    let base = partition.status().log_end;
                    let one = batch(&mut rng, base, 1_000);
                    let permit = shard.admit(one.payload.len()).await;
                    let log_end = shard
                        .append_replicated(key(0), vec![one], permit)
                        .unwrap_or_else(|e| panic!("{context}: {e}"));
                    partition.wait_durable(log_end).await.expect("healthy");
                    shard.truncate(&partition, base).await.expect("truncated again");
                    check(&shard, &model, &format!("{context}, again")).await;
                })
                .unwrap_or_else(|| panic!("{context}: stuck"));
        }
    }
}

/// First offset and leader epoch of each batch.
fn offsets(history: &History) -> Vec<(Offset, i32)> {
    history.iter().map(|b| (b.0, b.1)).collect()
}

/// What salvage finds of the log, and the damage that it reports.
fn salvaged(disk: &SimHost) -> (History, Vec<Damage>) {
    disk.run(async {
        let salvage = Salvage::open(disk.clone(), &config(0, 0).dir).await.expect("readable");
        let mut found = History::new();
        let mut damage = salvage.damage().to_vec();
        let visit = |b: &Batch| -> Result<(), StorageError> {
            found.push((b.header.base_offset, b.header.leader_epoch.0, b.payload.clone()));
            Ok(())
        };
        damage.extend(salvage.visit(key(0), visit).await.expect("readable"));
        (found, damage)
    })
    .expect("ends")
}

#[test]
fn truncated_batches_are_not_salvaged() {
    for seed in seeds(100) {
        let host = SimHost::new();
        let model = Rc::new(RefCell::new(Model::default()));
        host.run(workload(host.clone(), Rc::clone(&model), seed, 200))
            .expect("ends")
            .expect("without errors");
        let killed = host.after_kill();
        let before = salvaged(&killed);
        // From here on the journals are void: checkpoints alone say where the log was truncated.
        killed.run(open(&killed)).expect("ends").expect("recovers");
        let after = salvaged(&killed.after_kill());
        let model = model.borrow();
        for (when, (found, damage)) in [("killed", before), ("restarted", after)] {
            assert!(
                found == model.history && damage.is_empty(),
                "seed {seed}, {when}: saved {:?} of {:?}, damage {damage:?}",
                offsets(&found),
                offsets(&model.history)
            );
        }
    }
}

#[test]
fn nothing_below_the_high_watermark_is_truncated() {
    let host = SimHost::new();
    host.run(async {
        let shard = open(&host).await.expect("opens");
        let partition = shard.partition(&key(0)).expect("added");
        let mut rng = SimRng::new(1);
        for base in (0..3).map(Offset) {
            let one = loop {
                let one = batch(&mut rng, base, 0);
                if one.header.record_count == 1 {
                    break one;
                }
            };
            let permit = shard.admit(one.payload.len()).await;
            shard.append_replicated(key(0), vec![one], permit).expect("healthy");
        }
        partition.wait_durable(Offset(3)).await.expect("healthy");
        assert_eq!(
            partition.status().high_watermark,
            Offset(0),
            "the leader has not said so yet"
        );
        shard.advance_high_watermark(&partition, Offset(2));
        shard
            .truncate(&partition, Offset(2))
            .await
            .expect("what is behind it may go");
        assert_eq!(partition.status().log_end, Offset(2));
        shard.truncate(&partition, Offset(1)).await.expect_err("acknowledged");
        let one = batch(&mut rng, Offset(5), 0);
        let permit = shard.admit(one.payload.len()).await;
        shard
            .append_replicated(key(0), vec![one], permit)
            .expect_err("a gap, and offline");
    })
    .expect("ends");
}
