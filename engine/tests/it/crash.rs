//! Crash tests: the power is cut at every operation of a workload that changes the disk. Recovery
//! must then give a prefix of each log that holds everything acknowledged.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it crash`.

use std::{
    cell::{Cell, RefCell},
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use crate::common::{
    LOG, Plain, after_cut, append, append_one, append_some, config,
    history::{Model, payload, verify, verify_after_cut},
    key, open_shards, recover, seeds,
};
use millrace_engine::{
    Offset, StorageError,
    device::Device,
    disk::sim::{Fault, SimHost, SimRng, UNFILLED},
    host::{Host, HostFile, OpenMode},
    kafka_batch::{self, NewRecord},
    log::{LogConfig, LogState},
    recovery::{
        self, Recovered,
        mismatch::{self, Mismatch},
    },
    shard::{Shard, ShardConfig},
};

async fn workload(host: SimHost, model: Rc<RefCell<Model>>, seed: u64, operations: u64, logs: &[LogConfig]) {
    workload_beside(|_| {}, host, model, seed, operations, logs).await;
}

/// `start` starts other tasks on the shard.
async fn workload_beside(
    start: impl FnOnce(&Shard<SimHost>),
    host: SimHost,
    model: Rc<RefCell<Model>>,
    seed: u64,
    operations: u64,
    logs: &[LogConfig],
) {
    let partitions = logs.len() as u32;
    let mut rng = SimRng::new(seed);
    // Errors come from the power cut: operations that do not wait report it as EIO.
    let Ok(recovered) = recovery::recover(&host, &config(0, 0), 1).await else {
        return;
    };
    // In half of the runs write-back flushes the whole file system at once.
    let config = ShardConfig {
        sync_all_min: if seed.is_multiple_of(2) { 2 } else { usize::MAX },
        ..config(0, recovered.incarnation)
    };
    let Ok(shard) = Shard::open(host.clone(), config, Device::default()).await else {
        return;
    };
    let s = shard.clone();
    host.spawn(async move { s.run_commits().await });
    for (p, log) in (0..).zip(logs) {
        shard.add_partition(LogState::new(key(p)), *log);
    }
    start(&shard);
    for tag in 0..operations {
        let p = rng.below(u64::from(partitions)) as u32;
        let partition = shard.partition(&key(p)).expect("added above");
        match rng.below(40) {
            0 => {
                let _ = shard.flush_all().await;
            }
            1 => {
                let status = partition.status();
                let to = status.log_start + (status.high_watermark - status.log_start) / 2;
                if let Ok(start) = shard.delete_records(&partition, to).await {
                    model.borrow_mut().log_start.insert(p, start);
                }
            }
            2 => {
                let log = logs[p as usize];
                partition.set_config(LogConfig { retention_ms: 0, ..log });
                shard.apply_retention().await;
                partition.set_config(log);
                let start = partition.status().log_start;
                model.borrow_mut().log_start.insert(p, start);
            }
            _ => {
                let bytes = payload(&mut rng, tag);
                let ack = Model::append(&model, &shard, p, bytes).await.expect("healthy");
                if rng.below(3) == 0 {
                    ack.await;
                } else {
                    host.spawn(ack);
                }
                host.advance(Duration::from_millis(1));
                // The next operation comes while this append is on its way to the disk.
                for _ in 0..rng.below(4) {
                    futures_lite::future::yield_now().await;
                }
            }
        }
    }
    let _ = shard.flush_all().await;
}

/// No bytes of a new buffer reach the disk that were not set.
fn check_all_was_filled(host: &SimHost) {
    for path in host.files() {
        let bytes = host.contents(&path);
        let at = bytes.windows(8).position(|w| w == [UNFILLED; 8]);
        assert_eq!(at, None, "{}: not filled", path.display());
    }
}

/// Number of operations of a run at which the power can be cut.
fn operations(seed: u64, logs: &[LogConfig]) -> u64 {
    let host = SimHost::new();
    host.run(workload(host.clone(), Rc::default(), seed, 120, logs))
        .expect("an uncut run ends");
    check_all_was_filled(&host);
    println!("seed {seed}: {} operations to cut at", host.operations());
    host.operations()
}

/// A run with a power cut, and what its client knows.
fn cut_run(seed: u64, cut: u64, logs: &[LogConfig]) -> (SimHost, Rc<RefCell<Model>>) {
    let host = SimHost::new();
    let model = Rc::new(RefCell::new(Model::default()));
    host.inject(Fault::CutAfter(cut));
    host.run(workload(host.clone(), Rc::clone(&model), seed, 120, logs));
    (host, model)
}

#[test]
fn a_cut_at_every_operation_leaves_a_prefix_with_all_that_was_acknowledged() {
    for seed in seeds(4) {
        for cut in 0..=operations(seed, &[LOG; 5]) {
            let (host, model) = cut_run(seed, cut, &[LOG; 5]);
            verify_after_cut(&host, &model.borrow(), seed, cut);
        }
    }
}

/// A run in which one round of erasure follows the other, and what its client knows.
fn erasing_run(seed: u64, cut: u64, logs: &[LogConfig]) -> (SimHost, Rc<RefCell<Model>>) {
    let host = SimHost::new();
    let model = Rc::new(RefCell::new(Model::default()));
    let start = |shard: &Shard<SimHost>| {
        let shard = shard.clone();
        host.spawn(async move { shard.run_erasure(Duration::from_millis(100), 1).await });
        // Otherwise the clock stands nearly still while the disk works.
        let clock = host.clone();
        host.spawn(async move {
            loop {
                clock.yield_now().await;
                clock.advance(Duration::from_millis(20));
            }
        });
    };
    host.inject(Fault::CutAfter(cut));
    host.run(workload_beside(start, host.clone(), Rc::clone(&model), seed, 80, logs));
    (host, model)
}

/// Number of operations of an [`erasing_run`] without a cut.
fn erasing_operations(seed: u64, logs: &[LogConfig]) -> u64 {
    let first = PathBuf::from("/data/journal/0000-0000.journal");
    let (early, _) = erasing_run(seed, 30, logs);
    let (whole, _) = erasing_run(seed, u64::MAX / 2, logs);
    let id = |host: &SimHost| host.contents(&first)[16..32].to_vec();
    assert_ne!(id(&early), id(&whole), "seed {seed}: no file was erased");
    check_all_was_filled(&whole);
    println!("seed {seed}: {} operations to cut at", whole.operations());
    whole.operations()
}

#[test]
fn a_cut_at_every_operation_of_an_erasure_loses_nothing_and_looks_like_no_damage_or_snapshot() {
    for seed in seeds(2) {
        for cut in 0..=erasing_operations(seed, &[LOG; 3]) {
            let (host, model) = erasing_run(seed, cut, &[LOG; 3]);
            verify_after_cut(&host, &model.borrow(), seed, cut);
            if model.borrow().acked_end.is_empty() {
                continue;
            }
            let (disk, _) = after_cut(&host, seed, cut);
            let config = config(0, 0);
            let found = disk.run(mismatch::find(&disk, &config.dir, &config.journal_dir(), false));
            // Retention may have removed the segment of a large batch.
            let is_sound = matches!(found, Some(Ok(None | Some(Mismatch::LackingBatches(_)))));
            assert!(is_sound, "seed {seed} cut {cut}: {found:?}");
        }
    }
}

#[test]
fn unflushed_records_survive_a_kill_at_every_operation_of_an_erasure() {
    for seed in seeds(2) {
        for cut in 0..=erasing_operations(seed, &relaxed_logs()) {
            let (host, model) = erasing_run(seed, cut, &relaxed_logs());
            let context = format!("seed {seed} cut {cut}");
            let after = host.after_kill();
            let recovered = recover(&after, 1, &context);
            after
                .run(verify(after.clone(), recovered, &model.borrow(), 1, &context))
                .unwrap_or_else(|| panic!("{context}: stuck"));
        }
    }
}

/// Logs with different flush policies: each append, after some, after a time, only with others.
fn relaxed_logs() -> [LogConfig; 5] {
    const NEVER: i64 = i64::MAX;
    [(1, NEVER), (NEVER, 5), (3, NEVER), (NEVER, NEVER), (NEVER, NEVER)].map(|(flush_messages, flush_ms)| LogConfig {
        flush_messages,
        flush_ms,
        ..LOG
    })
}

#[test]
fn unflushed_records_survive_a_kill_and_a_power_cut_leaves_a_prefix_of_them() {
    for seed in seeds(4) {
        for cut in 0..=operations(seed, &relaxed_logs()) {
            let (host, model) = cut_run(seed, cut, &relaxed_logs());
            let mut rng = SimRng::new(seed ^ (cut << 20));
            for killed in [true, false] {
                let after = if killed {
                    host.after_kill()
                } else {
                    // Only records that were acknowledged without a flush may be gone.
                    let mut model = model.borrow_mut();
                    for (p, end) in &mut model.acked_end {
                        *end = if *p == 0 { *end } else { Offset(0) };
                    }
                    host.after_power_cut(&mut rng)
                };
                let context = format!("seed {seed} cut {cut} killed {killed}");
                let recovered = recover(&after, 1, &context);
                // A log that was never flushed may be gone altogether.
                let there = |p: &u32| recovered.partitions.iter().any(|log| log.key.partition == *p);
                (model.borrow_mut().acked_end).retain(|p, end| *end > Offset(0) || there(p));
                after
                    .run(verify(after.clone(), recovered, &model.borrow(), 1, &context))
                    .unwrap_or_else(|| panic!("{context}: stuck"));
            }
        }
    }
}

#[test]
fn a_crash_during_recovery_loses_nothing() {
    for seed in seeds(4) {
        for cut in (10..400).step_by(13) {
            let (host, model) = cut_run(seed, cut, &[LOG; 5]);
            let mut disk = host.after_kill();
            let mut rng = SimRng::new(seed);
            // Each attempt gets further than the one before, and the last to the end.
            for attempt in 0.. {
                disk.inject(Fault::CutAfter(attempt * 5));
                if let Some(done) = disk.run(recovery::recover(&disk, &config(0, 0), 2)) {
                    let context = format!("seed {seed} cut {cut} attempt {attempt}");
                    let recovered = done.unwrap_or_else(|e| panic!("{context}: {e}"));
                    disk.inject(Fault::CutAfter(u64::MAX / 2));
                    disk.run(verify(disk.clone(), recovered, &model.borrow(), 2, &context))
                        .unwrap_or_else(|| panic!("{context}: stuck"));
                    break;
                }
                disk = disk.after_power_cut(&mut rng);
            }
        }
    }
}

#[test]
fn recovery_twice_gives_the_same() {
    let host = SimHost::new();
    let model = Rc::new(RefCell::new(Model::default()));
    host.run(workload(host.clone(), Rc::clone(&model), 3, 200, &[LOG; 5]))
        .expect("ends");
    let disk = host.after_kill();
    let first = recover(&disk, 1, "after a kill");
    let second = recover(&disk, 2, "after a kill");
    assert_eq!(second.incarnation, first.incarnation + 1);
    assert_eq!(second.replayed, 0);
    let ends = |r: &Recovered| {
        r.partitions
            .iter()
            .map(|s| (s.key, s.log_start(), s.log_end()))
            .collect::<Vec<_>>()
    };
    assert_eq!(ends(&first), ends(&second));
    disk.run(verify(disk.clone(), second, &model.borrow(), 3, "second"))
        .expect("ends");
}

#[test]
fn damage_of_flushed_groups_is_reported_and_never_dropped() {
    let host = SimHost::new();
    host.run(append_some(&host, 10)).expect("ends");
    let disk = host.after_kill();
    let journal = disk
        .files()
        .into_iter()
        .find(|p| p.to_string_lossy().contains("0000-0000.journal"))
        .expect("the first slot");
    // The third group of ten: seven later ones state that it was flushed.
    disk.flip_bit(&journal, 4096 * 3 + 200);
    match disk.run(recovery::recover(&disk, &config(0, 0), 1)).expect("ends") {
        Err(StorageError::Corrupt { path, position, .. }) => {
            assert_eq!(path, journal);
            assert_eq!(position, 4096 * 3);
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_zeroed_header_of_a_journal_file_with_records_is_reported() {
    let host = SimHost::new();
    host.run(append_some(&host, 10)).expect("ends");
    let journal = PathBuf::from("/data/journal/0000-0000.journal");
    // The last range leaves one group of the ten.
    for zeroed in [8, 512, 4096, 4096 * 10] {
        let disk = host.after_kill();
        disk.zero_bytes(&journal, 0..zeroed);
        match disk.run(recovery::recover(&disk, &config(0, 0), 1)).expect("ends") {
            Err(StorageError::Corrupt { path, position, .. }) => assert_eq!((&path, position), (&journal, 0)),
            other => panic!("{zeroed} bytes: {other:?}"),
        }
    }

    // A file that was never used holds nothing, and neither does one of an earlier start.
    let disk = host.after_kill();
    disk.zero_bytes(&PathBuf::from("/data/journal/0000-0001.journal"), 0..4096);
    assert_eq!(recover(&disk, 1, "an unused file").partitions[0].log_end(), Offset(10));
    disk.zero_bytes(&journal, 0..4096);
    assert_eq!(recover(&disk, 1, "a void file").partitions[0].log_end(), Offset(10));
}

#[test]
fn a_cut_while_used_journal_files_are_made_again_is_no_damage() {
    let used = SimHost::new();
    used.run(append_some(&used, 40)).expect("ends");
    for cut in 0.. {
        let host = used.after_kill();
        let recovered = recover(&host, 1, "a kill");
        let resized = ShardConfig {
            journal_slot_bytes: 32 << 10,
            journal_slots: 4,
            ..config(0, recovered.incarnation)
        };
        host.inject(Fault::CutAfter(cut));
        host.run(async {
            let shard = Shard::open(host.clone(), resized, Device::default()).await.ok()?;
            shard.add_partition(recovered.partitions.into_iter().next()?, LOG);
            // Checkpoints count the files while more are added.
            for _ in 0..4 {
                shard.flush_all().await.ok()?;
            }
            host.sleep(Duration::from_millis(50)).await;
            Some(())
        });
        let after_cuts = (0..8).map(|seed| host.after_power_cut(&mut SimRng::new(seed ^ (cut << 20))));
        for disk in after_cuts.chain([host.after_kill()]) {
            let recovered = recover(&disk, 1, format!("cut {cut}"));
            assert_eq!(recovered.partitions[0].log_end(), Offset(40), "cut {cut}");
        }
        if !host.is_cut() {
            assert_eq!(
                host.contents(&PathBuf::from("/data/journal/0000-0003.journal")).len(),
                32 << 10
            );
            break;
        }
    }
}

#[test]
fn damage_of_the_last_group_is_an_unfinished_write() {
    let host = SimHost::new();
    host.run(append_some(&host, 10)).expect("ends");
    let disk = host.after_kill();
    let journal = disk
        .files()
        .into_iter()
        .find(|p| p.to_string_lossy().contains("0000-0000.journal"))
        .expect("the first slot");
    disk.flip_bit(&journal, 4096 * 10 + 200);
    let recovered = recover(&disk, 1, "an unfinished write");
    assert_eq!(recovered.partitions[0].log_end(), Offset(9));
    assert_eq!(recovered.torn, [(journal, 4096 * 10)]);
}

#[test]
fn a_folder_with_a_missing_file_is_refused_with_its_name() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 10).await;
        host.sleep(Duration::from_secs(2)).await;
        shard.flush_all().await.expect("flushed, with a checkpoint");
        append_one(&shard, 10).await.expect("appended");
    })
    .expect("ends");
    let without = |gone: &dyn Fn(&str) -> bool| {
        let disk = host.after_kill();
        disk.run(async {
            for path in disk.files() {
                if gone(path.to_str().expect("UTF-8")) {
                    disk.remove_file(&path).await.expect("removed");
                }
            }
            recovery::recover(&disk, &config(0, 0), 1).await
        })
        .expect("ends")
    };
    let missing = |gone: &dyn Fn(&str) -> bool| match without(gone) {
        Err(StorageError::Missing { path, .. }) => path.to_str().expect("UTF-8").to_owned(),
        other => panic!("{other:?}"),
    };
    assert!(without(&|_| false).is_ok());
    assert_eq!(missing(&|p| p.contains("/journal/")), "/data/journal/0000-0000.journal");
    assert_eq!(
        missing(&|p| p.ends_with("0000-0001.journal")),
        "/data/journal/0000-0001.journal"
    );
    // No later name shows that these were there.
    assert_eq!(
        missing(&|p| p.ends_with("0000-0002.journal")),
        "/data/journal/0000-0002.journal"
    );
    assert_eq!(
        missing(&|p| p.ends_with(".journal") && !p.ends_with("0000-0000.journal")),
        "/data/journal/0000-0001.journal"
    );
    assert_eq!(missing(&|p| p.contains("/checkpoint/")), "/data/checkpoint");
    assert_eq!(missing(&|p| p.ends_with("base.checkpoint")), "/data/checkpoint");

    // With an empty file in its place the start goes on without its records.
    let disk = host.after_kill();
    let recovered = disk.run(async {
        let path = PathBuf::from("/data/journal/0000-0000.journal");
        let file = disk.open(&path, OpenMode::Durable).await.expect("opened");
        file.truncate(0).await.expect("emptied");
        recovery::recover(&disk, &config(0, 0), 1).await
    });
    let recovered = recovered.expect("ends").expect("what the segments hold");
    assert_eq!(recovered.partitions[0].log_end(), Offset(10));
}

#[test]
fn a_stop_cuts_off_nothing_that_is_appended_meanwhile() {
    // It goes straight to its segment.
    let record = NewRecord {
        value: Some(vec![7_u8; 20_000].into()),
        ..NewRecord::default()
    };
    let large = kafka_batch::build(&[record], (-1, -1, -1));
    for (seed, nth) in (0..24_u64).flat_map(|seed| (0..12).map(move |nth| (seed, nth))) {
        let (host, model) = (SimHost::new(), Rc::new(RefCell::new(Model::default())));
        host.run(async {
            let shard = append_some(&host, 0).await;
            let partition = shard.partition(&key(0)).expect("there");
            partition.set_config(LogConfig {
                segment_bytes: 1 << 20,
                ..LOG
            });
            // After these there is room for another in the segment's file.
            for _ in 0..6 {
                let acknowledged = Model::append(&model, &shard, 0, large.clone()).await.expect("healthy");
                acknowledged.await;
            }
            // Changes how long each of the following operations takes.
            for _ in 0..seed {
                host.sync_dir(&PathBuf::from("/data")).await.expect("healthy");
            }
            let appended_after = host.operations() + nth;
            let is_closed = Rc::new(Cell::new(false));
            let (s, closed) = (shard.clone(), Rc::clone(&is_closed));
            host.spawn(async move {
                s.close().await.expect("closed");
                closed.set(true);
            });
            while host.operations() < appended_after && !is_closed.get() {
                host.yield_now().await;
            }
            let acknowledged = Model::append(&model, &shard, 0, large.clone()).await.expect("healthy");
            acknowledged.await;
            host.sleep(Duration::from_secs(1)).await;
            assert!(is_closed.get());
        })
        .expect("ends");
        assert_eq!(model.borrow().acked_end[&0], Offset(7));
        verify_after_cut(&host, &model.borrow(), seed, 0);
    }
}

#[test]
fn a_log_whose_records_have_all_expired_is_sound_after_a_kill() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 3).await;
        shard.flush_all().await.expect("written");
        let partition = shard.partition(&key(0)).expect("there");
        partition.set_config(LogConfig { retention_ms: 1, ..LOG });
        host.sleep(Duration::from_millis(10)).await;
        shard.apply_retention().await;
        assert_eq!(partition.status().log_start, Offset(3));
    })
    .expect("ends");
    let disk = host.after_kill();
    disk.run(async {
        let recovered = recovery::recover(&disk, &config(0, 0), 1).await.expect("sound");
        let mut opened = open_shards(&disk, recovered.incarnation, 1).await.expect("opens");
        let shard = opened.remove(0);
        for state in recovered.partitions {
            shard.add_partition(state, LOG);
        }
        let found = shard.find_time(key(0), 0, &Plain).await;
        assert_eq!(found.expect("no file is missing"), None);
        assert_eq!(append_one(&shard, 3).await, Ok(Offset(3)));
    })
    .expect("ends");
}

#[test]
fn a_follower_deletes_only_what_its_leader_has_deleted_and_then_frees_the_active_segment() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 3).await;
        let partition = shard.partition(&key(0)).expect("there");
        partition.set_config(LogConfig { retention_ms: 1, ..LOG });
        partition.set_following(true);
        host.sleep(Duration::from_millis(10)).await;
        shard.apply_retention().await;
        assert_eq!(partition.status().log_start, Offset(0));
        let deleted = shard.delete_records(&partition, Offset(3)).await;
        assert_eq!(deleted.expect("healthy"), Offset(3));
        let segments: Vec<Offset> = partition.with_state(|log| log.segments().iter().map(|s| s.base).collect());
        assert_eq!(segments, [Offset(3)]);
    })
    .expect("ends");
}

#[test]
fn each_log_is_flushed_within_its_own_time() {
    let relaxed = |flush_ms| LogConfig {
        flush_messages: i64::MAX,
        flush_ms,
        ..LOG
    };
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 0).await;
        shard.add_partition(LogState::new(key(1)), relaxed(86_400_000));
        shard.add_partition(LogState::new(key(2)), relaxed(50));
        append(&shard, 1, b"seldom").await.expect("appended");
        for wait in [200, 51, 49, 200] {
            append(&shard, 2, b"soon").await.expect("appended");
            host.sleep(Duration::from_millis(wait)).await;
        }
    })
    .expect("ends");
    let disk = host.after_power_cut(&mut SimRng::new(1));
    let recovered = recover(&disk, 1, "after a power cut");
    let ends = |partition| {
        let of = |log: &&LogState| log.key == key(partition);
        recovered.partitions.iter().find(of).map(LogState::log_end)
    };
    assert_eq!((ends(1), ends(2)), (Some(Offset(1)), Some(Offset(4))));
}
